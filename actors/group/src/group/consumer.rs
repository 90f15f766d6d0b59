//! A group under the consumer protocol (KIP-848): a reconciled group that assigns the partitions of topics. Pure.
//!
//! | File | Contents |
//! |---|---|
//! | `heartbeat` | joining, subscribing and leaving; new epochs, and their targets from an [`Assignor`] |
//! | `classic` | members that use the classic protocol during a migration |
//!
//! Source: Kafka's `ConsumerGroup` and the consumer half of `GroupMetadataManager`.
//!
//! Classic members take the same steps by rejoining, so a running group can change its protocol one member at a time,
//! in both directions.

pub(crate) mod assignor;
mod classic;
mod config;
pub(crate) mod describe;
pub(crate) mod hash;
mod heartbeat;
pub(crate) mod member;
pub(crate) mod record;

use std::collections::{BTreeMap, BTreeSet};

use odeon_model::{PartitionId, TopicId};
use odeon_schema::EncodeError;

pub(crate) use super::reconciled::partitions;
pub use assignor::Assignor;
pub use config::{ConsumerGroupConfig, MigrationPolicy};
pub(crate) use heartbeat::check;
pub(crate) use record::ConsumerRecord;

use super::context::DecisionContext;
use super::managed::ManagedGroup;
use super::message::CommitTopic;
use super::reconciled::{CurrentAssignment, Protocol, ReconciledGroup};
use super::timers::TimerKey;
use crate::coordinators::CoordinatorRecord;
use member::Subscription;
use partitions::Partitions;

pub(crate) type ConsumerGroup = ReconciledGroup<Consumers>;

/// The topics that a pattern matched when it was last resolved.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ResolvedPattern {
    pub(crate) topics: BTreeSet<String>,
    /// The metadata's position at that time.
    pub(crate) version: i64,
    /// That time, in ms since 1970.
    pub(crate) timestamp_ms: i64,
}

/// The state that only consumer groups have.
#[derive(Debug, Default)]
pub(crate) struct Consumers {
    patterns: BTreeMap<String, ResolvedPattern>,
}

impl Protocol for Consumers {
    type Key = TopicId;
    type Metadata = Subscription;
    type Record = ConsumerRecord;

    fn member_record(id: &str, metadata: Option<Subscription>) -> ConsumerRecord {
        match metadata {
            Some(metadata) => ConsumerRecord::member(id, metadata),
            None => ConsumerRecord::Member(id.to_owned(), None),
        }
    }

    fn target_record(id: &str, target: Option<&Partitions>) -> ConsumerRecord {
        match target {
            Some(target) => ConsumerRecord::target(id, target),
            None => ConsumerRecord::Target(id.to_owned(), None),
        }
    }

    fn current_record(id: &str, current: Option<&CurrentAssignment>) -> ConsumerRecord {
        match current {
            Some(current) => ConsumerRecord::current(id, current),
            None => ConsumerRecord::Current(id.to_owned(), None),
        }
    }

    fn target_epoch_record(epoch: i32, timestamp_ms: i64) -> ConsumerRecord {
        ConsumerRecord::target_epoch(epoch, timestamp_ms)
    }

    fn encode(record: &ConsumerRecord, group: &str) -> Result<CoordinatorRecord, EncodeError> {
        record.encode(group)
    }

    fn apply(group: &mut ConsumerGroup, record: ConsumerRecord) {
        match record {
            ConsumerRecord::Epoch(value) => {
                let value = value.unwrap_or_default();
                (group.epoch, group.metadata_hash) = (value.epoch, value.metadata_hash);
            }
            ConsumerRecord::PartitionMetadata => {}
            ConsumerRecord::TargetEpoch(value) => {
                let value = value.unwrap_or_default();
                group.target_epoch = value.assignment_epoch;
                group.target_timestamp_ms = value.assignment_timestamp;
            }
            ConsumerRecord::Member(id, value) => {
                group.set_metadata(&id, value.map(Subscription::from))
            }
            ConsumerRecord::Target(id, value) => {
                let target: Option<Partitions> = value.map(|value| {
                    let topics = value.topic_partitions.into_iter();
                    topics
                        .map(|topic| (topic.topic_id, topic.partitions.into_iter().collect()))
                        .collect()
                });
                group.set_target(&id, target);
            }
            ConsumerRecord::Current(id, value) => {
                group.set_current(&id, value.map(CurrentAssignment::from))
            }
            ConsumerRecord::Pattern(pattern, Some(value)) => {
                let resolved = ResolvedPattern {
                    topics: value.topics.into_iter().collect(),
                    version: value.version,
                    timestamp_ms: value.timestamp,
                };
                group.protocol.patterns.insert(pattern, resolved);
            }
            ConsumerRecord::Pattern(pattern, None) => {
                group.protocol.patterns.remove(&pattern);
            }
        }
    }

    fn members_removed(group: &mut ConsumerGroup, context: &mut DecisionContext<'_>) {
        group.forget_unused_patterns(context);
        // An epoch's record always fits.
        let _ = group.begin_epoch(context);
    }

    fn is_free(group: &ConsumerGroup, id: &str, topic: &TopicId, index: PartitionId) -> bool {
        group.owners.may_have(id, *topic, index)
    }

    fn key_of(&self, topic: &CommitTopic) -> Option<TopicId> {
        Some(topic.topic_id)
    }
}

impl ConsumerGroup {
    /// The state that the log must reproduce.
    #[cfg(test)]
    pub(crate) fn kept(&self) -> String {
        let patterns = self.protocol.patterns.iter();
        let patterns: Vec<_> = patterns.map(|(pattern, known)| (pattern, &known.topics)).collect();
        format!("{} {patterns:?}", self.stored())
    }

    /// The names of all topics that the group reads.
    fn subscribed(&self) -> BTreeSet<&str> {
        let named = self.members.values().flat_map(|member| &member.subscription.topics);
        let matched = self.protocol.patterns.values().flat_map(|resolved| &resolved.topics);
        named.chain(matched).map(String::as_str).collect()
    }
}

impl ManagedGroup for ConsumerGroup {
    fn kind(&self) -> &'static str {
        "consumer"
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn is_forgettable(&self) -> bool {
        self.is_empty() && !self.persisted
    }

    fn state(&self) -> &'static str {
        self.progress()
    }

    fn is_subscribed_to(&self, topic: &str) -> bool {
        self.members.values().any(|member| member.subscription.topics.contains(topic))
            || self.protocol.patterns.values().any(|resolved| resolved.topics.contains(topic))
    }

    fn loaded(&mut self, context: &mut DecisionContext<'_>) {
        self.timing = context.config.consumer.timing(context.image, &self.id);
        self.start_timers(context);
    }

    fn timer_is_due(&mut self, context: &mut DecisionContext<'_>, key: &TimerKey) {
        self.expire_member(context, key);
    }

    fn dissolve(&mut self, context: &mut DecisionContext<'_>) {
        let patterns = self.protocol.patterns.keys();
        let mut tombstones: Vec<_> =
            patterns.map(|pattern| ConsumerRecord::Pattern(pattern.clone(), None)).collect();
        tombstones.extend([
            ConsumerRecord::TargetEpoch(None),
            ConsumerRecord::PartitionMetadata,
            ConsumerRecord::Epoch(None),
        ]);
        self.delete(context, tombstones);
    }
}
