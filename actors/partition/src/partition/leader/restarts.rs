//! Counts a leader's restarts, which can make it resign.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use odeon_kernel::locks;

/// The number of restarts that are tolerated within [`WINDOW`].
const RESTARTS_MAX: usize = 3;
const WINDOW: Duration = Duration::from_secs(60);

/// The times of a leader's recent starts in one epoch, shared by its incarnations.
#[derive(Debug, Default)]
pub struct Restarts {
    starts: Mutex<VecDeque<Duration>>,
}

impl Restarts {
    /// Records a start, and returns whether the restart limit is exceeded.
    pub(super) fn begins(&self, now: Duration) -> bool {
        let mut starts = locks::lock(&self.starts);
        starts.push_back(now);
        // The first start and one restart beyond the limit are enough to decide.
        while starts.len() > RESTARTS_MAX + 2
            || starts.front().is_some_and(|at| now.saturating_sub(*at) > WINDOW)
        {
            starts.pop_front();
        }
        starts.len() - 1 > RESTARTS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_within_a_minute_are_too_many() {
        let restarts = Restarts::default();
        let seconds = [0, 1, 2, 3, 4, 5, 70, 71, 72, 73, 74];
        let often = seconds.map(|at| restarts.begins(Duration::from_secs(at)));
        assert_eq!(often[..6], [false, false, false, false, true, true]);
        assert_eq!(often[6..], [false, false, false, false, true]);
    }
}
