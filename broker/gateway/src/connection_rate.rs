//! Limits the rate of new connections over all listeners (`max.connection.creation.rate`). Pure.
//!
//! A burst of one second's connections is allowed. As in Kafka, further ones are delayed and not rejected.

use std::time::Duration;

/// When the next connection is due at an even rate.
#[derive(Debug, Clone, Copy, Default)]
pub struct Pace {
    due: Duration,
}

impl Pace {
    /// Counts a connection that arrived at `now`, and returns its delay under a limit of `per_second`. A rate of 0
    /// admits one each second, so that an administrator can still undo the setting.
    pub fn admit(&mut self, now: Duration, per_second: u64) -> Duration {
        const BURST: Duration = Duration::from_secs(1);
        let step = BURST.div_f64(per_second.max(1) as f64);
        let due = self.due.max(now);
        self.due = due + step;
        (due + step).saturating_sub(now + BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_burst_of_one_second_is_admitted_and_later_connections_wait() {
        let mut pace = Pace::default();
        let waits: Vec<_> = (0..6).map(|_| pace.admit(SECOND, 4)).collect();
        let quarter = SECOND / 4;
        assert_eq!(waits[..4], [Duration::ZERO; 4]);
        assert_eq!(waits[4..], [quarter, quarter * 2]);
        assert_eq!(pace.admit(SECOND * 10, 4), Duration::ZERO, "a pause is made up for");
    }

    #[test]
    fn no_limit_delays_nothing_and_a_rate_of_zero_admits_one_per_second() {
        let mut pace = Pace::default();
        for _ in 0..100_000 {
            assert_eq!(pace.admit(SECOND, i32::MAX as u64), Duration::ZERO);
        }
        let mut pace = Pace::default();
        let waits: Vec<_> = (0..3).map(|_| pace.admit(SECOND, 0)).collect();
        assert_eq!(waits, [Duration::ZERO, SECOND, SECOND * 2]);
    }
}
