//! A group under the consumer protocol (KIP-848): the coordinator shares, members follow. Pure.
//!
//! Three epochs take turns. The *group's* grows when a member, a subscription or a topic changes;
//! then an [`Assignor`] makes a new *target assignment*, which carries the group epoch that it was
//! made for; then each *member* goes there by itself, in steps that [`reconcile`] draws. Nobody waits
//! for anybody but for partitions that another member has not let go of yet, and a partition that
//! stays with its member never pauses.
//!
//! A group changes by its records only: [`ConsumerGroup::write`] appends one and applies it, and a
//! coordinator that reads the log applies the same.
//!
//! | file | what |
//! |---|---|
//! | `heartbeat` | who joins, speaks and leaves |
//! | `epochs` | from a change to a new target |
//! | `membership` | members come, are replaced and go; their time-outs |
//! | `reconcile` | one member's next step |
//! | `classic` | members that speak the classic protocol, on their way here or back |
//!
//! Source: Kafka's `ConsumerGroup` and the consumer half of `GroupMetadataManager`.

pub(crate) mod assignor;
mod classic;
mod config;
pub(crate) mod describe;
mod epochs;
pub(crate) mod hash;
mod heartbeat;
pub(crate) mod member;
mod membership;
pub(crate) mod partitions;
pub(crate) mod pattern;
mod reconcile;
pub(crate) mod record;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use odeon_metadata::Position;
use odeon_model::ErrorCode;

pub use assignor::Assignor;
pub use config::{ConsumerGroupConfig, MigrationPolicy};
pub(crate) use heartbeat::check;
pub(crate) use record::ConsumerRecord;

use super::classic::MemberId;
use super::managed::{self, ManagedGroup};
use super::timers::TimerKey;
use super::turn::Turn;
use config::Pace;
use member::{CurrentAssignment, Member, MemberState};
use partitions::Owners;
use pattern::ResolvedPattern;

/// A group under the consumer protocol.
#[derive(Debug, Clone)]
pub(crate) struct ConsumerGroup {
    id: Arc<str>,
    epoch: i32,
    /// Of the topics that the group read when its epoch began.
    metadata_hash: i64,
    members: BTreeMap<MemberId, Member>,
    statics: HashMap<String, MemberId>,
    target_epoch: i32,
    /// When the target was made, in ms since 1970; 0 if that is not known.
    target_timestamp_ms: i64,
    patterns: BTreeMap<String, ResolvedPattern>,
    owners: Owners,
    /// The log has records of this group.
    persisted: bool,
    /// The metadata that the group was last compared with.
    seen: Option<Position>,
    pace: Pace,
}

impl ConsumerGroup {
    /// A group that nobody is in.
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self {
            id,
            epoch: 1,
            metadata_hash: 0,
            members: BTreeMap::new(),
            statics: HashMap::new(),
            target_epoch: 1,
            target_timestamp_ms: 0,
            patterns: BTreeMap::new(),
            owners: Owners::default(),
            persisted: false,
            seen: None,
            pace: Pace::default(),
        }
    }

    /// Appends a record, and does what it says.
    ///
    /// # Errors
    /// `UNKNOWN_SERVER_ERROR`, as Kafka says, if it is too large for the log; nothing has changed
    /// then. A record that forgets always fits.
    fn write(&mut self, turn: &mut Turn<'_>, record: ConsumerRecord) -> Result<(), ErrorCode> {
        managed::append(turn, &self.id, record.encode(&self.id))?;
        self.apply(record);
        Ok(())
    }

    /// Does what a record says. The group's own end, an epoch without a value, is its owner's to do.
    pub(crate) fn apply(&mut self, record: ConsumerRecord) {
        self.persisted = true;
        match record {
            ConsumerRecord::Epoch(value) => {
                let value = value.unwrap_or_default();
                (self.epoch, self.metadata_hash) = (value.epoch, value.metadata_hash);
            }
            ConsumerRecord::PartitionMetadata => {}
            ConsumerRecord::TargetEpoch(value) => {
                let value = value.unwrap_or_default();
                self.target_epoch = value.assignment_epoch;
                self.target_timestamp_ms = value.assignment_timestamp;
            }
            ConsumerRecord::Member(id, Some(value)) => {
                let id = self.member_id(&id);
                if let Some(instance_id) = &value.instance_id {
                    self.statics.insert(instance_id.clone(), id.clone());
                }
                self.members.entry(id).or_default().subscription = value.into();
            }
            ConsumerRecord::Member(id, None) => self.drop_member(&id),
            ConsumerRecord::Target(id, value) => {
                let topics = value.into_iter().flat_map(|value| value.topic_partitions);
                let target = topics.map(|topic| {
                    let partitions = topic.partitions.into_iter().collect();
                    (topic.topic_id, partitions)
                });
                if let Some(member) = self.members.get_mut(&*id) {
                    member.target = target.collect();
                } else {
                    let id = self.member_id(&id);
                    self.members.entry(id).or_default().target = target.collect();
                }
            }
            ConsumerRecord::Current(id, value) => {
                self.set_current(&id, value.map(CurrentAssignment::from));
            }
            ConsumerRecord::Pattern(pattern, Some(value)) => {
                let resolved = ResolvedPattern {
                    topics: value.topics.into_iter().collect(),
                    version: value.version,
                    timestamp_ms: value.timestamp,
                };
                self.patterns.insert(pattern, resolved);
            }
            ConsumerRecord::Pattern(pattern, None) => {
                self.patterns.remove(&pattern);
            }
        }
    }

    /// The id as the group has it already, or a new one.
    fn member_id(&self, id: &str) -> MemberId {
        let known = self.members.get_key_value(id);
        known.map_or_else(|| id.into(), |(known, _)| known.clone())
    }

    fn set_current(&mut self, id: &str, current: Option<CurrentAssignment>) {
        // A member that is forgotten may have been so already.
        if current.is_none() && !self.members.contains_key(id) {
            return;
        }
        let id = self.member_id(id);
        let member = self.members.entry(id.clone()).or_default();
        for held in [&member.current.assigned, &member.current.revoking] {
            self.owners.release(&id, held);
        }
        member.current = current.unwrap_or_default();
        for held in [&member.current.assigned, &member.current.revoking] {
            self.owners.take(&id, held);
        }
    }

    fn drop_member(&mut self, id: &str) {
        self.set_current(id, None);
        let Some((id, member)) = self.members.remove_entry(id) else {
            return;
        };
        if let Some(instance_id) = &member.subscription.instance_id
            && self.statics.get(instance_id) == Some(&id)
        {
            self.statics.remove(instance_id);
        }
    }

    /// Nobody is in it.
    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The names of all topics that the group reads.
    fn subscribed(&self) -> BTreeSet<&str> {
        let named = self
            .members
            .values()
            .flat_map(|member| &member.subscription.topics);
        let matched = self.patterns.values().flat_map(|resolved| &resolved.topics);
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
        let is_there = |member: &Member| {
            let current = &member.current;
            current.state == MemberState::Stable && current.epoch == self.target_epoch
        };
        if self.is_empty() {
            "Empty"
        } else if self.epoch > self.target_epoch {
            "Assigning"
        } else if self.members.values().all(is_there) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    fn is_subscribed_to(&self, topic: &str) -> bool {
        self.members
            .values()
            .any(|member| member.subscription.topics.contains(topic))
            || self
                .patterns
                .values()
                .any(|resolved| resolved.topics.contains(topic))
    }

    fn loaded(&mut self, turn: &mut Turn<'_>) {
        self.start_timers(turn);
    }

    fn timer_is_due(&mut self, turn: &mut Turn<'_>, key: &TimerKey) {
        self.expire_member(turn, key);
    }

    fn dissolve(&mut self, turn: &mut Turn<'_>) {
        self.delete_records(turn);
    }
}

#[cfg(test)]
pub(crate) mod checks;
