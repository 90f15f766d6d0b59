//! Progress reports for a measurement.

use std::fmt::Display;
use std::time::Instant;

#[derive(Debug)]
pub(crate) struct Progress {
    began: Instant,
    /// The expected total duration, as measured on a machine with two cores.
    minutes: f64,
}

impl Progress {
    /// Starts the clock and prints the expected duration.
    pub(crate) fn start(minutes: f64) -> Self {
        eprintln!("this takes about {minutes:.0} min");
        Self { began: Instant::now(), minutes }
    }

    /// Prints the next step or a result.
    pub(crate) fn say(&self, what: impl Display) {
        let now = self.began.elapsed().as_secs_f64() / 60.0;
        eprintln!("{now:.0} of {:.0} min: {what}", self.minutes.max(now));
    }
}
