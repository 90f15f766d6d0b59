//! The handle through which requests reach a group coordinator.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::{Slot, SlotError};
use odeon_model::{ErrorCode, PartitionId};
use ractor::RpcReplyPort;

use super::command::{Command, Decision, GroupMessage};
use super::context::{Effects, Now};
use super::message::*;
use super::producers::OffsetsGuard;
use super::state::{GroupProgress, Groups};
use crate::coordinators::Marker;
use crate::producer_ids::Producer;

/// A handle to a group coordinator. It is cheap to clone, and stays valid when the coordinator restarts.
///
/// If the coordinator is not running or does not reply within `offsets.commit.timeout.ms`, the error is
/// `COORDINATOR_NOT_AVAILABLE` and the outcome is unknown. While it replays its log, the error is
/// `COORDINATOR_LOAD_IN_PROGRESS`. All methods are cancel safe: the request still takes effect.
#[derive(Debug, Clone)]
pub struct GroupHandle {
    partition: PartitionId,
    slot: Slot<GroupMessage>,
    limit: Duration,
}

impl GroupHandle {
    pub(super) fn new(partition: PartitionId, slot: Slot<GroupMessage>, limit: Duration) -> Self {
        Self { partition, slot, limit }
    }

    /// The partition of `__consumer_offsets` that stores this coordinator's groups.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// JoinGroup. Waits for the rebalance, without the commit timeout.
    pub async fn join(&self, request: JoinRequest) -> JoinReply {
        let member_id = request.member_id.clone();
        let request = Box::new(request);
        let command = |port| GroupMessage(Command::Join(request, port));
        let reply = self.slot.call_unbounded(command).await.map_err(unavailable);
        reply.unwrap_or_else(|error| JoinReply::refused(error, member_id))
    }

    /// SyncGroup. Waits for the leader's assignment, without the commit timeout.
    pub async fn sync(&self, request: SyncRequest) -> SyncReply {
        let command = |port| GroupMessage(Command::Sync(request, port));
        let reply = self.slot.call_unbounded(command).await.map_err(unavailable);
        reply.unwrap_or_else(SyncReply::refused)
    }

    /// Renews the session of a member that uses the classic protocol.
    pub async fn heartbeat(&self, request: HeartbeatRequest) -> ErrorCode {
        self.ask(|port| Command::Heartbeat(request, port)).await.unwrap_or_else(|error| error)
    }

    /// ConsumerGroupHeartbeat.
    ///
    /// # Errors
    /// See [`Groups::consumer_heartbeat`].
    pub async fn consumer_heartbeat(
        &self,
        request: ConsumerHeartbeatRequest,
    ) -> Result<ConsumerHeartbeatReply, ErrorCode> {
        let request = Box::new(request);
        self.ask(|port| Command::ConsumerHeartbeat(request, port)).await?
    }

    /// LeaveGroup.
    ///
    /// # Errors
    /// An error that applies to the whole request.
    pub async fn leave(&self, request: LeaveRequest) -> Result<Vec<LeftMember>, ErrorCode> {
        self.decide(true, move |groups, now, effects| groups.leave(now, request, effects)).await
    }

    /// OffsetCommit.
    ///
    /// # Errors
    /// An error that applies to all partitions. Versions before 9 report `GROUP_ID_NOT_FOUND` as `ILLEGAL_GENERATION`.
    pub async fn commit(&self, request: CommitRequest) -> Result<Vec<TopicErrors>, ErrorCode> {
        self.decide(true, move |groups, now, effects| groups.commit(now, request, effects)).await
    }

    /// Returns a verification guard if the producer's transaction is not open here yet. The caller must then verify the
    /// transaction with its coordinator.
    ///
    /// # Errors
    /// `INVALID_PRODUCER_EPOCH`.
    pub async fn begin_offsets(
        &self,
        producer: Producer,
    ) -> Result<Option<OffsetsGuard>, ErrorCode> {
        self.read(move |groups| groups.begin_offsets(producer)).await
    }

    /// TxnOffsetCommit. The offsets take effect when the producer's transaction commits.
    ///
    /// # Errors
    /// An error that applies to all partitions, such as `INVALID_TXN_STATE` if the transaction ended after the guard
    /// was issued.
    pub async fn commit_in_transaction(
        &self,
        request: CommitRequest,
        producer: Producer,
        guard: Option<OffsetsGuard>,
    ) -> Result<Vec<TopicErrors>, ErrorCode> {
        let within = (producer, guard);
        self.decide(true, move |groups, now, effects| {
            groups.commit_in_transaction(now, &request, within, effects)
        })
        .await
    }

    /// Commits or aborts the offsets of a transaction.
    ///
    /// # Errors
    /// `TRANSACTION_COORDINATOR_FENCED`, `INVALID_PRODUCER_EPOCH`.
    pub(crate) async fn end_transaction(&self, marker: Marker) -> Result<(), ErrorCode> {
        self.decide(true, move |groups, now, effects| groups.end_transaction(now, &marker, effects))
            .await
    }

    /// OffsetFetch, for one group.
    ///
    /// # Errors
    /// An error that applies to the whole group.
    pub async fn fetch(&self, request: FetchRequest) -> Result<Vec<FetchedTopic>, ErrorCode> {
        self.read(move |groups| groups.fetch(&request)).await
    }

    /// Like [`Self::fetch`], and also returns which offsets are from before a recovery of the cluster.
    ///
    /// # Errors
    /// As [`Self::fetch`].
    pub async fn fetch_with_inherited(
        &self,
        request: FetchRequest,
    ) -> Result<(Vec<FetchedTopic>, Vec<InheritedOffset>), ErrorCode> {
        self.read(move |groups| {
            let topics = groups.fetch(&request)?;
            let inherited = groups.inherited(&request.group_id, &topics);
            Ok((topics, inherited))
        })
        .await
    }

    /// OffsetDelete.
    ///
    /// # Errors
    /// An error that applies to the whole request, such as `GROUP_ID_NOT_FOUND` or `NON_EMPTY_GROUP`.
    pub async fn offset_delete(
        &self,
        request: OffsetDeleteRequest,
    ) -> Result<Vec<TopicErrors>, ErrorCode> {
        self.decide(true, move |groups, now, effects| groups.delete_offsets(now, &request, effects))
            .await
    }

    /// DescribeGroups, for one group. The description includes the group's error code.
    ///
    /// # Errors
    /// The coordinator is unavailable.
    pub async fn describe(&self, group_id: String) -> Result<DescribedGroup, ErrorCode> {
        self.read(move |groups| Ok(groups.describe(&group_id))).await
    }

    /// ConsumerGroupDescribe, for one group. The description includes the group's error code.
    ///
    /// # Errors
    /// The coordinator is unavailable.
    pub async fn describe_consumers(
        &self,
        group_id: String,
    ) -> Result<DescribedConsumerGroup, ErrorCode> {
        self.read(move |groups| Ok(groups.describe_consumer(&group_id))).await
    }

    /// ListGroups, for the groups of this coordinator.
    ///
    /// # Errors
    /// An error that applies to the whole request.
    pub async fn list(&self, filter: ListFilter) -> Result<Vec<ListedGroup>, ErrorCode> {
        self.read(move |groups| Ok(groups.list(&filter))).await
    }

    /// DeleteGroups; each group has its own error.
    ///
    /// # Errors
    /// An error that applies to all groups.
    pub async fn delete(
        &self,
        group_ids: Vec<String>,
    ) -> Result<Vec<(String, ErrorCode)>, ErrorCode> {
        self.decide(true, move |groups, now, effects| Ok(groups.delete(now, &group_ids, effects)))
            .await
    }

    /// Returns all groups with their offsets, or `None` if the coordinator is loading or does not respond. It reads a
    /// page at a time, so that other requests are served meanwhile.
    pub async fn progress(&self) -> Option<Vec<GroupProgress>> {
        let mut groups: Vec<GroupProgress> = Vec::new();
        loop {
            let after = groups.last().map(|group| Arc::clone(&group.id));
            let page = self.ask(|port| Command::Progress(after, port)).await;
            let page = page.ok()?.ok()?;
            if page.is_empty() {
                return Some(groups);
            }
            groups.extend(page);
        }
    }

    /// Deletes all groups' offsets in deleted topics. A coordinator that is loading misses this, and deletes them
    /// later.
    pub fn topics_deleted(&self, topics: Vec<String>) {
        let _ = self.slot.cast(GroupMessage(Command::TopicsDeleted(topics)));
    }

    /// Runs `decide` in the coordinator, and returns its result once all records that it wrote or saw are committed.
    /// With `must_write`, the request is rejected while the log accepts no writes.
    pub(super) async fn decide<T: Send + 'static>(
        &self,
        must_write: bool,
        decide: impl FnOnce(&mut Groups, Now, &mut Effects) -> Result<T, ErrorCode> + Send + 'static,
    ) -> Result<T, ErrorCode> {
        self.ask(|port| Command::Decide(Decision::new(must_write, port, decide))).await?
    }

    /// Like [`Self::decide`], for a request that changes nothing.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Groups) -> Result<T, ErrorCode> + Send + 'static,
    ) -> Result<T, ErrorCode> {
        self.decide(false, move |groups, _, _| read(groups)).await
    }

    async fn ask<R: Send + 'static>(
        &self,
        command: impl FnOnce(RpcReplyPort<R>) -> Command,
    ) -> Result<R, ErrorCode> {
        let command = |port| GroupMessage(command(port));
        let result = self.slot.call(command, self.limit).await;
        result.map_err(unavailable)
    }
}

fn unavailable(error: SlotError) -> ErrorCode {
    tracing::debug!(%error, "a group coordinator did not respond");
    ErrorCode::CoordinatorNotAvailable
}
