//! The registry of a node. Every node decides requests, and the leader of `_schemas` accepts or rejects the result.
//!
//! - A change is appended only if no other change came after the state on which it was decided. After a conflict or
//!   an unknown outcome, the node catches up and decides again.
//! - A deposed leader can report an old end of the log. A schema is therefore reported as absent only after the leader
//!   has committed a record that was appended after the request arrived.
//! - A failure is status 503, never 404.

mod archive;
mod changes;
mod leader;
mod reader;
mod restore;
mod validation;

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use odeon_actors::node::NodeHandle;
use odeon_actors::schemas_topic::{self, NAME, OWNER};
use odeon_kernel::clock::timeout;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_kernel::{Backoff, View, watch};
use odeon_model::Offset;
use tokio::sync::{Mutex, OwnedMutexGuard, Semaphore};

use crate::record::Record;
use crate::state::State;
use crate::{Request, Response, Rights, Transport, routes};
use leader::{Command, Leadership};
pub use restore::{ImportNotes, SavedSchemas};

/// How long a request waits for the topic's leader.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The same for a request for a known id, which can be served without a leader.
const KNOWN_ID_TIMEOUT: Duration = Duration::from_millis(500);
/// The least time between two confirmations of the leader, each of which writes a record.
const CONFIRMATION_INTERVAL: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_millis(500);

/// What the reader publishes.
#[derive(Debug, Clone, Default)]
struct Snapshot {
    state: State,
    /// The leader that the state was read from, and the offset at which it ends.
    position: Option<(Leadership, Offset)>,
    /// Why the reader is not following the topic.
    problem: Option<String>,
    /// The loss that the leader's replica reports.
    loss: Option<String>,
    /// Counts the loads of the topic. Within one, the state changes only through appended records.
    load: u64,
}

/// A node's schema registry. Cheap to clone.
#[derive(Clone)]
pub struct Registry(Arc<Shared>);

struct Shared {
    node: NodeHandle,
    runtime: tokio::runtime::Handle,
    view: View<Snapshot>,
    /// Another registry's topic is not read until this is set.
    is_used: watch::Sender<bool>,
    /// When the last successful confirmation began. Requests that arrived earlier share it.
    confirmed_at: Mutex<Duration>,
    /// A node's writers take turns, so that they do not conflict with each other.
    writing: Arc<Mutex<()>>,
    /// Bound the threads of requests without and with a schema to parse.
    workers: [Arc<Semaphore>; 2],
    responses: [AtomicU64; 3],
    rejected_batches: AtomicU64,
    failure: std::sync::Mutex<Option<archive::Failure>>,
}

/// A registry's metrics.
#[derive(Debug, Clone, Copy)]
pub struct Statistics {
    /// The versions of all subjects, including soft-deleted ones.
    pub versions: usize,
    /// The estimated memory of the state.
    pub bytes: usize,
    /// The records that block new registrations.
    pub unreadable_records: usize,
    /// The responses with status 2xx, 4xx and 5xx.
    pub responses: [u64; 3],
    /// The produced batches that had a wrong schema id, or none.
    pub rejected_batches: u64,
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").finish_non_exhaustive()
    }
}

impl Registry {
    /// Creates the registry on the current runtime, and serves the topic to other nodes.
    /// The caller must supervise [`run_reader`](Self::run_reader).
    pub fn new(node: NodeHandle) -> Self {
        leader::serve(&node);
        Self(Arc::new(Shared {
            node,
            runtime: tokio::runtime::Handle::current(),
            view: View::new(Snapshot::default()),
            is_used: watch::Sender::new(false),
            confirmed_at: Mutex::default(),
            writing: Arc::default(),
            workers: [2, 2].map(|count| Arc::new(Semaphore::new(count))),
            responses: Default::default(),
            rejected_batches: AtomicU64::new(0),
            failure: Default::default(),
        }))
    }

    fn max_bytes(&self) -> usize {
        usize::try_from(self.0.node.limits.schemas.max()).unwrap_or(usize::MAX)
    }

    /// Whether `_schemas` exists without being this registry's.
    pub fn has_foreign_topic(&self) -> bool {
        let image = self.0.node.image.get();
        image.topic(NAME).is_some() && !schemas_topic::is_owned(&image, NAME)
    }

    /// Returns the metrics.
    pub fn statistics(&self) -> Statistics {
        let state = &self.0.view.get().state;
        Statistics {
            versions: state.versions.len(),
            bytes: state.bytes(),
            unreadable_records: state.unreadable.len(),
            responses: self.0.responses.each_ref().map(|count| count.load(Ordering::Relaxed)),
            rejected_batches: self.0.rejected_batches.load(Ordering::Relaxed),
        }
    }

    /// Handles a request. After status 503, or if the future is dropped, a change may or may not have been made.
    pub async fn request(&self, request: Request, rights: Arc<dyn Rights>) -> Response {
        let (clock, mut problem) = (&*self.0.node.clock, "the request timed out".to_owned());
        let mut job = Job {
            request: Arc::new(request),
            rights,
            arrived: clock.monotonic(),
            in_doubt: None,
            turn: None,
        };
        let attempts = Box::pin(async {
            let mut backoff = Backoff::new(Duration::from_millis(1), MAX_BACKOFF);
            loop {
                match self.attempt(&mut job).await {
                    Ok(Some(response)) => return response,
                    Ok(None) => continue,
                    Err(reason) => problem = reason,
                }
                clock.sleep(backoff.next_delay()).await;
            }
        });
        let response =
            timeout(clock, TIMEOUT, attempts).await.unwrap_or_else(|_| unavailable(&problem));
        let class = usize::from(response.status >= 400) + usize::from(response.status >= 500);
        self.0.responses[class].fetch_add(1, Ordering::Relaxed);
        response
    }

    /// Returns `None` if the request must be decided again.
    async fn attempt(&self, job: &mut Job) -> Result<Option<Response>, String> {
        let (node, request) = (&self.0.node, &job.request);
        let is_by_id =
            ["/schemas/ids/", "/schemas/guids/"].iter().any(|route| request.target.contains(route));
        if is_by_id && request.method == "GET" {
            // Catching up only finds a deletion sooner, because an id never changes its schema.
            let _ = timeout(&*node.clock, KNOWN_ID_TIMEOUT, self.catch_up(Command::End)).await;
        } else {
            if job.in_doubt.is_some() || node.image.get().topic(NAME).is_none() {
                self.confirm(job.arrived).await?;
            }
            self.catch_up(Command::End).await?;
        }
        let mut snapshot = self.0.view.get();
        let (mut response, mut records) = self.decide(&snapshot, job).await;
        // A 403 is out of date if the id has just been registered under a subject that the sender may describe.
        if response.reports_absence || is_by_id && response.status == 403 {
            self.confirm(job.arrived).await?;
            snapshot = self.0.view.get();
            (response, records) = self.decide(&snapshot, job).await;
        }
        if let Some(earlier) = job
            .in_doubt
            .as_ref()
            .filter(|earlier| request.method == "DELETE" && **earlier != response)
        {
            // Deciding again could delete a second "latest" version.
            let unknown = || unavailable("the leader changed, and the delete may have succeeded");
            return Ok(Some(if response.status == 404 { earlier.clone() } else { unknown() }));
        }
        if records.is_empty() {
            return Ok(Some(response));
        }
        self.commit(job, &snapshot, &records, response).await
    }

    async fn commit(
        &self,
        job: &mut Job,
        snapshot: &Snapshot,
        records: &[Record],
        response: Response,
    ) -> Result<Option<Response>, String> {
        let node = &self.0.node;
        if self.has_foreign_topic() {
            self.catch_up_metadata().await?;
            let reason = if schemas_topic::is_mirrored(&node.image.get()) {
                "is a mirror's copy; make the change at the source, or run `odeon mirror promote`"
                    .to_owned()
            } else {
                format!("does not have {OWNER}=true")
            };
            let message = format!("The registry is read-only, because the topic {NAME} {reason}");
            return Ok(self.has_foreign_topic().then(|| Response::error(42205, message)));
        }
        if job.turn.is_none() {
            job.turn = Some(self.0.writing.clone().lock_owned().await);
        }
        let Some((leadership, offset)) = snapshot.position else {
            let created = self.create_topic().await?;
            return Ok(created.err().as_deref().map(unavailable));
        };
        if let Some(skip) = self.skip(snapshot, None).pending(&snapshot.state) {
            return self.append(snapshot, &[skip]).await.map(|()| None);
        }
        let batch = leader::encode(records, node.clock.now_ms())?;
        match leadership.call(node, Command::Append { offset, batch }).await {
            Ok(reply) if reply.is_conflict => Ok(None),
            result => {
                if job.in_doubt.replace(response.clone()).is_none() {
                    job.rights.audit(&job.request);
                }
                job.arrived = node.clock.monotonic();
                result.map(|_| Some(response))
            }
        }
    }

    async fn decide(&self, snapshot: &Arc<Snapshot>, job: &Job) -> (Response, Vec<Record>) {
        let (snapshot, request, rights) =
            (snapshot.clone(), job.request.clone(), job.rights.clone());
        let (max_bytes, parses) = (self.max_bytes(), request.method == "POST");
        self.offload(parses, move || routes::decide(&snapshot.state, &request, &*rights, max_bytes))
            .await
    }

    async fn offload<T: Send + 'static>(
        &self,
        parses: bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let permit = self.0.workers[usize::from(parses)].clone().acquire_owned().await;
        self.0.node.blocking.run(move || (work(), permit).0).await
    }

    /// Waits until the view reaches the end that the leader reports for `command`.
    async fn catch_up(&self, command: Command) -> Result<(), String> {
        let node = &self.0.node;
        self.0.is_used.send_if_modified(|is_used| !std::mem::replace(is_used, true));
        let leadership = Leadership::of(&node.image.get());
        let end = match leadership {
            Some(leadership) => leadership.call(node, command).await?.end,
            None => 0,
        };
        let has_reached = |one: &Snapshot| match one.position {
            Some((from, offset)) => Some(from) == leadership && offset >= end,
            None => leadership.is_none(),
        };
        let is_over = |one: &Snapshot| {
            one.problem.is_some() || Leadership::of(&node.image.get()) != leadership
        };
        match self.0.view.watch().wait_for(|one| has_reached(one) || is_over(one)).await {
            Ok(snapshot) if has_reached(&snapshot) => Ok(()),
            other => {
                Err(other.ok().and_then(|one| one.problem.clone()).unwrap_or_else(leader::changed))
            }
        }
    }

    async fn catch_up_metadata(&self) -> Result<(), String> {
        let index = self.0.node.controller.committed_index().await;
        let index = index.map_err(|error| format!("the controller is unreachable: {error}"))?;
        let mut image = self.0.node.image.clone();
        image
            .wait_for(|image| image.position().index >= index)
            .await
            .map(drop)
            .map_err(|error| error.to_string())
    }

    /// Waits until the view has everything that any node acknowledged before `since`.
    async fn confirm(&self, since: Duration) -> Result<(), String> {
        let (node, mut confirmed_at) = (&self.0.node, self.0.confirmed_at.lock().await);
        if *confirmed_at > since {
            return Ok(());
        }
        node.clock
            .sleep((*confirmed_at + CONFIRMATION_INTERVAL).saturating_sub(node.clock.monotonic()))
            .await;
        let began = node.clock.monotonic();
        if !schemas_topic::is_owned(&node.image.get(), NAME) {
            // Without a topic to write to, the controller says whether there is one, and which node leads it.
            self.catch_up_metadata().await?;
            self.catch_up(Command::End).await?;
        } else if !is_planted(Bug::UnconfirmedLeader) {
            self.catch_up(Command::Noop).await?;
        }
        *confirmed_at = began;
        Ok(())
    }

    /// Returns a blocking transport for threads outside the node's runtime. It does not keep the node alive.
    pub fn transport(&self, rights: Arc<dyn Rights>) -> Arc<dyn Transport> {
        Arc::new(LocalTransport(Arc::downgrade(&self.0), rights))
    }
}

fn unavailable(reason: &str) -> Response {
    Response::error(503, format!("The schema registry is unavailable: {reason}"))
}

/// A request across its attempts.
struct Job {
    request: Arc<Request>,
    rights: Arc<dyn Rights>,
    /// The response must reflect everything that was acknowledged before this time.
    arrived: Duration,
    /// The response that goes with an append whose outcome is unknown.
    in_doubt: Option<Response>,
    turn: Option<OwnedMutexGuard<()>>,
}

#[derive(Debug)]
struct LocalTransport(std::sync::Weak<Shared>, Arc<dyn Rights>);

impl Transport for LocalTransport {
    fn request(&self, method: &str, path: &str, body: &[u8]) -> Result<(u16, Vec<u8>), String> {
        let shared = self.0.upgrade().ok_or("the node has stopped")?;
        let image = shared.node.image.clone();
        let (request, rights, (sender, receiver)) =
            (Request::new(method, path, body), self.1.clone(), mpsc::channel());
        shared
            .runtime
            .clone()
            .spawn(async move { sender.send(Registry(shared).request(request, rights).await) });
        let response = receiver
            .recv_timeout(2 * TIMEOUT)
            .map_err(|_| "the node's schema registry did not respond")?;
        if response.reports_absence
            && path.starts_with("/schemas/")
            && image.get().topic(NAME).is_none()
        {
            // A 404 would make a sink discard every record of another registry.
            return Err("the node's registry is empty; set schema.registry.url to use another one"
                .to_owned());
        }
        Ok((response.status, response.body.into_bytes()))
    }
}
