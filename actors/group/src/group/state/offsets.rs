//! Commits, fetches, deletes and expires a group's offsets.
//!
//! Every change writes a record. An offset does not expire while the group subscribes to its topic, or while a
//! transaction has a pending offset for its partition.
//!
//! An offset changes in memory before its record is committed. A fetch still cannot return one that is later lost,
//! because the actor holds the reply until all earlier records are committed.
//!
//! A transactional offset is pending until its marker is written. A commit marker makes it visible, unless an offset
//! later in the log has already taken effect.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use odeon_actors_controller::controller::{
    is_in_recovery_grace, last_epoch_before_recovery, recovery_times,
};
use odeon_model::{ErrorCode, Offset, PartitionId, Uuid};
use odeon_schema::DecodeError;

use super::{Group, Groups, check_group_id_length, mirrored_state};
use crate::coordinators::{Marker, TransactionVersion};
use crate::group::context::{DecisionContext, Effects, Now};
use crate::group::message::{
    CommitPartition, CommitRequest, CommitTopic, FetchRequest, FetchedPartition, FetchedTopic,
    InheritedOffset, OffsetDeleteRequest, TopicErrors, TopicPartitions,
};
use crate::group::offsets::CommittedOffset;
use crate::group::producers::OffsetsGuard;
use crate::group::record::{self, GroupRecord};
use crate::group::share::ShareOffsets;
use crate::producer_ids::Producer;

/// The maximum number of tombstones in one round of expiry.
const MAX_EXPIRED_PER_ROUND: usize = 10_000;
/// The delay before the next round, if one reached that limit.
const EXPIRY_BACKOFF_MS: i64 = 1_000;
/// A page ends with the group that reaches this number of groups and offsets. The coordinator serves its clients
/// between pages.
const PAGE_ENTRIES: usize = 2_000;

type PartitionOffsets = Vec<(PartitionId, Offset)>;

/// The state and the committed offsets of one group.
#[derive(Debug, Clone)]
pub struct GroupProgress {
    /// The group's id.
    pub id: Arc<str>,
    /// Kafka's name for the group's state.
    pub state: &'static str,
    /// The number of members.
    pub members: usize,
    /// The progress of a share group, which has no committed offsets.
    pub share_offsets: ShareOffsets,
    /// By topic name.
    pub offsets: Vec<(Arc<str>, PartitionOffsets)>,
}

impl Groups {
    /// OffsetCommit. Returns an error code for each partition.
    ///
    /// # Errors
    /// An error that applies to all partitions. Versions before 9 report `GROUP_ID_NOT_FOUND` as `ILLEGAL_GENERATION`.
    pub fn commit(
        &mut self,
        now: Now,
        request: CommitRequest,
        effects: &mut Effects,
    ) -> Result<Vec<TopicErrors>, ErrorCode> {
        check_group_id_length(&request.group_id)?;
        self.admit_writer(&request.group_id, request.mirror)?;
        self.reject_share_group(&request.group_id)?;
        if request.generation < 0 {
            // A commit from outside group management creates a group that only stores offsets.
            self.admit_group(&request.group_id)?;
            self.get_or_create(&request.group_id);
        }
        let id = request.group_id.clone();
        self.with_group(&id, now, effects, |group, context| {
            group.admit_commit(context, &request)?;
            let expire_timestamp_ms = request
                .retention_time_ms
                .filter(|retention_ms| *retention_ms >= 0)
                .map(|retention_ms| now.wall_ms.saturating_add(retention_ms));
            Ok(request
                .topics
                .iter()
                .map(|topic| {
                    group.commit_topic(context, &request, topic, expire_timestamp_ms, None)
                })
                .collect())
        })
        .unwrap_or(Err(ErrorCode::GroupIdNotFound))
    }

    /// OffsetFetch. A group that is not known has no offsets.
    ///
    /// # Errors
    /// `INVALID_GROUP_ID`; `UNKNOWN_MEMBER_ID` or `STALE_MEMBER_EPOCH` if the request's member does not match a member
    /// of the consumer or streams group.
    pub fn fetch(&self, request: &FetchRequest) -> Result<Vec<FetchedTopic>, ErrorCode> {
        check_group_id_length(&request.group_id)?;
        let group = self.groups.get(request.group_id.as_str());
        if let Some((member_id, epoch)) = &request.member
            && let Some(consumer) = group.and_then(Group::committing)
        {
            consumer.admit_fetch(member_id, *epoch)?;
        }
        Ok(match (&request.topics, group) {
            (Some(topics), group) => topics
                .iter()
                .map(|topic| {
                    let topic_id = self.current_id(&topic.topic, topic.topic_id);
                    fetch_topic(group, topic, topic_id, request.require_stable)
                })
                .collect(),
            (None, Some(group)) => self.fetch_all(group, request.require_stable),
            (None, None) => Vec::new(),
        })
    }

    /// Returns the offsets in a reply of [`Self::fetch`] that were committed before a recovery of the cluster.
    pub(crate) fn inherited(&self, id: &str, reply: &[FetchedTopic]) -> Vec<InheritedOffset> {
        let times = recovery_times(&self.image);
        // A mirrored group's offsets refer to the logs of the source cluster.
        if times.is_empty() || mirrored_state(&self.image, id).is_some() {
            return Vec::new();
        }
        let find = |name: &str, partition: PartitionId, position: (usize, usize)| {
            let committed = self.groups.get(id)?.offsets.get(name, partition)?;
            let topic = self.image.topic(name)?;
            let state = topic.partition(partition)?;
            let since_ms = committed.commit_timestamp_ms;
            let last_epoch = last_epoch_before_recovery(state.leader_epoch, &times, since_ms)?;
            // A later epoch proves that the commit is newer, whatever the coordinator's clock showed.
            (committed.leader_epoch <= last_epoch).then_some(InheritedOffset {
                position,
                topic_id: topic.id,
                partition,
                leader: state.leader,
                last_epoch,
            })
        };
        let mut inherited = Vec::new();
        for (row, topic) in reply.iter().enumerate() {
            for (column, one) in topic.partitions.iter().enumerate() {
                if one.offset > 0 {
                    inherited.extend(find(&topic.topic, one.partition, (row, column)));
                }
            }
        }
        inherited
    }

    /// Returns the requested topic id or, if that is zero, the current id of the named topic.
    fn current_id(&self, topic: &str, requested: Uuid) -> Uuid {
        let current = || self.image.topic(topic).map_or(Uuid::ZERO, |topic| topic.id);
        if requested.is_zero() { current() } else { requested }
    }

    fn fetch_all(&self, group: &Group, require_stable: bool) -> Vec<FetchedTopic> {
        let topics = group.offsets.topics().map(|(topic, partitions)| {
            let topic_id = self.current_id(topic, Uuid::ZERO);
            let committed =
                partitions.iter().filter(|(_, offset)| is_same_topic(offset.topic_id, topic_id));
            FetchedTopic {
                topic: topic.to_string(),
                topic_id: match partitions.values().next() {
                    Some(offset) if topic_id.is_zero() => offset.topic_id,
                    _ => topic_id,
                },
                partitions: committed
                    .map(|(partition, offset)| {
                        match require_stable && group.pending_offsets.has(topic, *partition) {
                            true => unstable(*partition),
                            false => fetched(*partition, Some(offset)),
                        }
                    })
                    .collect(),
            }
        });
        topics.filter(|topic| !topic.partitions.is_empty()).collect()
    }

    /// OffsetDelete.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`; `NON_EMPTY_GROUP` if the group has members that are not consumers.
    pub fn delete_offsets(
        &mut self,
        now: Now,
        request: &OffsetDeleteRequest,
        effects: &mut Effects,
    ) -> Result<Vec<TopicErrors>, ErrorCode> {
        self.reject_share_group(&request.group_id)?;
        self.with_group(&request.group_id, now, effects, |group, context| {
            let of_consumers = group.managed().is_some() || group.classic.is_consumer_group();
            if !group.is_empty() && !of_consumers {
                return Err(ErrorCode::NonEmptyGroup);
            }
            let topics = request.topics.iter();
            Ok(topics.map(|topic| group.delete_topic(context, &request.group_id, topic)).collect())
        })
        .unwrap_or(Err(ErrorCode::GroupIdNotFound))
    }

    /// Deletes the offsets and delivery state of deleted topics, but not those of new topics with the same names.
    pub fn topics_deleted(&mut self, now: Now, topics: &[String], effects: &mut Effects) {
        let ids: Vec<Arc<str>> = self.groups.keys().cloned().collect();
        for id in ids {
            self.with_group(&id, now, effects, |group, context| {
                if let Some(share) = &mut group.share {
                    share.delete_orphaned_state(context);
                }
                for topic in topics {
                    let now = context.image.topic(topic).map(|topic| topic.id);
                    for partition in group.offsets.partitions(topic) {
                        let committed = group.offsets.get(topic, partition);
                        if committed.map(|committed| committed.topic_id) != now {
                            group.forget(context, &id, topic, partition);
                        }
                    }
                }
            });
        }
    }

    /// Deletes expired offsets, and empty groups that have none left.
    pub(super) fn expire_offsets(&mut self, now: Now, effects: &mut Effects) {
        self.producers.expire(now.wall_ms);
        let before = effects.records.len();
        let mut wait_ms = self.config.offsets_retention_check_interval_ms;
        let ids: Vec<Arc<str>> = self.groups.keys().cloned().collect();
        for id in ids {
            if effects.records.len() - before >= MAX_EXPIRED_PER_ROUND {
                wait_ms = wait_ms.min(EXPIRY_BACKOFF_MS);
                break;
            }
            self.with_group(&id, now, effects, |group, context| group.expire(context, &id));
        }
        self.next_expiry_ms = Some(now.monotonic_ms.saturating_add(wait_ms));
    }

    /// Returns a verification guard if the producer's transaction is not open here yet. The caller must then verify the
    /// transaction with its coordinator.
    ///
    /// # Errors
    /// `INVALID_PRODUCER_EPOCH`.
    pub fn begin_offsets(&self, producer: Producer) -> Result<Option<OffsetsGuard>, ErrorCode> {
        self.producers.begin(producer)
    }

    /// TxnOffsetCommit. Returns an error code for each partition.
    ///
    /// # Errors
    /// An error that applies to all partitions.
    pub fn commit_in_transaction(
        &mut self,
        now: Now,
        request: &CommitRequest,
        (producer, guard): (Producer, Option<OffsetsGuard>),
        effects: &mut Effects,
    ) -> Result<Vec<TopicErrors>, ErrorCode> {
        check_group_id_length(&request.group_id)?;
        self.admit_writer(&request.group_id, None)?;
        self.reject_share_group(&request.group_id)?;
        self.producers.admit(producer, guard)?;
        if request.generation < 0 {
            self.admit_group(&request.group_id)?;
            self.get_or_create(&request.group_id);
        }
        let id = &*request.group_id;
        let committed = self.with_group(id, now, effects, |group, context| {
            group.admit_transactional_commit(request)?;
            let topics = request.topics.iter();
            Ok(topics
                .map(|topic| group.commit_topic(context, request, topic, None, Some(producer)))
                .collect())
        });
        let committed = committed.unwrap_or(Err(ErrorCode::IllegalGeneration))?;
        if !effects.records.is_empty() {
            effects.producer = Some(producer);
            self.producers.wrote(producer, &id.into(), now.wall_ms);
        }
        Ok(committed)
    }

    /// Writes a transaction's marker, and commits or discards its pending offsets.
    ///
    /// # Errors
    /// `TRANSACTION_COORDINATOR_FENCED`, `INVALID_PRODUCER_EPOCH`.
    pub fn end_transaction(
        &mut self,
        now: Now,
        marker: &Marker,
        effects: &mut Effects,
    ) -> Result<(), ErrorCode> {
        if self.producers.admit_marker(marker)? {
            effects.marker = Some((marker.producer, marker.record()));
            self.apply_marker(
                now.wall_ms,
                marker.producer,
                marker.commit,
                marker.coordinator_epoch,
                marker.version,
            );
        }
        Ok(())
    }

    /// Replays a transactional record. Returns false unless it is an offset commit.
    ///
    /// # Errors
    /// [`DecodeError`] if the record is malformed. The state is then unchanged.
    pub(crate) fn apply_in_transaction(
        &mut self,
        key: &Bytes,
        value: Option<&Bytes>,
        now_ms: i64,
        producer: Producer,
    ) -> Result<bool, DecodeError> {
        let Some(GroupRecord::Offset { group, topic, partition, value: Some(offset) }) =
            record::decode(key, value)?
        else {
            return Ok(false);
        };
        let found = self.get_or_create(&group);
        found.pending_offsets.set(producer.id, &topic, partition, offset);
        self.charge_loaded(&group, key, value);
        self.producers.wrote(producer, &group.into(), now_ms);
        Ok(true)
    }

    /// Commits or discards a producer's pending offsets in all groups.
    pub(crate) fn apply_marker(
        &mut self,
        now_ms: i64,
        producer: Producer,
        commit: bool,
        coordinator_epoch: i32,
        version: TransactionVersion,
    ) {
        for id in self.producers.ended(producer, coordinator_epoch, version, now_ms) {
            let Some(group) = self.groups.get_mut(&id) else {
                continue;
            };
            for ((topic, partition), value) in group.pending_offsets.end(producer.id, commit) {
                group.offsets.set(&topic, partition, Some(value));
            }
            self.forget_if_gone(&id);
        }
    }

    /// Returns a page of the groups whose ids follow `after`; empty at the end.
    pub(crate) fn progress(&self, after: Option<&str>) -> Vec<GroupProgress> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let (mut page, mut entries) = (Vec::new(), 0);
        for (id, group) in self.groups.range::<str, _>((from, Bound::Unbounded)) {
            if entries >= PAGE_ENTRIES {
                break;
            }
            let share_offsets =
                group.share.as_ref().map(|share| share.offsets(&self.image)).unwrap_or_default();
            entries += 1 + share_offsets.values().flatten().count();
            let offsets = group.offsets.topics().map(|(topic, partitions)| {
                entries += partitions.len();
                let offsets = partitions.iter().map(|(index, one)| (*index, one.offset));
                (Arc::clone(topic), offsets.collect())
            });
            page.push(GroupProgress {
                id: Arc::clone(id),
                state: group.state(),
                members: match group.managed() {
                    Some(managed) => managed.member_count(),
                    None => group.classic.members().count(),
                },
                offsets: offsets.collect(),
                share_offsets,
            });
        }
        page
    }
}

impl Group {
    /// Commits a topic's offsets, in the producer's transaction if there is one.
    pub(super) fn commit_topic(
        &mut self,
        context: &mut DecisionContext<'_>,
        request: &CommitRequest,
        topic: &CommitTopic,
        expire_timestamp_ms: Option<i64>,
        producer: Option<Producer>,
    ) -> TopicErrors {
        let commit_one = |partition: &CommitPartition| {
            let committed =
                self.commit_one(context, request, topic, partition, expire_timestamp_ms);
            let committed = committed.map_err(|code| match producer {
                Some(_) => transactional_error(code),
                None => code,
            });
            let error = committed.map(|value| match producer {
                None => self.set_offset(&topic.topic, partition.partition, Some(value)),
                Some(producer) => {
                    self.pending_offsets.set(producer.id, &topic.topic, partition.partition, value);
                }
            });
            (partition.partition, error.err().unwrap_or(ErrorCode::None))
        };
        TopicErrors {
            topic: topic.topic.clone(),
            topic_id: topic.topic_id,
            partitions: topic.partitions.iter().map(commit_one).collect(),
        }
    }

    /// Validates an offset and writes its record.
    fn commit_one(
        &self,
        context: &mut DecisionContext<'_>,
        request: &CommitRequest,
        topic: &CommitTopic,
        partition: &CommitPartition,
        expire_timestamp_ms: Option<i64>,
    ) -> Result<CommittedOffset, ErrorCode> {
        if let Some(group) = self.committing() {
            group.admit_partition(request, topic, partition.partition)?;
        }
        let id = &request.group_id;
        let metadata = partition.metadata.clone().unwrap_or_default();
        let max = context.config.offset_metadata_max_bytes;
        // Kafka counts UTF-16 code units. There are never more of them than bytes, which are cheaper to count.
        if metadata.len() > max && metadata.encode_utf16().count() > max {
            return Err(ErrorCode::OffsetMetadataTooLarge);
        }
        // Existing offsets still advance above the memory limit, so that running consumers keep their progress.
        let is_known = || self.offsets.get(&topic.topic, partition.partition).is_some();
        if !context.config.limit.admits_growth() && !is_known() {
            return Err(ErrorCode::PolicyViolation);
        }
        let value = CommittedOffset {
            offset: partition.offset,
            leader_epoch: partition.leader_epoch,
            metadata,
            commit_timestamp_ms: context.now.wall_ms,
            expire_timestamp_ms,
            topic_id: topic.topic_id,
        };
        let record = record::offset_record(id, &topic.topic, partition.partition, Some(&value))
            .ok()
            .filter(|record| record.size_bytes() <= context.config.max_record_bytes())
            .ok_or(ErrorCode::InvalidCommitOffsetSize)?;
        context.effects.records.push(record);
        Ok(value)
    }

    fn delete_topic(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &str,
        topic: &TopicPartitions,
    ) -> TopicErrors {
        let error = if self.is_subscribed_to(&topic.topic) {
            ErrorCode::GroupSubscribedToTopic
        } else {
            for partition in &topic.partitions {
                self.forget(context, id, &topic.topic, *partition);
            }
            ErrorCode::None
        };
        TopicErrors {
            topic: topic.topic.clone(),
            topic_id: topic.topic_id,
            partitions: topic.partitions.iter().map(|partition| (*partition, error)).collect(),
        }
    }

    /// Deletes a partition's committed and pending offsets, if it has any.
    fn forget(
        &mut self,
        context: &mut DecisionContext<'_>,
        id: &str,
        topic: &str,
        partition: PartitionId,
    ) {
        let is_known = self.offsets.get(topic, partition).is_some();
        if !is_known && !self.pending_offsets.has(topic, partition) {
            return;
        }
        // Encoding cannot fail, because the same key was written before.
        if let Ok(tombstone) = record::offset_record(id, topic, partition, None) {
            context.effects.records.push(tombstone);
            self.set_offset(topic, partition, None);
        }
    }

    /// Sets an offset outside a transaction. It supersedes pending transactional offsets.
    pub(super) fn set_offset(
        &mut self,
        topic: &str,
        partition: PartitionId,
        value: Option<CommittedOffset>,
    ) {
        // Compaction keeps the last record of a key, so that one must win even if a transaction commits later.
        self.pending_offsets.supersede(topic, partition);
        self.offsets.set(topic, partition, value);
    }

    /// Writes tombstones for all offsets, and then for the group.
    pub(super) fn delete(&mut self, context: &mut DecisionContext<'_>, id: &str) {
        let known = self.offsets.iter();
        let known = known.map(|(topic, partition, _)| (topic.clone(), partition));
        let pending = self.pending_offsets.partitions().cloned();
        let all: BTreeSet<(Arc<str>, PartitionId)> = known.chain(pending).collect();
        for (topic, partition) in all {
            self.forget(context, id, &topic, partition);
        }
        self.disband(context, id);
    }

    fn expire(&mut self, context: &mut DecisionContext<'_>, id: &str) {
        if self.is_empty() {
            self.empty_since_ms.get_or_insert(context.now.wall_ms);
        }
        if mirrored_state(context.image, id).is_some() {
            // The group's members are in the source cluster, so its being empty here does not show that it is unused.
            return self.renew(context, id);
        }
        if is_in_recovery_grace(context.image, context.now.wall_ms) {
            return;
        }
        let Some(base) = self.expiry_base() else {
            return;
        };
        let (retention_ms, wall_ms) = (context.config.offsets_retention_ms, context.now.wall_ms);
        let expired: Vec<(Arc<str>, PartitionId)> = self
            .offsets
            .iter()
            .filter(|(topic, _, offset)| {
                offset.is_expired(base, retention_ms, wall_ms) && !self.is_subscribed_to(topic)
            })
            // An open transaction is about to replace the offset.
            .filter(|(topic, partition, _)| !self.pending_offsets.has(topic, *partition))
            .map(|(topic, partition, _)| (topic.clone(), partition))
            .collect();
        if !expired.is_empty() {
            let examples = &expired[..expired.len().min(3)];
            tracing::info!(
                group = id,
                count = expired.len(),
                ?examples,
                "committed offsets expired"
            );
        }
        for (topic, partition) in expired {
            tracing::debug!(group = id, topic = &*topic, partition, "a committed offset expired");
            self.forget(context, id, &topic, partition);
        }
        let has_offsets = !(self.offsets.is_empty() && self.pending_offsets.is_empty());
        if !has_offsets && self.is_empty() && self.classic.is_idle() {
            self.delete(context, id);
        }
    }

    /// Checks that the sender may commit transactional offsets. The request need not identify a member.
    fn admit_transactional_commit(&self, request: &CommitRequest) -> Result<(), ErrorCode> {
        let Some(group) = self.committing() else {
            return self.classic.admit_transactional_commit(request);
        };
        let is_anonymous = request.generation < 0 && request.member_id.is_empty();
        if is_anonymous && request.instance_id.is_none() {
            return Ok(());
        }
        group.admit_commit(request).map_err(transactional_error)
    }
}

/// Translates an error for TxnOffsetCommit, whose clients know generations but not member epochs.
pub(super) fn transactional_error(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::StaleMemberEpoch => ErrorCode::IllegalGeneration,
        code => code,
    }
}

fn fetch_topic(
    group: Option<&Group>,
    topic: &TopicPartitions,
    topic_id: Uuid,
    require_stable: bool,
) -> FetchedTopic {
    let fetch_one = |partition: &PartitionId| {
        let is_unstable = |group: &Group| group.pending_offsets.has(&topic.topic, *partition);
        if require_stable && group.is_some_and(is_unstable) {
            return unstable(*partition);
        }
        let committed = group
            .and_then(|group| group.offsets.get(&topic.topic, *partition))
            .filter(|committed| is_same_topic(committed.topic_id, topic_id));
        fetched(*partition, committed)
    };
    FetchedTopic {
        topic: topic.topic.clone(),
        topic_id: topic.topic_id,
        partitions: topic.partitions.iter().map(fetch_one).collect(),
    }
}

/// A recreated topic does not inherit the offsets of the deleted one.
fn is_same_topic(committed: Uuid, requested: Uuid) -> bool {
    committed.is_zero() || requested.is_zero() || committed == requested
}

/// The result for a partition with a pending transactional offset.
fn unstable(partition: PartitionId) -> FetchedPartition {
    FetchedPartition { error: ErrorCode::UnstableOffsetCommit, ..fetched(partition, None) }
}

fn fetched(partition: PartitionId, committed: Option<&CommittedOffset>) -> FetchedPartition {
    FetchedPartition {
        partition,
        offset: committed.map_or(-1, |committed| committed.offset),
        leader_epoch: committed.map_or(-1, |committed| committed.leader_epoch),
        metadata: committed.map(|committed| committed.metadata.clone()).unwrap_or_default(),
        error: ErrorCode::None,
    }
}
