//! Tracks the position of each replica, and decides which ISR the leader requests.
//!
//! Pure. Kafka: `Partition`, `Replica`.
//!
//! ```text
//! joins the ISR    it has reached the high watermark, the start of this epoch and the leader's log start,
//!                  and it does not lag
//! leaves the ISR   it is behind the leader and has not caught up for replica.lag.time.max.ms; or it has lost
//!                  committed records; or its node has stopped fetching; or it is the leader and its disk is full
//! ```
//!
//! A replica's position is what it has synced in `fsync` mode, and otherwise what it has written. While an ISR change
//! is pending, the high watermark waits for the members of both the old and the new ISR.
//!
//! # Removing replicas
//!
//! A [`HandOver`] delays the end of a reassignment until the replicas that stay are as good as those that it removes.
//!
//! Being in sync is not enough. Only the leader may have the records that it acknowledged with `acks=1`, and in
//! `page-cache` mode a new replica may have nothing on disk. So the leader notes its log end, and waits until the
//! followers that stay have synced it. If the leader is removed, later `acks=1` writes wait for the high watermark.

use std::collections::BTreeMap;
use std::time::Duration;

use odeon_kernel::sim::{Bug, is_planted};
use odeon_metadata::{PartitionImage, ReplicaChanges};
use odeon_model::config::Durability;
use odeon_model::{BrokerEpoch, ErrorCode, NodeId, Offset};

use super::hand_over::HandOver;

/// A follower's reported offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Report {
    /// The epoch of its registration.
    pub broker_epoch: BrokerEpoch,
    /// Its durable log start offset.
    pub log_start: Offset,
    /// One past the last record it has written.
    pub log_end: Offset,
    /// One past the last record it has on disk.
    pub flushed: Offset,
}

/// A follower as the leader knows it, in this epoch.
#[derive(Debug, Clone, Copy)]
struct Follower {
    report: Report,
    /// When it last had everything the leader had.
    caught_up_at: Duration,
    /// The log end at its last report, and when that came. For a recalled follower, it stays until it is reached.
    last_report: (Offset, Duration),
    /// Whether its node has stopped fetching since that report.
    is_unreachable: bool,
}

/// The inputs of an ISR check.
#[derive(Debug, Clone, Copy)]
pub(super) struct IsrCheck {
    pub(super) durability: Durability,
    /// The leader's log end.
    pub(super) log_end: Offset,
    /// The leader's position. ISR members that have reached it stay, so they can replace a leader whose disk hangs.
    pub(super) own_position: Offset,
    pub(super) high_watermark: Offset,
    /// `replica.lag.time.max.ms`.
    pub(super) lag_max: Duration,
    /// Monotonic time.
    pub(super) now: Duration,
    pub(super) health: LogHealth,
    /// `min.insync.replicas`, capped at the number of original replicas.
    pub(super) min_insync: usize,
}

/// The state of the leader's own log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LogHealth {
    Healthy,
    /// Its disk is full.
    Full,
    /// It is corrupt.
    Corrupt,
}

/// An ISR to request from the controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct IsrRequest {
    /// Its members, each with the epoch of its registration, -1 if that is not known.
    pub(super) isr: Vec<(NodeId, BrokerEpoch)>,
    /// Replicas that leave the ISR and must not stay eligible.
    pub(super) lost: Vec<NodeId>,
    /// Whether a reassignment must not complete with this request.
    pub(super) defers_completion: bool,
}

/// The replicas of a partition, from its leader's side.
#[derive(Debug)]
pub(super) struct Replicas {
    own: NodeId,
    all: Vec<NodeId>,
    isr: Vec<NodeId>,
    partition_epoch: i32,
    changes: ReplicaChanges,
    /// Whether the metadata has eligible leader replicas.
    has_elr: bool,
    pub(super) hand_over: HandOver,
    /// The followers that the ISR needs despite their impaired disks.
    pub(super) recalled: Vec<NodeId>,
    /// When the completion of a reassignment was last requested.
    completion_at: Option<Duration>,
    /// A follower outside the ISR for which the high watermark waits, so that it can join.
    joining: Option<NodeId>,
    /// When the last such wait began.
    joining_since: Option<Duration>,
    /// The members of requested ISRs whose outcome is not known yet.
    requested: Vec<NodeId>,
    /// An ISR change is in flight.
    is_change_in_flight: bool,
    /// An ISR change got no response, and may still be applied.
    is_unknown: bool,
    /// The leader has restarted, and the controller has accepted none of its requests since.
    is_unconfirmed: bool,
    /// Boxed, because a node of the map has room for eleven.
    followers: BTreeMap<NodeId, Box<Follower>>,
    /// Where this leader's epoch begins.
    epoch_start: Offset,
    log_start: Offset,
    /// The time from which the lag of a follower without a report counts.
    since: Duration,
}

/// How long the high watermark waits for a follower that is recalled, or that a reassignment needs in the ISR.
const JOIN_TIME: Duration = Duration::from_secs(1);
/// The time between two such waits.
const JOIN_INTERVAL: Duration = Duration::from_secs(10);
/// The time between two requests for a completion, which a controller of release 0.1.2 may accept without effect.
const COMPLETION_BACKOFF: Duration = Duration::from_secs(1);

/// What the leader must do after an ISR check.
#[derive(Debug)]
pub(super) struct IsrEffects {
    pub(super) request: Option<IsrRequest>,
    /// The offset up to which the followers must sync their logs.
    pub(super) sync_to: Option<Offset>,
    /// Whether the high watermark or acknowledgements have stopped waiting for something.
    pub(super) ends_wait: bool,
    /// When to check again.
    pub(super) check_after: Option<Duration>,
}

impl Replicas {
    pub(super) fn new(
        own: NodeId,
        partition: &PartitionImage,
        epoch_start: Offset,
        since: Duration,
    ) -> Self {
        Self {
            own,
            all: partition.replicas.clone(),
            isr: partition.isr.clone(),
            partition_epoch: partition.partition_epoch,
            changes: partition.replica_changes(),
            has_elr: !partition.elr.is_empty(),
            hand_over: HandOver::default(),
            recalled: Vec::new(),
            completion_at: None,
            joining: None,
            joining_since: None,
            requested: Vec::new(),
            is_change_in_flight: false,
            is_unknown: false,
            is_unconfirmed: false,
            followers: BTreeMap::new(),
            epoch_start,
            log_start: 0,
            since,
        }
    }

    pub(super) fn all(&self) -> &[NodeId] {
        &self.all
    }

    pub(super) fn isr(&self) -> &[NodeId] {
        &self.isr
    }

    pub(super) fn partition_epoch(&self) -> i32 {
        self.partition_epoch
    }

    /// Whether a replica is being added, and cannot be eligible to lead.
    fn is_unfinished_copy(&self, id: NodeId) -> bool {
        // The ELR's members are not tracked here, so while there are any, this replica may be one of them.
        self.changes.adding.contains(&id) && !self.isr.contains(&id) && !self.has_elr
    }

    /// Whether there is another replica, not counting unfinished copies.
    pub(super) fn is_replicated(&self) -> bool {
        self.all.iter().any(|id| *id != self.own && !self.is_unfinished_copy(*id))
    }

    /// `min.insync.replicas`, capped at the number of original replicas.
    pub(super) fn min_insync(&self, configured: usize) -> usize {
        // A controller of release 0.1.2 counts added replicas too, and its ELR must not fall behind.
        let added = if self.has_elr { 0 } else { self.changes.adding.len() };
        configured.min(self.all.len().saturating_sub(added))
    }

    /// Applies the metadata, unless a newer partition epoch is known.
    pub(super) fn set(&mut self, partition: &PartitionImage) {
        if partition.partition_epoch >= self.partition_epoch {
            self.followers.retain(|id, _| partition.replicas.contains(id));
            self.all.clone_from(&partition.replicas);
            let changes = partition.replica_changes();
            if changes.removing != self.changes.removing {
                self.hand_over.end_removal_if(|_| true);
            }
            (self.changes, self.has_elr) = (changes, !partition.elr.is_empty());
            self.set_isr(partition.isr.clone(), partition.partition_epoch);
        }
    }

    /// Applies an ISR, unless a newer partition epoch is known.
    pub(super) fn set_isr(&mut self, isr: Vec<NodeId>, partition_epoch: i32) {
        if partition_epoch < self.partition_epoch {
            return;
        }
        if partition_epoch > self.partition_epoch {
            // The controller rejects requests with an older partition epoch, so none can still be applied.
            self.settled();
            if self.is_unconfirmed {
                // The previous incarnation may have learned this epoch from a response, and sent a request with it.
                self.assume_unknown_isr();
            }
        }
        (self.isr, self.partition_epoch) = (isr, partition_epoch);
    }

    /// Records a follower's position. Returns false if it is not a replica.
    pub(super) fn report(
        &mut self,
        id: NodeId,
        report: Report,
        durability: Durability,
        log_end: Offset,
        now: Duration,
    ) -> bool {
        if id == self.own || !self.all.contains(&id) {
            return false;
        }
        let position = position(&report, durability);
        let before = self.followers.get(&id);
        let mut caught_up_at = before.map_or(self.since, |known| known.caught_up_at);
        if position >= log_end {
            caught_up_at = now;
        } else if let Some(known) = before
            && position >= known.last_report.0
        {
            // Under a steady load, a follower never reaches the moving log end. It has everything that the leader had
            // at its previous report, so it was caught up as of then.
            caught_up_at = caught_up_at.max(known.last_report.1);
        }
        // A sync on a slow disk can take several reports.
        let last_report = match before {
            Some(known) if self.recalled.contains(&id) && position < known.last_report.0 => {
                known.last_report
            }
            _ => (log_end, now),
        };
        let follower = Follower { report, caught_up_at, last_report, is_unreachable: false };
        match self.followers.get_mut(&id) {
            Some(known) => **known = follower,
            None => drop(self.followers.insert(id, Box::new(follower))),
        }
        true
    }

    /// The leader's log grows from `before`, so the followers at that offset were caught up until now.
    pub(super) fn grows(&mut self, before: Offset, durability: Durability, now: Duration) {
        for follower in self.followers.values_mut() {
            if position(&follower.report, durability) >= before {
                follower.caught_up_at = now;
            }
        }
    }

    /// The lowest position in the current and the requested ISRs; `own` is the leader's. `None` until all of them have
    /// reported in this epoch.
    pub(super) fn replicated_to(&self, own: Offset, durability: Durability) -> Option<Offset> {
        let others = self
            .isr
            .iter()
            .chain(&self.requested)
            .chain(&self.joining)
            .filter(|id| **id != self.own);
        let mut slowest = own;
        for id in others {
            let follower = self.followers.get(id)?;
            slowest = slowest.min(position(&follower.report, durability));
        }
        Some(slowest)
    }

    /// Returns the position of the slowest replica, in sync or not. One that has not reported in this epoch is at 0.
    /// Compaction keeps the tombstones and markers from there on, because that replica still needs them.
    pub(super) fn copied_to(&self, own: Offset, durability: Durability) -> Offset {
        let others = self.all.iter().filter(|id| **id != self.own);
        let followers = others.map(|id| self.followers.get(id));
        let positions = followers.map(|one| one.map_or(0, |one| position(&one.report, durability)));
        positions.fold(own, Offset::min)
    }

    pub(super) fn set_log_start(&mut self, log_start: Offset) {
        self.log_start = log_start;
    }

    /// The least log start of the replicas that may be in the ISR, or are live and no unfinished copies; `own` is the
    /// leader's.
    pub(super) fn low_watermark(&self, own: Offset, is_alive: impl Fn(NodeId) -> bool) -> Offset {
        let others = self.all.iter().filter(|id| **id != self.own);
        let counts = |id: &NodeId| {
            self.isr.contains(id)
                || self.requested.contains(id)
                || is_alive(*id) && !self.is_unfinished_copy(*id)
        };
        let starts = others.filter(|id| counts(id)).map(|id| {
            let follower = self.followers.get(id);
            follower.map_or(0, |known| known.report.log_start)
        });
        starts.fold(own, Offset::min)
    }

    /// The ISR to request, if it differs. `may_join` says whether a broker is active in a broker epoch.
    fn isr_request(
        &mut self,
        check: &IsrCheck,
        may_join: impl Fn(NodeId, BrokerEpoch) -> bool,
    ) -> Option<IsrRequest> {
        if self.is_change_in_flight {
            return None;
        }
        let IsrCheck { durability, log_end, high_watermark, lag_max, now, .. } = *check;
        let lost = self.lost(check);
        let in_sync = |id: &NodeId| {
            let is_member = self.isr.contains(id);
            let Some(follower) = self.followers.get(id) else {
                return is_member && now.saturating_sub(self.since) <= lag_max;
            };
            let position = position(&follower.report, durability);
            let keeps_up = position >= log_end
                || is_member && position >= check.own_position
                || now.saturating_sub(follower.caught_up_at) <= lag_max;
            // A lagging follower does not join, or the ISR would change with each of its reports.
            // A new leader's high watermark can be out of date, so any record before its epoch may be committed. A
            // follower with an older log start would bring deleted records back if it were elected.
            let joins = || {
                position >= high_watermark
                    && position >= self.epoch_start
                    && follower.report.log_start >= self.log_start
                    && may_join(*id, follower.report.broker_epoch)
            };
            !lost.contains(id) && !follower.is_unreachable && keeps_up && (is_member || joins())
        };
        let mut wanted: Vec<NodeId> = self
            .all
            .iter()
            .copied()
            .filter(|id| match *id == self.own {
                true => !lost.contains(id),
                false => in_sync(id),
            })
            .collect();
        let completes = self.prepare_removal(&mut wanted, check);
        // A leader with a full disk still serves fetches, so it finishes its hand-over before it resigns.
        if self.removal_offset().is_some()
            && !completes
            && check.health == LogHealth::Full
            && lost == [self.own]
        {
            return None;
        }
        let is_same =
            wanted.len() == self.isr.len() && wanted.iter().all(|id| self.isr.contains(id));
        let is_due = completes && self.try_completion(now);
        // Requesting the current ISR again resolves earlier requests with an unknown outcome.
        if is_same && !self.is_unknown && !is_due {
            return None;
        }
        for id in &wanted {
            if !self.requested.contains(id) {
                self.requested.push(*id);
            }
        }
        self.is_change_in_flight = true;
        let epoch = |id: &NodeId| {
            let follower = self.followers.get(id);
            follower.map_or(-1, |follower| follower.report.broker_epoch)
        };
        let isr = wanted.iter().map(|id| (*id, epoch(id))).collect();
        let defers_completion =
            self.removal_offset().is_some() && !completes && wanted.contains(&self.own);
        Some(IsrRequest { isr, lost, defers_completion })
    }

    /// The ISR members that report less than the high watermark. A corrupt leader is included if another member can
    /// lead, and one with a full disk if the others still meet `min.insync.replicas` and have its `acks=1` writes.
    fn lost(&self, check: &IsrCheck) -> Vec<NodeId> {
        // Every member had written the log up to the high watermark, so one with less has lost records. Its synced
        // offset can be lower without a loss, as after a change from `page-cache` to `fsync`.
        let lacks = |id: &NodeId| {
            let follower = self.followers.get(id);
            follower.is_some_and(|known| known.report.log_end < check.high_watermark)
        };
        let members = self.isr.iter().copied();
        let mut lost: Vec<NodeId> = members.filter(lacks).collect();
        let others = self.isr.len().saturating_sub(lost.len() + 1);
        let is_behind = |id: &NodeId| {
            let end = self.followers.get(id).map(|known| known.report.log_end);
            *id != self.own && !lost.contains(id) && end < Some(check.log_end)
        };
        let must_resign = match check.health {
            LogHealth::Healthy => false,
            LogHealth::Full => others >= check.min_insync.max(1) && !self.isr.iter().any(is_behind),
            LogHealth::Corrupt => others > 0,
        };
        if must_resign {
            lost.push(self.own);
        }
        lost
    }

    /// The controller accepted a request. Unless it is the latest one, another may still be in flight.
    pub(super) fn accepted(&mut self, is_latest: bool) {
        self.is_unconfirmed = false;
        if is_latest {
            self.settled();
        }
    }

    /// Forgets the pending ISR changes, because their outcome is known.
    fn settled(&mut self) {
        self.requested.clear();
        (self.is_change_in_flight, self.is_unknown) = (false, false);
    }

    /// An ISR change failed. Only `INELIGIBLE_REPLICA` proves that it was not applied; after any other error, both ISRs
    /// count until the metadata shows the outcome. Kafka: `handleAlterPartitionError`.
    pub(super) fn failed(&mut self, code: ErrorCode) {
        self.is_change_in_flight = false;
        match code {
            ErrorCode::NewLeaderElected if is_planted(Bug::RevertedIsr) => self.requested.clear(),
            // This request was rejected, but an earlier one may still be applied.
            ErrorCode::IneligibleReplica if self.is_unknown => {}
            ErrorCode::IneligibleReplica => self.requested.clear(),
            _ => self.is_unknown = true,
        }
    }

    /// Counts all replicas, because an earlier incarnation may have requested any ISR.
    pub(super) fn assume_unknown_isr(&mut self) {
        self.requested = self.all.clone();
        (self.is_unknown, self.is_unconfirmed) = (true, true);
    }

    /// Whether an ISR member is behind, so that its lag has to be checked again.
    pub(super) fn has_lagging_member(&self, durability: Durability, log_end: Offset) -> bool {
        let lags = |id: &NodeId| {
            *id != self.own
                && self
                    .followers
                    .get(id)
                    .is_none_or(|known| position(&known.report, durability) < log_end)
        };
        self.isr.iter().any(lags)
    }

    /// The offset up to which the followers must sync their logs, before replicas are removed.
    pub(super) fn removal_offset(&self) -> Option<Offset> {
        self.hand_over.removal_offset()
    }

    /// Checks the ISR. `may_join` says whether a broker is active in a broker epoch.
    pub(super) fn check_isr(
        &mut self,
        check: &IsrCheck,
        may_join: impl Fn(NodeId, BrokerEpoch) -> bool,
    ) -> IsrEffects {
        let joining = self.joining;
        let was_removing = self.removal_offset().is_some();
        let timers = (self.joining_since, self.completion_at);
        self.choose_joining(check);
        let request = self.isr_request(check, may_join);
        let has_new_timer = timers != (self.joining_since, self.completion_at);
        IsrEffects {
            request,
            sync_to: self.removal_offset().filter(|_| !was_removing),
            ends_wait: joining != self.joining || was_removing && self.removal_offset().is_none(),
            check_after: has_new_timer.then_some(JOIN_TIME.max(COMPLETION_BACKOFF)),
        }
    }

    /// Whether the backoff allows a request for the completion. If so, the backoff starts again.
    fn try_completion(&mut self, now: Duration) -> bool {
        let is_due = self.completion_at.is_none_or(|last| now >= last + COMPLETION_BACKOFF);
        if is_due {
            self.completion_at = Some(now);
        }
        is_due
    }

    pub(super) fn set_unreachable(&mut self, id: NodeId) {
        if let Some(follower) = self.followers.get_mut(&id) {
            follower.is_unreachable = true;
        }
    }

    /// Lets the high watermark wait for a follower that is one fetch behind. Under a steady load, it would otherwise
    /// never reach the high watermark of a leader that commits alone.
    fn choose_joining(&mut self, check: &IsrCheck) {
        let age = |time| check.now.saturating_sub(time);
        let waited = self.joining_since.map_or(Duration::MAX, age);
        self.joining.take_if(|_| waited >= JOIN_TIME);
        let changes = &self.changes;
        let is_reassigning = !changes.adding.is_empty() || !changes.removing.is_empty();
        if waited < JOIN_INTERVAL || !is_reassigning && self.recalled.is_empty() {
            return;
        }
        let close = self.followers.iter().find(|(id, follower)| {
            let is_recalled = self.recalled.contains(id);
            let max_lag = if is_recalled { JOIN_TIME } else { JOIN_TIME / 2 };
            !self.isr.contains(id)
                && (is_recalled || is_reassigning && !changes.removing.contains(id))
                && position(&follower.report, check.durability) < check.high_watermark
                && follower.caught_up_at > self.since
                && age(follower.caught_up_at) <= max_lag
        });
        if let Some((id, _)) = close {
            (self.joining, self.joining_since) = (Some(*id), Some(check.now));
        }
    }

    /// Whether this replica may be removed or replaced at any moment.
    pub(super) fn is_leaving(&self) -> bool {
        let has_resigned = !self.requested.is_empty() && !self.requested.contains(&self.own);
        has_resigned
            || self.changes.removing.contains(&self.own)
                && (self.is_unknown || self.removal_offset().is_some())
    }

    /// Returns whether a request for `wanted` removes replicas. While that is too early, no replica joins.
    fn prepare_removal(&mut self, wanted: &mut Vec<NodeId>, check: &IsrCheck) -> bool {
        let removing = &self.changes.removing;
        let is_needed = removing.contains(&self.own)
            || !removing.is_empty() && check.durability == Durability::PageCache;
        let can_complete = self.changes.can_complete(self.all.len(), wanted);
        if !is_needed || !can_complete {
            // Under load, a follower reaches the high watermark only with some of its reports.
            let continues = is_needed && self.isr.len() >= check.min_insync;
            self.hand_over.end_removal_if(|since| {
                !continues || check.now.saturating_sub(since) > check.lag_max
            });
            return can_complete && !removing.is_empty();
        }
        let offset = self.hand_over.begin_removal(check.log_end, check.now);
        let has_synced =
            |id: &NodeId| self.followers.get(id).is_some_and(|one| one.report.flushed >= offset);
        let is_ready =
            wanted.iter().all(|id| *id == self.own || removing.contains(id) || has_synced(id));
        if !is_ready {
            wanted.retain(|id| self.isr.contains(id));
        }
        is_ready
    }
}

fn position(report: &Report, durability: Durability) -> Offset {
    match durability {
        Durability::Fsync if is_planted(Bug::UnsyncedFollowers) => report.log_end,
        Durability::Fsync if is_planted(Bug::EarlyAcknowledgement) => report.log_end,
        Durability::Fsync => report.flushed,
        Durability::PageCache => report.log_end,
    }
}
