//! The operator that runs durable actors. It does no I/O.
//!
//! A command takes effect whole or not at all: the handler gets a newly decoded state, and stores change only after
//! the last step that can fail. A caller gets one reply for each command. A failure becomes a dead letter, unless it
//! is a rejection that a caller receives.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;

use super::timed_rows::{TimedRows, row_key};
use super::wire::{self, MAX_ERROR_BYTES, MAX_KEY_BYTES, Outcome, REQUEST_ID};
use crate::dsl::build::push;
use crate::engine::output::{Placement, key_hash};
use crate::engine::program::{Event, Fault, FaultKind, Flow, NodeId, Out, catch, failed};
use crate::engine::task::{Raw, Task};
use crate::key::encoded;
use crate::state::codec::{put_time, put_value, timed_value};
use crate::time::millis;
use crate::{
    BoxError, DropReason, DurableActor, Effects, Format, Json, Key, Plan, Record, Stage, StoreId,
    Topic, TopicId,
};

/// The row of the store `requests` with the offset of the last command.
const LAST_OFFSET: &[u8] = &[0xff];

/// An error that the handler has returned.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Rejection(BoxError);

/// Where the outcome of a command goes.
#[derive(Default)]
struct Recipients {
    /// The partition and the key of the reply.
    caller: Option<(u32, Bytes)>,
    /// The row of a new request id, and the time until which it is kept.
    request: Option<(Vec<u8>, i64)>,
}

pub(super) struct Operator<A> {
    pub(super) commands: TopicId,
    replies: TopicId,
    state: StoreId,
    pub(super) timers: TimedRows,
    requests: TimedRows,
    id_retention_ms: i64,
    actor: PhantomData<fn() -> A>,
}

/// Adds the source, the stores and the operator to a plan.
pub(super) fn add<A: DurableActor>(
    plan: &Plan,
    commands: TopicId,
    replies: TopicId,
    id_retention: Duration,
) {
    let state = plan.graph().key_value_store::<A::Key, A>("state");
    let [timers, requests] =
        ["timers", "requests"].map(|name| plan.graph().store(name, "timed rows".to_owned(), None));
    let operator = Arc::new(Operator::<A> {
        commands,
        replies,
        state,
        timers: TimedRows(timers),
        requests: TimedRows(requests),
        id_retention_ms: millis(id_retention),
        actor: PhantomData,
    });
    // The operator decodes commands itself, so that it can reply to those that are invalid.
    let bytes = Topic::<Bytes, Bytes>::new("", crate::Raw);
    let input = plan.source(commands, bytes, |value, _| Some(value.unwrap_or_default()));
    plan.operator(
        "durable-actor",
        (input.port, &[]),
        &[state, timers, requests],
        |_: Out<(), ()>, wiring| {
            let (node, own) = (wiring.node, Arc::clone(&operator));
            wiring.hook(move |event, task| match event {
                Event::WallClock | Event::Release => own.fire_timers(node, task),
                _ => Ok(()),
            });
            push(move |record, task| {
                let result = operator.receive(&record, task);
                operator.schedule_wakeup(node, task);
                result
            })
        },
    );
}

fn undecodable(what: &str, error: &BoxError) -> Fault {
    Box::new(FaultKind::Record(
        Stage::Decode,
        format!("the {what} does not decode: {error}").into(),
    ))
}

impl<A: DurableActor> Operator<A> {
    fn schedule_wakeup(&self, node: NodeId, task: &mut Task<'_>) {
        match task.first_due[self.timers.0] {
            i64::MAX => task.punctuations.remove(&node),
            due => task.punctuations.insert(node, due),
        };
    }

    fn fire_timers(&self, node: NodeId, task: &mut Task<'_>) -> Flow {
        self.timers
            .release(task.now, task, &mut |key, command, task| {
                let (key, command) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(command));
                self.run(&key, &command, &Recipients::default(), task)
                    .or_else(|fault| {
                        task.raw = Some(Raw {
                            key: Some(key),
                            value: Some(command),
                            timestamp: task.now,
                        });
                        let handled = task.handle(node, fault);
                        task.raw = None;
                        handled
                    })
            })?;
        self.schedule_wakeup(node, task);
        Ok(())
    }

    fn receive(&self, record: &Record<Bytes, Bytes>, task: &mut Task<'_>) -> Flow {
        if !self.advance_offset(task)? {
            return task.drop_record(DropReason::Late);
        }
        // By the host's clock alone, an id could expire while its retry waits in the topic.
        self.requests
            .release(record.timestamp.min(task.now), task, &mut |_, _, _| Ok(()))?;
        // Only a dead letter inherits the command's headers.
        let own_headers = task.origin.headers.take();
        let headers = own_headers.as_deref().map_or(&[][..], Vec::as_slice);
        let mut to = Recipients::default();
        let result = catch(|| {
            to.caller = wire::reply_address(headers)?;
            let key = self.actor_key(record.key.as_deref(), task)?;
            if let Some(id) = wire::header(headers, REQUEST_ID)? {
                let row = row_key(&key, &id);
                if let Some((_, outcome)) = self.requests.get(&row, task)? {
                    // The command may have taken effect, so an error here must not be reported as its outcome.
                    return self.deliver(&outcome, &std::mem::take(&mut to), task);
                }
                to.request = Some((row, record.timestamp.max(task.now) + self.id_retention_ms));
            }
            self.run(&key, &record.value, &to, task)
        });
        let result = result.or_else(|fault| self.report(fault, &to, task));
        task.origin.headers = own_headers;
        result
    }

    /// Stores the command's offset, and returns whether it is new. The group's offsets alone would not do: they expire
    /// while no host runs.
    fn advance_offset(&self, task: &mut Task<'_>) -> Flow<bool> {
        let offset = task.origin.at.map_or(0, |(_, offset)| offset).to_be_bytes();
        let is_new = task
            .get(self.requests.0, LAST_OFFSET)?
            .is_none_or(|last| last[..] < offset[..]);
        if is_new {
            let time = task.stream_time();
            task.open
                .put(self.requests.0, LAST_OFFSET, Some(&offset), time);
        }
        Ok(is_new)
    }

    /// Returns the key in its one valid encoding. In another partition, it would create a second actor.
    fn actor_key(&self, key: Option<&[u8]>, task: &Task<'_>) -> Flow<Bytes> {
        let key = key.ok_or_else(|| failed("the command has no key"))?;
        wire::check_length("the key", key, MAX_KEY_BYTES)?;
        let key = encoded(&A::Key::decode(key).map_err(|error| undecodable("key", &error))?);
        let expected =
            key_hash(A::Key::partition_bytes(&key)) % task.partitions.of_topic(self.commands);
        if expected.cast_signed() != task.id.partition {
            return Err(failed(format!(
                "the command is in partition {}, but murmur2 places its key in partition {expected}",
                task.id.partition
            )));
        }
        Ok(key.into())
    }

    /// Handles a command, and leaves no trace of it if it fails.
    fn run(&self, key: &[u8], command: &Bytes, to: &Recipients, task: &mut Task<'_>) -> Flow {
        let mark = task.open.mark_outputs();
        catch(|| self.apply(key, command, to, task))
            .inspect_err(|_| task.open.truncate_outputs(mark))
    }

    fn apply(&self, key: &[u8], command: &Bytes, to: &Recipients, task: &mut Task<'_>) -> Flow {
        let command: A::Command = Json
            .decode(command)
            .map_err(|error| undecodable("command", &error))?;
        let typed_key = A::Key::decode(key).map_err(|error| undecodable("key", &error))?;
        let (mut actor, before) = self.load(key, task)?;
        let mut effects = Effects::new(typed_key, self, task);
        let reply = actor
            .handle(command, &mut effects)
            .map_err(|error| failed(Rejection(error)))?;
        let changes = effects.finish()?;

        let (mut row, time) = (Vec::new(), task.stream_time());
        if !changes.deletes_state {
            put_time(&mut row, time);
            put_value(&mut row, &actor).map_err(failed)?;
            task.check_row(self.state, key, row.len())?;
        }
        self.respond(&Outcome::Ok(reply), to, task)?;

        // From here on, every error is fatal to the task.
        if changes.deletes_state {
            task.open.put(self.state, key, None, time);
        } else if row[size_of::<i64>()..] != before[..] {
            task.open.put(self.state, key, Some(&row), time);
        }
        for (row, timer) in changes.timers {
            self.timers.remove(&row, task)?;
            if let Some((due, command)) = timer {
                self.timers.insert(&row, due, &command, task);
            }
        }
        Ok(())
    }

    /// Returns an actor and its encoding, by which a command that changes nothing is recognized.
    fn load(&self, key: &[u8], task: &Task<'_>) -> Flow<(A, Bytes)> {
        if let Some(row) = task.get(self.state, key)? {
            let (actor, _) = timed_value(&row).map_err(|error| task.corrupt(self.state, error))?;
            return Ok((actor, row.slice(size_of::<i64>()..)));
        }
        // A second default is encoded, so that one with a random id or a time counts as a change.
        let bytes = rmp_serde::to_vec_named(&A::default()).map_err(failed)?;
        Ok((A::default(), bytes.into()))
    }

    /// Makes a failure the command's outcome. Returns it again if it needs a dead letter or stops the task.
    fn report(&self, fault: Fault, to: &Recipients, task: &mut Task<'_>) -> Flow {
        let FaultKind::Record(stage, cause) = &*fault else {
            return Err(fault);
        };
        let mut text = match stage {
            Stage::Panic => format!("the actor panicked: {cause}"),
            _ => cause.to_string(),
        };
        text.truncate(text.floor_char_boundary(MAX_ERROR_BYTES));
        let is_rejection = cause.is::<Rejection>();
        let outcome: Outcome<()> = if is_rejection {
            Outcome::Rejected(text)
        } else {
            Outcome::Failed(text)
        };
        self.respond(&outcome, to, task)?;
        if is_rejection && to.caller.is_some() {
            Ok(())
        } else {
            Err(fault)
        }
    }

    fn respond(
        &self,
        outcome: &Outcome<impl Serialize>,
        to: &Recipients,
        task: &mut Task<'_>,
    ) -> Flow {
        if to.caller.is_none() && to.request.is_none() {
            return Ok(());
        }
        let outcome = serde_json::to_vec(outcome);
        let outcome =
            outcome.map_err(|error| failed(format!("the reply does not encode: {error}")))?;
        self.deliver(&outcome, to, task)
    }

    /// Writes the reply and stores the outcome, or does neither.
    fn deliver(&self, outcome: &[u8], to: &Recipients, task: &mut Task<'_>) -> Flow {
        if let Some((row, _)) = &to.request {
            self.requests.check_size(row, outcome, task)?;
        }
        if let Some((partition, token)) = &to.caller {
            let key = |data: &mut Vec<u8>| {
                data.extend_from_slice(token);
                Placement {
                    has_key: true,
                    hash: Some(*partition),
                }
            };
            let now = task.now;
            task.write((self.replies, now), key, |data| {
                data.extend_from_slice(outcome);
                Ok(true)
            })?;
        }
        if let Some((row, until)) = &to.request {
            self.requests.insert(row, *until, outcome, task);
        }
        Ok(())
    }
}
