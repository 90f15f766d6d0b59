//! Protects a position from a deposed leader (KIP-320).
//!
//! A deposed leader lacks the newest records, so it reports a valid position as out of range or truncated. The
//! consumer therefore fetches metadata from all replicas in two cases:
//!
//! - The position's epoch, from a record or a committed offset, is higher than the leader's. The consumer does not
//!   fetch until it finds a leader that is new enough, or all replicas deny that there is one. In that case the epoch
//!   belongs to another log, such as that of a deleted topic with the same name.
//! - The leader rejects the position. Offsets can be committed without an epoch, so this may be the only sign. The
//!   position moves only if the leader with the highest epoch rejects it again.
//!
//! At the end of its log, a deposed leader looks idle. The consumer therefore also verifies idle leaders periodically.
//!
//! A replica that does not respond delays the reset of a position by up to `api_timeout`.
//!
//! The client ignores metadata with a lower leader epoch than it has seen. A new topic id or cluster id resets that
//! epoch, and so do five minutes of only older metadata.

use std::time::Duration;

use odeon_model::{ErrorCode, LeaderEpoch, NodeId, TopicPartition};

use super::fetch::Wanted;
use super::{Consumer, LONG};
use crate::ClientError;

/// How long a broker may return no records before another broker is asked whether it still leads.
const IDLE_LIMIT: Duration = Duration::from_secs(15);

/// The state of the checks for one position. Pure.
#[derive(Debug, Default)]
pub(super) struct LeaderCheck {
    /// The epoch of a leader that rejected the position, and when it did.
    rejected: Option<(LeaderEpoch, Duration)>,
    /// The leader epoch that the replicas confirmed after the last successful fetch.
    confirmed: Option<LeaderEpoch>,
    /// An epoch of the position that no replica knows.
    foreign: Option<LeaderEpoch>,
}

impl LeaderCheck {
    /// Whether the consumer must not fetch from a leader in `leader_epoch` yet.
    fn is_needed(&self, position_epoch: LeaderEpoch, leader_epoch: LeaderEpoch) -> bool {
        self.is_leader_behind(position_epoch, leader_epoch)
            || self.rejected.is_some_and(|(epoch, _)| epoch == leader_epoch)
    }

    fn is_leader_behind(&self, position_epoch: LeaderEpoch, leader_epoch: LeaderEpoch) -> bool {
        (0..position_epoch).contains(&leader_epoch) && self.foreign < Some(position_epoch)
    }

    /// The leader in `leader_epoch` rejected the position. Returns whether to believe it; if not, a check is needed.
    pub(super) fn may_move(&mut self, leader_epoch: LeaderEpoch, now: Duration) -> bool {
        let may_move = leader_epoch < 0 || self.confirmed == Some(leader_epoch);
        self.rejected = (!may_move).then_some((leader_epoch, now));
        may_move
    }

    /// The leader accepted the position.
    pub(super) fn fetched(&mut self) {
        (self.rejected, self.confirmed) = (None, None);
    }

    /// All live replicas responded, and `leader_epoch` is the highest epoch that they know.
    fn confirm(&mut self, position_epoch: LeaderEpoch, leader_epoch: LeaderEpoch) {
        (self.rejected, self.confirmed) = (None, Some(leader_epoch));
        if self.is_leader_behind(position_epoch, leader_epoch) {
            self.foreign = Some(position_epoch);
        }
    }

    /// A replica did not respond. Without evidence of a newer leader, it delays a reset only for `timeout`.
    fn expire(&mut self, now: Duration, timeout: Duration) {
        let is_over = |(_, since): &mut (_, Duration)| now.saturating_sub(*since) >= timeout;
        if let Some((epoch, _)) = self.rejected.take_if(is_over) {
            self.confirmed = Some(epoch);
        }
    }
}

impl Consumer {
    /// Notes a fetch response from `broker`. A newer leader that this finds is used by the next fetch.
    pub(super) fn verify_if_idle(&mut self, broker: NodeId, fetched: &Wanted, has_records: bool) {
        let now = self.client.clock().monotonic();
        let verified_at = self.verified_at.entry(broker).or_insert(now);
        if has_records {
            *verified_at = now;
        } else if now >= *verified_at + IDLE_LIMIT
            && let Some(address) = self.client.cluster().address(broker)
        {
            *verified_at = now;
            let mut topics: Vec<&str> = fetched.keys().map(|one| &*one.topic).collect();
            topics.dedup();
            self.client.verify_leader(address, &topics);
        }
    }

    pub(super) fn must_check_leader(&self, partition: &TopicPartition) -> bool {
        self.positions.get(partition).is_some_and(|position| {
            let position_epoch = position.wanted().map_or(-1, |place| place.epoch);
            let leader_epoch = self.client.cluster().leader_epoch(partition);
            position.leader_check.is_needed(position_epoch, leader_epoch)
        })
    }

    /// Looks for newer leaders of `partitions`. Returns how long to wait at most before the next fetch.
    pub(super) async fn check_leaders(&mut self, partitions: &[TopicPartition]) -> Duration {
        let complete = self.client.refresh_from_replicas(partitions).await;
        let (cluster, now) = (self.client.cluster(), self.client.clock().monotonic());
        let mut again = LONG;
        for partition in partitions {
            let Some(position) = self.positions.get_mut(partition) else {
                continue;
            };
            let position_epoch = position.wanted().map_or(-1, |place| place.epoch);
            let (check, leader_epoch) =
                (&mut position.leader_check, cluster.leader_epoch(partition));
            match complete.contains(partition) {
                true => check.confirm(position_epoch, leader_epoch),
                false => check.expire(now, self.client.config().api_timeout),
            }
            if !check.is_needed(position_epoch, leader_epoch) {
                again = Duration::ZERO;
                continue;
            }
            let message = format!(
                "the leader in epoch {leader_epoch} may be deposed, and a replica does not respond"
            );
            let code = ErrorCode::LeaderNotAvailable.code();
            let error = ClientError::refused(format!("read {partition}"), code, Some(message));
            self.note_failure(partition, &error);
            again = again.min(self.put_off(partition, self.client.config().retry_backoff_max));
        }
        again
    }
}
