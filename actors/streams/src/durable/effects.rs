//! What a handler can do besides changing its state.
//!
//! Records go straight to the open bundle, from which the operator removes them if the command fails. Changes of
//! stores wait here until it has succeeded.

use std::fmt;
use std::time::Duration;

use super::operator::Operator;
use super::timed_rows::row_key;
use super::wire::{MAX_KEY_BYTES, MAX_NAME_BYTES, check_length};
use crate::engine::program::{Fault, Flow, failed};
use crate::engine::task::TaskState;
use crate::key::encoded;
use crate::time::millis;
use crate::{DurableActor, Json, Key, Topic, TopicKind};

/// The most memory for the records and timers of one command.
const MAX_BYTES: usize = 16 << 20;

/// A timer's row key, and its due time and command unless it is cancelled.
type TimerChange = (Vec<u8>, Option<(i64, Vec<u8>)>);

/// The changes of stores that a handler has requested.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) timers: Vec<TimerChange>,
    pub(super) deletes_state: bool,
}

/// The effects of one command, which are committed with the actor's state if the handler succeeds.
///
/// An effect that is too large or does not encode fails the whole command when the handler returns.
pub struct Effects<'a, A: DurableActor> {
    key: A::Key,
    operator: &'a Operator<A>,
    task: &'a mut TaskState,
    changes: Changes,
    bytes: usize,
    fault: Option<Fault>,
}

impl<A: DurableActor> fmt::Debug for Effects<'_, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Effects").finish_non_exhaustive()
    }
}

impl<'a, A: DurableActor> Effects<'a, A> {
    pub(super) fn new(key: A::Key, operator: &'a Operator<A>, task: &'a mut TaskState) -> Self {
        Self {
            key,
            operator,
            task,
            changes: Changes::default(),
            bytes: 0,
            fault: None,
        }
    }

    pub(super) fn finish(self) -> Flow<Changes> {
        self.fault.map_or(Ok(self.changes), Err)
    }

    /// Adds an effect, unless an earlier one has failed.
    fn add(&mut self, effect: impl FnOnce(&mut Self) -> Flow) {
        if self.fault.is_some() {
            return;
        }
        let before = self.task.open.bytes();
        self.fault = effect(self).err();
        self.bytes += self.task.open.bytes() - before;
        if self.bytes > MAX_BYTES {
            self.fault = Some(failed(format!(
                "the command's effects take more than {MAX_BYTES} bytes"
            )));
        }
    }

    /// The actor's key.
    pub fn key(&self) -> &A::Key {
        &self.key
    }

    /// The host's clock in milliseconds since the Unix epoch, as of the start of the current batch of commands.
    pub fn now_ms(&self) -> i64 {
        self.task.now
    }

    /// Sends a command to an actor of the same type, exactly once and in order. If that actor rejects the command, it
    /// becomes a dead letter.
    pub fn send(&mut self, key: impl Into<A::Key>, command: A::Command) {
        self.add(|this| {
            let (key, to) = (key.into(), (this.operator.commands, this.task.now));
            check_length("the key", &encoded(&key), MAX_KEY_BYTES)?;
            Topic::new("", Json).write(to, Some(&key), Some(&command), this.task)
        });
    }

    /// Writes a record to a topic that [`Durable::output`](crate::Durable::output) has declared.
    pub fn emit<K: Key, V: 'static>(&mut self, topic: &Topic<K, V>, key: impl Into<K>, value: V) {
        self.add(|this| {
            let (plan, name) = (&this.task.description, topic.name());
            let id = plan
                .topic(name)
                .filter(|id| plan.topics[*id].kind == TopicKind::External);
            let id = id.ok_or_else(|| {
                failed(format!(
                    "topic {name} was not declared with `Durable::output`"
                ))
            })?;
            topic.write(
                (id, this.task.now),
                Some(&key.into()),
                Some(&value),
                this.task,
            )
        });
    }

    /// Makes this actor handle a command once, after a delay of at least a millisecond. It replaces the actor's timer
    /// with the same name, which has at most 256 bytes. Timers survive restarts.
    pub fn set_timer(&mut self, name: &str, delay: Duration, command: A::Command) {
        self.add(|this| {
            let command = serde_json::to_vec(&command).map_err(failed)?;
            this.change_timer(name, Some((this.task.now + millis(delay).max(1), command)))
        });
    }

    /// Removes a timer of this actor, if it exists.
    pub fn cancel_timer(&mut self, name: &str) {
        self.add(|this| this.change_timer(name, None));
    }

    fn change_timer(&mut self, name: &str, timer: Option<(i64, Vec<u8>)>) -> Flow {
        check_length("the timer's name", name.as_bytes(), MAX_NAME_BYTES)?;
        let key = row_key(&encoded(&self.key).into(), name.as_bytes());
        let command = timer.as_ref().map_or(&[][..], |(_, command)| command);
        self.operator.timers.check_size(&key, command, self.task)?;
        self.bytes += size_of::<TimerChange>() + key.len() + command.len();
        self.changes.timers.push((key, timer));
        Ok(())
    }

    /// Removes the actor's state, so that its next command finds the default. Its timers and request ids stay.
    pub fn delete(&mut self) {
        self.changes.deletes_state = true;
    }
}
