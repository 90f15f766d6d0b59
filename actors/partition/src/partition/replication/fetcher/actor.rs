//! The ReplicaFetcher's shell: it makes the calls, sets the timers and passes responses to the followers.
//!
//! A failed call ends the session. Results from earlier sessions are ignored.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::{Backoff, Rng, SharedClock, Stall, StallKind, Stalls, TaskGuard, Watch, spawn};
use odeon_mesh::{Mesh, Window, encode};
use odeon_metadata::MetadataImage;
use odeon_model::NodeId;
use odeon_model::config::Durability;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::FetcherHandle;
use super::inbox::Update;
use super::state::{FetcherState, Reporting, Send};
use crate::partition::RoutingTable;
use crate::partition::follower::FollowerHandle;
use crate::partition::replication::Key;
use crate::partition::replication::wire::{
    FETCH, Fetch, FetchResponse, MAX_HEAD_BYTES, Outcome, PROGRESS, Part, Progress,
};
use crate::quota::{ReplicaQuota, Throttle};

/// How long a response may make no progress after the fetch's wait at the leaders' node.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long the next fetch waits for the positions of the followers that received records.
const REPORT_TIMEOUT: Duration = Duration::from_millis(10);
/// The backoff after a failed call.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
/// The backoff for a partition that its leader does not serve yet.
const PARTITION_RETRY: Duration = Duration::from_millis(20);

/// The stall of a fetcher, of which a node has one for each broker that it follows.
pub static FETCHING: StallKind = StallKind {
    symptom: "cannot fetch from a running leader, so its replicas fall behind and reassignments wait",
    remedy: "Check the network between the two nodes, and the leader's log.",
};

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
    pub quota: Arc<ReplicaQuota>,
    /// The node's clock.
    pub clock: SharedClock,
    /// Generates the ids of replication sessions.
    pub rng: Arc<Rng>,
    /// Where fetches that keep failing are reported.
    pub stalls: Stalls,
}

/// The actor sends all but the first to itself.
#[derive(Debug)]
pub(super) enum FetcherMsg {
    /// The inbox has updates from followers.
    Updated,
    /// A fetch ended.
    Fetched { session: u64, response: Result<FetchResponse, String> },
    /// A progress report ended; `taken` is false if it failed.
    Reported { session: u64, taken: bool },
    /// The followers have not all reported in time.
    Overdue,
    /// Request these partitions again, after a backoff or a throttle delay.
    Again(Vec<Key>),
    /// Begin a new session.
    Begin { failed: u64 },
}

impl ractor::Message for FetcherMsg {}

#[derive(Debug)]
pub(super) struct Fetching {
    arguments: FetcherArguments,
    handle: FetcherHandle,
    state: FetcherState<FollowerHandle>,
    backoff: Backoff,
    /// Sends `Overdue` while the next fetch waits for followers.
    report_timer: Option<TaskGuard<()>>,
    /// When the last fetch was sent.
    fetched_at: Duration,
    /// Limits the responses on a slow network.
    window: Window,
    stall: Stall,
}

#[ractor::async_trait]
impl Actor for ReplicaFetcher {
    type Msg = FetcherMsg;
    type State = Fetching;
    type Arguments = (FetcherArguments, FetcherHandle);

    async fn pre_start(
        &self,
        myself: ActorRef<FetcherMsg>,
        (arguments, handle): Self::Arguments,
    ) -> Result<Fetching, ActorProcessingErr> {
        // Positions arrive from here on, and earlier ones are requested again.
        handle.attach(myself);
        for follower in arguments.routing.followers_of(arguments.source) {
            follower.report(handle.clone());
        }
        let session = arguments.rng.next_u64();
        Ok(Fetching {
            stall: arguments.stalls.track(&FETCHING),
            arguments,
            handle,
            state: FetcherState::new(session),
            backoff: BACKOFF,
            report_timer: None,
            fetched_at: Duration::ZERO,
            window: Window::default(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<FetcherMsg>,
        message: FetcherMsg,
        fetching: &mut Fetching,
    ) -> Result<(), ActorProcessingErr> {
        if matches!(message, FetcherMsg::Updated) && fetching.state.is_fetching() {
            // One progress report then has all followers of a journal commit.
            let FetcherArguments { routing, clock, .. } = &fetching.arguments;
            routing.batcher().settled(clock).await;
        }
        // Positions can wait in the inbox without a wake-up. `Overdue` must not count their followers as late.
        fetching.take_updates(&myself);
        let state = &mut fetching.state;
        let current = state.session();
        match message {
            FetcherMsg::Fetched { session, response } if session == current => {
                fetching.fetched(&myself, response);
            }
            FetcherMsg::Reported { session, taken } if session == current => {
                state.reported();
                if !taken {
                    fetching.fail(&myself);
                }
            }
            FetcherMsg::Overdue => {
                state.overdue(fetching.arguments.clock.monotonic(), FollowerHandle::report_deferred)
            }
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
            // `Updated`, or a result of an older session.
            _ => {}
        }
        // The message may have changed the number of awaited followers, at which the inbox wakes this actor.
        fetching.take_updates(&myself);
        fetching.send(&myself);
        Ok(())
    }
}

impl Fetching {
    /// Applies the followers' updates until the inbox is empty.
    fn take_updates(&mut self, myself: &ActorRef<FetcherMsg>) {
        while let updates = self.handle.take(self.state.awaited())
            && !updates.is_empty()
        {
            for update in updates {
                match update {
                    Update::Follow(key, follower, at) => self.state.follow(key, follower, at),
                    Update::Unfollow(key, leader_epoch) => self.state.unfollow(key, leader_epoch),
                    Update::Moved(key, at, durability) => {
                        self.state.moved(key, at);
                        if durability == Durability::PageCache {
                            let now = self.arguments.clock.monotonic();
                            self.state.saw_page_cache(now, FollowerHandle::report_deferred);
                        }
                        self.throttle(myself, key);
                    }
                }
            }
        }
    }

    /// Withholds a throttled follower's position until the quota allows more records. A follower that has reached the
    /// high watermark is exempt, because producers may be waiting for it.
    fn throttle(&mut self, myself: &ActorRef<FetcherMsg>, key: Key) {
        if !self.state.is_behind(key) || !self.quotas(key).applies() {
            return;
        }
        self.state.throttle();
        if let Some(wait) = self.quotas(key).wait() {
            self.state.hold(key);
            self.later(myself, wait, FetcherMsg::Again(vec![key]));
        }
    }

    fn quotas(&self, key: Key) -> Throttle<'_> {
        let is_listed = self.arguments.routing.throttles_follower(key.0, key.1);
        let behind = self.state.is_behind(key).then_some(self.arguments.node_id);
        self.arguments.quota.select(key, is_listed, behind)
    }

    fn send(&mut self, myself: &ActorRef<FetcherMsg>) {
        if !self.state.is_awaiting() {
            self.report_timer = None;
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

    fn fetch(&mut self, myself: &ActorRef<FetcherMsg>, progress: Progress) {
        let session = progress.session;
        let brokers = || self.arguments.image.get().brokers().count();
        let fetch = Fetch {
            progress,
            max_wait_ms: self.state.max_wait_ms(brokers),
            max_bytes: self.state.max_bytes().min(self.window.size_bytes()),
        };
        self.fetched_at = self.arguments.clock.monotonic();
        let deadline = Duration::from_millis(fetch.max_wait_ms.into()) + TIMEOUT;
        let call = encode(&fetch, MAX_HEAD_BYTES).map(|request| {
            let (mesh, source) = (&self.arguments.mesh, self.arguments.source);
            mesh.call_data(source, FETCH, request, deadline)
        });
        let (myself, source) = (myself.clone(), self.arguments.source);
        spawn(async move {
            let response = match call {
                Ok(call) => call.await.map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            let response = response
                .and_then(|bytes| FetchResponse::parse(bytes).map_err(|error| error.to_string()))
                .inspect_err(|error| tracing::debug!(source, error, "a replica fetch failed"));
            let _ = myself.cast(FetcherMsg::Fetched { session, response });
        });
    }

    fn report(&self, myself: &ActorRef<FetcherMsg>, progress: Progress) {
        let session = progress.session;
        let call = encode(&progress, MAX_HEAD_BYTES).map(|request| {
            let (mesh, source) = (&self.arguments.mesh, self.arguments.source);
            mesh.call_data(source, PROGRESS, request, TIMEOUT)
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

    fn fetched(&mut self, myself: &ActorRef<FetcherMsg>, response: Result<FetchResponse, String>) {
        // A node that is down is a problem of its own.
        let source = self.arguments.source;
        match &response {
            Err(error) if self.arguments.image.get().is_active(source) => {
                self.stall.fail(format_args!("node {source}"), error);
                // No success follows if the partitions get other leaders.
                self.stall.lapse_after(5 * TIMEOUT);
            }
            _ => self.stall.clear(),
        }
        let Some(response) = response.ok().filter(|response| response.known) else {
            return self.fail(myself);
        };
        self.backoff = BACKOFF;
        self.state.fetched();
        self.state.set_idle(response.parts.is_empty());
        let size_bytes = response.parts.iter().map(|part| part.records.len()).sum();
        let now = self.arguments.clock.monotonic();
        let elapsed = now.saturating_sub(self.fetched_at);
        self.state.measured(size_bytes, elapsed);
        self.window.measured(size_bytes, elapsed);
        let reporting = self.state.reporting(size_bytes, now);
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
        if bytes > 0 {
            let quotas = self.quotas(key);
            quotas.spend(bytes);
            // The next fetch can start before a slow follower has reported.
            if quotas.applies() && self.state.is_behind(key) {
                self.state.throttle();
            }
        }
        if needs_report {
            self.state.awaits(key);
        }
        true
    }

    /// Schedules a new session after a backoff.
    /// Each position and each part is sent only once, so after a lost call both nodes could wait for the other. A
    /// failed fetch still counts as in flight, which prevents another one during the backoff.
    fn fail(&mut self, myself: &ActorRef<FetcherMsg>) {
        // The next fetch may share the link with the heartbeats.
        self.window = Window::default();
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
