//! When a leader was last heard, for whoever takes over from it.

use std::sync::Mutex;
use std::time::Duration;

use odeon_kernel::locks;

/// The leader that spoke last, and when.
#[derive(Debug, Default)]
pub(crate) struct Heard(Mutex<Option<(i32, Duration)>>);

impl Heard {
    pub(crate) fn note(&self, leader: i32, now: Duration) {
        *locks::lock(&self.0) = Some((leader, now));
    }

    pub(crate) fn last(&self) -> Option<(i32, Duration)> {
        *locks::lock(&self.0)
    }
}
