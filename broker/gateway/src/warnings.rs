//! Limits warnings that clients can trigger with every request.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use odeon_kernel::locks;

/// The shortest time between two warnings about the same subject.
const INTERVAL: Duration = Duration::from_secs(60);

/// When each subject was last warned about, on the monotonic clock.
#[derive(Debug, Default)]
pub struct Warnings(Mutex<HashMap<&'static str, Duration>>);

impl Warnings {
    /// Whether to log a warning about `subject` now. This is true at most once a minute.
    pub fn is_due(&self, subject: &'static str, now: Duration) -> bool {
        let mut logged = locks::lock(&self.0);
        let is_due = logged.get(subject).is_none_or(|at| now >= *at + INTERVAL);
        if is_due {
            logged.insert(subject, now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_subject_is_due_once_a_minute() {
        let warnings = Warnings::default();
        let due = [("a", 0), ("a", 59), ("b", 59), ("a", 60), ("a", 61)]
            .map(|(subject, seconds)| warnings.is_due(subject, Duration::from_secs(seconds)));
        assert_eq!(due, [true, false, true, true, false]);
    }
}
