//! Decides which appends a leader admits, when it syncs, and which acknowledgements are due. Pure.
//!
//! The high watermark never decreases and never exceeds the log end. Each pending acknowledgement is returned once.

use std::collections::VecDeque;
use std::time::Duration;

use odeon_kernel::sim::{Bug, is_planted};
use odeon_metadata::PartitionImage;
use odeon_model::config::{Durability, TopicConfig};
use odeon_model::{BrokerEpoch, ErrorCode, NodeId, Offset};

use super::hand_over::HandOver;
use super::message::Acks;
use super::replicas::{IsrCheck, IsrEffects, LogHealth, Replicas, Report};

/// A producer that waits until the high watermark passes its batch.
#[derive(Debug)]
pub(super) struct Pending<R> {
    pub(super) last_offset: Offset,
    /// Whether this is an `acks=1` write, which waits only during a hand-over.
    is_held: bool,
    pub(super) reply: R,
}

/// The topic settings that the decisions depend on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rules {
    /// `min.insync.replicas`.
    pub(super) min_insync_replicas: usize,
    pub(super) durability: Durability,
    /// `flush.messages`. In `page-cache` mode, the leader has fewer unsynced records than this below its position.
    pub(super) flush_messages: i64,
}

impl From<&TopicConfig> for Rules {
    fn from(config: &TopicConfig) -> Self {
        Self {
            min_insync_replicas: usize::try_from(config.min_insync_replicas).unwrap_or(1),
            durability: config.durability,
            flush_messages: config.flush_messages,
        }
    }
}

/// A leader's decisions within one epoch.
#[derive(Debug)]
pub(super) struct LeaderState<R> {
    replicas: Replicas,
    rules: Rules,
    /// The `min.insync.replicas` that the controller used for the last ISR change, until the metadata shows that
    /// change.
    decided_min_isr: usize,
    log_end: Offset,
    flushed: Offset,
    high_watermark: Offset,
    pending: VecDeque<Pending<R>>,
    sync_running: bool,
}

/// The log's offsets when a leader starts.
#[derive(Debug, Clone, Copy)]
pub(super) struct InitialOffsets {
    pub(super) log_end: Offset,
    /// The offset up to which the log is on disk.
    pub(super) flushed: Offset,
    /// The last known high watermark. Consumers may have read the records below it.
    pub(super) high_watermark: Offset,
}

impl<R> LeaderState<R> {
    pub(super) fn new(replicas: Replicas, rules: Rules, begins: InitialOffsets) -> Self {
        let mut state = Self {
            replicas,
            rules,
            decided_min_isr: 0,
            log_end: begins.log_end,
            flushed: begins.flushed,
            high_watermark: begins.high_watermark.min(begins.log_end),
            pending: VecDeque::new(),
            sync_running: false,
        };
        state.raise_high_watermark();
        state
    }

    pub(super) fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    pub(super) fn pending_acks(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn replicas(&self) -> &Replicas {
        &self.replicas
    }

    pub(super) fn isr(&self) -> &[NodeId] {
        self.replicas.isr()
    }

    pub(super) fn partition_epoch(&self) -> i32 {
        self.replicas.partition_epoch()
    }

    pub(super) fn configure(&mut self, rules: Rules) {
        self.rules = rules;
    }

    pub(super) fn set_replicas(&mut self, partition: &PartitionImage) {
        self.replicas.set(partition);
    }

    /// Notes that the metadata, and with it the topic's settings, has reached this partition epoch.
    pub(super) fn caught_up(&mut self, partition_epoch: i32) {
        if partition_epoch >= self.replicas.partition_epoch() {
            self.decided_min_isr = 0;
        }
    }

    /// `min.insync.replicas`, capped at the number of original replicas.
    pub(super) fn min_insync(&self) -> usize {
        let configured = self.replicas.min_insync(self.rules.min_insync_replicas);
        configured.max(self.decided_min_isr.min(self.replicas.all().len()))
    }

    /// Applies the ISR that the controller accepted, and the `min.insync.replicas` that it used. The topic's settings
    /// may arrive later, and no write may be acknowledged under an older, lower minimum.
    pub(super) fn set_isr(
        &mut self,
        isr: Vec<NodeId>,
        partition_epoch: i32,
        min_isr: Option<usize>,
    ) {
        if partition_epoch > self.replicas.partition_epoch() {
            self.decided_min_isr = min_isr.unwrap_or(0);
        }
        self.replicas.set_isr(isr, partition_epoch);
    }

    /// Records a follower's position. Returns false if it is not a replica.
    pub(super) fn report(&mut self, id: NodeId, report: Report, now: Duration) -> bool {
        let (durability, log_end) = (self.rules.durability, self.log_end);
        self.replicas.report(id, report, durability, log_end, now)
    }

    /// The ISR to request from the controller, if a change is needed.
    pub(super) fn check_isr(
        &mut self,
        lag_max: Duration,
        now: Duration,
        health: LogHealth,
        may_join: impl Fn(NodeId, BrokerEpoch) -> bool,
    ) -> IsrEffects {
        let check = IsrCheck {
            durability: self.rules.durability,
            log_end: self.log_end,
            own_position: self.position(),
            high_watermark: self.high_watermark,
            lag_max,
            now,
            health,
            min_insync: self.min_insync(),
        };
        self.replicas.check_isr(&check, may_join)
    }

    /// Adopts the hand-over state that the leader's incarnations share.
    pub(super) fn resume_hand_over(&mut self, hand_over: HandOver) {
        hand_over.resume(self.log_end);
        self.replicas.hand_over = hand_over;
    }

    /// Whether another replica may be elected at any moment.
    fn holds_writes(&self) -> bool {
        let replicas = &self.replicas;
        replicas.is_leaving() || replicas.all().len() > 1 && replicas.hand_over.is_announced()
    }

    /// The offset that a hand-over has brought to the whole ISR. It is the high watermark, unless that stands still
    /// below `min.insync.replicas`.
    pub(super) fn handed_over_to(&self) -> Offset {
        if self.is_under_min_isr()
            && self.replicas.hand_over.is_announced()
            && let Some(end) = self.replicas.replicated_to(self.position(), self.rules.durability)
        {
            return end;
        }
        self.high_watermark
    }

    /// Whether every follower that may be in the ISR has the log up to `end`, even if the leader has not synced it.
    pub(super) fn followers_have(&self, end: Offset) -> bool {
        self.replicas.replicated_to(end, self.rules.durability) == Some(end)
            || self.high_watermark >= end
    }

    /// Notes the followers that the ISR needs despite their impaired disks.
    pub(super) fn set_recalled(&mut self, recalled: Vec<NodeId>) {
        self.replicas.recalled = recalled;
    }

    /// Keeps a follower out of the ISR until its next report.
    pub(super) fn set_unreachable(&mut self, id: NodeId) {
        self.replicas.set_unreachable(id);
    }

    /// The ISR change was rejected, or its outcome is unknown.
    pub(super) fn isr_failed(&mut self, code: ErrorCode) {
        self.replicas.failed(code);
    }

    /// The controller accepted an ISR change. See [`Replicas::accepted`].
    pub(super) fn isr_accepted(&mut self, is_latest: bool) {
        self.replicas.accepted(is_latest);
    }

    /// Whether a follower in the ISR is behind, so that its lag has to be watched.
    pub(super) fn has_lagging_member(&self) -> bool {
        self.replicas.has_lagging_member(self.rules.durability, self.log_end)
    }

    /// The least log start of the replicas that are live or could be elected; `own` is the leader's. Below
    /// `min.insync.replicas`, any replica may be an eligible leader replica.
    pub(super) fn low_watermark(&self, own: Offset, is_alive: impl Fn(NodeId) -> bool) -> Offset {
        let counts = |id| self.is_under_min_isr() || is_alive(id);
        self.replicas.low_watermark(own, counts)
    }

    /// Notes the leader's log start offset, which a follower must have reached to join the ISR.
    pub(super) fn set_log_start(&mut self, log_start: Offset) {
        self.replicas.set_log_start(log_start);
    }

    /// The offset up to which every in-sync replica has the log on disk; `own` is the leader's. `None` if a replica
    /// has not reported yet, or if there are too few.
    pub(super) fn synced_everywhere(&self, own: Offset) -> Option<Offset> {
        let synced = self.replicas.replicated_to(own, Durability::Fsync);
        synced.filter(|_| !self.is_under_min_isr())
    }

    /// The offset up to which every replica has the log.
    pub(super) fn copied_to(&self) -> Offset {
        self.replicas.copied_to(self.position(), self.rules.durability)
    }

    /// Rejects an `acks=all` append while the ISR is below `min.insync.replicas`.
    pub(super) fn admit(&self, acks: Acks) -> Result<(), ErrorCode> {
        if acks == Acks::All && self.is_under_min_isr() {
            return Err(ErrorCode::NotEnoughReplicas);
        }
        Ok(())
    }

    pub(super) fn is_under_min_isr(&self) -> bool {
        self.replicas.isr().len() < self.min_insync()
    }

    /// Records a completed write up to `log_end`.
    pub(super) fn written(&mut self, log_end: Offset, now: Duration) {
        assert!(log_end >= self.log_end, "the log end went back: {} -> {log_end}", self.log_end);
        self.replicas.grows(self.log_end, self.rules.durability, now);
        self.log_end = log_end;
    }

    /// A producer waits for the batch that ends at `last_offset`.
    pub(super) fn wait(&mut self, last_offset: Offset, reply: R) {
        self.pending.push_back(Pending { last_offset, is_held: false, reply });
    }

    /// Returns the acknowledgement of an `acks=1` write, unless it must wait because of a hand-over.
    pub(super) fn acknowledge(&mut self, last_offset: Offset, reply: R) -> Option<R> {
        if !self.holds_writes() {
            return Some(reply);
        }
        self.pending.push_back(Pending { last_offset, is_held: true, reply });
        None
    }

    /// Whether a sync must start now.
    pub(super) fn wants_sync(&self) -> bool {
        let due = match self.rules.durability {
            Durability::Fsync => self.flushed < self.log_end,
            Durability::PageCache => self.unflushed() >= self.rules.flush_messages,
        };
        due && !self.sync_running
    }

    pub(super) fn is_syncing(&self) -> bool {
        self.sync_running
    }

    /// How many records are not on disk.
    pub(super) fn unflushed(&self) -> i64 {
        self.log_end - self.flushed
    }

    /// Notes whether a sync is running or waiting for its permit.
    pub(super) fn set_syncing(&mut self, is_syncing: bool) {
        self.sync_running = is_syncing;
    }

    /// Records a completed sync of all records below `flushed`.
    pub(super) fn synced(&mut self, flushed: Offset) {
        assert!(flushed <= self.log_end, "synced {flushed} beyond the log end {}", self.log_end);
        self.sync_running = false;
        self.flushed = self.flushed.max(flushed);
    }

    /// Advances the high watermark, and returns the acknowledgements that are due, in order.
    pub(super) fn advance(&mut self) -> impl Iterator<Item = R> + '_ {
        self.raise_high_watermark();
        let high_watermark = self.high_watermark;
        let holds = self.pending.iter().any(|pending| pending.is_held) && self.holds_writes();
        let held_from = if holds { self.handed_over_to() } else { Offset::MAX };
        // A duplicate waits for its original's offset, so the queue is not sorted. Scanning it is cheap, because it
        // holds only the requests in flight.
        let (done, waiting) =
            std::mem::take(&mut self.pending).into_iter().partition::<Vec<_>, _>(|pending| {
                pending.last_offset < if pending.is_held { held_from } else { high_watermark }
            });
        self.pending = waiting.into();
        done.into_iter().map(|pending| pending.reply)
    }

    /// Removes all pending acknowledgements, so that the caller can fail them.
    pub(super) fn abandon(&mut self) -> impl Iterator<Item = R> + '_ {
        self.pending.drain(..).map(|pending| pending.reply)
    }

    /// The high watermark does not advance below `min.insync.replicas`. A replica that leaves the ISR in that state
    /// therefore has every acknowledged record, and stays eligible to lead (KIP-966).
    fn raise_high_watermark(&mut self) {
        if self.is_under_min_isr() {
            return;
        }
        let durability = self.rules.durability;
        if let Some(offset) = self.replicas.replicated_to(self.position(), durability) {
            let own = match durability {
                Durability::Fsync => self.flushed,
                Durability::PageCache => self.log_end,
            };
            assert!(
                offset <= own,
                "the high watermark would pass the leader's own log: {offset} > {own}"
            );
            self.high_watermark = self.high_watermark.max(offset);
        }
    }

    /// The offset up to which the leader's own log meets the topic's durability.
    fn position(&self) -> Offset {
        match self.rules.durability {
            Durability::Fsync if is_planted(Bug::EarlyAcknowledgement) => self.log_end,
            Durability::Fsync => self.flushed,
            Durability::PageCache => {
                let ahead = self.rules.flush_messages.saturating_sub(1);
                self.flushed.saturating_add(ahead).min(self.log_end)
            }
        }
    }
}
