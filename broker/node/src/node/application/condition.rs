//! Decides whether an actor keeps failing to start on this node, for health checks and for moving a singleton. Pure.
//!
//! An instance that ends before it has replied to a request or run for [`PROVEN_AFTER`] has failed to start. That
//! covers a failure in ractor's `post_start` or actix's `started`, which run after the actor takes requests.

use std::time::Duration;

/// An actor is failing after this many failed starts in a row.
const MAX_FAILED_STARTS: u32 = 3;
const PROVEN_AFTER: Duration = Duration::from_secs(5);
/// A standby cannot try the actor again, so it forgets its failures after this time.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

/// What an actor is doing on this node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Down,
    Standby,
    Starting,
    Running,
    /// The running instance has replied to a request.
    Proven,
    /// The actor is not restarted.
    Abandoned,
}

/// An actor's recent history on this node.
#[derive(Debug, Default)]
pub(super) struct Condition {
    phase: Phase,
    since: Duration,
    failed_starts: u32,
    last_error: String,
}

impl Condition {
    pub(super) fn enter(&mut self, phase: Phase, now: Duration) {
        if self.is_well(now) {
            self.failed_starts = 0;
        }
        (self.phase, self.since) = (phase, now);
    }

    pub(super) fn note_reply(&mut self) {
        if self.phase == Phase::Running {
            self.phase = Phase::Proven;
        }
    }

    /// Notes that the instance has ended, so that its cleanup does not count as running time.
    pub(super) fn note_end(&mut self, now: Duration) {
        if !self.is_well(now) {
            self.enter(Phase::Down, now);
        }
    }

    /// Records a failure, after which the actor is [`Phase::Down`] or [`Phase::Abandoned`].
    pub(super) fn fail(&mut self, next: Phase, error: String, now: Duration) {
        let is_failed_start = !self.is_well(now);
        self.enter(next, now);
        self.failed_starts = self.failed_starts.saturating_add(is_failed_start.into());
        self.last_error = error;
    }

    /// Whether another node should run the actor, if it is a singleton.
    pub(super) fn is_failing(&self, now: Duration) -> bool {
        self.phase == Phase::Abandoned
            || self.failed_starts >= MAX_FAILED_STARTS && !self.is_well(now)
    }

    /// Describes a lasting problem, as the predicate of a sentence. A start may take `start_limit`.
    pub(super) fn problem(&self, start_limit: Duration, now: Duration) -> Option<String> {
        let (count, error) = (self.failed_starts, &self.last_error);
        let elapsed = now.saturating_sub(self.since);
        if self.phase == Phase::Abandoned {
            Some(format!("stays down until the node restarts: {error}"))
        } else if self.phase == Phase::Starting && elapsed > start_limit {
            Some(format!("has been starting for {} s", elapsed.as_secs()))
        } else {
            self.is_failing(now).then(|| format!("has failed {count} starts in a row: {error}"))
        }
    }

    /// Whether earlier failures no longer count.
    fn is_well(&self, now: Duration) -> bool {
        let elapsed = now.saturating_sub(self.since);
        match self.phase {
            Phase::Proven => true,
            Phase::Running => elapsed >= PROVEN_AFTER,
            Phase::Standby => elapsed >= FORGOTTEN_AFTER,
            Phase::Down | Phase::Starting | Phase::Abandoned => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem_at(condition: &Condition, second: u64) -> Option<String> {
        condition.problem(Duration::from_secs(60), Duration::from_secs(second))
    }

    fn after_failures(count: u32, phase: Phase) -> Condition {
        let mut condition = Condition::default();
        for _ in 0..count {
            condition.enter(phase, Duration::ZERO);
            condition.fail(Phase::Down, "no key".to_owned(), Duration::ZERO);
        }
        condition
    }

    #[test]
    fn three_failures_in_a_row_are_a_problem_unless_the_instances_had_worked() {
        for phase in [Phase::Starting, Phase::Running] {
            assert_eq!(problem_at(&after_failures(2, phase), 0), None);
            assert_eq!(
                problem_at(&after_failures(3, phase), 999).unwrap(),
                "has failed 3 starts in a row: no key"
            );
        }
        assert_eq!(problem_at(&after_failures(9, Phase::Proven), 0), None);
    }

    #[test]
    fn a_problem_ends_with_a_reply_or_after_a_time_of_running_or_standing_by() {
        for (phase, seconds) in [(Phase::Running, 5), (Phase::Standby, 30)] {
            let mut condition = after_failures(3, Phase::Starting);
            condition.enter(phase, Duration::ZERO);
            assert!(problem_at(&condition, seconds - 1).is_some());
            assert_eq!(problem_at(&condition, seconds), None);
            condition.fail(Phase::Down, String::new(), Duration::from_secs(seconds));
            assert_eq!(problem_at(&condition, seconds), None);
        }
        let mut condition = after_failures(3, Phase::Starting);
        condition.note_reply();
        assert!(problem_at(&condition, 0).is_some(), "a late reply");
        condition.enter(Phase::Running, Duration::ZERO);
        condition.note_reply();
        assert_eq!(problem_at(&condition, 0), None);
    }

    #[test]
    fn a_start_that_does_not_end_is_a_problem_but_moves_no_singleton() {
        let mut condition = Condition::default();
        condition.enter(Phase::Starting, Duration::ZERO);
        assert_eq!(problem_at(&condition, 60), None);
        assert_eq!(problem_at(&condition, 61).unwrap(), "has been starting for 61 s");
        assert!(!condition.is_failing(Duration::from_secs(61)));
    }
}
