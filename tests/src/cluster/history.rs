//! Everything that happened in a run, in order, as lines that another run can be compared with.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex};

use odeon_kernel::SharedClock;
use odeon_kernel::locks;

/// The events of a run, if recording is enabled. Clones share them.
#[derive(Debug, Clone)]
pub struct History {
    clock: SharedClock,
    lines: Option<Arc<Mutex<Vec<String>>>>,
    /// Whether each line is also printed immediately, to debug a run that hangs.
    is_shown: bool,
}

impl History {
    /// Creates a history, which records nothing unless `kept` is true.
    pub fn new(clock: SharedClock, kept: bool) -> Self {
        let lines = kept.then(Arc::default);
        let is_shown = std::env::var_os("ODEON_SIM_SHOW").is_some();
        Self { clock, lines, is_shown }
    }

    /// Adds a line. Calls `what` only if the history is kept.
    pub fn note(&self, what: impl FnOnce() -> String) {
        if let Some(lines) = &self.lines {
            let line = format!("{} {}", self.clock.monotonic().as_micros(), what());
            if self.is_shown {
                println!("{line}");
            }
            let mut lines = locks::lock(lines);
            lines.push(line);
        }
    }

    /// Whether it is kept.
    pub fn is_kept(&self) -> bool {
        self.lines.is_some()
    }

    /// Takes the recorded lines.
    pub fn lines(&self) -> Vec<String> {
        let Some(lines) = &self.lines else {
            return Vec::new();
        };
        std::mem::take(&mut locks::lock(lines))
    }
}

/// A hash that is the same in every process.
pub(super) fn digest(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}
