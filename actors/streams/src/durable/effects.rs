//! What a handler can do besides changing its state.
//!
//! Records go straight to the open bundle, from which the operator removes them if the command fails. Changes of
//! stores wait here until it has succeeded.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;

use super::call::{Call, Service};
use super::defaults::to_json_with;
use super::identity::{EffectIds, with_id};
use super::operator::{Actors, Command};
use super::pending_calls::{Argument, Cancellation};
use super::replies::{Replies, RepliesAfter, ReplyHandle};
use super::rows::{self, CallRow, StoredHeaders};
use super::timed_rows::row_key;
use super::wire::{self, MAX_ERROR_BYTES, MAX_KEY_BYTES, MAX_NAME_BYTES, Outcome, check_length};
use crate::engine::program::{Fault, Flow, failed};
use crate::engine::task::TaskState;
use crate::key::encoded;
use crate::state::codec::KeyBytes;
use crate::time::millis;
use crate::{BoxError, DurableActor, Key, RecordHeader, Topic, TopicKind};

/// The most memory for the records, timers and calls of one command.
const MAX_BYTES: usize = 16 << 20;
/// The most headers that a handler can set.
const MAX_HEADERS: usize = 100;
/// What a call's row can gain after its request: its key, and an error from a host of 0.1.2.
const CALL_OVERHEAD: usize = 2 * MAX_NAME_BYTES + MAX_ERROR_BYTES;

pub(super) struct Timer {
    pub(super) due: i64,
    pub(super) command: Vec<u8>,
    /// Encoded.
    pub(super) headers: Vec<u8>,
}

/// A timer's row key, and the timer unless it is cancelled.
type TimerChange = (Vec<u8>, Option<Timer>);

/// The changes of stores that a handler has requested.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) timers: Vec<TimerChange>,
    /// Each with the index of its service.
    pub(super) calls: Vec<(usize, CallRow)>,
    pub(super) cancellations: Vec<Cancellation>,
    pub(super) replies: Replies,
    pub(super) deletes_state: bool,
}

/// The effects of one command, which are committed with the actor's state if the handler succeeds.
///
/// An effect that is too large or does not encode fails the whole command when the handler returns.
pub struct Effects<'a, A: DurableActor> {
    key: A::Key,
    command: &'a Command,
    actors: &'a Actors,
    task: &'a mut TaskState,
    changes: Changes,
    ids: EffectIds,
    bytes: usize,
    has_reply_after: bool,
    fault: Option<Fault>,
}

impl<A: DurableActor> fmt::Debug for Effects<'_, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Effects").finish_non_exhaustive()
    }
}

impl<'a, A: DurableActor> Effects<'a, A> {
    pub(super) fn new(
        key: A::Key,
        command: &'a Command,
        actors: &'a Actors,
        task: &'a mut TaskState,
    ) -> Self {
        Self {
            key,
            command,
            actors,
            task,
            changes: Changes::default(),
            ids: EffectIds::default(),
            bytes: 0,
            has_reply_after: false,
            fault: None,
        }
    }

    /// Takes the handler's reply if it belongs to the caller of an earlier command.
    pub(super) fn finish(
        mut self,
        inherited: Option<ReplyHandle>,
        returned: &mut Option<A::Reply>,
    ) -> Flow<Changes> {
        if let Some(handle) = inherited
            && self.changes.replies.deferred.is_none()
            && let Some(reply) = returned.take()
        {
            self.reply(&handle, reply);
        }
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
            self.fault =
                Some(failed(format!("the command's effects take more than {MAX_BYTES} bytes")));
        }
    }

    fn next_id(&mut self, target: &[&[u8]]) -> String {
        let application = &self.task.description.application;
        self.ids.next(application, self.command, target).to_string()
    }

    /// The actor's key.
    pub fn key(&self) -> &A::Key {
        &self.key
    }

    /// The host's clock in milliseconds since the Unix epoch, as of the start of the current batch of commands.
    pub fn now_ms(&self) -> i64 {
        self.task.now
    }

    /// The headers of the command. A timer and the result of a call have those with which they were requested.
    pub fn headers(&self) -> &[RecordHeader] {
        &self.command.headers
    }

    /// The value of the command's last header with a name, if it is text.
    pub fn header(&self, name: &str) -> Option<&str> {
        wire::text_header(self.headers(), name)
    }

    /// Sets a header of the reply, and of the commands, records, timers and calls that follow. Without it, they have
    /// only the command's `traceparent` and `tracestate`. A handler can set 100 headers.
    pub fn set_header(&mut self, name: &str, value: impl Into<Bytes>) {
        self.add(|this| {
            let mut headers = this.task.headers().to_vec();
            headers.retain(|header| header.key != name.as_bytes());
            if wire::is_reserved(name) {
                return Err(failed(format!("a handler cannot set the header {name}")));
            }
            if headers.len() >= MAX_HEADERS {
                return Err(failed(format!("a handler can set at most {MAX_HEADERS} headers")));
            }
            headers.push(RecordHeader::new(name.to_owned(), value));
            this.task.origin.headers = wire::shared(headers);
            Ok(())
        });
    }

    /// Requests a call. It starts after the commit, and its result or final failure comes back as one command.
    pub fn call<In: Serialize + 'static, Out: 'static>(
        &mut self,
        call: &Call<A, In, Out>,
        argument: In,
    ) {
        self.request(call, argument, &ReplyHandle::default());
    }

    /// Requests a call, and passes the command's caller on to the command with its result. What the handler returns
    /// there is the reply, unless it uses this method or [`reply_later`](Self::reply_later) again.
    ///
    /// The current handler continues. The value that it returns is discarded, but an error still rejects the command,
    /// and then no call is made. A second use in one command fails that command.
    pub fn reply_after_call<In: Serialize + 'static, Out: 'static>(
        &mut self,
        call: &Call<A, In, Out>,
        argument: In,
    ) {
        if std::mem::replace(&mut self.has_reply_after, true) {
            self.add(|_| {
                Err(failed(
                    "a command can reply after a call only once; use `call` for its other calls",
                ))
            });
        }
        let caller = self.reply_later();
        self.request(call, argument, &caller);
    }

    /// Like [`reply_after_call`](Self::reply_after_call), with a result for the handler to return.
    ///
    /// # Errors
    /// Always, because there is no reply yet. Return the result unchanged: the host takes this error as a success.
    #[deprecated(note = "use `reply_after_call`; `?` on this result skips the rest of the handler")]
    pub fn reply_after<In: Serialize + 'static, Out: 'static>(
        &mut self,
        call: &Call<A, In, Out>,
        argument: In,
    ) -> Result<A::Reply, BoxError> {
        self.reply_after_call(call, argument);
        Err(RepliesAfter.into())
    }

    fn request<In: Serialize + 'static, Out: 'static>(
        &mut self,
        call: &Call<A, In, Out>,
        argument: In,
        caller: &ReplyHandle,
    ) {
        self.add(|this| {
            let service =
                Service::find::<In, Out>(&this.actors.services, call.name).map_err(failed)?;
            let decode = this.actors.services[service].decode;
            let json = to_json_with(&argument, |json| Some(*decode(json)?.downcast::<In>().ok()?));
            let mut argument = String::from_utf8(json.map_err(failed)?).map_err(failed)?;
            // Without the marks, as a host of 0.1.3 reads it.
            let unread = this.actors.services[service].argument.unread(argument.trim_end());
            let unread = unread.map_err(|error| {
                failed(format!("the argument of call {} cannot be read back: {error}", call.name))
            })?;
            caller.append_to(&mut argument)?;
            let row = CallRow {
                actor: KeyBytes(this.command.key.clone()),
                argument,
                headers: StoredHeaders::new(this.task.headers()),
                idempotency_key: this.next_id(&[b"call", call.name.as_bytes()]),
                requested_at: this.task.now,
                failures: 0,
                last_error: String::new(),
                unread: Some(unread),
            };
            let bytes = rows::encode(&row).len();
            this.task.check_size(
                format_args!("the argument of call {}", call.name),
                call.name.len() + bytes + CALL_OVERHEAD,
            )?;
            this.bytes += size_of::<CallRow>() + bytes;
            this.changes.calls.push((service, row));
            Ok(())
        });
    }

    /// Cancels this actor's pending calls of one kind. Each still has one result: its own if it has already ended,
    /// `OutcomeUnknown` if an attempt may have started, and otherwise `Rejected`.
    ///
    /// Even a call that still waits for a slot may have been attempted if the partition has restarted or moved since
    /// the command was stored. The same holds if the command has a request id or an inherited identity, because a lost
    /// cluster may have handled it before a restore.
    pub fn cancel_calls<In: 'static, Out: 'static>(&mut self, call: &Call<A, In, Out>) {
        self.add(|this| this.cancel(call, None));
    }

    /// Like [`cancel_calls`](Self::cancel_calls), for the calls whose argument, as this release reads it, has the same
    /// JSON as this one.
    pub fn cancel_call<In, Out: 'static>(&mut self, call: &Call<A, In, Out>, argument: In)
    where
        In: Serialize + serde::de::DeserializeOwned + 'static,
    {
        self.add(|this| {
            let json = serde_json::to_string(&argument).map_err(failed)?;
            this.bytes += json.len();
            this.cancel(call, Some(Argument::new::<In>(&json)?))
        });
    }

    fn cancel<In: 'static, Out: 'static>(
        &mut self,
        call: &Call<A, In, Out>,
        argument: Option<Argument>,
    ) -> Flow {
        self.bytes += size_of::<Cancellation>();
        self.changes.cancellations.push(Cancellation {
            after: self.changes.calls.len(),
            service: Service::find::<In, Out>(&self.actors.services, call.name).map_err(failed)?,
            argument,
        });
        Ok(())
    }

    /// Sends a command to an actor of the same type, exactly once and in order. If that actor rejects the command, it
    /// becomes a dead letter.
    pub fn send(&mut self, key: impl Into<A::Key>, command: A::Command) {
        self.add(|this| {
            let key = encoded(&key.into());
            check_length("the key", &key, MAX_KEY_BYTES)?;
            let id = this.next_id(&[b"send", &key]);
            this.actors.send(&id, &key, &wire::encode_command(&command).map_err(failed)?, this.task)
        });
    }

    /// Writes a record to a topic that [`Durable::output`](crate::Durable::output) has declared.
    pub fn emit<K: Key, V: 'static>(&mut self, topic: &Topic<K, V>, key: impl Into<K>, value: V) {
        self.add(|this| {
            let (plan, name) = (&this.task.description, topic.name());
            let id = plan.topic(name).filter(|id| plan.topics[*id].kind == TopicKind::External);
            let id = id.ok_or_else(|| {
                failed(format!("topic {name} was not declared with `Durable::output`"))
            })?;
            let mut encoded = Vec::new();
            let is_command = topic.actor_partitions.is_some()
                && topic.encode(Some(&value), &mut encoded).is_ok()
                && topic.format.decode(&encoded.into()).is_ok();
            let mut headers = if is_command {
                wire::with_mark(this.task, wire::HOLD)
            } else {
                this.task.headers().to_vec()
            };
            let (to, key): (_, K) = ((id, this.task.now), key.into());
            if topic.actor_partitions.is_some() {
                let id = this.next_id(&[b"emit", name.as_bytes(), &crate::key::encoded(&key)]);
                headers = with_id(&headers, &id);
            }
            this.task.with_headers(headers, |task| topic.write(to, Some(&key), Some(&value), task))
        });
    }

    /// Makes this actor handle a command once, after a delay of at least a millisecond. It replaces the actor's timer
    /// with the same name, which has at most 256 bytes. Timers survive restarts.
    ///
    /// Also after downtime, a timer fires after the commands that were stored before it was due, and before the later
    /// ones. Timers with the same due time fire in the order of their names.
    pub fn set_timer(&mut self, name: &str, delay: Duration, command: A::Command) {
        self.add(|this| {
            let command = wire::encode_command(&command).map_err(failed)?;
            let id = this.next_id(&[b"timer", name.as_bytes()]);
            let headers = rows::encode(&StoredHeaders::new(&with_id(this.task.headers(), &id)));
            let due = this.task.now + millis(delay).max(1);
            this.change_timer(name, Some(Timer { due, command, headers }))
        });
    }

    /// Removes a timer of this actor, if it exists.
    pub fn cancel_timer(&mut self, name: &str) {
        self.add(|this| this.change_timer(name, None));
    }

    fn change_timer(&mut self, name: &str, timer: Option<Timer>) -> Flow {
        check_length("the timer's name", name.as_bytes(), MAX_NAME_BYTES)?;
        let key = row_key(&self.command.key, name.as_bytes());
        let bytes = timer.as_ref().map_or(0, |timer| timer.command.len() + timer.headers.len());
        self.task.check_size(
            format_args!("the command of timer {name:?}"),
            key.len() + size_of::<i64>() + bytes,
        )?;
        self.bytes += size_of::<TimerChange>() + key.len() + bytes;
        self.changes.timers.push((key, timer));
        Ok(())
    }

    /// Makes the command's caller wait until this actor passes the handle to [`reply`](Self::reply). The value that
    /// the handler returns is discarded, but an error still rejects the command.
    pub fn reply_later(&mut self) -> ReplyHandle {
        let mut handle = ReplyHandle::default();
        self.add(|this| {
            handle = this.changes.replies.defer(this.command, this.task)?;
            Ok(())
        });
        handle
    }

    /// Answers a request of this actor, and remembers the reply under its request id. Only the first reply counts.
    ///
    /// Another actor's handle fails the command. If the command fails, the caller continues to wait.
    ///
    /// An id without a reply is remembered for 366 days, or for `id_retention` if that is longer. After that, this
    /// method does nothing. The reply goes to the last 100 asks with its id, as far as they fit into 4 MiB. An earlier
    /// ask gets the reply when it is repeated.
    pub fn reply(&mut self, handle: &ReplyHandle, reply: A::Reply) {
        self.add(|this| {
            let outcome = Outcome::Ok(reply).encode()?;
            this.bytes += size_of::<ReplyHandle>() + outcome.len();
            this.changes.replies.add(handle, outcome, this.command, this.task)
        });
    }

    /// Removes the actor's state, so that its next command finds the default. Its timers, calls and request ids stay.
    pub fn delete(&mut self) {
        self.changes.deletes_state = true;
    }
}
