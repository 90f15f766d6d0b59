//! Runs the handler for one command, and stores its results.
//!
//! A command takes effect whole or not at all: the handler gets a newly decoded state, and stores change only after
//! the last step that can fail.

use bytes::Bytes;
use serde::Serialize;

use super::activity::ProblemKind;
use super::json_fields::decode_whole;
use super::moved_values::{Exchange, Moved};
use super::operator::{Actors, Command};
use super::state::Loaded;
use super::unknown_fields::Conflict;
use super::wire::{HOLD, Outcome, brief, is_strict, key_text};
use crate::engine::output::Placement;
use crate::engine::program::{Fault, Flow, catch, failed};
use crate::engine::task::{Task, TaskState};
use crate::key::encoded;
use crate::{BoxError, DurableActor, Effects, Format, Json, Key};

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
    let decoded = if is_strict(&command.headers) {
        decode_whole(&command.value)
    } else {
        Json.decode(&command.value)
    };
    let decoded: A::Command = decoded.map_err(Failure::Undecodable)?;
    let row = task.get(actors.state, key)?;
    let has_row = row.is_some();
    let mut state = catch(|| Loaded::<A>::new(row).map_err(failed)).map_err(|fault| {
        let waits =
            |fault| format!("this host cannot read the state of actor {}: {fault}", key_text(key));
        if has_row { Failure::Waits(brief(&waits(fault))) } else { Failure::Fault(fault) }
    })?;
    let (first_output, _) = task.open.mark_outputs();
    let mut effects = Effects::new(A::Key::decode(key).map_err(failed)?, command, actors, task);
    let reply = state.actor.handle(decoded, &mut effects).map_err(Failure::Rejected)?;
    let changes = effects.finish()?;
    if state.is_partly_read() {
        let is_asked_by_actor =
            to.caller.is_some() && command.headers.iter().any(|header| header.key == HOLD);
        let exchange = Exchange {
            command: &command.value,
            reply: to.caller.as_ref().and_then(|_| serde_json::to_vec(&reply).ok()),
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
        row = state.save(time).map_err(unsaved)?;
        task.check_size("the actor's state", key.len() + row.as_ref().map_or(0, Vec::len))?;
    }
    actors.write_replies(command, &reply, changes.replies, to, task)?;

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

impl Actors {
    pub(super) fn respond(
        &self,
        outcome: &Outcome<impl Serialize>,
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
