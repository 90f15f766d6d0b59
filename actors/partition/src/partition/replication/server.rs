//! ReplicaServer: serves the records of this node's leaders to the followers on other nodes.
//!
//! It is not an actor. Like a client's fetch, it reads views and logs. It passes positions to the leaders.
//!
//! Each node has at most one session: a new one ends the previous one.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::locks;
use odeon_kernel::{Blocking, SharedClock, TaskGuard, Waiter, Watch, spawn};
use odeon_log::{ColdRange, LoadPriority};
use odeon_mesh::{Chunk, DataService, Mesh, ReplyLimits, decode};
use odeon_metadata::MetadataImage;
use odeon_model::NodeId;

use super::Key;
use super::catch_up::{CatchUp, Reading};
use super::session::{DeferredWatermarks, Follower, Next};
use super::subscription::{Queue, Subscription};
use super::wire::{
    FETCH, Fetch, FetchResponse, MAX_HEAD_BYTES, MAX_PARTS, MAX_WAIT_MS, MIN_REPLY_BYTES, Outcome,
    PROGRESS, Part, Progress, USUAL_WAIT_MS,
};
use crate::partition::leader::Report;
use crate::partition::view::PartitionView;
use crate::partition::{Route, RoutingTable};
use crate::quota::{ReplicaQuota, Throttle};

mod expiry;
mod reading;
mod sessions;
#[cfg(test)]
mod tests;

use reading::{Found, Space, put_head, read};

/// How much is loaded from the disk for a follower at a time, and for one that would not finish otherwise.
const LOAD_BYTES: u64 = 2 << 20;
const URGENT_LOAD_BYTES: u64 = 8 << 20;

/// Serves the followers of other nodes. Clones share the state.
#[derive(Debug, Clone)]
pub struct ReplicaServer {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    routing: Arc<RoutingTable>,
    image: Watch<MetadataImage>,
    /// The rate limit for records sent to throttled followers.
    quota: Arc<ReplicaQuota>,
    clock: SharedClock,
    blocking: Blocking,
    /// The runtime of the partitions, which also builds and sends the responses.
    data: tokio::runtime::Handle,
    /// Whether consumers read from followers, which then need each high watermark immediately.
    has_readers: bool,
    sessions: Mutex<HashMap<NodeId, Arc<Session>>>,
}

/// The followers on one other node, until its fetcher starts a new session.
#[derive(Debug)]
struct Session {
    id: u64,
    node: NodeId,
    queue: Arc<Queue>,
    entries: Mutex<BTreeMap<Key, Entry>>,
    watermarks: Mutex<DeferredWatermarks>,
    /// The checks for expiry since its last request.
    idle_checks: AtomicU32,
}

#[derive(Debug)]
struct Entry {
    follower: Follower,
    /// The request that reported its position. Older requests that arrive late are ignored.
    sequence: u64,
    view: Option<Arc<PartitionView>>,
    subscription: Arc<Subscription>,
    /// The leader incarnation that received the last report, and that report.
    last_report: Option<(u64, Report)>,
    /// Whether a throttle timer is running for this follower.
    has_throttle_timer: bool,
    catch_up: CatchUp,
    /// Ends its load when the follower leaves the session.
    load: Option<TaskGuard<()>>,
}

impl Drop for Entry {
    fn drop(&mut self) {
        if let Some(view) = &self.view {
            view.followers.remove(&self.subscription);
        }
    }
}

impl ReplicaServer {
    /// A server without sessions, which reads on the runtime `data`. A new high watermark triggers a
    /// response only with `has_readers`, because that doubles the number of responses.
    pub fn new(
        routing: Arc<RoutingTable>,
        image: Watch<MetadataImage>,
        quota: Arc<ReplicaQuota>,
        clock: SharedClock,
        blocking: Blocking,
        data: tokio::runtime::Handle,
        has_readers: bool,
    ) -> Self {
        let sessions = Mutex::default();
        let inner = Inner { routing, image, quota, clock, blocking, data, has_readers, sessions };
        Self { inner: Arc::new(inner) }
    }

    /// Registers the replication services with the mesh, replacing those of an earlier server.
    pub fn serve(&self, mesh: &dyn Mesh) {
        let server = self.clone();
        let fetch = move |from, request, limits| {
            let server = server.clone();
            async move {
                let response = server.fetch(from, parse(&request)?, limits).await;
                response.into_chunks().map_err(|error| error.to_string())
            }
        };
        mesh.register_data(FETCH, DataService::new(self.inner.data.clone(), fetch));
        let server = self.clone();
        let progress = move |from, request, _| {
            let server = server.clone();
            async move {
                let progress = parse(&request)?;
                let session = server.session(from, &progress);
                server.take(&session.ok_or("unknown replication session")?, progress);
                Ok(Vec::new())
            }
        };
        mesh.register_data(PROGRESS, DataService::new(self.inner.data.clone(), progress));
    }

    fn sessions(&self) -> MutexGuard<'_, HashMap<NodeId, Arc<Session>>> {
        locks::lock(&self.inner.sessions)
    }

    /// Returns the request's session, and creates it if the request starts one.
    fn session(&self, node: NodeId, progress: &Progress) -> Option<Arc<Session>> {
        let mut sessions = self.sessions();
        let known = sessions.get(&node).filter(|known| known.id == progress.session);
        if known.is_some() || !progress.begins {
            return known.cloned();
        }
        let session = Arc::new(Session {
            id: progress.session,
            node,
            queue: Arc::default(),
            watermarks: Mutex::default(),
            idle_checks: AtomicU32::new(0),
            entries: Mutex::default(),
        });
        if let Some(older) = sessions.insert(node, session.clone()) {
            older.end();
        }
        Some(session)
    }

    fn take(&self, session: &Arc<Session>, progress: Progress) {
        session.idle_checks.store(0, Ordering::Relaxed);
        let _sending = self.inner.routing.batcher().ticket();
        let mut entries = session.entries();
        let sequence = progress.sequence;
        let is_older = |entry: &Entry| entry.sequence < sequence;
        for key in &progress.forgotten {
            if entries.get(key).is_some_and(is_older) {
                entries.remove(key);
            }
        }
        for change in progress.changes {
            if entries.get(&change.key()).is_none_or(is_older) {
                let route = self.inner.routing.get(change.topic_id, change.partition);
                let key = change.key();
                if let (true, Some(route)) = (change.at.refuses, &route) {
                    self.check_leader(route, change.at.log_end);
                }
                session.record_position(&mut entries, change, route, progress.broker_epoch);
                if let Some(entry) = entries.get_mut(&key) {
                    entry.sequence = sequence;
                }
            }
        }
    }

    /// Checks the leader's log for corruption at an offset where a follower rejected the records.
    fn check_leader(&self, route: &Route, offset: i64) {
        let (blocking, route) = (self.inner.blocking, route.clone());
        let reader = route.view.reader.clone();
        spawn(async move {
            let verified = blocking.run(move || reader.verify(offset, MIN_REPLY_BYTES)).await;
            if verified.is_ok_and(|verified| verified.damage.is_some()) {
                route.leader.check_isr();
            }
        });
    }

    /// Responds when there is data for a follower on node `from`, or when the maximum wait has elapsed.
    async fn fetch(&self, from: NodeId, fetch: Fetch, limits: ReplyLimits) -> FetchResponse<Chunk> {
        let unknown = FetchResponse { known: false, parts: Vec::new() };
        let Some(session) = self.session(from, &fetch.progress) else {
            return unknown;
        };
        let space = Space {
            bytes: fetch.records_bytes(limits.max_bytes),
            is_first: true,
            allows_files: limits.allows_files,
        };
        self.take(&session, fetch.progress);
        let wait = Duration::from_millis(fetch.max_wait_ms.min(MAX_WAIT_MS).into());
        // A high watermark cannot wait for the end of a long fetch.
        let is_eager = self.inner.has_readers || fetch.max_wait_ms > USUAL_WAIT_MS;
        session.queue.is_eager.store(is_eager, Ordering::SeqCst);
        let clock = &self.inner.clock;
        let age = session.watermarks().age(clock.monotonic());
        let mut deadline = clock.sleep(wait.saturating_sub(age));
        let mut waiter = Waiter::new();
        waiter.register(&session.queue.signal);
        let mut parts = loop {
            if session.queue.is_closed() {
                return unknown;
            }
            let parts = self.collect(&session, space).await;
            if !parts.is_empty() {
                break parts;
            }
            tokio::select! {
                biased;
                () = waiter.wait() => self.inner.routing.batcher().settled(clock).await,
                () = &mut deadline => break self.collect(&session, space).await,
            }
        };
        let due = session.watermarks().take_due(clock.monotonic(), parts.is_empty());
        for key in due {
            match parts.len() < MAX_PARTS {
                true => parts.extend(session.watermark_part(key)),
                false => session.wake(key),
            }
        }
        FetchResponse { known: true, parts }
    }

    /// Returns the parts of the changed partitions, as many as fit. Those with only a new high watermark are deferred.
    async fn collect(&self, session: &Arc<Session>, mut space: Space) -> Vec<Part<Chunk>> {
        let mut parts = Vec::new();
        // Changes that occur meanwhile go into the next response.
        for _ in 0..session.queue.len() {
            if space.bytes == 0 || parts.len() == MAX_PARTS {
                break;
            }
            let Some(key) = session.queue.next() else {
                break;
            };
            if let Some(part) = self.part(session, key, space).await {
                space.bytes = space.bytes.saturating_sub(part.records.size_bytes());
                space.is_first = false;
                parts.push(part);
            }
        }
        parts
    }

    /// Builds a partition's part of the response. Returns `None` if it has nothing to send now, or does not fit.
    async fn part(
        &self,
        session: &Arc<Session>,
        key: Key,
        mut space: Space,
    ) -> Option<Part<Chunk>> {
        session.repeat_report(key, &self.inner.routing);
        let (view, follower, next, leader) = session.plan(key)?;
        let view = view.as_deref();
        let mut part = follower.part(key, &leader);
        let is_listed = view.is_some_and(PartitionView::throttles_leader);
        let is_behind = view.is_some_and(|view| follower.at.log_end < view.high_watermark());
        let behind = is_behind.then_some(session.node);
        let throttle = self.inner.quota.select(key, is_listed, behind);
        let is_throttled = throttle.applies();
        if is_throttled {
            space.bytes = space.bytes.min(MIN_REPLY_BYTES);
        }
        let from = follower.at.log_end;
        let reading = session.catch_up(key, |loads| loads.reading(from, leader.high_watermark))?;
        match next {
            Next::Nothing => return None,
            Next::Send if reading == Reading::Later => return None,
            Next::SendWatermark if session.queue.is_eager.load(Ordering::SeqCst) => {}
            Next::SendWatermark => {
                session.watermarks().defer(key);
                return None;
            }
            Next::Send if is_throttled && self.is_held_back(session, key, throttle) => return None,
            Next::SendOutcome(outcome) => part.outcome = outcome,
            Next::SendHead(owner, start) => {
                let reader = view?.reader.clone();
                let head = self.inner.blocking.run(move || reader.head_at(owner, start));
                put_head(&mut part, head.await, space.bytes);
            }
            Next::Send => match read(view?, follower.at, space, reading, self.inner.blocking).await
            {
                Ok(Found::Records(records, is_piece))
                    if view?.reader.provenance() == part.provenance =>
                {
                    (part.records, part.is_piece) = (records, is_piece);
                }
                Ok(Found::Cold(range)) => {
                    self.load(session, key, range, from..leader.log_end, is_throttled);
                    return None;
                }
                // The batch does not fit, or compaction replaced a segment during the read.
                Ok(_) => {
                    session.wake(key);
                    return None;
                }
                Err(error) => {
                    tracing::warn!(partition = ?key, %error, "failed to read records for a follower");
                    if let Some(route) = self.inner.routing.get(key.0, key.1) {
                        route.leader.check_isr();
                    }
                    part.outcome = Outcome::Failed;
                }
            },
        }
        session.record_sent(&part);
        if is_throttled {
            throttle.spend(part.records.size_bytes());
        }
        Some(part)
    }

    /// Loads a follower's next records in the background, and then queues the follower.
    fn load(
        &self,
        session: &Arc<Session>,
        key: Key,
        range: ColdRange,
        missing: Range<i64>,
        is_throttled: bool,
    ) {
        let mut entries = session.entries();
        let Some(entry) = entries.get_mut(&key) else {
            return;
        };
        let priority = entry.catch_up.begin_load(missing, is_throttled);
        let bytes = if priority == LoadPriority::Urgent { URGENT_LOAD_BYTES } else { LOAD_BYTES };
        let (session, blocking) = (session.clone(), self.inner.blocking);
        entry.load = Some(TaskGuard::spawn(async move {
            range.at_least(bytes).load(blocking, priority).await;
            session.catch_up(key, CatchUp::end_load);
            session.wake(key);
        }));
    }

    /// Whether a throttled follower must wait, which an ISR member never does. If so, it is queued again when the quota
    /// allows.
    fn is_held_back(&self, session: &Arc<Session>, key: Key, throttle: Throttle<'_>) -> bool {
        let image = self.inner.image.get();
        let partition = image.partition_by_id(key.0, key.1);
        if partition.is_some_and(|partition| partition.isr.contains(&session.node)) {
            return false;
        }
        let Some(wait) = throttle.wait() else {
            return false;
        };
        if session.start_throttle(key) {
            let (sleep, session) = (self.inner.clock.sleep(wait), session.clone());
            spawn(async move {
                sleep.await;
                session.end_throttle(key);
            });
        }
        true
    }
}

fn parse<T: serde::de::DeserializeOwned>(request: &Bytes) -> Result<T, String> {
    decode(request, MAX_HEAD_BYTES).map_err(|error| error.to_string())
}
