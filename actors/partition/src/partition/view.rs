//! The state that a leader or follower publishes for fetches, offset lookups and metadata requests.
//!
//! A view outlives the restarts of its actor. Its published high watermark never decreases, and once closed it stays
//! closed.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};

use odeon_kernel::locks;
use odeon_kernel::signal::{Signal, Waiter};
use odeon_log::LogReader;
use odeon_model::config::TopicConfig;
use odeon_model::{ErrorCode, LeaderEpoch, NodeId, Offset, PartitionId, TopicId};
use odeon_records::{BatchHeader, ValidationRules};

use super::guards::{Guard, Guards};
use super::losses::PendingLoss;
use super::replication::subscription::Subscribers;
use super::traffic::TopicTraffic;
use crate::settings::validation_rules;

/// A read-only view on a partition that this node leads or follows, for the length of one leader epoch.
///
/// `log_start <= last_stable <= high_watermark <= log_end` holds at every moment.
#[derive(Debug)]
pub struct PartitionView {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The topic's id.
    pub topic_id: TopicId,
    /// The partition's index.
    pub partition: PartitionId,
    /// The epoch this view belongs to.
    pub leader_epoch: LeaderEpoch,
    /// The log, for reading.
    pub reader: LogReader,
    /// Notified when the high watermark, the last stable offset or the log start has moved, when the log was
    /// truncated, and when the view was closed. A fetch session does not read an idle partition until then.
    pub signal: Signal,
    /// The topic's counters on this node.
    pub traffic: Arc<TopicTraffic>,
    /// The sessions of other nodes that follow this partition.
    pub(crate) followers: Subscribers,
    pub(crate) loss: PendingLoss,
    /// Where the leader's epoch begins.
    epoch_start: AtomicI64,
    leader_starts: AtomicU64,
    high_watermark: AtomicI64,
    handed_over_to: AtomicI64,
    /// Followers sync up to this offset even in `page-cache` mode.
    sync_to: AtomicI64,
    closed: AtomicBool,
    is_short: AtomicBool,
    /// Whether the leader is the only replica, not counting unfinished copies.
    is_alone: AtomicBool,
    /// The replicas that the leader counts.
    replicas: RwLock<Vec<NodeId>>,
    /// Whether this replica is throttled as a leader, and as a follower.
    throttled: [AtomicBool; 2],
    rules: RwLock<ValidationRules>,
    guards: Mutex<Guards>,
}

impl PartitionView {
    /// Whether the replica keeps records that its leader lacks, until an operator accepts their loss.
    pub fn has_conflict(&self) -> bool {
        self.loss.conflict().is_some()
    }

    /// Creates the view of a replica for one leader epoch.
    pub fn new(
        topic: Arc<str>,
        topic_id: TopicId,
        partition: PartitionId,
        leader_epoch: LeaderEpoch,
        reader: LogReader,
        config: &TopicConfig,
        traffic: Arc<TopicTraffic>,
    ) -> Self {
        Self {
            topic,
            topic_id,
            partition,
            leader_epoch,
            reader,
            signal: Signal::new(),
            traffic,
            followers: Subscribers::default(),
            loss: PendingLoss::default(),
            epoch_start: AtomicI64::new(0),
            leader_starts: AtomicU64::new(0),
            high_watermark: AtomicI64::new(0),
            handed_over_to: AtomicI64::new(0),
            sync_to: AtomicI64::new(0),
            closed: AtomicBool::new(false),
            is_alone: AtomicBool::new(false),
            is_short: AtomicBool::new(false),
            replicas: RwLock::default(),
            throttled: [AtomicBool::new(false), AtomicBool::new(false)],
            rules: RwLock::new(validation_rules(config)),
            guards: Mutex::new(Guards::new(leader_epoch)),
        }
    }

    /// The validation rules for a batch that arrives at `now_ms` in this version of Produce.
    pub fn rules(&self, now_ms: i64, api_version: i16) -> ValidationRules {
        let rules = *locks::read(&self.rules);
        ValidationRules { now_ms, api_version, ..rules }
    }

    /// Returns a guard if a transactional batch needs verification, or `None` if its transaction is already open in
    /// this partition. The caller verifies the transaction with its coordinator and then appends with the guard
    /// ([`Origin::Verified`](super::Origin)). Each attempt to verify must take a guard first.
    ///
    /// With `transaction_version` 2, each transaction has its own producer epoch (KIP-890).
    ///
    /// # Errors
    /// `INVALID_PRODUCER_EPOCH` if a newer epoch was seen; `NOT_LEADER_OR_FOLLOWER` while no leader runs.
    pub fn verification(
        &self,
        batch: &BatchHeader,
        transaction_version: i8,
    ) -> Result<Option<Guard>, ErrorCode> {
        if self.leader_starts() == 0 || self.is_closed() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        self.guards().issue(batch, transaction_version)
    }

    pub(crate) fn guards(&self) -> MutexGuard<'_, Guards> {
        locks::lock(&self.guards)
    }

    /// The offset after the last record that consumers may read.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark.load(Ordering::Acquire).max(self.reader.view().log_start())
    }

    /// The offset after the last record that `read_committed` consumers may read. All transactions before it are
    /// committed or aborted. It advances only with the high watermark.
    pub fn last_stable_offset(&self) -> Offset {
        // The order matters: a transaction that begins between the two reads is above this high watermark.
        let high_watermark = self.high_watermark();
        let undecided = self.reader.view().first_unstable_offset();
        high_watermark.min(undecided).max(self.log_start_offset())
    }

    /// The first offset that has not been deleted.
    pub fn log_start_offset(&self) -> Offset {
        self.reader.view().log_start()
    }

    /// The offset of the next record.
    pub fn log_end_offset(&self) -> Offset {
        self.reader.view().log_end()
    }

    /// The offset at which the epochs after `epoch` begin, or the log's end if it has none.
    pub fn end_of_epoch(&self, epoch: LeaderEpoch) -> Offset {
        // It is read first, so it includes no new record if the log has no new epoch.
        let log_end = self.log_end_offset();
        self.reader.end_offset_for_epoch(epoch).map_or(log_end, |(_, end)| end)
    }

    /// Whether the replica of this epoch has stopped. A waiting request must then look up the route again.
    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    pub(crate) fn configure(&self, config: &TopicConfig) {
        *locks::write(&self.rules) = validation_rules(config);
    }

    /// Applies the topic's lists of throttled replicas.
    pub fn throttle(&self, node: NodeId, config: &TopicConfig) {
        let sides = [&config.leader_throttled_replicas, &config.follower_throttled_replicas];
        for (is_throttled, replicas) in self.throttled.iter().zip(sides) {
            let includes = replicas.includes(self.partition, node);
            is_throttled.store(includes, Ordering::Relaxed);
        }
    }

    /// Whether the leader replication quota applies to this replica.
    pub(crate) fn throttles_leader(&self) -> bool {
        self.throttled[0].load(Ordering::Relaxed)
    }

    /// Whether the follower replication quota applies to this replica.
    pub(crate) fn throttles_follower(&self) -> bool {
        self.throttled[1].load(Ordering::Relaxed)
    }

    /// Advances the high watermark and wakes waiting fetches.
    pub(crate) fn publish_high_watermark(&self, offset: Offset) {
        if self.move_high_watermark(offset) {
            self.wake_readers();
        }
    }

    /// Moves the high watermark up. If it has moved, [`wake_readers`](Self::wake_readers) has to follow.
    pub(crate) fn move_high_watermark(&self, offset: Offset) -> bool {
        self.high_watermark.fetch_max(offset, Ordering::AcqRel) < offset
    }

    /// Wakes the fetches that wait for the high watermark.
    pub(crate) fn wake_readers(&self) {
        self.signal.notify();
        self.followers.note_high_watermark();
    }

    /// The offset at which this epoch begins. A high watermark below it comes from an earlier leader, and consumers may
    /// already have read beyond it.
    pub fn epoch_start_offset(&self) -> Offset {
        self.epoch_start.load(Ordering::Acquire)
    }

    /// Records a start of the leader with its log end, and returns the number of earlier starts.
    pub(crate) fn record_leader_start(&self, offset: Offset) -> u64 {
        self.epoch_start.store(offset, Ordering::Release);
        self.leader_starts.fetch_add(1, Ordering::AcqRel)
    }

    /// The number of leader starts in this epoch, which identifies the current incarnation.
    pub(crate) fn leader_starts(&self) -> u64 {
        self.leader_starts.load(Ordering::Acquire)
    }

    pub(crate) fn publish_replicas(&self, all: &[NodeId], is_replicated: bool) {
        self.is_alone.store(!is_replicated, Ordering::Relaxed);
        let mut replicas = locks::write(&self.replicas);
        all.clone_into(&mut replicas);
    }

    pub(crate) fn publish_under_min_isr(&self, is_short: bool) {
        self.is_short.store(is_short, Ordering::Relaxed);
    }

    pub(crate) fn publish_handed_over(&self, offset: Offset) {
        self.handed_over_to.store(offset, Ordering::Release);
        if offset > self.high_watermark.load(Ordering::Acquire) {
            self.signal.notify();
        }
    }

    /// The offset up to which the whole ISR has the log. It exceeds the high watermark only during a hand-over below
    /// `min.insync.replicas`, and [`Self::signal`] is notified of that too.
    pub fn handed_over_to(&self) -> Offset {
        self.handed_over_to.load(Ordering::Acquire).max(self.high_watermark())
    }

    /// Whether the ISR is below `min.insync.replicas`, so that no record can be committed.
    pub fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    /// Whether the leader knows `node` as a replica. It ignores reports from other nodes.
    pub(crate) fn has_replica(&self, node: NodeId) -> bool {
        let replicas = locks::read(&self.replicas);
        replicas.contains(&node)
    }

    /// If this is the only replica, waits until consumers can read all records written so far. Kafka exposes them
    /// immediately, but Odeon syncs them first, so a request for the end offset just after an `acks=1` write would
    /// otherwise miss that write. Cancel safe.
    pub async fn until_readable(&self) {
        let end = self.log_end_offset();
        if self.high_watermark() >= end || !self.is_alone.load(Ordering::Relaxed) {
            return;
        }
        let mut waiter = Waiter::new();
        waiter.register(&self.signal);
        while self.high_watermark() < end && !self.is_closed() {
            waiter.wait().await;
        }
    }

    /// Asks the followers to sync their logs up to `offset`.
    pub(crate) fn request_sync(&self, offset: Offset) {
        self.sync_to.fetch_max(offset, Ordering::AcqRel);
        self.followers.wake();
    }

    /// The offset up to which the followers were asked to sync.
    pub(crate) fn sync_to(&self) -> Offset {
        self.sync_to.load(Ordering::Acquire)
    }

    /// Wakes the replication sessions after a change of the log.
    pub(crate) fn publish_log_end(&self) {
        self.followers.wake();
    }

    /// Closes the view, and wakes waiting fetches and replication sessions.
    pub fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.signal.notify();
        self.followers.wake();
    }
}
