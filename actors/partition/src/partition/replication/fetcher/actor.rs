//! The ReplicaFetcher's shell: it makes the calls, sets the timers and passes responses to the followers.
//!
//! A failed call ends the session. Results from earlier sessions are ignored.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::{Backoff, Rng, SharedClock, TaskGuard, Watch, spawn};
use odeon_mesh::{Mesh, encode};
use odeon_metadata::MetadataImage;
use odeon_model::config::Durability;
use odeon_model::{LeaderEpoch, NodeId};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::FetcherHandle;
use super::state::{FetcherState, Reporting, Send};
use crate::partition::RoutingTable;
use crate::partition::follower::FollowerHandle;
use crate::partition::replication::Key;
use crate::partition::replication::wire::{
    FETCH, Fetch, FetchResponse, MAX_HEAD_BYTES, Outcome, PROGRESS, Part, Position, Progress,
};
use crate::quota::BrokerQuota;

/// How long a fetch waits at the leaders' node.
const MAX_WAIT_MS: u32 = 500;
/// How long a response may take beyond that.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long the next fetch waits for the positions of the followers that received records.
const REPORT_TIMEOUT: Duration = Duration::from_millis(10);
/// The backoff after a failed call.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
/// The backoff for a partition that its leader does not serve yet.
const PARTITION_RETRY: Duration = Duration::from_millis(20);

/// The actor. See [`super`].
#[derive(Debug)]
pub(super) struct ReplicaFetcher;

/// The actor's arguments, which are reused for each restart.
#[derive(Debug, Clone)]
pub struct FetcherArguments {
    /// This node.
    pub node_id: NodeId,
    /// The node of the leaders.
    pub source: NodeId,
    /// The links to the other nodes.
    pub mesh: Arc<dyn Mesh>,
    /// The routing table, in which a restarted fetcher finds its followers.
    pub routing: Arc<RoutingTable>,
    /// The metadata, which has this node's broker epoch.
    pub image: Watch<MetadataImage>,
    /// The rate limit for throttled followers.
    pub quota: Arc<BrokerQuota>,
    /// The actor's own handle, which [`child`](super::child) sets.
    pub handle: Option<FetcherHandle>,
    /// The node's clock.
    pub clock: SharedClock,
    /// Generates the ids of replication sessions.
    pub rng: Arc<Rng>,
}

/// The actor sends all but the first three to itself.
#[derive(Debug)]
pub(super) enum FetcherMsg {
    /// Register a follower.
    Follow {
        key: Key,
        follower: FollowerHandle,
        at: Position,
    },
    /// A follower's new position, and its topic's durability.
    Moved(Key, Position, Durability),
    /// Unregister a follower.
    Unfollow { key: Key, leader_epoch: LeaderEpoch },
    /// A fetch ended; `None` if it failed.
    Fetched {
        session: u64,
        response: Option<FetchResponse>,
    },
    /// A progress report ended; `taken` is false if it failed.
    Reported { session: u64, taken: bool },
    /// The followers have not all reported in time.
    Overdue,
    /// Send the positions that have been collected.
    Flush,
    /// Request these partitions again, after a backoff or a throttle delay.
    Again(Vec<Key>),
    /// Begin a new session.
    Begin { failed: u64 },
}

impl ractor::Message for FetcherMsg {}

#[derive(Debug)]
pub(super) struct Fetching {
    arguments: FetcherArguments,
    state: FetcherState<FollowerHandle>,
    backoff: Backoff,
    /// Sends `Overdue` while the next fetch waits for followers.
    report_timer: Option<TaskGuard<()>>,
    is_flush_queued: bool,
}

#[ractor::async_trait]
impl Actor for ReplicaFetcher {
    type Msg = FetcherMsg;
    type State = Fetching;
    type Arguments = FetcherArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<FetcherMsg>,
        arguments: FetcherArguments,
    ) -> Result<Fetching, ActorProcessingErr> {
        // Positions arrive from here on, and earlier ones are requested again.
        if let Some(handle) = &arguments.handle {
            handle.attach(myself);
            for follower in arguments.routing.followers_of(arguments.source) {
                follower.report(handle.clone());
            }
        }
        let session = arguments.rng.next_u64();
        Ok(Fetching {
            arguments,
            state: FetcherState::new(session),
            backoff: BACKOFF,
            report_timer: None,
            is_flush_queued: false,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<FetcherMsg>,
        message: FetcherMsg,
        fetching: &mut Fetching,
    ) -> Result<(), ActorProcessingErr> {
        let state = &mut fetching.state;
        let current = state.session();
        match message {
            FetcherMsg::Follow { key, follower, at } => state.follow(key, follower, at),
            FetcherMsg::Moved(key, at, durability) => {
                state.moved(key, at);
                if durability == Durability::PageCache {
                    state.saw_page_cache(
                        fetching.arguments.clock.monotonic(),
                        FollowerHandle::report_deferred,
                    );
                }
                fetching.throttle(&myself, key);
                fetching.collect_positions(&myself).await;
            }
            FetcherMsg::Flush => fetching.is_flush_queued = false,
            FetcherMsg::Unfollow { key, leader_epoch } => state.unfollow(key, leader_epoch),
            FetcherMsg::Fetched { session, response } if session == current => {
                fetching.fetched(&myself, response);
            }
            FetcherMsg::Reported { session, taken } if session == current => {
                state.reported();
                if !taken {
                    fetching.fail(&myself);
                }
            }
            FetcherMsg::Overdue => state.overdue(
                fetching.arguments.clock.monotonic(),
                FollowerHandle::report_deferred,
            ),
            FetcherMsg::Again(keys) => {
                for key in keys {
                    fetching.state.again(key);
                    fetching.throttle(&myself, key);
                }
            }
            FetcherMsg::Begin { failed } if failed == current => {
                let session = fetching.arguments.rng.next_u64();
                state.begin(session);
            }
            // A result of an older session.
            _ => return Ok(()),
        }
        fetching.send(&myself);
        Ok(())
    }
}

impl Fetching {
    /// Withholds a throttled follower's position until the quota allows more records. A follower that has reached the
    /// high watermark is exempt, because producers may be waiting for it.
    fn throttle(&mut self, myself: &ActorRef<FetcherMsg>, key: Key) {
        if !self.state.is_behind(key) || !self.is_throttled(key) {
            return;
        }
        if let Some(wait) = self.arguments.quota.wait() {
            self.state.hold(key);
            self.later(myself, wait, FetcherMsg::Again(vec![key]));
        }
    }

    fn is_throttled(&self, key: Key) -> bool {
        self.arguments.routing.throttles_follower(key.0, key.1)
    }

    /// Delays a progress report until the other followers of the same journal commit have reported too.
    async fn collect_positions(&mut self, myself: &ActorRef<FetcherMsg>) {
        if self.state.is_fetching() && !self.is_flush_queued {
            self.is_flush_queued = true;
            let batcher = self.arguments.routing.batcher();
            batcher.settled(&self.arguments.clock).await;
            let _ = myself.cast(FetcherMsg::Flush);
        }
    }

    fn send(&mut self, myself: &ActorRef<FetcherMsg>) {
        if !self.state.is_awaiting() {
            self.report_timer = None;
        }
        if self.is_flush_queued {
            return;
        }
        let image = self.arguments.image.get();
        let broker = image.broker(self.arguments.node_id);
        let epoch = broker.map_or(-1, |broker| broker.epoch);
        if self.state.is_new_epoch(epoch) {
            self.state.begin(self.arguments.rng.next_u64());
        }
        while let Some(send) = self.state.next() {
            match send {
                Send::Fetch(progress) => self.fetch(myself, progress),
                Send::Progress(progress) => self.report(myself, progress),
            }
        }
    }

    fn fetch(&self, myself: &ActorRef<FetcherMsg>, progress: Progress) {
        let session = progress.session;
        let fetch = Fetch {
            progress,
            max_wait_ms: MAX_WAIT_MS,
        };
        let deadline = Duration::from_millis(MAX_WAIT_MS.into()) + TIMEOUT;
        let call = encode(&fetch, MAX_HEAD_BYTES).map(|request| {
            let (mesh, source) = (&self.arguments.mesh, self.arguments.source);
            mesh.call(source, FETCH, request, deadline)
        });
        let (myself, source) = (myself.clone(), self.arguments.source);
        spawn(async move {
            let response = match call {
                Ok(call) => call.await.map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            let response = response
                .and_then(|bytes| FetchResponse::parse(bytes).map_err(|error| error.to_string()))
                .inspect_err(|error| tracing::debug!(source, error, "a replica fetch failed"))
                .ok();
            let _ = myself.cast(FetcherMsg::Fetched { session, response });
        });
    }

    fn report(&self, myself: &ActorRef<FetcherMsg>, progress: Progress) {
        let session = progress.session;
        let call = encode(&progress, MAX_HEAD_BYTES).map(|request| {
            let (mesh, source) = (&self.arguments.mesh, self.arguments.source);
            mesh.call(source, PROGRESS, request, TIMEOUT)
        });
        let myself = myself.clone();
        spawn(async move {
            let taken = match call {
                Ok(call) => call.await.is_ok(),
                Err(_) => false,
            };
            let _ = myself.cast(FetcherMsg::Reported { session, taken });
        });
    }

    fn fetched(&mut self, myself: &ActorRef<FetcherMsg>, response: Option<FetchResponse>) {
        let Some(response) = response.filter(|response| response.known) else {
            return self.fail(myself);
        };
        self.backoff = BACKOFF;
        self.state.fetched();
        let size_bytes = response.parts.iter().map(|part| part.records.len()).sum();
        let reporting = self
            .state
            .reporting(size_bytes, self.arguments.clock.monotonic());
        let _sending = self.arguments.routing.batcher().ticket();
        let mut again = Vec::new();
        for part in response.parts {
            let key = part.key;
            if !self.deliver(part, reporting) {
                again.push(key);
            }
        }
        if !again.is_empty() {
            self.later(myself, PARTITION_RETRY, FetcherMsg::Again(again));
        }
        if self.state.is_awaiting() {
            let (sleep, myself) = (self.arguments.clock.sleep(REPORT_TIMEOUT), myself.clone());
            self.report_timer = Some(TaskGuard::spawn(async move {
                sleep.await;
                let _ = myself.cast(FetcherMsg::Overdue);
            }));
        }
    }

    /// Passes a part to its follower. Returns false if the partition must be requested again.
    fn deliver(&mut self, part: Part, reporting: Reporting) -> bool {
        let (key, epoch) = (part.key, part.leader_epoch);
        let Some(follower) = self.state.follower(key, epoch) else {
            return true;
        };
        let needs_report = match part.outcome {
            Outcome::NotLeader | Outcome::Failed => return false,
            Outcome::Records => !part.records.is_empty(),
            Outcome::Diverging(..) | Outcome::OutOfRange(_) | Outcome::Tiered => true,
        };
        let (bytes, high_watermark) = (part.records.len(), part.high_watermark);
        let ticket = self.arguments.routing.batcher().ticket_for(bytes);
        if !follower.fetched(part, reporting, ticket) {
            return false;
        }
        self.state.saw_high_watermark(key, high_watermark);
        if bytes > 0 && self.is_throttled(key) {
            self.arguments.quota.spend(bytes);
        }
        if needs_report {
            self.state.awaits(key);
        }
        true
    }

    /// Schedules a new session after a backoff.
    fn fail(&mut self, myself: &ActorRef<FetcherMsg>) {
        let failed = self.state.session();
        let delay = self.backoff.next_delay();
        self.later(myself, delay, FetcherMsg::Begin { failed });
    }

    fn later(&self, myself: &ActorRef<FetcherMsg>, wait: Duration, message: FetcherMsg) {
        let sleep = self.arguments.clock.sleep(wait);
        let myself = myself.clone();
        spawn(async move {
            sleep.await;
            let _ = myself.cast(message);
        });
    }
}
