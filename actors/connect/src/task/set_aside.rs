//! The partitions that a sink cannot write, and when each is retried. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odeon_client::TopicPartition;
use odeon_kernel::Backoff;

use crate::api::Offsets;
use crate::failure::{Cause, Failure};

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(15));
/// A sink with a paused partition that commits nothing for this long has nothing left to write.
const STALLED_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Blocked {
    /// The first record that is not written.
    offset: i64,
    failure: Failure,
    backoff: Backoff,
    /// The time of its first failure.
    since: Duration,
    /// `None` during a retry.
    paused_until: Option<Duration>,
}

#[derive(Debug, Default)]
pub(super) struct SetAside(BTreeMap<TopicPartition, Blocked>);

impl SetAside {
    /// Pauses a partition. Returns whether this is its first failure.
    pub(super) fn pause(
        &mut self,
        partition: &TopicPartition,
        offset: i64,
        failure: Failure,
        now: Duration,
    ) -> bool {
        let (mut backoff, since) =
            self.0.get(partition).map_or((BACKOFF, now), |known| (known.backoff, known.since));
        let paused_until = Some(now + backoff.next_delay());
        self.0
            .insert(partition.clone(), Blocked { offset, failure, backoff, since, paused_until })
            .is_none()
    }

    /// The offset at which a partition waits for its retry.
    pub(super) fn paused_at(&self, partition: &TopicPartition) -> Option<i64> {
        self.0.get(partition).and_then(|one| one.paused_until.and(Some(one.offset)))
    }

    /// The partitions to retry now.
    pub(super) fn take_due(&mut self, now: Duration) -> Vec<TopicPartition> {
        let due = self.0.iter_mut().filter_map(|(partition, one)| {
            one.paused_until.take_if(|until| *until <= now).map(|_| partition.clone())
        });
        due.collect()
    }

    /// Ends the problems that a retry has passed.
    pub(super) fn committed(&mut self, offsets: &Offsets) {
        self.0.retain(|partition, one| {
            one.paused_until.is_some() || offsets.get(partition) <= Some(&one.offset)
        });
    }

    pub(super) fn remove(&mut self, partition: &TopicPartition) {
        self.0.remove(partition);
    }

    /// The task's failure if every assigned topic is blocked. One that may pass comes first, so that it is retried.
    pub(super) fn failure(&self, assigned: &[TopicPartition]) -> Option<Failure> {
        let topics: BTreeSet<_> = self.0.keys().map(|one| &one.topic).collect();
        let failures = self.0.values().map(|one| &one.failure);
        let first = failures.min_by_key(|one| one.cause == Cause::Fatal)?;
        assigned.iter().all(|one| topics.contains(&one.topic)).then(|| first.clone())
    }

    /// The failure of a paused partition, if the other topics have been idle since `committed_at` for too long.
    pub(super) fn stall(&self, committed_at: Duration, now: Duration) -> Option<&Failure> {
        let is_stalled = |one: &&Blocked| now >= one.since.max(committed_at) + STALLED_AFTER;
        self.0.values().find(is_stalled).map(|one| &one.failure)
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(partition, Blocked { offset, failure, .. })| {
            let cause = &failure.message;
            format!("{partition} waits at offset {offset} and is retried: {cause}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_retried_with_backoff_until_a_commit_passes_it() {
        let assigned = ["a", "b"].map(|topic| TopicPartition::new(topic, 0));
        let (mut aside, a, at) = (SetAside::default(), &assigned[0], Duration::from_millis);
        assert!(aside.pause(a, 5, Failure::fatal("no"), at(0)));
        assert_eq!(aside.failure(&assigned), None);
        assert_eq!(aside.failure(&assigned[..1]), Some(Failure::fatal("no")));
        assert_eq!([900, 1_300, 1_400].map(|now| aside.take_due(at(now)).len()), [0, 1, 0]);
        assert!(!aside.pause(a, 5, Failure::fatal("no"), at(2_000)));
        assert_eq!([3_900, 4_600].map(|now| aside.take_due(at(now)).len()), [0, 1]);
        assert_eq!(
            [0, 1].map(|commit| aside.stall(at(commit), at(10_000)).is_some()),
            [true, false]
        );
        for (offset, problems) in [(5, 1), (6, 0)] {
            aside.committed(&[(a.clone(), offset)].into());
            assert_eq!(aside.problems().count(), problems);
        }
    }
}
