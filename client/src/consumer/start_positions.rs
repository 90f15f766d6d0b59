//! Finds the start positions of partitions: the group's committed offsets, or offsets that their leaders look up.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_model::{NodeId, TopicPartition};

use super::{Consumer, LONG, Start, UNRESPONSIVE_WAIT};
use crate::offsets::{Found, Wanted};
use crate::retry::Outage;
use crate::{ClientError, OffsetSpec};

impl Consumer {
    /// Finds the positions for which the coordinator or the leaders respond. Returns the longest wait before the
    /// others are retried.
    pub(super) async fn find_positions(&mut self) -> Result<Duration, ClientError> {
        loop {
            let now = self.client.clock().monotonic();
            let mut again = LONG;
            let (mut of_group, mut wanted) = (Vec::new(), Wanted::new());
            let unknown = self.positions.iter().filter(|(_, one)| one.next.is_none());
            for (partition, position) in unknown {
                if position.not_before > now {
                    again = again.min(position.not_before.saturating_sub(now));
                } else if let Some(Start::Find(spec)) = position.start {
                    wanted.insert(partition.clone(), spec);
                } else {
                    of_group.push(partition.clone());
                }
            }
            if of_group.is_empty() && wanted.is_empty() {
                return Ok(again);
            }
            // Partitions that have a position need not wait for the lookup.
            self.fetch().await?;
            // Lookups are rare, so boxing them keeps a poll's future small.
            let committed = Box::pin(self.find_committed(&of_group)).await;
            let found = Box::pin(self.find(&wanted)).await;
            committed.and(found)?;
        }
    }

    /// Makes one attempt, and postpones the partitions that fail.
    async fn find(&mut self, wanted: &Wanted) -> Result<(), ClientError> {
        let mut by_leader: BTreeMap<NodeId, Wanted> = BTreeMap::new();
        let mut failure = Ok(());
        for (partition, spec) in wanted {
            match self.client.leader_now(partition).await {
                Ok(leader) => {
                    let asked = by_leader.entry(leader).or_default();
                    asked.insert(partition.clone(), *spec);
                }
                Err(error) if error.is_retriable() => {
                    self.note_missing(partition, &error);
                    self.note_failure(partition, &error);
                }
                Err(error) => failure = Err(error),
            }
        }
        let (client, isolation) = (self.client.clone(), self.config.isolation);
        let mut found = Found::new();
        // One unresponsive leader must not make the poll discard the others' responses.
        let limit = UNRESPONSIVE_WAIT / 2;
        let asked = client.ask_leaders(&by_leader, isolation, limit, &mut found);
        match asked.await {
            Ok(None) => {}
            Ok(Some(error)) => {
                for partition in wanted.keys().filter(|one| !found.contains_key(*one)) {
                    self.note_failure(partition, &error);
                }
                tracing::debug!(
                    %error,
                    group = self.group_id(),
                    "failed to look up the starting offsets of some partitions"
                )
            }
            Err(error) => failure = Err(error),
        }
        for partition in wanted.keys() {
            let Some(offset) = found.get(partition) else {
                self.put_off(partition, client.config().retry_backoff_max);
                continue;
            };
            let Some(position) = self.positions.get_mut(partition) else {
                continue;
            };
            match offset {
                Some(found) => {
                    position.start = Some(Start::At(found.offset));
                    position.next = Some(found.offset);
                    position.outage = None;
                }
                // The timestamp is after the last record, so the next round looks up the end.
                None => position.start = Some(Start::Find(OffsetSpec::Latest)),
            }
        }
        failure
    }

    /// Warns at a partition's first failure only.
    pub(super) fn note_missing(&self, partition: &TopicPartition, error: &ClientError) {
        let position = self.positions.get(partition);
        if position.is_some_and(|position| position.not_before.is_zero()) {
            let group = self.group_id();
            tracing::warn!(%partition, group, %error, "cannot read the partition yet; the consumer will retry");
        }
    }

    /// Records a failure that will be retried, and warns if the partition has been failing for a while.
    pub(super) fn note_failure(&mut self, partition: &TopicPartition, error: &ClientError) {
        let now = self.client.clock().monotonic();
        let Some(position) = self.positions.get_mut(partition) else {
            return;
        };
        if position.outage.get_or_insert(Outage::new(now)).note_failure(now) {
            let group = self.group_id();
            tracing::warn!(%partition, group, %error, "cannot read the partition; the consumer keeps retrying");
        }
    }
}
