//! The actor that copies records.
//!
//! Supervised by: the mirror, or the command that promotes.
//! Owns: the [`Flow`], which decides, and the requests in flight, which end with the actor.
//! Receives: their results, a tick, and requests to copy up to some offsets.
//!
//! It stores nothing: after a restart, every partition continues at its copy's end.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_client::raw::{Connections, RawConnection};
use odeon_client::{ClientError, ConfigChange, Isolation, OffsetSpec};
use odeon_kernel::supervisor::{Restart, RootSupervisor};
use odeon_kernel::task::catch_panic;
use odeon_kernel::{ChildSpec, Slot, TaskGuard, locks};
use odeon_model::mirror::{self, MirrorProblem, MirrorSource, MirrorState};
use odeon_model::{ErrorCode, NodeId, Offset, TopicId, TopicPartition};
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};

use crate::endpoint::Fetch;
use crate::progress::Progress;
use crate::{Mirror, MirrorError, MirroredTopic, Offsets, SCHEMAS, run, topics};
use flow::{Effect, Event, Flow};

mod content;
mod flow;
pub(crate) mod history;
mod locate;
mod partition;
pub(crate) mod tail;

const TICK: Duration = Duration::from_millis(100);
const SUMMARY_INTERVAL: Duration = Duration::from_secs(1);

/// A topic to copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Assignment {
    pub(crate) partition_count: i32,
    pub(crate) copy_id: TopicId,
    /// The state that its writes expect.
    pub(crate) state: MirrorState,
    pub(crate) source: MirrorSource,
    /// Whether it is copied only as far as [`Copier::copy_up_to`] requests.
    pub(crate) is_held: bool,
    /// Whether either cluster compacts it.
    pub(crate) is_rewritten: bool,
    /// Whether the copy keeps the records that the source deletes.
    pub(crate) keeps_records: bool,
    /// The source's `delete.retention.ms`, if it is compacted.
    pub(crate) delete_retention_ms: Option<i64>,
    /// The stored [`mirror::COMPLETE_MS`].
    pub(crate) complete_ms: i64,
}

impl Assignment {
    fn continues_as(&self, next: &Self) -> bool {
        self.copy_id == next.copy_id
            && self.state == next.state
            && self.source == next.source
            && self.is_rewritten == next.is_rewritten
    }
}

/// Whether records wait for `_schemas`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Schemas {
    /// It is not selected, or its copy is promoted.
    Ignored,
    /// The source did not have it, but may have it by now.
    Absent,
    Required,
}

#[derive(Debug, Clone)]
pub(crate) struct Assignments {
    pub(crate) topics: BTreeMap<String, Arc<Assignment>>,
    pub(crate) schemas: Schemas,
    /// The target's `socket.request.max.bytes`.
    pub(crate) max_request_bytes: usize,
}

#[derive(Debug, Clone, Copy, Default)]
struct Now {
    monotonic: Duration,
    /// Milliseconds since 1970.
    ms: i64,
}

/// A handle of the copier that survives its restarts.
#[derive(Debug, Clone)]
pub(crate) struct Copier {
    mirror: Mirror,
    progress: Progress,
    slot: Slot<Message>,
    assignments: Arc<Mutex<Option<Arc<Assignments>>>>,
}

type Reply = RpcReplyPort<Result<(), MirrorError>>;

#[derive(Debug)]
enum Message {
    CopyUpTo(Offsets, Reply),
    Tick,
    Done(Event),
    /// A fetch has ended, on a connection that the next one must use too.
    Fetched(NodeId, RawConnection, Event),
    Panicked(String),
}

impl ractor::Message for Message {}

impl Copier {
    pub(crate) fn new(mirror: &Mirror, progress: &Progress) -> Self {
        Self {
            mirror: mirror.clone(),
            progress: progress.clone(),
            slot: Slot::new(Arc::clone(mirror.clock())),
            assignments: Arc::default(),
        }
    }

    /// Starts a copier of its own for `topics`, which writes each under the given state, and only as far as
    /// [`Copier::copy_up_to`] requests. It also copies `_schemas`. It stops when the supervisor is dropped.
    pub(crate) async fn start(
        mirror: &Mirror,
        topics: &[MirroredTopic],
    ) -> Result<(Self, RootSupervisor), MirrorError> {
        let mut copier = Self::new(mirror, &Progress::new(mirror));
        // Applications wait for these records.
        Arc::make_mut(&mut copier.mirror.config).bytes_per_second = None;
        copier.assign(Box::pin(topics::held_assignments(mirror, topics)).await?);
        let supervisor = run::supervise(mirror, vec![copier.spec()]).await?;
        Ok((copier, supervisor))
    }

    pub(crate) fn spec(&self) -> ChildSpec {
        let copier = self.clone();
        ChildSpec::actor("copier", Restart::Permanent, &self.slot, move || {
            (CopierActor, copier.clone())
        })
    }

    /// Replaces the topics, within a tick.
    pub(crate) fn assign(&self, assignments: Assignments) {
        *locks::lock(&self.assignments) = Some(Arc::new(assignments));
    }

    pub(crate) fn assignments(&self) -> Option<Arc<Assignments>> {
        locks::lock(&self.assignments).clone()
    }

    /// Waits until each copy is verified and committed up to its offset, without a timeout.
    ///
    /// # Errors
    /// A topic is stopped, or is not being copied.
    pub(crate) async fn copy_up_to(&self, ends: &Offsets) -> Result<(), MirrorError> {
        loop {
            match self.slot.call_unbounded(|reply| Message::CopyUpTo(ends.clone(), reply)).await {
                Ok(result) => return result,
                Err(_) => self.mirror.clock().sleep(TICK).await,
            }
        }
    }

    /// What has kept the copier from copying for some seconds.
    pub(crate) fn problems(&self) -> Vec<MirrorProblem> {
        self.progress.report().problems
    }
}

struct CopierActor;

struct State {
    handle: Copier,
    myself: ActorRef<Message>,
    flow: Flow,
    assigned: Option<Arc<Assignments>>,
    waiters: Vec<(Offsets, Reply)>,
    /// For fetches, which wait for records.
    connections: Connections,
    /// The connection on which each source broker's partitions were verified.
    verified_on: BTreeMap<NodeId, RawConnection>,
    tasks: Vec<TaskGuard<()>>,
    next_summary: Duration,
}

#[ractor::async_trait]
impl Actor for CopierActor {
    type Msg = Message;
    type State = State;
    type Arguments = Copier;

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        handle: Copier,
    ) -> Result<State, ActorProcessingErr> {
        myself.cast(Message::Tick).map_err(|error| error.to_string())?;
        Ok(State {
            myself,
            flow: Flow::new(&handle.mirror.config),
            assigned: None,
            waiters: Vec::new(),
            connections: Connections::new(&handle.mirror.source.client),
            verified_on: BTreeMap::new(),
            tasks: Vec::new(),
            next_summary: Duration::ZERO,
            handle,
        })
    }

    async fn handle(
        &self,
        _: ActorRef<Message>,
        message: Message,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let clock = Arc::clone(state.handle.mirror.clock());
        let now = Now { monotonic: clock.monotonic(), ms: clock.now_ms() };
        state.take_assignments();
        match message {
            Message::CopyUpTo(ends, reply) => state.waiters.push((ends, reply)),
            Message::Tick => state.spawn(async move {
                clock.sleep(TICK).await;
                Some(Message::Tick)
            }),
            Message::Done(event) => state.flow.handle(event, now),
            Message::Fetched(broker, connection, event) => {
                state.verified_on.insert(broker, connection);
                state.flow.handle(event, now);
            }
            Message::Panicked(reason) => return Err(reason.into()),
        }
        if state.assigned.is_some() {
            state.advance(now);
        }
        Ok(())
    }
}

impl State {
    fn take_assignments(&mut self) {
        if let Some(current) = self.handle.assignments()
            && !self.assigned.as_ref().is_some_and(|assigned| Arc::ptr_eq(assigned, &current))
        {
            self.flow.assign(&current);
            self.assigned = Some(current);
        }
    }

    fn advance(&mut self, now: Now) {
        for (mut ends, reply) in std::mem::take(&mut self.waiters) {
            match self.flow.remove_reached(&mut ends) {
                Ok(()) if !ends.is_empty() && !reply.is_closed() => {
                    self.flow.raise_limits(&ends);
                    self.waiters.push((ends, reply));
                }
                result => drop(reply.send(result.map_err(MirrorError::Rejected))),
            }
        }
        for effect in self.flow.poll(now) {
            self.perform(effect);
        }
        if now.monotonic >= self.next_summary {
            self.next_summary = now.monotonic + SUMMARY_INTERVAL;
            self.handle.progress.summarize(self.flow.summarize(now));
        }
    }

    fn perform(&mut self, effect: Effect) {
        let (mirror, progress) = (self.handle.mirror.clone(), self.handle.progress.clone());
        let done = |event| Some(Message::Done(event));
        match effect {
            Effect::Locate(attempt, unlocated) => {
                self.spawn(async move {
                    done(Event::Located(attempt, locate::locate(&mirror, &unlocated).await))
                });
            }
            Effect::Fetch(broker, request) => {
                let (connections, used) =
                    (self.connections.clone(), self.verified_on.remove(&broker));
                self.spawn(async move {
                    match fetch(&mirror, &connections, broker, used, &request).await {
                        Ok(message) => Some(message),
                        Err(error) => done(Event::Fetched(broker, Err(error))),
                    }
                });
            }
            Effect::Append(broker, appends) => {
                self.spawn(async move {
                    done(Event::Appended(broker, mirror.target.produce(broker, appends).await))
                });
            }
            Effect::FindSchemasEnd(schemas) => {
                self.spawn(
                    async move { done(Event::SchemasEnd(schemas_end(&mirror, schemas).await)) },
                );
            }
            Effect::Stop(topic, cause) => self.spawn(async move {
                // If this fails, the topic is assigned again and stops again.
                if stop(&mirror, &topic, &cause).await.is_ok() {
                    progress.compare_topics();
                }
                None
            }),
            Effect::Skipped(partition, offsets) => progress.skip(&partition, &offsets),
            Effect::CompareTopics => progress.compare_topics(),
        }
    }

    fn spawn(&mut self, work: impl Future<Output = Option<Message>> + Send + 'static) {
        let (myself, work) = (self.myself.clone(), Box::pin(work));
        self.tasks.retain(|task| !task.is_finished());
        self.tasks.push(TaskGuard::spawn(async move {
            let result = catch_panic(work).await;
            if let Some(message) = result.unwrap_or_else(|reason| Some(Message::Panicked(reason))) {
                // It fails only if the actor has ended.
                drop(myself.cast(message));
            }
        }));
    }
}

async fn fetch(
    mirror: &Mirror,
    connections: &Connections,
    broker: NodeId,
    used: Option<RawConnection>,
    request: &Fetch,
) -> Result<Message, ClientError> {
    let connection = match used {
        Some(connection) if connection.is_closed() => {
            return Err(ClientError::Disconnected {
                address: format!("broker {broker} of the source").into(),
                reason: "it was closed, or its login expired".into(),
            });
        }
        Some(connection) => connection,
        None => connections.to(broker).await?,
    };
    let results = mirror.source.fetch_on(&connection, request).await?;
    Ok(Message::Fetched(broker, connection, Event::Fetched(broker, Ok(results))))
}

async fn schemas_end(mirror: &Mirror, schemas: Schemas) -> Result<Offset, ClientError> {
    if schemas == Schemas::Absent {
        let metadata = mirror.source.metadata([SCHEMAS]).await?;
        let code = metadata.topic(SCHEMAS).err().and_then(|error| error.code());
        if let Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::TopicAuthorizationFailed) = code
        {
            return Ok(0);
        }
    }
    let partitions = [TopicPartition::new(SCHEMAS, 0)];
    let ends =
        mirror.source.offsets(&partitions, OffsetSpec::Latest, Isolation::ReadUncommitted).await?;
    Ok(ends.into_values().sum())
}

/// Stores why a topic is no longer copied.
pub(crate) async fn stop(mirror: &Mirror, topic: &str, cause: &str) -> Result<(), ClientError> {
    let change = [ConfigChange::Set(mirror::ERROR.to_owned(), cause.to_owned())];
    let stored = mirror.target.endpoint.admin().alter_topic_configs(topic, &change).await;
    match &stored {
        Ok(()) => tracing::error!(topic, cause, "the mirror stopped copying a topic"),
        Err(error) => {
            tracing::error!(topic, cause, %error, "the mirror stopped a topic, and cannot store the cause")
        }
    }
    stored
}
