//! How long a measurement takes, and how far it is.

use std::fmt::Display;
use std::time::Instant;

#[derive(Debug)]
pub(crate) struct Progress {
    began: Instant,
    /// In all, as it was on a machine with two cores.
    minutes: f64,
}

impl Progress {
    /// Begins, and says how long it takes.
    pub(crate) fn start(minutes: f64) -> Self {
        eprintln!("this takes about {minutes:.0} min");
        Self { began: Instant::now(), minutes }
    }

    /// Says what comes now, or came out.
    pub(crate) fn say(&self, what: impl Display) {
        let now = self.began.elapsed().as_secs_f64() / 60.0;
        eprintln!("{now:.0} of {:.0} min: {what}", self.minutes.max(now));
    }
}
