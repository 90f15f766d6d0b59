//! Receives SIGINT and SIGTERM. Signals that arrive in quick succession count as one.

use std::time::Duration;

use odeon_kernel::{Clock, SystemClock};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// How long further signals are ignored. A supervisor that signals a process and then its group sends two, and the
/// second must not abort the shutdown.
const REPEAT_WINDOW: Duration = Duration::from_secs(1);

/// The requests to stop the process.
#[derive(Debug)]
pub struct Interrupts {
    interrupt: Signal,
    terminate: Signal,
    clock: SystemClock,
    ignored_until: Duration,
}

impl Interrupts {
    /// Installs the handlers, after which the signals no longer end the process by themselves.
    pub fn new() -> std::io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            clock: SystemClock::new(),
            ignored_until: Duration::ZERO,
        })
    }

    /// Waits for the next request, and returns the name of its signal. Cancel safe.
    pub async fn next(&mut self) -> &'static str {
        loop {
            let name = tokio::select! {
                biased;
                _ = self.interrupt.recv() => "SIGINT",
                _ = self.terminate.recv() => "SIGTERM",
            };
            let now = self.clock.monotonic();
            if now >= self.ignored_until {
                self.ignored_until = now + REPEAT_WINDOW;
                return name;
            }
        }
    }
}
