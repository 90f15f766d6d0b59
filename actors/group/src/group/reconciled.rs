//! What consumer groups (KIP-848) and streams groups (KIP-1071) have in common. Pure.
//!
//! The *group epoch* rises when a member, a subscription or a topic changes. The coordinator then computes a *target
//! assignment* for that epoch. Each member moves to its target in its own heartbeats, and its *member epoch* says which
//! target it follows. A member waits only for partitions that another member has not revoked yet.
//!
//! A group changes only through its records: `write` appends one and applies it, and a coordinator that loads the log
//! applies the same records.
//!
//! A [`Protocol`] says what is assigned and how it is stored. In this module, "partition" also means a task.
//!
//! | File | Contents |
//! |---|---|
//! | `member`, `partitions` | a member's state; sets of partitions and their owners |
//! | `membership` | joining, fencing, replacing and removing members; their timeouts |
//! | `step` | one member's next step towards its target |
//! | `offsets` | which members may commit and fetch offsets |

mod member;
mod membership;
mod offsets;
pub(crate) mod partitions;
mod step;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;

use odeon_metadata::Position;
use odeon_model::{ErrorCode, PartitionId};
use odeon_schema::EncodeError;

use super::classic::MemberId;
use super::context::DecisionContext;
use super::managed;
use super::message::CommitTopic;
use crate::coordinators::CoordinatorRecord;
use partitions::{Owners, Partitions, each, without_epochs};

pub(crate) use member::{CurrentAssignment, Member, MemberMetadata, MemberState};
pub(crate) use membership::Sender;
pub(crate) use offsets::CommittingGroup;

/// A target may take this fraction of a record. The record of the current assignment is that much larger, because it
/// also holds the partitions being revoked, and an epoch for each.
const TARGET_FRACTION: usize = 5;

/// What differs between consumer groups and streams groups. The implementing type holds the protocol's own state.
pub(crate) trait Protocol: Debug + Default {
    /// What partition indexes belong to: a topic, or a subtopology in one role.
    type Key: Debug + Clone + Ord + Hash;
    /// What a member reports about itself.
    type Metadata: MemberMetadata;
    /// A record of `__consumer_offsets`.
    type Record;

    /// The records of a member. `None` makes a tombstone.
    fn member_record(id: &str, metadata: Option<Self::Metadata>) -> Self::Record;
    fn target_record(id: &str, target: Option<&Partitions<Self::Key>>) -> Self::Record;
    fn current_record(id: &str, current: Option<&CurrentAssignment<Self::Key>>) -> Self::Record;
    fn target_epoch_record(epoch: i32, timestamp_ms: i64) -> Self::Record;
    fn encode(record: &Self::Record, group: &str) -> Result<CoordinatorRecord, EncodeError>;
    /// Applies a record. After the tombstone of the group epoch, the caller drops the group.
    fn apply(group: &mut ReconciledGroup<Self>, record: Self::Record);

    /// Starts a new group epoch after members were removed.
    fn members_removed(group: &mut ReconciledGroup<Self>, context: &mut DecisionContext<'_>);
    /// Whether a member can receive a partition without a conflict with another member.
    fn is_free(
        group: &ReconciledGroup<Self>,
        id: &str,
        key: &Self::Key,
        index: PartitionId,
    ) -> bool;
    /// The key whose owners commit the offsets of a topic.
    fn key_of(&self, topic: &CommitTopic) -> Option<Self::Key>;
}

/// The group's own settings, or else the broker's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Timing {
    pub(crate) session_timeout_ms: i32,
    pub(crate) heartbeat_interval_ms: i32,
    /// The minimum time between two target assignments.
    pub(crate) assignment_interval_ms: i64,
}

/// A group whose members are reconciled with a target assignment.
#[derive(Debug)]
pub(crate) struct ReconciledGroup<P: Protocol> {
    pub(super) id: Arc<str>,
    pub(super) epoch: i32,
    /// The hash of the group's topics when its epoch started.
    pub(super) metadata_hash: i64,
    pub(super) members: BTreeMap<MemberId, Member<P>>,
    /// Static members by instance id.
    pub(super) statics: HashMap<String, MemberId>,
    pub(super) target_epoch: i32,
    /// When the target was computed, in ms since 1970; 0 if unknown.
    pub(super) target_timestamp_ms: i64,
    pub(super) owners: Owners<P::Key>,
    /// Whether the log has records of this group.
    pub(super) persisted: bool,
    /// The metadata with which the group was last compared.
    pub(super) seen: Option<Position>,
    pub(super) timing: Timing,
    pub(super) protocol: P,
}

impl<P: Protocol> ReconciledGroup<P> {
    /// An empty group.
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self {
            id,
            epoch: 1,
            metadata_hash: 0,
            members: BTreeMap::new(),
            statics: HashMap::new(),
            target_epoch: 1,
            target_timestamp_ms: 0,
            owners: Owners::new(),
            persisted: false,
            seen: None,
            timing: Timing::default(),
            protocol: P::default(),
        }
    }

    /// Appends a record and applies it.
    ///
    /// # Errors
    /// `UNKNOWN_SERVER_ERROR`, as in Kafka, if the record is too large for the log. The group is then unchanged.
    /// A tombstone always fits.
    pub(super) fn write(
        &mut self,
        context: &mut DecisionContext<'_>,
        record: P::Record,
    ) -> Result<(), ErrorCode> {
        managed::append(context, &self.id, P::encode(&record, &self.id))?;
        self.apply(record);
        Ok(())
    }

    pub(crate) fn apply(&mut self, record: P::Record) {
        self.persisted = true;
        P::apply(self, record);
    }

    /// The group's own copy of a member id, or a new one.
    pub(super) fn member_id(&self, id: &str) -> MemberId {
        let known = self.members.get_key_value(id);
        known.map_or_else(|| id.into(), |(known, _)| known.clone())
    }

    /// Applies a member's metadata record. Its tombstone removes the member.
    pub(super) fn set_metadata(&mut self, id: &str, metadata: Option<P::Metadata>) {
        let id = self.member_id(id);
        if let Some(member) = self.members.get(&id)
            && let Some(instance_id) = member.subscription.instance_id()
            && self.statics.get(instance_id) == Some(&id)
        {
            self.statics.remove(instance_id);
        }
        let Some(metadata) = metadata else {
            self.set_current(&id, None);
            self.members.remove(&id);
            return;
        };
        if let Some(instance_id) = metadata.instance_id() {
            self.statics.insert(instance_id.to_owned(), id.clone());
        }
        self.members.entry(id).or_default().subscription = metadata;
    }

    /// Applies a member's target record. After compaction, it can precede the member's metadata.
    pub(super) fn set_target(&mut self, id: &str, target: Option<Partitions<P::Key>>) {
        if target.is_some() || self.members.contains_key(id) {
            let id = self.member_id(id);
            self.members.entry(id).or_default().target = target.unwrap_or_default();
        }
    }

    /// Applies the record of a member's current assignment.
    pub(super) fn set_current(&mut self, id: &str, current: Option<CurrentAssignment<P::Key>>) {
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

    /// Whether the target is out of date, and the assignment interval has passed.
    pub(super) fn is_target_due(&self, context: &DecisionContext<'_>) -> bool {
        let age_ms = context.now.wall_ms.saturating_sub(self.target_timestamp_ms);
        self.target_epoch < self.epoch && !(0..self.timing.assignment_interval_ms).contains(&age_ms)
    }

    /// Stores the target for the group epoch, given in the order of the members. If a member's target is too large,
    /// logs an error and keeps the old one.
    pub(super) fn store_target(
        &mut self,
        context: &mut DecisionContext<'_>,
        assignor: &str,
        targets: &[Partitions<P::Key>],
    ) -> Result<(), ErrorCode> {
        let mut records = Vec::new();
        for ((id, member), target) in self.members.iter().zip(targets) {
            if member.target == *target {
                continue;
            }
            let record = P::target_record(id, Some(target));
            let size_bytes =
                P::encode(&record, &self.id).map_or(usize::MAX, |bytes| bytes.size_bytes());
            if size_bytes > context.config.max_record_bytes() / TARGET_FRACTION {
                tracing::error!(
                    group = &*self.id,
                    member = &**id,
                    "cannot store a member's assignment: it exceeds the maximum batch size of __consumer_offsets"
                );
                self.target_timestamp_ms = context.now.wall_ms;
                return Ok(());
            }
            records.push(record);
        }
        tracing::info!(
            group = &*self.id,
            epoch = self.epoch,
            members = targets.len(),
            changed = records.len(),
            assignor,
            "computed a new target assignment for the group"
        );
        records.push(P::target_epoch_record(self.epoch, context.now.wall_ms));
        records.into_iter().try_for_each(|record| self.write(context, record))
    }

    /// The time until a member's next heartbeat. It is short while the member waits for partitions.
    pub(super) fn heartbeat_interval_ms(
        &self,
        context: &DecisionContext<'_>,
        member: &Member<P>,
    ) -> i32 {
        let waits = self.epoch > self.target_epoch
            || member.current.state == MemberState::UnreleasedPartitions;
        managed::heartbeat_interval_ms(context, waits, self.timing.heartbeat_interval_ms)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Kafka's name of the group's progress towards its target.
    pub(super) fn progress(&self) -> &'static str {
        if self.is_empty() {
            "Empty"
        } else if self.epoch > self.target_epoch {
            "Assigning"
        } else if self.members.values().all(|member| member.current.is_stable_in(self.target_epoch))
        {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// The state that the log must reproduce, apart from the protocol's own.
    #[cfg(test)]
    pub(crate) fn stored(&self) -> String {
        let members = self.members.iter();
        let members: Vec<_> =
            members.map(|(id, one)| (id, &one.subscription, &one.current, &one.target)).collect();
        let epochs = (self.epoch, self.metadata_hash, self.target_epoch, self.target_timestamp_ms);
        format!("{epochs:?} {members:?}")
    }

    /// The number of partitions in all targets and assignments, which determines the cost of a check.
    pub(crate) fn size(&self) -> usize {
        let targets = self.members.values().flat_map(|one| one.target.values());
        targets.map(BTreeSet::len).sum::<usize>() + self.owners.len()
    }

    /// Returns the first invariant that does not hold. A partition of an exclusive key has at most one owner.
    pub(crate) fn check(&self, is_exclusive: fn(&P::Key) -> bool) -> Result<(), &'static str> {
        let (mut owned, mut statics, mut targeted) = (0, 0, BTreeSet::new());
        for (id, member) in &self.members {
            for held in [&member.current.assigned, &member.current.revoking] {
                for (key, index) in each(&without_epochs(held)) {
                    let owners = self.owners.of(key.clone(), index);
                    invariant!(owners.len() <= 1 || !is_exclusive(&key));
                    invariant!(owners.iter().filter(|owner| *owner == id).count() == 1);
                    owned += 1;
                }
            }
            for one in each(&member.target).filter(|(key, _)| is_exclusive(key)) {
                invariant!(targeted.insert(one));
            }
            invariant!(member.current.epoch <= self.target_epoch);
            if let Some(instance_id) = member.subscription.instance_id() {
                invariant!(self.statics.get(instance_id) == Some(id));
                statics += 1;
            }
        }
        invariant!(owned == self.owners.len() && statics == self.statics.len());
        invariant!(self.target_epoch <= self.epoch);
        Ok(())
    }
}
