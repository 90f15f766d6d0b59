//! Handles transactional offset commits.
//!
//! An offset is pending until its transaction's marker is written. A commit marker makes it visible, unless an offset
//! later in the log has already taken effect.

use bytes::Bytes;
use odeon_model::ErrorCode;
use odeon_schema::DecodeError;

use super::offsets::transactional_error;
use super::{Group, Groups, check_group_id_length};
use crate::coordinators::Marker;
use crate::coordinators::TransactionVersion;
use crate::group::message::{CommitRequest, TopicErrors};
use crate::group::producers::OffsetsGuard;
use crate::group::record::{self, GroupRecord};
use crate::group::turn::{Effects, Now};
use crate::producer_ids::Producer;

impl Groups {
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
        let committed = self.with_group(id, now, effects, |group, turn| {
            group.admit_transactional_commit(request)?;
            let topics = request.topics.iter();
            Ok(topics
                .map(|topic| group.commit_topic(turn, request, topic, None, Some(producer)))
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
        found.undecided.set(producer.id, &topic, partition, offset);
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
            for ((topic, partition), value) in group.undecided.end(producer.id, commit) {
                group.offsets.set(&topic, partition, Some(value));
            }
            self.forget_if_gone(&id);
        }
    }
}

impl Group {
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
