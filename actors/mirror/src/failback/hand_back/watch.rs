//! Decides when the applications should move, and when they have left the standby. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{SETTLE, STALL};
use crate::Offsets;
use crate::failback::Step;

/// How long no topic may grow. A producer that writes later gets an error, so no record depends on this.
const QUIET: Duration = Duration::from_secs(3);
/// How long a Connect worker can take to notice its held control topic, which it checks each second. After that, a sink
/// has stopped once it has left its group. A source commits records and positions together, so it may be interrupted.
const CONNECT_NOTICE: Duration = Duration::from_secs(2);
/// The wait instead, while a group that is not copied has members. It may be a sink's before its first commit.
const CONNECT_STOP: Duration = Duration::from_secs(6);
/// How long a comparison without problems is reused. It is below [`QUIET`], so that one follows the last write.
const REUSE: Duration = Duration::from_millis(1_500);
/// The primary has caught up if it has the records that the standby had this long ago.
/// It exceeds a round of positions, for which some topics wait.
const NEAR: Duration = Duration::from_secs(7);

/// The state of both clusters at one time.
#[derive(Debug, Clone, Default)]
pub(super) struct Observation {
    /// Whether only the standby's members and ends are new, and the rest is from an earlier comparison.
    pub(super) is_reused: bool,
    /// What would prevent a promotion.
    pub(super) problems: Vec<String>,
    pub(super) is_blocked: bool,
    /// The users and rules that the primary lacks.
    pub(super) missing: Vec<String>,
    /// The groups that have members at the standby.
    pub(super) active: BTreeSet<String>,
    /// Those of them that are copied.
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
    /// When the control topics were held.
    held: Option<Duration>,
    /// When the next comparison is due.
    due: Duration,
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

    /// Whether only the applications and connectors are awaited.
    pub(super) fn is_moving(&self) -> bool {
        self.cued.is_some() && self.last.problems.is_empty()
    }

    /// The last observation, unless the clusters must be compared again.
    pub(super) fn reusable(&self, now: Duration) -> Option<Observation> {
        (self.is_moving() && now < self.due)
            .then(|| Observation { is_reused: true, ..self.last.clone() })
    }

    /// Completes [`Next::StopConnectors`]. A comparison confirms the hold before [`CONNECT_NOTICE`] ends.
    pub(super) fn note_hold(&mut self, now: Duration) {
        (self.held, self.due, self.last.has_connectors) = (Some(now), now + REUSE, false);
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
        if !seen.is_reused {
            self.due = now + REUSE;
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
        let delay = if seen.active.is_empty() { CONNECT_NOTICE } else { CONNECT_STOP };
        let have_stopped = self.held.is_none_or(|held| now >= held + delay);
        let application = seen.application.as_ref();
        let cause = match (seen.problems.first(), application.or(seen.groups.first())) {
            (Some(problem), _) => problem.clone(),
            _ if seen.has_connectors && application.is_none() => return Next::StopConnectors,
            (_, Some(id)) => format!("group '{id}' has members at the standby"),
            _ if have_stopped && now >= self.growth + QUIET => return Next::Promote,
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
        let active = BTreeSet::from_iter(groups.iter().map(|id| (*id).to_owned()));
        let groups = active.iter().filter(|id| *id != "not-copied").cloned().collect();
        Observation {
            active,
            primary: ends(primary),
            standby: ends(standby),
            groups,
            application,
            has_connectors,
            ..Observation::default()
        }
    }

    #[test]
    fn connectors_stop_after_the_consumers() {
        let mut watch = Watch::new(Duration::ZERO, None);
        let mut at = |second, seen| watch.next(seen, Duration::from_secs(second));
        assert!(matches!(at(0, seen(0, 5, &["app"], true)), Next::Wait(Step::Copy, _)));
        assert!(matches!(at(1, seen(5, 6, &["app"], true)), Next::Wait(Step::Move, _)));
        assert!(matches!(at(2, seen(6, 6, &["app"], true)), Next::Wait(Step::Move, _)));
        assert_eq!(at(3, seen(6, 6, &["connect-sink"], true)), Next::StopConnectors);
    }

    #[test]
    fn the_promotion_waits_only_for_connectors_that_may_still_run() {
        // The hold is in second 10. The group has members until `left`, and a source writes until `written`.
        for (group, left, written, expected) in [
            ("connect-sink", 0, 10, 12),
            ("connect-sink", 0, 11, 14),
            ("connect-sink", 30, 10, 30),
            ("not-copied", 13, 10, 13),
            ("not-copied", 30, 10, 16),
        ] {
            let (mut watch, hold) = (Watch::new(Duration::ZERO, None), Duration::from_secs(10));
            watch.next(seen(10, 10, &[], true), Duration::ZERO);
            assert_eq!(watch.next(seen(10, 10, &[], true), hold), Next::StopConnectors);
            watch.note_hold(hold);
            let promotes = |second: &u64| {
                let groups = (*second < left).then_some(group);
                let seen = seen(written, written, groups.as_slice(), false);
                watch.next(seen, Duration::from_secs(*second)) == Next::Promote
            };
            assert_eq!((11..60).find(promotes), Some(expected), "{group} {left} {written}");
        }
    }

    #[test]
    fn only_a_recent_comparison_without_problems_is_reused_after_the_cue() {
        let mut watch = Watch::new(Duration::ZERO, None);
        watch.next(seen(0, 5, &[], false), Duration::ZERO);
        assert!(watch.reusable(Duration::ZERO).is_none());
        watch.next(seen(5, 5, &[], false), Duration::ZERO);
        let reused = watch.reusable(REUSE / 2).unwrap();
        watch.next(reused, REUSE / 2);
        assert!(watch.reusable(REUSE).is_none());
        watch.next(Observation { problems: vec![String::new()], ..seen(5, 5, &[], false) }, REUSE);
        assert!(watch.reusable(REUSE).is_none());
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
