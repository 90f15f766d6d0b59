//! Runs the handler for one command, and stores its results.
//!
//! A command takes effect whole or not at all: the handler gets a newly decoded state, and stores change only after
//! the last step that can fail.

use bytes::Bytes;
use serde::Serialize;

use super::activity::ProblemKind;
use super::operator::{Actors, Command};
use super::state::Loaded;
use super::unknown_fields::Conflict;
use super::wire::{Outcome, brief, key_text};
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
    let decoded: A::Command = Json.decode(&command.value).map_err(Failure::Undecodable)?;
    let row = task.get(actors.state, key)?;
    let has_row = row.is_some();
    let mut state = catch(|| Loaded::<A>::new(row).map_err(failed)).map_err(|fault| {
        let waits = |fault| {
            format!(
                "this host cannot read the state of actor {}: {fault}",
                key_text(key)
            )
        };
        if has_row {
            Failure::Waits(brief(&waits(fault)))
        } else {
            Failure::Fault(fault)
        }
    })?;
    let mut effects = Effects::new(A::Key::decode(key).map_err(failed)?, command, actors, task);
    let reply = state
        .actor
        .handle(decoded, &mut effects)
        .map_err(Failure::Rejected)?;
    let changes = effects.finish()?;

    let (mut row, time) = (None, task.stream_time());
    if !changes.deletes_state {
        row = state
            .save(time)
            .map_err(|error| match error.downcast::<Conflict>() {
                Ok(conflict) => Failure::Waits(conflict.to_string()),
                Err(error) => failed(error).into(),
            })?;
        task.check_row(actors.state, key, row.as_ref().map_or(0, Vec::len))?;
    }
    actors.respond(&Outcome::Ok(reply), to, task)?;

    // From here on, every error is fatal to the task.
    if row.is_some() || changes.deletes_state && has_row {
        task.open.put(actors.state, key, row.as_deref(), time);
    }
    for (row, timer) in changes.timers {
        actors.timers.remove(&row, task)?;
        if let Some(timer) = timer {
            actors
                .timers
                .insert(&row, timer.due, &timer.command, &timer.headers, task);
        }
    }
    actors.change_calls(key, changes.calls, &changes.cancellations, task)?;
    task.actors.resolve(ProblemKind::Waiting, key);
    Ok(())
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
        let outcome = serde_json::to_vec(outcome);
        let outcome =
            outcome.map_err(|error| failed(format!("the reply does not encode: {error}")))?;
        self.write_outcome(&outcome, to, task)
    }

    /// Writes the reply and stores the outcome, or does neither.
    pub(super) fn write_outcome(
        &self,
        outcome: &[u8],
        to: &Recipients,
        task: &mut TaskState,
    ) -> Flow {
        if let Some((row, _)) = &to.request {
            self.requests.check_size(row, outcome, task)?;
        }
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
