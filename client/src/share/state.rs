//! Decides what a share consumer requests from which broker, and applies the responses. Does no I/O.
//!
//! Brokers with a backlog divide the application's demand, and respond without waiting. Each other broker waits for
//! one record, outside that demand, so that an idle broker never keeps workers from a busy one.
//!
//! A partition that fails is not fetched until [`State::route`] assigns it again, which is its backoff.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use odeon_model::{ErrorCode, NodeId, Offset, TopicPartition};

use super::decode::Decoded;
use super::session::{FINAL_EPOCH, InFlight, Lock, Partitions, Request, Session};
use super::{AcquiredRecord, LockId, Outcome, PartitionKey, QueueConfig, TICK};
use crate::ClientError;

/// How long a fetch waits if its session has no locks, so that it can delay no acknowledgement.
const IDLE_WAIT: Duration = Duration::from_millis(500);
/// How long a prefetch waits. The partition may be at its limit of locks until the next acknowledgements.
const PREFETCH_WAIT: Duration = Duration::from_millis(10);
/// How long an unanswered fetch keeps its part of the demand from other brokers.
const RESERVATION: Duration = Duration::from_secs(1);
/// The shortest inactivity after which a member leaves its group.
const MIN_INACTIVITY: Duration = Duration::from_secs(10);
/// From this delivery on, a record may have killed the processes that held it. Nothing is fetched while the member
/// holds it, so that it exhausts no other record.
const SUSPECT_DELIVERY: u16 = 3;
/// The longest time for which such a record stops fetches.
const ISOLATION: Duration = Duration::from_secs(1);
/// For this long after the application has released a record, ordinary failures explain redeliveries.
const RELEASE_MEMORY: Duration = Duration::from_secs(60);

/// The response to a [`Request`].
#[derive(Debug, Default)]
pub(super) struct Response {
    pub(super) lock_duration: Duration,
    pub(super) acknowledged: BTreeMap<PartitionKey, Result<(), ClientError>>,
    pub(super) fetched: Vec<(PartitionKey, Decoded)>,
}

#[derive(Debug)]
pub(crate) struct State {
    config: QueueConfig,
    sessions: BTreeMap<NodeId, Session>,
    /// Records that the application has not taken. Their locks may have been lost since.
    ready: VecDeque<AcquiredRecord>,
    demand: usize,
    /// When the application last requested or took records.
    active_at: Duration,
    released_at: Option<Duration>,
    /// The last suspect record, and the end of its isolation.
    suspect: Option<(LockId, Duration)>,
    requests: u64,
    pub(super) assignment: Vec<PartitionKey>,
    /// The assigned partitions whose topics are known by name.
    pub(super) named_assignment: Vec<TopicPartition>,
    /// The partitions that must be fetched once before a pool counts as started.
    unstarted: BTreeSet<PartitionKey>,
    pub(super) is_closing: bool,
    gives_back_on_close: bool,
    /// The last failure of a fetch since the leaders were looked up.
    pub(super) fetch_failure: Option<ClientError>,
    /// The error for the next poll.
    pub(super) error: Option<ClientError>,
    /// The error for the next commit.
    pub(crate) unconfirmed: Option<ClientError>,
}

impl State {
    pub(super) fn new(config: QueueConfig, now: Duration) -> Self {
        Self {
            config,
            sessions: BTreeMap::new(),
            ready: VecDeque::new(),
            demand: 0,
            active_at: now,
            released_at: None,
            suspect: None,
            requests: 0,
            assignment: Vec::new(),
            named_assignment: Vec::new(),
            unstarted: BTreeSet::new(),
            is_closing: false,
            gives_back_on_close: false,
            fetch_failure: None,
            error: None,
            unconfirmed: None,
        }
    }

    pub(super) fn demand(&mut self, records: usize, now: Duration) {
        self.demand = records;
        if records > 0 {
            self.active_at = now;
        }
    }

    pub(super) fn is_active(&self, now: Duration) -> bool {
        now.saturating_sub(self.active_at) < self.config.max_processing_time.max(MIN_INACTIVITY)
    }

    pub(crate) fn has_records(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Whether records are ready, or may arrive without further demand.
    pub(crate) fn expects_records(&self) -> bool {
        let mut in_flight = self.sessions.values().filter_map(|session| session.in_flight);
        self.has_records() || in_flight.any(|request| request.max_records > 0)
    }

    /// Whether every acknowledgement has its result, and a closing consumer has closed its sessions.
    pub(super) fn is_committed(&self) -> bool {
        self.sessions.values().all(|session| {
            !self.is_closing
                && !session.in_flight.is_some_and(|request| request.is_awaited)
                && session.locks.values().all(|lock| lock.outcome.is_none())
        })
    }

    /// Hands up to `limit` records to the application.
    pub(crate) fn take(&mut self, limit: usize, now: Duration) -> Vec<AcquiredRecord> {
        let mut records = Vec::new();
        while records.len() < limit
            && let Some(record) = self.ready.pop_front()
        {
            if let Some(lock) = self.lock(record.lock).filter(|lock| now < lock.expires_at) {
                lock.taken_at = Some(now);
                self.active_at = now;
                records.push(record);
            }
        }
        self.demand = self.demand.saturating_sub(records.len());
        records
    }

    pub(super) fn acknowledge(&mut self, id: LockId, outcome: Outcome) {
        if outcome == Outcome::Release {
            self.released_at = Some(self.active_at);
        }
        match self.lock(id) {
            Some(lock) if lock.outcome.is_none() => lock.outcome = Some(outcome),
            _ => {
                self.unconfirmed.get_or_insert_with(|| not_locked(id.offset));
            }
        }
    }

    fn lock(&mut self, id: LockId) -> Option<&mut Lock> {
        let lock = self.sessions.get_mut(&id.node)?.locks.get_mut(&(id.partition, id.offset));
        lock.filter(|lock| lock.request == id.request)
    }

    /// Sets the partitions to fetch from each broker.
    pub(super) fn route(&mut self, leaders: BTreeMap<NodeId, Partitions>) {
        for session in self.sessions.values_mut() {
            session.assigned.clear();
        }
        for (node, partitions) in leaders {
            self.sessions.entry(node).or_default().assigned = partitions;
        }
    }

    /// The number of records to fetch.
    fn missing(&mut self, now: Duration) -> usize {
        let suspect = self.suspect.filter(|(_, until)| now < *until);
        let isolates =
            suspect.is_some_and(|(id, _)| self.lock(id).is_some_and(|lock| lock.outcome.is_none()));
        if isolates || now > self.active_at + 2 * TICK {
            return 0;
        }
        self.demand.saturating_sub(self.ready.len())
    }

    /// Returns the requests to send now. Each must be passed to [`State::complete`].
    pub(super) fn next_requests(&mut self, now: Duration) -> Vec<(NodeId, Request)> {
        self.sessions.retain(|_, session| {
            let is_open = session.epoch != 0 || session.in_flight.is_some();
            is_open || !(self.is_closing || session.assigned.is_empty())
        });
        let missing = self.missing(now);
        let busy = self.sessions.values().filter(|session| session.has_backlog);
        let portion = missing.div_ceil(busy.clone().count().max(1));
        let reserved = busy
            .filter_map(|session| session.in_flight)
            .filter(|sent| now < sent.sent_at + RESERVATION);
        let mut unreserved = missing.saturating_sub(reserved.map(|sent| sent.max_records).sum());
        let is_only_broker = self.sessions.len() == 1;

        let mut idle: Vec<_> =
            self.sessions.iter_mut().filter(|(_, session)| session.in_flight.is_none()).collect();
        idle.sort_by_key(|(_, session)| session.last_fetch);
        let mut requests = Vec::new();
        for (node, session) in idle {
            if let Some(offset) = session.drop_locks(|_, lock| lock.expires_at <= now) {
                self.unconfirmed.get_or_insert_with(|| not_locked(offset));
            }
            if self.is_closing {
                if self.gives_back_on_close {
                    session.give_back_all();
                }
                session.release_forgotten();
            }
            let mut request = session.acknowledgements(now, |lock| {
                let used_for = now.saturating_sub(lock.taken_at.unwrap_or(self.active_at));
                !self.is_closing && used_for < self.config.max_processing_time
            });
            self.requests += 1;
            request.number = self.requests;
            if self.is_closing || session.assigned.is_empty() && session.locks.is_empty() {
                request.epoch = FINAL_EPOCH;
            } else {
                let reserves = session.has_backlog || is_only_broker;
                let count = if reserves { portion.min(unreserved) } else { missing.min(1) };
                let is_starting =
                    self.unstarted.iter().any(|key| session.assigned.contains_key(key));
                let count = count.clamp(is_starting.into(), self.config.max_records);
                session.add_fetch(&mut request, count);
                if request.max_records == 0 && request.acks.is_empty() {
                    continue;
                }
                if reserves {
                    unreserved = unreserved.saturating_sub(request.max_records);
                }
                if request.acks.is_empty() && (is_only_broker || !reserves) {
                    request.max_wait = match (session.locks.is_empty(), self.ready.is_empty()) {
                        (true, _) => IDLE_WAIT,
                        (false, true) => TICK,
                        (false, false) => PREFETCH_WAIT,
                    };
                }
            }
            session.in_flight = Some(InFlight {
                sent_at: now,
                max_records: request.max_records,
                is_awaited: !request.awaited.is_empty(),
            });
            requests.push((*node, request));
        }
        requests
    }

    /// Applies the result of a request. After an error the session is gone, and its connection must be closed.
    pub(super) fn complete(
        &mut self,
        node: NodeId,
        request: &Request,
        result: Result<Response, ClientError>,
        now: Duration,
    ) {
        let Some(mut session) = self.sessions.remove(&node) else {
            return;
        };
        let mut response = match result {
            Ok(response) => response,
            Err(error) => {
                if session.drop_locks(|_, _| true).is_some() || !request.awaited.is_empty() {
                    self.unconfirmed.get_or_insert_with(|| error.clone());
                }
                return self.fetch_failed(error);
            }
        };
        session.in_flight = None;
        session.epoch = request.epoch.checked_add(1).unwrap_or(1);
        if !response.lock_duration.is_zero() {
            session.lock_duration = response.lock_duration;
        }
        for partition in request.acks.keys() {
            match response.acknowledged.remove(partition).unwrap_or_else(|| Err(omitted(node))) {
                Ok(()) => session.renewed(*partition, request, now),
                Err(error) if request.awaited.contains(partition) => {
                    session.drop_locks(|key, _| key == *partition && has_lost_locks(&error));
                    self.unconfirmed.get_or_insert(error);
                }
                Err(error) => tracing::debug!(%error, "failed to renew locks or to report gaps"),
            }
        }
        session.has_backlog &= request.max_records == 0;
        for (partition, decoded) in response.fetched {
            self.acquired(&mut session, (node, partition), request, decoded, now);
        }
        // A partition that failed is no longer assigned.
        self.unstarted.retain(|key| {
            !(request.partitions.contains_key(key) && session.assigned.contains_key(key))
        });
        if request.epoch == FINAL_EPOCH {
            session = session.successor();
        }
        self.sessions.insert(node, session);
    }

    fn acquired(
        &mut self,
        session: &mut Session,
        (node, partition): (NodeId, PartitionKey),
        request: &Request,
        decoded: Decoded,
        now: Duration,
    ) {
        session.has_backlog |= !decoded.records.is_empty() || !decoded.skipped.is_empty();
        for range in decoded.skipped {
            session.skipped.entry(partition).or_default().push(range);
        }
        for (record, delivery_count) in decoded.records {
            let offset = record.offset;
            let lock = Lock {
                request: request.number,
                acquired_at: now,
                renew_at: request.sent_at + session.lock_duration / 2,
                expires_at: now + session.lock_duration,
                taken_at: None,
                outcome: None,
                is_given_back: false,
            };
            if session
                .locks
                .insert((partition, offset), lock)
                .is_some_and(|old| old.outcome.is_some())
            {
                self.unconfirmed.get_or_insert_with(|| not_locked(offset));
            }
            let lock = LockId { node, partition, offset, request: request.number };
            if delivery_count >= SUSPECT_DELIVERY
                && self.released_at.is_none_or(|at| now > at + RELEASE_MEMORY)
            {
                self.suspect = Some((lock, now + ISOLATION));
            }
            self.ready.push_back(AcquiredRecord { record, delivery_count, lock });
        }
        if let Some(error) = decoded.error {
            self.partition_failed(session, partition, error);
        }
    }

    fn partition_failed(
        &mut self,
        session: &mut Session,
        partition: PartitionKey,
        error: ClientError,
    ) {
        session.assigned.remove(&partition);
        if has_lost_locks(&error) && session.drop_locks(|key, _| key == partition).is_some() {
            self.unconfirmed.get_or_insert_with(|| error.clone());
        }
        self.fetch_failed(error);
    }

    fn fetch_failed(&mut self, error: ClientError) {
        use ErrorCode::{FencedStateEpoch, GroupIdNotFound, UnknownMemberId};
        // These follow a reset or a deletion of the group, from which the heartbeats recover.
        let is_reset =
            matches!(error.code(), Some(FencedStateEpoch | GroupIdNotFound | UnknownMemberId));
        if !error.is_transient() && !is_reset {
            self.error = Some(error.clone());
        }
        self.fetch_failure = Some(error);
    }

    /// Renews a lock until its record is acknowledged. Returns `false` if the lock is lost.
    pub(crate) fn hold(&mut self, id: LockId, now: Duration) -> bool {
        let lock = self.lock(id).filter(|lock| now < lock.expires_at);
        lock.map(|lock| lock.taken_at = Some(Duration::MAX)).is_some()
    }

    /// Releases a record, and asks the broker not to count this delivery. Does nothing if the lock is lost.
    pub(crate) fn give_back(&mut self, id: LockId) {
        if let Some(lock) = self.lock(id) {
            lock.is_given_back = true;
            self.acknowledge(id, Outcome::Release);
        }
    }

    /// Gives back the records that have been ready since `since`, if `may` allows it for their delivery count.
    pub(crate) fn give_back_ready(&mut self, since: Duration, may: impl Fn(u16) -> bool) {
        let mut index = 0;
        while let Some(record) = self.ready.get(index) {
            let (id, is_allowed) = (record.lock, may(record.delivery_count));
            match self.lock(id) {
                Some(lock) if lock.acquired_at > since => return,
                Some(_) if !is_allowed => index += 1,
                _ => {
                    self.give_back(id);
                    self.ready.remove(index);
                }
            }
        }
    }

    /// Makes closing give back the records without an outcome, instead of counting their deliveries as failed.
    pub(crate) fn give_back_on_close(&mut self) {
        self.gives_back_on_close = true;
    }

    /// Fetches these partitions once, whatever the assignment and the demand. That fixes the group's start offsets.
    pub(super) fn start(&mut self, partitions: BTreeSet<PartitionKey>) {
        self.unstarted = partitions;
    }

    /// The partitions to fetch. The group has no state for any before the first assignment.
    pub(super) fn partitions(&self) -> BTreeSet<PartitionKey> {
        let unstarted = self.unstarted.iter().filter(|_| !self.assignment.is_empty());
        self.assignment.iter().chain(unstarted).copied().collect()
    }

    pub(super) fn is_started(&self) -> bool {
        self.unstarted.is_empty()
    }
}

/// Whether a partition's error shows that the broker no longer has its locks.
fn has_lost_locks(error: &ClientError) -> bool {
    use ErrorCode::{FencedLeaderEpoch, FencedStateEpoch, NotLeaderOrFollower, UnknownTopicId};
    matches!(
        error.code(),
        Some(NotLeaderOrFollower | FencedLeaderEpoch | FencedStateEpoch | UnknownTopicId)
    )
}

fn not_locked(offset: Offset) -> ClientError {
    let message = "the record's lock expired or was lost, or the record was already acknowledged";
    let code = ErrorCode::InvalidRecordState.code();
    ClientError::refused(format!("acknowledge offset {offset}"), code, Some(message.to_owned()))
}

fn omitted(node: NodeId) -> ClientError {
    ClientError::Malformed {
        address: format!("broker {node}").into(),
        reason: "an acknowledged partition has no result".into(),
    }
}
