//! Faults of a node's process and its disk.

// Processes are real, and so are their clocks.
#![allow(clippy::disallowed_methods)]

use std::process::ExitStatus;
use std::time::{Duration, Instant};

use super::volume::Mount;
use super::{NodeProcess, STOP_LIMIT, send_signal};

impl NodeProcess {
    fn mounted(&mut self) -> &mut Mount {
        self.mount.as_mut().expect("it has a volume of its own")
    }

    /// Blocks or unblocks all writes to the log directory.
    ///
    /// # Panics
    /// Its volume is not a blockable one.
    pub fn block_disk(&mut self, block: bool) {
        self.mounted().block(block).expect("it can be frozen");
    }

    /// Uses up the free space of the log directory.
    ///
    /// # Panics
    /// Its volume is a shared one.
    pub fn fill_disk(&mut self) {
        self.mounted().fill().expect("it can be filled");
    }

    /// Frees the space that [`Self::fill_disk`] used.
    ///
    /// # Panics
    /// The disk was not filled.
    pub fn free_disk(&mut self) {
        self.mounted().free().expect("it can be freed");
    }

    /// Ends the process with SIGKILL.
    ///
    /// # Panics
    /// It does not run, or has ended by itself.
    pub fn kill(&mut self) {
        self.stop("KILL");
    }

    /// Sends the process a signal (`STOP`, `CONT`).
    ///
    /// # Panics
    /// It does not run.
    pub fn signal(&self, signal: &str) {
        send_signal(self.pid(), signal);
    }

    /// Sends a signal, such as `TERM`, and returns the exit status and the time until the exit.
    ///
    /// # Panics
    /// It does not end in time.
    pub fn stop(&mut self, signal: &str) -> (ExitStatus, Duration) {
        let begun = Instant::now();
        let status = self.child.take().expect("the node runs").stop(signal, STOP_LIMIT);
        (status.unwrap_or_else(|error| panic!("{error}")), begun.elapsed())
    }

    /// Returns the exit status if the process has exited by itself. The node then counts as stopped.
    ///
    /// # Panics
    /// It does not run.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        let child = self.child.as_mut().expect("the node runs");
        let status = child.try_wait().expect("a child can be waited for");
        if status.is_some() {
            self.child = None;
        }
        status
    }
}
