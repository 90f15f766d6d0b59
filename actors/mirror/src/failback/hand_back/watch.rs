//! Decides when the applications should move, and when they have left the standby. Pure.

use std::time::Duration;

use super::{SETTLE, STALL};
use crate::Offsets;
use crate::failback::Step;

/// How long no topic may grow. A producer that writes later gets an error, so no record depends on this.
const QUIET: Duration = Duration::from_secs(3);
/// How long a Connect worker can take to notice its held control topic, stop its tasks, and commit their positions.
const CONNECT_STOP: Duration = Duration::from_secs(6);
/// The primary has caught up if it has the records that the standby had this long ago.
/// It exceeds a round of positions, for which some topics wait.
const NEAR: Duration = Duration::from_secs(7);

/// The state of both clusters at one time.
#[derive(Debug, Clone, Default)]
pub(super) struct Observation {
    /// What would prevent a promotion.
    pub(super) problems: Vec<String>,
    pub(super) is_blocked: bool,
    /// The users and rules that the primary lacks.
    pub(super) missing: Vec<String>,
    /// The groups that have members at the standby.
    pub(super) groups: Vec<String>,
    /// The first of them that is not a sink connector's.
    pub(super) application: Option<String>,
    /// Whether the standby's Connect workers may still run.
    pub(super) has_connectors: bool,
    /// The log ends.
    pub(super) standby: Offsets,
    pub(super) primary: Offsets,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Wait(Step, String),
    StopConnectors,
    Promote,
    GiveUp(Vec<String>),
}

#[derive(Debug, Default)]
pub(super) struct Watch {
    wait: Option<Duration>,
    /// When the operator was told to move the applications.
    cued: Option<Duration>,
    /// The standby's ends that the primary must reach next, and when they were last the newest known.
    goal: Option<(Offsets, Duration)>,
    last: Observation,
    /// When the connectors will have stopped.
    stopped: Duration,
    /// When each of these was last seen.
    polled: Duration,
    progress: Duration,
    unblocked: Duration,
    growth: Duration,
    grown_topic: String,
}

impl Watch {
    pub(super) fn new(now: Duration, wait: Option<Duration>) -> Self {
        Self { wait, polled: now, progress: now, unblocked: now, growth: now, ..Self::default() }
    }

    pub(super) fn next(&mut self, seen: Observation, now: Duration) -> Next {
        let lag = |seen: &Observation, ends: &Offsets| -> i64 {
            seen.primary.iter().filter_map(|(one, own)| Some((ends.get(one)? - own).max(0))).sum()
        };
        let (goal, since) = self.goal.get_or_insert_with(|| (seen.standby.clone(), now));
        let left = lag(&seen, goal);
        let is_complete = left == 0 && seen.problems.is_empty();
        let is_near =
            is_complete && goal.len() == seen.standby.len() && self.polled <= *since + NEAR;
        // Only the way to the goal counts, so that busy topics do not hide one that is stuck.
        if is_complete || left > 0 && left < lag(&self.last, goal) {
            self.progress = now;
        }
        if left == 0 {
            self.goal = Some((seen.standby.clone(), now));
        }
        if !seen.is_blocked {
            self.unblocked = now;
        }
        if self.last.has_connectors {
            self.stopped = now + CONNECT_STOP;
        }
        let mut ends = seen.standby.iter();
        if let Some((one, _)) = ends.find(|(one, end)| self.last.standby.get(*one) != Some(*end)) {
            (self.growth, self.grown_topic) = (now, one.topic.to_string());
        }
        let behind = format!("the primary is {} records behind", lag(&seen, &seen.standby));
        (self.last, self.polled) = (seen, now);
        self.decide(is_near, behind, now)
    }

    fn decide(&mut self, is_near: bool, behind: String, now: Duration) -> Next {
        let seen = &self.last;
        if now > self.progress + STALL || now > self.unblocked + SETTLE {
            let stalled = vec![format!("{behind}, and the copying makes no progress")];
            return Next::GiveUp(if seen.problems.is_empty() {
                stalled
            } else {
                seen.problems.clone()
            });
        }
        let Some(cued) = self.cued else {
            if !is_near {
                return Next::Wait(Step::Copy, behind);
            }
            self.cued = Some(now);
            let mut cue =
                "the primary has caught up; restart the applications with its address".to_owned();
            if let Some(first) = seen.missing.first() {
                cue += &format!(", but note that {first} (1 of {})", seen.missing.len());
            }
            return Next::Wait(Step::Move, cue);
        };
        let application = seen.application.as_ref();
        let cause = match (seen.problems.first(), application.or(seen.groups.first())) {
            (Some(problem), _) => problem.clone(),
            _ if seen.has_connectors && application.is_none() => return Next::StopConnectors,
            (_, Some(id)) => format!("group '{id}' has members at the standby"),
            _ if now >= self.stopped.max(self.growth + QUIET) => return Next::Promote,
            _ if self.growth < now => {
                return Next::Wait(Step::Move, "checking that the standby stays idle".to_owned());
            }
            _ => format!("topic '{}' still grows at the standby", self.grown_topic),
        };
        match self.wait {
            Some(wait) if now.saturating_sub(cued) >= wait => Next::GiveUp(vec![format!(
                "{cause}, and --wait is over; the primary stays read-only until you run the command again"
            )]),
            _ => Next::Wait(Step::Move, cause),
        }
    }
}

#[cfg(test)]
mod tests {
    use odeon_model::TopicPartition;

    use super::*;

    fn seen(primary: i64, standby: i64, groups: &[&str], has_connectors: bool) -> Observation {
        let ends = |end| Offsets::from([(TopicPartition::new("t", 0), end)]);
        let application = groups.contains(&"app").then(|| "app".to_owned());
        let groups = groups.iter().map(|id| (*id).to_owned()).collect();
        Observation {
            primary: ends(primary),
            standby: ends(standby),
            groups,
            application,
            has_connectors,
            ..Observation::default()
        }
    }

    #[test]
    fn connectors_stop_after_the_consumers_and_the_promotion_waits_for_their_last_records() {
        let mut watch = Watch::new(Duration::ZERO, None);
        let mut at = |second, seen| watch.next(seen, Duration::from_secs(second));
        assert!(matches!(at(0, seen(0, 5, &["app"], true)), Next::Wait(Step::Copy, _)));
        assert!(matches!(at(1, seen(5, 6, &["app"], true)), Next::Wait(Step::Move, _)));
        assert!(matches!(at(2, seen(6, 6, &["app"], true)), Next::Wait(Step::Move, _)));
        assert_eq!(at(3, seen(6, 6, &["connect-sink"], true)), Next::StopConnectors);
        for second in 4..10 {
            assert!(matches!(at(second, seen(7, 7, &[], false)), Next::Wait(Step::Move, _)));
        }
        assert_eq!(at(10, seen(7, 7, &[], false)), Next::Promote);
    }

    #[test]
    fn a_stuck_copy_and_an_application_that_stays_end_the_wait() {
        for (stuck, expected) in [(seen(0, 5, &[], false), 61), (seen(5, 5, &["app"], false), 10)] {
            let mut watch = Watch::new(Duration::ZERO, Some(Duration::from_secs(10)));
            let ends = |second: &u64| {
                matches!(watch.next(stuck.clone(), Duration::from_secs(*second)), Next::GiveUp(_))
            };
            assert_eq!((0..100).find(ends), Some(expected));
        }
    }
}
