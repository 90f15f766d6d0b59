//! The operator of durable actors: it receives commands, runs the handler and stores its results. It does no I/O.
//!
//! A caller gets one reply for each command. A failure becomes a dead letter, unless it is a rejection that a caller
//! receives. A command without a caller that another release may be able to handle is held.
//!
//! A command takes effect whole or not at all: the handler gets a newly decoded state, and stores change only after
//! the last step that can fail.

use std::sync::Arc;

use bytes::Bytes;
use odeon_kernel::locks;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::activity::ProblemKind;
use super::call::Service;
use super::defaults::MarkedJson;
use super::identity::with_id;
use super::json_fields::{check_kept, decode_whole};
use super::moved_values::{Exchange, Moved};
use super::replies::{RepliesAfter, ReplyHandle};
use super::rows::{self, COUNTS, HELD};
use super::state::Loaded;
use super::timed_rows::{TimedRows, row_key};
use super::unknown_fields::Conflict;
use super::wire::{
    self, HOLD, MAX_KEY_BYTES, Outcome, REQUEST_ID, RETRIABLE, SKIP, STRICT, TICK, brief,
    is_strict, key_text,
};
use crate::dsl::build::push;
use crate::engine::output::{Placement, key_hash};
use crate::engine::program::{Event, Fault, FaultKind, Flow, NodeId, Out, catch, failed};
use crate::engine::task::{Origin, Raw, Task, TaskState};
use crate::key::encoded;
use crate::{
    BoxError, DropReason, DurableActor, Effects, Format, Key, Plan, Record, RecordHeader, Stage,
    StoreId, Topic, TopicId,
};

/// A command for an actor of this task.
pub(super) struct Command {
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    pub(super) headers: Vec<RecordHeader>,
    pub(super) stored_at: i64,
    /// Where it was read: its partition, offset and time, or its row. It is the same after a restart.
    pub(super) position: Vec<u8>,
    /// Whether it is a record that was appended after the task started.
    pub(super) is_after_start: bool,
}

impl Command {
    pub(super) fn raw(&self, timestamp: i64) -> Raw {
        Raw { key: Some(self.key.clone()), value: Some(self.value.clone()), timestamp }
    }
}

/// Why a command must be held.
#[derive(Clone)]
pub(super) struct Waits(pub(super) String);

/// The error of a command that no handler has seen. Its dead letter says that its request id is not used up.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Unhandled(pub(super) String);

/// The actors of one type. Only `handler` knows that type.
pub(super) struct Actors {
    pub(super) handler: Handler,
    pub(super) services: Vec<Arc<Service>>,
    pub(super) commands: TopicId,
    pub(super) replies: TopicId,
    /// Among how many partitions the state is divided. The tasks of further partitions only forward commands.
    pub(super) partitions: u32,
    pub(super) state: StoreId,
    pub(super) timers: TimedRows,
    pub(super) requests: TimedRows,
    pub(super) id_retention_ms: i64,
    pub(super) node: NodeId,
}

impl Actors {
    /// Adds the source and the operator to a plan.
    pub(super) fn add_to(mut self, plan: &Plan) {
        // The operator decodes commands itself, so that it can reply to those that are invalid.
        let bytes = Topic::<Bytes, Bytes>::new("", crate::Raw);
        let input = plan.source(self.commands, bytes, |value, _| Some(value.unwrap_or_default()));
        let stores = [self.state, self.timers.0, self.requests.0];
        plan.operator("durable-actor", (input.port, &[]), &stores, |_: Out<(), ()>, wiring| {
            self.node = wiring.node;
            let actors = Arc::new(self);
            let own = Arc::clone(&actors);
            wiring.hook(move |event, task| own.react(event, task));
            push(move |record, task| {
                let received = actors.receive(record, task);
                actors.schedule(task).and(received)
            })
        });
    }

    fn react(&self, event: Event, task: &mut Task<'_>) -> Flow {
        match event {
            Event::Start => {
                if let Some(row) = task.get(self.timers.0, COUNTS)? {
                    task.actors.counts = self.read(rows::decode(&row), task)?;
                }
                task.actors.retry_from = Some(vec![HELD]);
                self.begin_recovery(task);
                Ok(())
            }
            Event::WallClock => self.end_attempts(task).and_then(|()| self.schedule(task)),
            // A task that stops only flushes. The next owner would have to repeat these attempts.
            Event::Flush => self.end_attempts(task),
            Event::Release => {
                self.recover_calls(task)?;
                if !task.backlog {
                    self.retry_held(task)?;
                }
                if !task.backlog {
                    self.fire_timers(task)?;
                }
                self.schedule(task)
            }
            _ => Ok(()),
        }
    }

    /// Starts what is due by the host's clock, and sets the time at which the task must run again.
    fn schedule(&self, task: &mut Task<'_>) -> Flow {
        match self.request_tick(task)?.min(self.start_calls(task)?) {
            i64::MAX => task.punctuations.remove(&self.node),
            due => task.punctuations.insert(self.node, due),
        };
        Ok(())
    }

    fn receive(&self, record: Record<Bytes, Bytes>, task: &mut Task<'_>) -> Flow {
        let headers = task.origin.headers.as_deref().cloned().unwrap_or_default();
        if let (None, Some(time)) = (&record.key, wire::number_header(&headers, TICK)) {
            self.receive_tick(time, task);
            return Ok(());
        }
        let offset = task.origin.at.map_or(0, |(_, offset)| offset).to_be_bytes();
        if !self.advance_offset(offset, record.timestamp, task)? {
            return task.drop_record(DropReason::Late);
        }
        // By the host's clock alone, an id could expire while its retry waits in the topic.
        self.requests.expire(record.timestamp.min(task.now), task)?;
        let key = match catch(|| self.actor_key(record.key.as_deref(), &headers)) {
            Ok(key) => key,
            Err(fault) => return self.fail_unhandled(&headers, fault, task),
        };
        let (partition, time) = (task.id.partition, record.timestamp);
        let command = Command {
            key,
            value: record.value,
            headers,
            stored_at: time,
            position: [&partition.to_be_bytes()[..], &offset, &time.to_be_bytes()].concat(),
            is_after_start: i64::from_be_bytes(offset) >= task.actors.calls.start_offset,
        };
        if self.partition_of(&command.key, task).cast_signed() != partition {
            task.counters.misplaced_keys += 1;
            let forwarded = task.with_headers(command.identified_headers(), |task| {
                self.write_command(&command.key, &command.value, task)
            });
            return forwarded.or_else(|fault| self.fail_unhandled(&command.headers, fault, task));
        }
        if let Some(sequence) = wire::number_header(&command.headers, SKIP) {
            self.control_call(&command, task)?;
            return self.skip_held(&command.key, sequence, task);
        }
        let earlier = self.first_held(&command.key, task)?;
        match self.deliver(&command, earlier, task)? {
            Some(waits) => self.hold(&command, None, waits, task),
            None => Ok(()),
        }
    }

    /// Returns the key in its one valid encoding.
    fn actor_key(&self, key: Option<&[u8]>, headers: &[RecordHeader]) -> Flow<Bytes> {
        let key = key.ok_or_else(|| failed("the command has no key"))?;
        wire::check_length("the key", key, MAX_KEY_BYTES)?;
        let normalize = self.handler.normalize_key;
        let key = normalize(key).and_then(|kept| {
            // Without one of its fields, a `JsonKey` would be that of another actor.
            if kept != key
                && wire::is_strict(headers)
                && serde_json::from_slice::<serde_json::Value>(key).is_ok()
            {
                check_kept(key, &kept, &|key| Ok(normalize(key)?.len()))?;
            }
            Ok(kept)
        });
        key.map_err(|error| {
            Box::new(FaultKind::Record(
                Stage::Decode,
                format!("the key does not decode: {error}").into(),
            ))
        })
    }

    fn partition_of(&self, key: &[u8], task: &TaskState) -> u32 {
        let hash = key_hash((self.handler.placed_by)(key));
        hash % self.partitions.min(task.partitions.of_topic(self.commands))
    }

    fn write_command(&self, key: &[u8], command: &[u8], task: &mut TaskState) -> Flow {
        task.check_size("the command", key.len() + command.len())?;
        let hash = Some(self.partition_of(key, task));
        let key = |data: &mut Vec<u8>| Placement { hash, ..Placement::of_bytes(Some(key), data) };
        task.write((self.commands, task.now), key, |data| {
            data.extend_from_slice(command);
            Ok(true)
        })
    }

    /// Sends an actor of this type a command that this release has encoded.
    pub(super) fn send(&self, id: &str, key: &[u8], command: &[u8], task: &mut TaskState) -> Flow {
        task.with_headers(with_id(&wire::with_mark(task, HOLD), id), |task| {
            self.write_command(key, command, task)
        })
    }

    /// Handles a command, unless the `earlier` reason of a held command applies. Returns why it must be held, if so.
    pub(super) fn deliver(
        &self,
        command: &Command,
        earlier: Option<String>,
        task: &mut Task<'_>,
    ) -> Flow<Option<Waits>> {
        let _span = tracing::info_span!(
            "handle",
            application = task.description.application,
            key = key_text(&command.key),
            traceparent = wire::text_header(&command.headers, "traceparent"),
        )
        .entered();
        let (rejection, mut waits) = (task.actors.begin(command.position.clone()), None);
        *locks::lock(&task.actors.current) = Some(command.key.clone());
        let handled = self.on_behalf_of(
            command.raw(command.stored_at),
            command.headers.clone(),
            task,
            |task| {
                task.origin.headers = wire::shared(wire::trace_headers(&command.headers));
                let (mut to, mark) = (Recipients::default(), task.open.mark_outputs());
                let result = self.run(command, (earlier, rejection), &mut to, task);
                if let Err(failure) = result {
                    task.open.truncate_outputs(mark);
                    task.origin.headers = wire::shared(wire::trace_headers(&command.headers));
                    waits = self.fail(command, failure, to, task)?;
                }
                Ok(())
            },
        );
        *locks::lock(&task.actors.current) = None;
        handled.map(|()| waits)
    }

    fn run(
        &self,
        command: &Command,
        (earlier, rejection): (Option<String>, Option<String>),
        to: &mut Recipients,
        task: &mut Task<'_>,
    ) -> Result<(), Failure> {
        to.caller = wire::reply_address(&command.headers)?;
        if let Some(id) = wire::header(&command.headers, REQUEST_ID)? {
            let row = row_key(&command.key, &id);
            if let Some(stored) = self.requests.get(&row, task)? {
                // The command may have taken effect, so an error here must not be reported as its outcome.
                let to = std::mem::take(to);
                return match rejection {
                    Some(error) => {
                        Err(failed(format!("the stored reply cannot be sent: {error}")).into())
                    }
                    None => Ok(self.repeat_outcome(command, &row, stored, &to, task)?),
                };
            }
            to.request = Some((row, command.stored_at.max(task.now) + self.id_retention_ms));
        }
        if let Some(error) = rejection {
            let reason = format!("the brokers rejected a record of its command: {error}");
            self.report(ProblemKind::Rejected, &command.key, &reason, false, task);
            return Err(failed(reason).into());
        }
        match earlier {
            Some(reason) => Err(Failure::Waits(reason)),
            None => catch(|| Ok((self.handler.apply)(self, command, to, task)))?,
        }
    }

    /// Makes a failure the command's outcome. Returns an error if it needs a dead letter or stops the task.
    fn fail(
        &self,
        command: &Command,
        failure: Failure,
        mut to: Recipients,
        task: &mut Task<'_>,
    ) -> Flow<Option<Waits>> {
        // A `Caller` repeats its command, so a dead letter could make it take effect twice.
        let is_typed =
            wire::has(&command.headers, HOLD) || to.caller.is_some() && is_strict(&command.headers);
        let (reason, is_dead_letter) = match failure {
            Failure::Rejected(error) => {
                self.abandon_reply(&command.key, &command.value, &error, task)?;
                self.respond(&Outcome::<()>::Rejected(brief(&error)), &to, task)?;
                return to.caller.map_or_else(|| Err(failed(error)), |_| Ok(None));
            }
            Failure::Fault(fault) => {
                if let FaultKind::Record(_, cause) = &*fault {
                    self.abandon_reply(&command.key, &command.value, cause, task)?;
                }
                return self.respond_failed(fault, &to, task).map(|()| None);
            }
            Failure::Undecodable(error) => {
                (brief(&format!("the command does not decode: {error}")), !is_typed)
            }
            Failure::Waits(reason) => (reason, false),
        };
        // No handler has seen the command, so its id is not used up.
        to.request = None;
        let headers = wire::with_mark(task, RETRIABLE);
        task.with_headers(headers, |task| {
            self.respond(&Outcome::<()>::Failed(reason.clone()), &to, task)
        })?;
        if is_dead_letter {
            return Err(Box::new(FaultKind::Record(Stage::Decode, Unhandled(reason).into())));
        }
        if to.caller.is_some() {
            self.report(ProblemKind::Waiting, &command.key, &reason, false, task);
        }
        let earlier = task.actors.waiting.filter(|(_, until)| *until >= task.now);
        task.actors.waiting = earlier.or(Some((command.stored_at, task.now)));
        Ok(to.caller.is_none().then_some(Waits(reason)))
    }

    /// Fails a command that has reached no actor.
    fn fail_unhandled(
        &self,
        headers: &[RecordHeader],
        fault: Box<FaultKind>,
        task: &mut Task<'_>,
    ) -> Flow {
        let to = Recipients { caller: wire::reply_address(headers)?, request: None };
        task.with_headers(wire::trace_headers(headers), |task| {
            self.respond_failed(fault, &to, task)
        })
    }

    /// Reports a fault to the caller, and returns it.
    fn respond_failed(&self, fault: Box<FaultKind>, to: &Recipients, task: &mut TaskState) -> Flow {
        let text = match &*fault {
            FaultKind::Fatal(_) => return Err(fault),
            FaultKind::Record(Stage::Panic, cause) => {
                brief(&format!("the actor panicked: {cause}"))
            }
            FaultKind::Record(_, cause) => brief(cause),
        };
        self.respond(&Outcome::<()>::Failed(text), to, task)?;
        Err(fault)
    }

    /// Runs `work` with these headers for its outputs. If it fails, `raw` and the headers become a dead letter.
    pub(super) fn on_behalf_of(
        &self,
        raw: Raw,
        headers: Vec<RecordHeader>,
        task: &mut Task<'_>,
        work: impl FnOnce(&mut Task<'_>) -> Flow,
    ) -> Flow {
        let headers = wire::shared(headers);
        let origin = Origin { at: task.origin.at, headers: headers.clone(), schema_ids: None };
        let outer = (std::mem::replace(&mut task.origin, origin), task.raw.replace(raw));
        let handled = work(task).or_else(|fault| {
            task.origin.headers = headers;
            if matches!(&*fault, FaultKind::Record(_, cause) if cause.is::<Unhandled>()) {
                task.origin.headers = wire::shared(wire::with_mark(task, RETRIABLE));
            }
            task.handle(self.node, fault)
        });
        (task.origin, task.raw) = outer;
        handled
    }

    /// Changes a row of the store `timers`.
    pub(super) fn put(&self, key: &[u8], value: Option<&[u8]>, task: &mut TaskState) {
        let time = task.stream_time();
        task.open.put(self.timers.0, key, value, time);
    }

    /// Stops the task if a row of the store `timers` does not decode.
    pub(super) fn read<T>(&self, row: Result<T, BoxError>, task: &TaskState) -> Flow<T> {
        row.map_err(|error| task.corrupt(self.timers.0, error))
    }

    pub(super) fn save_counts(&self, task: &mut TaskState) {
        self.put(COUNTS, Some(&rows::encode(&task.actors.counts)), task);
    }

    /// Also saves the other counts.
    pub(super) fn next_sequence(&self, task: &mut TaskState) -> u64 {
        task.actors.counts.sequence += 1;
        self.save_counts(task);
        task.actors.counts.sequence
    }

    pub(super) fn respond(
        &self,
        outcome: &Outcome<impl Serialize + DeserializeOwned>,
        to: &Recipients,
        task: &mut TaskState,
    ) -> Flow {
        if to.caller.is_none() && to.request.is_none() {
            return Ok(());
        }
        self.write_outcome(&outcome.encode()?, to, task)
    }

    /// Writes the reply and stores the outcome, or does neither.
    pub(super) fn write_outcome(
        &self,
        outcome: &[u8],
        to: &Recipients,
        task: &mut TaskState,
    ) -> Flow {
        let row_bytes = to.request.as_ref().map_or(0, |(row, _)| row.len() + size_of::<i64>());
        task.check_size("the reply", row_bytes + outcome.len())?;
        if let Some((partition, token)) = &to.caller {
            let key = |data: &mut Vec<u8>| Placement {
                hash: Some(*partition),
                ..Placement::of_bytes(Some(token), data)
            };
            task.write((self.replies, task.now), key, |data| {
                data.extend_from_slice(outcome);
                Ok(true)
            })?;
        }
        if let Some((row, until)) = &to.request {
            self.requests.insert(row, *until, outcome, &[], task);
        }
        Ok(())
    }
}

/// Why a command has not taken effect.
pub(super) enum Failure {
    /// The handler has returned this error.
    Rejected(BoxError),
    Undecodable(BoxError),
    /// The actor needs another release, for this reason.
    Waits(String),
    Fault(Fault),
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

/// Where the outcome of a command goes.
#[derive(Default)]
pub(super) struct Recipients {
    /// The partition and the key of the reply.
    pub(super) caller: Option<(u32, Bytes)>,
    /// The row of a new request id, and the time until which it is kept.
    pub(super) request: Option<(Vec<u8>, i64)>,
}

/// The functions that depend on the type of the actors.
pub(super) struct Handler {
    pub(super) apply: fn(&Actors, &Command, &Recipients, &mut Task<'_>) -> Result<(), Failure>,
    pub(super) normalize_key: fn(&[u8]) -> Result<Bytes, BoxError>,
    pub(super) placed_by: fn(&[u8]) -> &[u8],
}

impl Handler {
    pub(super) fn of<A: DurableActor>() -> Self {
        Self {
            apply: apply::<A>,
            normalize_key: |key| Ok(encoded(&A::Key::decode(key)?).into()),
            placed_by: A::Key::partition_bytes,
        }
    }
}

fn apply<A: DurableActor>(
    actors: &Actors,
    command: &Command,
    to: &Recipients,
    task: &mut Task<'_>,
) -> Result<(), Failure> {
    let key = &command.key;
    let (json, inherited) = ReplyHandle::split(&command.value);
    let decoded = if is_strict(&command.headers) {
        decode_whole(json)
    } else {
        MarkedJson.decode(&command.value)
    };
    let decoded: A::Command = decoded.map_err(Failure::Undecodable)?;
    let row = task.get(actors.state, key)?;
    let has_row = row.is_some();
    let mut state = catch(|| Loaded::<A>::new(row).map_err(failed)).map_err(|fault| {
        let waits =
            |fault| format!("this host cannot read the state of actor {}: {fault}", key_text(key));
        if has_row { Failure::Waits(brief(&waits(fault))) } else { Failure::Fault(fault) }
    })?;
    let needs_all_fields = state.admit(json).map_err(unsaved)?;
    let (first_output, _) = task.open.mark_outputs();
    let mut effects = Effects::new(A::Key::decode(key).map_err(failed)?, command, actors, task);
    let mut reply = match state.actor.handle(decoded, &mut effects) {
        Err(error) if error.is::<RepliesAfter>() => None,
        result => Some(result.map_err(Failure::Rejected)?),
    };
    let changes = effects.finish(inherited, &mut reply)?;
    if state.is_partly_read() {
        let is_asked_by_actor = to.caller.is_some()
            && wire::has(&command.headers, HOLD)
            && !wire::has(&command.headers, STRICT);
        let exchange = Exchange {
            command: json,
            reply: to.caller.as_ref().and_then(|_| serde_json::to_vec(&reply).ok()),
            needs_all_fields,
            has_effects: is_asked_by_actor
                || task.open.mark_outputs().0 > first_output
                || changes.timers.iter().any(|(_, timer)| timer.is_some())
                || !changes.calls.is_empty()
                || !changes.replies.outcomes.is_empty(),
        };
        state.check_moves(changes.deletes_state, &exchange).map_err(unsaved)?;
    }

    let (mut row, time) = (None, task.stream_time());
    if !changes.deletes_state {
        let fits = |bytes: usize| task.check_size("", key.len() + bytes).is_ok();
        row = state.save(time, fits).map_err(unsaved)?;
        task.check_size("the actor's state", key.len() + row.as_ref().map_or(0, Vec::len))?;
    }
    actors.write_replies(command, reply, changes.replies, to, task)?;

    // From here on, every error is fatal to the task.
    if row.is_some() || changes.deletes_state && has_row {
        task.open.put(actors.state, key, row.as_deref(), time);
    }
    for (row, timer) in changes.timers {
        actors.timers.remove(&row, task)?;
        if let Some(timer) = timer {
            actors.timers.insert(&row, timer.due, &timer.command, &timer.headers, task);
        }
    }
    actors.change_calls(command, changes.calls, &changes.cancellations, task)?;
    task.actors.resolve(ProblemKind::Waiting, key);
    Ok(())
}

/// What becomes of a command whose state cannot be saved.
fn unsaved(error: BoxError) -> Failure {
    if error.is::<Conflict>() || error.is::<Moved>() {
        Failure::Waits(error.to_string())
    } else {
        failed(error).into()
    }
}
