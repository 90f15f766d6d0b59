//! The handle through which other components send messages to a PartitionLeader. It outlives the actor's restarts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use odeon_kernel::{SharedClock, Slot};
use odeon_metadata::PartitionImage;
use odeon_model::config::TopicConfig;
use odeon_model::{ErrorCode, NodeId, Offset, Uuid};
use odeon_records::PreparedBatch;
use ractor::ActorRef;
use tokio::sync::oneshot;

use super::actor::LeaderArguments;
use super::hand_over::HandOver;
use super::message::{Acks, AppendError, Appended, Content, LeaderMsg, LeaderStatus, Origin};
use super::mirror::MirrorWrite;
use super::replicas::Report;
use crate::partition::batching::Batcher;
use crate::partition::newest::Settings;

/// A handle to the current incarnation of a leader. Cheap to clone.
#[derive(Debug, Clone)]
pub struct LeaderHandle(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    slot: Slot<LeaderMsg>,
    settings: Settings,
    batcher: Batcher,
    hand_over: HandOver,
    clock: SharedClock,
    /// The number of appends that have been sent. It wraps around.
    appends: AtomicU32,
}

impl LeaderHandle {
    pub(super) fn new(slot: Slot<LeaderMsg>, arguments: &LeaderArguments) -> Self {
        Self(Arc::new(Shared {
            slot,
            settings: arguments.settings.clone(),
            batcher: arguments.batcher.clone(),
            hand_over: arguments.hand_over.clone(),
            clock: arguments.clock.clone(),
            appends: AtomicU32::new(0),
        }))
    }

    /// Whether no append has been sent after the one with this number.
    pub(super) fn is_latest(&self, number: u32) -> bool {
        self.0.appends.load(Ordering::Relaxed) == number.wrapping_add(1)
    }

    /// Directs all further messages to a new incarnation.
    pub(super) fn attach(&self, leader: ActorRef<LeaderMsg>) {
        self.0.slot.publish(leader);
    }

    /// Queues a batch after those queued before it. The reply comes when `acks` is satisfied. If the receiver closes
    /// without a reply, the batch may or may not be written.
    pub fn append(
        &self,
        batch: PreparedBatch,
        acks: Acks,
        origin: Origin,
    ) -> oneshot::Receiver<Result<Appended, AppendError>> {
        self.send(batch.size_bytes(), Content::Batch(batch, acks, origin))
    }

    /// As [`LeaderHandle::append`] for a mirror, but does not raise the log start. The reply comes when the whole log
    /// is committed. Its `base_offset` is the log end, and `duplicate` means that the log did not end where it was
    /// expected, so that nothing was written.
    pub fn append_mirrored(
        &self,
        write: MirrorWrite,
    ) -> oneshot::Receiver<Result<Appended, AppendError>> {
        self.send(write.size_bytes(), Content::Mirror(write))
    }

    fn send(
        &self,
        size_bytes: usize,
        content: Content,
    ) -> oneshot::Receiver<Result<Appended, AppendError>> {
        let (reply, receiver) = oneshot::channel();
        // A failed send drops the reply, which means that the outcome is unknown. The client retries.
        let _ = self.0.slot.cast(LeaderMsg::Append {
            number: self.0.appends.fetch_add(1, Ordering::Relaxed),
            ticket: self.0.batcher.ticket_for(size_bytes),
            content: Box::new(content),
            reply,
        });
        receiver
    }

    /// Moves the log start offset to `before_offset`, or to the high watermark for -1, and waits until it is durable on
    /// all replicas that are live or could be elected. Returns the low watermark. Cancel safe; the log start stays
    /// moved.
    ///
    /// # Errors
    /// `OFFSET_OUT_OF_RANGE` beyond the high watermark, `NOT_LEADER_OR_FOLLOWER` when no leader runs.
    pub async fn delete_records(&self, before_offset: Offset) -> Result<Offset, ErrorCode> {
        self.delete_records_until(before_offset, std::future::pending()).await
    }

    /// As [`LeaderHandle::delete_records`]. `timeout` ends the wait for the followers, but not for the leader's write.
    ///
    /// # Errors
    /// Also `REQUEST_TIMED_OUT`.
    pub async fn delete_records_until(
        &self,
        before_offset: Offset,
        timeout: impl Future<Output = ()>,
    ) -> Result<Offset, ErrorCode> {
        let ((saving, saved), (reply, mut replied)) = (oneshot::channel(), oneshot::channel());
        let _ = self.0.slot.cast(LeaderMsg::DeleteRecords { before_offset, saving, reply });
        let _ = saved.await;
        tokio::select! {
            biased;
            result = &mut replied => result.unwrap_or(Err(ErrorCode::NotLeaderOrFollower)),
            () = timeout => replied.try_recv().unwrap_or(Err(ErrorCode::RequestTimedOut)),
        }
    }

    /// Waits until all committed records are on disk on every in-sync replica, also in `page-cache` mode. Cancel safe.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER` when the leader stops first.
    pub async fn sync_committed(&self) -> Result<(), ErrorCode> {
        let synced = self.ask(LeaderMsg::Barrier).await;
        synced.ok_or(ErrorCode::NotLeaderOrFollower)
    }

    /// Makes `acks=1` writes wait for the ISR, because another replica is about to be elected. It takes
    /// effect before it returns, also while the actor restarts, and lasts for at most 15 s.
    pub fn begin_hand_over(&self) {
        self.0.hand_over.announce(self.0.clock.monotonic());
        let _ = self.0.slot.cast(LeaderMsg::CheckHandOver);
    }

    /// Undoes one call of [`LeaderHandle::begin_hand_over`], because its election will not happen.
    pub fn cancel_hand_over(&self) {
        self.0.hand_over.withdraw();
        let _ = self.0.slot.cast(LeaderMsg::CheckHandOver);
    }

    /// Waits until the in-sync followers have all records that are written now, but not for the leader's own sync.
    /// Returns `false` if the leader stops first, or if another call replaces this one. Cancel safe.
    pub async fn await_followers(&self) -> bool {
        self.ask(LeaderMsg::AwaitFollowers).await.is_some()
    }

    /// Makes a leader whose view was closed fail its pending writes.
    pub fn notify_closed(&self) {
        let _ = self.0.slot.cast(LeaderMsg::CheckHandOver);
    }

    /// Reports that a follower's node has stopped fetching.
    pub(crate) fn report_unreachable(&self, follower: NodeId) {
        let _ = self.0.slot.cast(LeaderMsg::Unreachable(follower));
    }

    /// The leader's status, or `None` if no leader runs.
    pub async fn status(&self) -> Option<LeaderStatus> {
        self.ask(LeaderMsg::Status).await
    }

    /// Reports that a committed manifest of `owner` has the log up to `end`. A restart of the leader loses the message.
    pub fn set_tiered_end(&self, owner: Uuid, end: Offset, segment_id: Option<u64>) {
        let _ = self.0.slot.cast(LeaderMsg::TieredEnd((owner, end, segment_id)));
    }

    /// Requests log maintenance.
    pub(crate) fn maintain(&self) {
        let _ = self.0.slot.cast(LeaderMsg::Maintain);
    }

    /// Applies changed settings, which also hold after a restart of the actor.
    pub fn configure(&self, config: Arc<TopicConfig>, producer_id_expiration_ms: i64) {
        self.0.settings.put(config.clone(), producer_id_expiration_ms);
        let _ = self.0.slot.cast(LeaderMsg::Configure { config, producer_id_expiration_ms });
    }

    /// Reports the replicas and the ISR that the controller has committed.
    pub fn set_replicas(&self, partition: Arc<PartitionImage>) {
        let _ = self.0.slot.cast(LeaderMsg::SetReplicas(partition));
    }

    /// Makes the leader check whether its ISR should change.
    pub fn check_isr(&self) {
        let _ = self.0.slot.cast(LeaderMsg::CheckIsr);
    }

    /// Reports a follower's position.
    pub(crate) fn report(&self, follower: NodeId, report: Report) {
        let _ = self.0.slot.cast(LeaderMsg::Report(follower, report, self.0.batcher.ticket()));
    }

    async fn ask<R>(&self, message: impl FnOnce(oneshot::Sender<R>) -> LeaderMsg) -> Option<R> {
        let (reply, receiver) = oneshot::channel();
        self.0.slot.cast(message(reply)).ok()?;
        receiver.await.ok()
    }
}
