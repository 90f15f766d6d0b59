//! What a SharePartition publishes, and a member's handle to it.
//!
//! Fetches take turns in arrival order, and only the fetch that has the turn waits for records. A new record therefore
//! wakes one fetch, and no two fetches read the same batches. Correctness does not depend on the turn.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use odeon_kernel::clock::timeout;
use odeon_kernel::{SharedClock, Signal, Waiter};
use odeon_model::{ErrorCode, Offset};
use ractor::ActorRef;
use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};

use super::actor::{Message, Reply};
use super::state::{Acknowledgement, Acquired, Demand, Owner, Scan};
use crate::controller::Refusal;
use crate::group::share::ShareKey;
use crate::partition::PartitionView;

/// How long a fetch waits for the coordinator in one call.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an acknowledgement waits to be stored. With both calls of a fetch, it is below clients' timeout.
const STORE_TIMEOUT: Duration = Duration::from_secs(15);
/// The next offset while the actor has no state.
pub(super) const UNLOADED: Offset = -1;

/// The average sizes in the last read of a partition, from which the next fetch estimates how much to read.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReadSizes {
    /// The bytes of a record, or 0 before the first read.
    pub record_bytes: usize,
    /// The bytes of a batch.
    pub batch_bytes: usize,
}

/// The turn of one fetch to read a share partition. Dropping it passes the turn on.
pub type Turn = OwnedMutexGuard<ReadSizes>;

/// What an actor shares with its members.
#[derive(Debug)]
pub(super) struct ShareView {
    pub(super) key: ShareKey,
    pub(super) log: Arc<PartitionView>,
    pub(super) members: AtomicUsize,
    pub(super) locked: AtomicI64,
    pub(super) waiting: AtomicI64,
    pub(super) archiving: AtomicI64,
    actor: OnceLock<ActorRef<Message>>,
    next_offset: AtomicI64,
    closed: AtomicBool,
    /// Notified when one of the three fields above changes.
    signal: Signal,
    turn: Arc<Mutex<ReadSizes>>,
}

impl ShareView {
    pub(super) fn new(key: ShareKey, log: Arc<PartitionView>) -> Self {
        Self {
            key,
            log,
            members: AtomicUsize::new(0),
            locked: AtomicI64::new(0),
            waiting: AtomicI64::new(0),
            archiving: AtomicI64::new(0),
            actor: OnceLock::new(),
            next_offset: AtomicI64::new(UNLOADED),
            closed: AtomicBool::new(false),
            signal: Signal::new(),
            turn: Arc::default(),
        }
    }

    pub(super) fn publish_actor(&self, actor: ActorRef<Message>) {
        self.actor.get_or_init(|| actor);
        self.signal.notify();
    }

    pub(super) fn publish_next_offset(&self, offset: Offset) {
        if self.next_offset.swap(offset, SeqCst) != offset {
            self.signal.notify();
        }
    }

    pub(super) fn close(&self) {
        self.closed.store(true, SeqCst);
        self.signal.notify();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(SeqCst) || self.log.is_closed()
    }

    /// Sends a message, or drops it if the actor is not running.
    pub(super) fn send(&self, message: Message) {
        if let Some(actor) = self.actor.get() {
            let _ = actor.cast(message);
        }
    }

    /// Waits until the view is closed, or a condition on it or on the log holds. Cancel safe.
    async fn wait_until(&self, condition: impl Fn() -> bool) {
        if condition() {
            return;
        }
        let mut waiter = Waiter::new();
        waiter.register(&self.signal);
        waiter.register(&self.log.signal);
        while !condition() && !self.is_closed() {
            waiter.wait().await;
        }
    }
}

/// One member of a share group in one partition. Dropping it releases the member's records.
///
/// Every call fails with `NOT_LEADER_OR_FOLLOWER` once the actor has stopped.
#[derive(Debug)]
pub struct ShareMember {
    id: Owner,
    view: Arc<ShareView>,
    clock: SharedClock,
    is_verified: AtomicBool,
}

impl ShareMember {
    pub(super) fn new(id: Owner, view: Arc<ShareView>, clock: SharedClock) -> Self {
        view.members.fetch_add(1, SeqCst);
        Self { id, view, clock, is_verified: AtomicBool::new(false) }
    }

    /// The partition's log.
    pub fn log(&self) -> &Arc<PartitionView> {
        &self.view.log
    }

    /// Whether the actor has stopped, so that the member must join again.
    pub fn is_closed(&self) -> bool {
        self.view.is_closed()
    }

    /// Reports that the member may have been outside the group, whose offsets may then have been reset.
    pub fn require_verification(&self) {
        self.is_verified.store(false, SeqCst);
    }

    /// Whether the member can fetch without calling [`Self::verify`].
    pub fn is_verified(&self) -> bool {
        self.is_verified.load(SeqCst) && self.next_offset().is_ok()
    }

    /// Waits until the actor has the coordinator's current state. Cancel safe.
    ///
    /// # Errors
    /// When the coordinator is unavailable, or has no state for the partition.
    pub async fn verify(&self) -> Result<(), Refusal> {
        self.call_for_fetch(Message::Verify).await?;
        self.is_verified.store(true, SeqCst);
        Ok(())
    }

    /// The first offset that a fetch can acquire. It is `Offset::MAX` at the limit of locks.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER` also when the actor has lost its state.
    pub fn next_offset(&self) -> Result<Offset, Refusal> {
        let offset = self.view.next_offset.load(SeqCst);
        if offset == UNLOADED || self.is_closed() {
            return Err(not_leader());
        }
        Ok(offset)
    }

    /// Whether a fetch would find records or an error.
    pub fn is_ready(&self, read_committed: bool) -> bool {
        let log = self.log();
        let end = if read_committed { log.last_stable_offset() } else { log.high_watermark() };
        !self.next_offset().is_ok_and(|offset| offset >= end)
    }

    /// Waits for the turn, and then until [`Self::is_ready`]. Cancel safe.
    pub async fn turn(&self, read_committed: bool) -> Turn {
        let turn = self.view.turn.clone().lock_owned().await;
        self.view.wait_until(|| self.is_ready(read_committed)).await;
        turn
    }

    /// Takes the turn if no other fetch has it.
    pub fn try_turn(&self) -> Option<Turn> {
        self.view.turn.clone().try_lock_owned().ok()
    }

    /// Locks available records of a scan. If it is cancelled, they stay locked.
    ///
    /// # Errors
    /// As [`Self::next_offset`] and [`Self::verify`].
    pub async fn acquire(&self, scan: Scan, demand: Demand) -> Result<Acquired, Refusal> {
        self.call_for_fetch(|reply| Message::Acquire(self.id, scan, demand, reply)).await
    }

    /// Applies disjoint acknowledgements, and waits until they are stored.
    ///
    /// # Errors
    /// `INVALID_RECORD_STATE` if a lock is missing; none is applied then. After other errors the outcome is unknown.
    pub async fn acknowledge(&self, acknowledgements: Vec<Acknowledgement>) -> Result<(), Refusal> {
        let call = self.call(|reply| Message::Acknowledge(self.id, acknowledgements, reply));
        let reply = timeout(&*self.clock, STORE_TIMEOUT, call).await;
        let message = "The group's coordinator has not yet stored the acknowledgement.";
        reply.unwrap_or_else(|_| Err(Refusal::new(ErrorCode::RequestTimedOut, message)))
    }

    /// Releases the member's records, and waits until other members can acquire them.
    pub async fn release(&self) {
        // An actor that has stopped holds no locks.
        let _ = self.call(|reply| Message::Release(self.id, reply)).await;
    }

    async fn call_for_fetch<T>(
        &self,
        message: impl FnOnce(Reply<T>) -> Message,
    ) -> Result<T, Refusal> {
        let reply = timeout(&*self.clock, VERIFY_TIMEOUT, self.call(message)).await;
        // Clients treat the coordinator's error codes as fatal in a fetch.
        let message = "Timed out waiting for the share group's coordinator.";
        reply.unwrap_or_else(|_| Err(Refusal::new(ErrorCode::ReplicaNotAvailable, message)))
    }

    async fn call<T>(&self, message: impl FnOnce(Reply<T>) -> Message) -> Result<T, Refusal> {
        self.view.wait_until(|| self.view.actor.get().is_some()).await;
        let (reply, replied) = oneshot::channel();
        self.view.send(message(reply));
        replied.await.unwrap_or_else(|_| Err(not_leader()))
    }
}

impl Drop for ShareMember {
    fn drop(&mut self) {
        self.view.members.fetch_sub(1, SeqCst);
        self.view.send(Message::Release(self.id, oneshot::channel().0));
    }
}

pub(super) fn not_leader() -> Refusal {
    ErrorCode::NotLeaderOrFollower.into()
}
