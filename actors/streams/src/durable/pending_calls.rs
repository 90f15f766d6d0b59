//! The operator's part of calls: it stores, attempts, recovers and cancels them, and turns their results into commands.
//!
//! A call has exactly one [`CallRow`] until it ends. The transaction that removes the row also writes the command with
//! the result, so the actor receives exactly one. An attempt starts only after its [`CallProgress`] is committed.
//!
//! A task that starts puts the stored calls into their queues, and counts the attempts that were interrupted.
//! Nothing shows whether a call ended its process or only ran at that time, so an interruption never fails a call.
//! Repeated ones delay it, and each call by another time, until the cause runs alone.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use odeon_streams_pending::Action;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::activity::{ProblemKind, Started};
use super::call::{Attempt, CallError, Notice, Output, TimedOut, rejection, retry_delay};
use super::call_queue::{ActorId, CallId, CallQueue, NEVER, Pacer};
use super::identity::digest;
use super::operator::{Actors, Command};
use super::rows::{self, CALLS, CallProgress, CallRow, PROGRESS, call_key_of};
use super::unknown_defaults::from_json;
use super::wire::{self, brief};
use crate::engine::program::{Flow, catch, failed};
use crate::engine::task::{Raw, Task, TaskState};
use crate::time::{MAX_TIME, millis};
use crate::{BoxError, RecordHeader};

/// The most rows that are read at a time.
const PAGE: usize = 16;
/// From this many interruptions in a row, a call is reported. After one more, it is delayed.
const SUSPECT: u32 = 2;
/// The longest time after a start for which a suspect's actor makes no attempts.
const MAX_PAUSE_MS: i64 = 30_000;

/// How far a task has come in a clean stop.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum CallPhase {
    #[default]
    Running,
    /// No attempt starts.
    Draining,
    /// The runtime has dropped the remaining attempts.
    Stopped,
}

/// What a task knows of its calls besides their rows.
#[derive(Debug, Default)]
pub(crate) struct PendingCalls {
    pub(crate) phase: CallPhase,
    /// The host's pacer for each service.
    pub(crate) pacers: Vec<Arc<Pacer>>,
    /// The rows whose attempts have continued while the task restarted.
    pub(crate) inherited: BTreeSet<Bytes>,
    /// Set until the stored calls are in the queues.
    pub(super) recovery: Option<Recovery>,
    /// The end of the command partition when the task started.
    pub(super) start_offset: i64,
    /// Whether commands before `start_offset` are left.
    pub(crate) has_unread_commands: bool,
    /// When the task started, until it has handled the commands and timers that were waiting then.
    pub(super) catching_up_since: Option<i64>,
    /// The sequence numbers of the calls of which no host, in any copy of the cluster, has made an attempt.
    /// Only these are cancelled as `Rejected`. The set is not stored, because a restored copy of it could be outdated.
    pub(super) unattempted: BTreeSet<u64>,
    /// One for each service.
    pub(super) queues: Vec<CallQueue>,
    /// The rows of cancelled calls whose result is not written yet. They are in no queue.
    pub(super) cancelled: VecDeque<Bytes>,
}

impl PendingCalls {
    /// Delays attempts until the task has read the command partition up to `end`.
    pub(crate) fn start_at(&mut self, end: i64) {
        (self.start_offset, self.has_unread_commands) = (end, true);
    }

    /// Notes the offset of the next command. Returns whether that ends the delay.
    pub(crate) fn reach(&mut self, offset: i64) -> bool {
        self.has_unread_commands = offset < self.start_offset;
        !self.has_unread_commands
    }
}

/// A pending call, as it was read from the store.
pub(super) struct StoredCall {
    pub(super) key: Bytes,
    pub(super) id: CallId,
    pub(super) name: String,
    /// The index of its service, if this host declares it.
    pub(super) service: Option<usize>,
    pub(super) row: CallRow,
    pub(super) progress: CallProgress,
}

impl StoredCall {
    pub(super) fn sequence(&self) -> u64 {
        let (_, (_, sequence)) = self.id;
        sequence
    }
}

impl Actors {
    pub(super) fn request_call(
        &self,
        service: usize,
        call: CallRow,
        command: &Command,
        task: &mut TaskState,
    ) {
        // `next_sequence` saves this count too.
        task.actors.counts.calls += 1;
        let row = (task.now, self.next_sequence(task));
        if !command.may_be_replayed() {
            task.actors.calls.unattempted.insert(row.1);
        }
        let key = rows::call_key(self.services[service].name, row);
        self.put(&key, Some(&rows::encode(&call)), task);
        task.actors.calls.queues[service].push((ActorId::of(&call.actor.0), row), row.0);
    }

    pub(super) fn find_call(&self, key: &[u8], task: &Task<'_>) -> Flow<Option<StoredCall>> {
        let Some(row) = task.get(self.timers.0, key)? else {
            return Ok(None);
        };
        let row: CallRow = self.read(rows::decode(&row), task)?;
        let (name, id) = self.read(rows::split_call_key(key), task)?;
        let progress = match task.get(self.timers.0, &rows::progress_key(key))? {
            Some(progress) => self.read(rows::decode(&progress), task)?,
            // The progress has no row until it first changes, and 0.1.2 wrote none.
            None => CallProgress::initial(&row, id),
        };
        Ok(Some(StoredCall {
            key: Bytes::copy_from_slice(key),
            id: (ActorId::of(&row.actor.0), id),
            name: name.to_owned(),
            service: self.services.iter().position(|one| one.name == name),
            row,
            progress,
        }))
    }

    /// Reads a call that a queue has.
    pub(super) fn queued_call(
        &self,
        service: usize,
        (_, row): CallId,
        task: &Task<'_>,
    ) -> Flow<StoredCall> {
        let call = self.find_call(&rows::call_key(self.services[service].name, row), task)?;
        self.read(call.ok_or_else(|| "a pending call has no row".into()), task)
    }

    pub(super) fn save_progress(&self, call: &StoredCall, task: &mut TaskState) {
        let key = rows::progress_key(&call.key);
        self.put(&key, Some(&rows::encode(&call.progress)), task);
    }

    /// Why this host must not use the argument of a call, if so.
    fn unreadable(&self, service: usize, call: &CallRow) -> Option<String> {
        let argument = &self.services[service].argument;
        let error =
            catch(|| argument.check(call.json(), call.unread.as_ref()).map_err(failed)).err()?;
        Some(format!("can decode the argument: {error}"))
    }

    /// The index of the service that makes a call, or why the call must wait for another host.
    pub(super) fn service_for(&self, call: &StoredCall) -> Result<usize, String> {
        let waits =
            |host: &str| brief(&format!("its call {} waits for a host that {host}", call.name));
        let service = call.service.ok_or_else(|| waits("declares it"))?;
        let unreadable = self.unreadable(service, &call.row);
        unreadable.map_or(Ok(service), |host| Err(waits(&host)))
    }

    /// Leaves a call that is in no queue to another host, and stores the reason for operators.
    pub(super) fn leave_call(&self, mut call: StoredCall, reason: String, task: &mut TaskState) {
        self.report(ProblemKind::Call, &call.row.actor.0, &reason, true, task);
        if call.progress.waits.as_ref() != Some(&reason) {
            call.progress.waits = Some(reason);
            self.save_progress(&call, task);
        }
        if let Some(service) = call.service {
            // It never starts here, but its actor's cancellations search the queue.
            task.actors.calls.queues[service].push(call.id, NEVER);
        }
    }

    /// Adds the attempts that are due to the open bundle. Returns when it must be called again.
    pub(super) fn start_calls(&self, task: &mut Task<'_>) -> Flow<i64> {
        let (now, max_bytes, mut wakeup) = (task.now, task.config.bundle_bytes, NEVER);
        self.end_cancelled_calls(task)?;
        if task.actors.calls.recovery.is_some() || task.actors.calls.phase != CallPhase::Running {
            return Ok(wakeup);
        }
        // The commands and timers that were waiting at the start may cancel calls.
        let first_timer = task.first_due[self.timers.0];
        let calls = &mut task.actors.calls;
        if !calls.has_unread_commands {
            // Only the timers that were due at the start count, or a busy task might never catch up.
            calls.catching_up_since.take_if(|since| first_timer > now.min(*since));
        }
        for service in 0..task.actors.calls.queues.len() {
            if let Some(since) = task.actors.calls.catching_up_since {
                // A long backlog must not use up the deadlines of the calls that it requests.
                let until =
                    since.saturating_add(millis(self.services[service].policy.deadline) / 2);
                if now < until {
                    wakeup = wakeup.min(until);
                    continue;
                }
            }
            while !task.is_full()
                && let Some(id) = task.actors.calls.queues[service].pop(now, max_bytes)
            {
                self.start_call(self.queued_call(service, id, task)?, task)?;
            }
            let due = task.actors.calls.queues[service].next_due(max_bytes);
            wakeup = wakeup.min(due.unwrap_or(NEVER));
        }
        Ok(wakeup)
    }

    fn start_call(&self, mut call: StoredCall, task: &mut Task<'_>) -> Flow {
        let service = match self.service_for(&call) {
            Ok(service) => service,
            Err(reason) => {
                self.leave_call(call, reason, task);
                return Ok(());
            }
        };
        let deadline = self.deadline(service, &call);
        if task.now >= deadline {
            return self.end_overdue(service, &call, task);
        }
        task.actors.calls.unattempted.remove(&call.sequence());
        // If the next owner finds this flag, it counts the attempt as interrupted.
        call.progress.is_running = true;
        self.save_progress(&call, task);
        task.actors.calls.queues[service].start(call.id, call.row.argument.len());
        task.actors.work.started.push(Started {
            service,
            id: call.id,
            row: call.key,
            argument: call.row.json().to_owned(),
            deadline,
            attempt: Attempt {
                idempotency_key: call.row.idempotency_key,
                number: call.progress.failures.saturating_add(1),
                headers: call.row.headers.to_vec(),
                actor_key: call.row.actor.0,
            },
        });
        Ok(())
    }

    fn end_overdue(&self, service: usize, call: &StoredCall, task: &mut Task<'_>) -> Flow {
        let error = format!("the deadline passed after {}", call.progress.summary());
        self.end_call(service, call, Err(CallError::OutcomeUnknown(error)), task)
    }

    pub(super) fn deadline(&self, service: usize, call: &StoredCall) -> i64 {
        let limit = millis(self.services[service].policy.deadline);
        call.row.requested_at.saturating_add(limit).min(MAX_TIME)
    }

    /// Stores the outcomes of the attempts that have ended.
    pub(super) fn end_attempts(&self, task: &mut Task<'_>) -> Flow {
        // Inherited attempts get their slots during recovery. Before that, they would be taken for cancelled ones.
        if task.actors.calls.recovery.is_some() || task.actors.calls.queues.is_empty() {
            return Ok(());
        }
        for (Started { service, id, .. }, result) in std::mem::take(&mut task.actors.ended) {
            let has_timed_out = result.as_ref().is_err_and(|error| error.is::<TimedOut>());
            let notice = result.as_ref().err().and_then(|error| error.downcast_ref::<Notice>());
            if matches!(notice, Some(Notice::Parked)) {
                task.actors.calls.queues[service].park(id);
                continue;
            }
            let is_overdue = matches!(notice, Some(Notice::Overdue));
            // A cancelled call has no slot.
            if task.actors.calls.queues[service].finish(id, has_timed_out) {
                let call = self.queued_call(service, id, task)?;
                match result.map_err(|error| rejection(&*error).ok_or(error)) {
                    Ok(output) => self.end_call(service, &call, Ok(output), task)?,
                    Err(_) if is_overdue => self.end_overdue(service, &call, task)?,
                    Err(Ok(rejected)) => self.end_call(service, &call, Err(rejected), task)?,
                    Err(Err(error)) => self.fail_attempt(service, call, &error, task)?,
                }
            }
        }
        if task.actors.calls.phase == CallPhase::Stopped {
            self.release_attempts(task)?;
        }
        Ok(())
    }

    /// Stores that the remaining attempts were dropped on purpose, so that they do not count as interrupted.
    fn release_attempts(&self, task: &mut Task<'_>) -> Flow {
        for service in 0..self.services.len() {
            for id in task.actors.calls.queues[service].running() {
                task.actors.calls.queues[service].finish(id, false);
                let mut call = self.queued_call(service, id, task)?;
                call.progress.is_running = false;
                self.save_progress(&call, task);
            }
        }
        Ok(())
    }

    fn fail_attempt(
        &self,
        service: usize,
        mut call: StoredCall,
        error: &BoxError,
        task: &mut Task<'_>,
    ) -> Flow {
        let policy = self.services[service].policy;
        let failures = call.progress.failures.saturating_add(1);
        let delay = retry_delay(&**error).unwrap_or_else(|| policy.backoff.delay(failures));
        call.progress = CallProgress {
            // `start_call` ends an overdue call, so a longer delay would postpone that result.
            due: (task.now + millis(delay).max(1)).min(self.deadline(service, &call)),
            failures,
            last_error: brief(error),
            ..CallProgress::default()
        };
        task.counters.failed_attempts += 1;
        let reason = format!(
            "attempt {failures} of call {} failed: {}",
            call.name, call.progress.last_error
        );
        if failures >= policy.attempts {
            self.end_call(service, &call, Err(CallError::OutcomeUnknown(reason.clone())), task)?;
        } else {
            self.save_progress(&call, task);
            task.actors.calls.queues[service].push(call.id, call.progress.due);
        }
        self.report(ProblemKind::Call, &call.row.actor.0, &reason, false, task);
        Ok(())
    }

    /// Sends the actor the command with the result. If that fails twice, the argument becomes a dead letter.
    pub(super) fn end_call(
        &self,
        service: usize,
        call: &StoredCall,
        result: Result<Output, CallError>,
        task: &mut Task<'_>,
    ) -> Flow {
        let (done, row) = (&self.services[service].done, &call.row);
        let sent = task.with_headers(row.headers.to_vec(), |task| {
            let mut send = |result| {
                let mut command = catch(|| done(row.json(), result).map_err(failed))?;
                command.extend_from_slice(wire::split_handle(row.argument.as_bytes()).1);
                self.send(&row.idempotency_key, &row.actor.0, &command, task)
            };
            send(result).or_else(|error| {
                // The actor still needs a result, and the call may have taken effect.
                send(Err(CallError::OutcomeUnknown(format!("its result is unusable: {error}"))))
            })
        });
        self.remove_call(call, sent, task)
    }

    /// Removes a call that is in no queue. Unless its result was `sent`, its argument becomes a dead letter.
    pub(super) fn remove_call(&self, call: &StoredCall, sent: Flow, task: &mut Task<'_>) -> Flow {
        let StoredCall { key, name, row, .. } = call;
        self.put(key, None, task);
        self.put(&rows::progress_key(key), None, task);
        task.actors.calls.unattempted.remove(&call.sequence());
        task.actors.counts.calls -= 1;
        self.save_counts(task);
        task.actors.resolve(ProblemKind::Call, &row.actor.0);
        sent.or_else(|error| {
            let raw = Raw {
                key: Some(row.actor.0.clone()),
                value: Some(row.json().to_owned().into()),
                timestamp: task.now,
            };
            let mut headers = row.headers.to_vec();
            headers.push(RecordHeader::new(wire::ARGUMENT, name.clone()));
            let fault = failed(format!("call {name} ended without a command: {error}"));
            self.on_behalf_of(raw, headers, task, |task| {
                self.abandon_reply(&row.actor.0, row.argument.as_bytes(), &fault, task)?;
                Err(fault)
            })
        })
    }

    pub(super) fn begin_recovery(&self, task: &mut Task<'_>) {
        let now = task.now;
        let calls = &mut task.actors.calls;
        for (index, service) in self.services.iter().enumerate() {
            let pacer = calls.pacers.get(index).cloned().unwrap_or_default();
            let rate = (service.policy.interval(), pacer);
            calls.queues.push(CallQueue::new(service.policy.concurrency, rate));
        }
        calls.catching_up_since = Some(now);
        calls.recovery = Some(Recovery { from: vec![CALLS], pauses: BTreeMap::new() });
    }

    /// Continues to read the stored calls. If the task must pause, it sets the task's backlog.
    pub(super) fn recover_calls(&self, task: &mut Task<'_>) -> Flow {
        let Some(mut recovery) = task.actors.calls.recovery.take() else {
            return Ok(());
        };
        let mut has_started = false;
        while let page = task.scan(self.timers.0, &recovery.from, Some(&[PROGRESS + 1]), PAGE)?
            && let Some((last, _)) = page.last()
        {
            if task.must_pause(&mut has_started) {
                task.backlog = true;
                task.actors.calls.recovery = Some(recovery);
                return Ok(());
            }
            recovery.from = [last, &[0][..]].concat();
            for (key, _) in &page {
                if key[0] == CALLS
                    && let Some(call) = self.find_call(key, task)?
                {
                    self.recover_call(call, &mut recovery, task);
                } else if key[0] == PROGRESS
                    && task.get(self.timers.0, &call_key_of(key))?.is_none()
                {
                    // A host of 0.1.2 has ended or moved its call.
                    self.put(key, None, task);
                }
            }
        }
        for ((service, actor), pause) in recovery.pauses {
            let until = task.now + pause.min(MAX_PAUSE_MS);
            task.actors.calls.queues[service].pause(actor, until);
        }
        self.end_attempts(task)
    }

    fn recover_call(&self, mut call: StoredCall, recovery: &mut Recovery, task: &mut Task<'_>) {
        let calls = &mut task.actors.calls;
        if let Some(service) = call.service.filter(|_| calls.inherited.remove(&call.key)) {
            return calls.queues[service].start(call.id, call.row.argument.len());
        }
        if call.progress.is_running {
            self.count_interruption(&mut call, task);
        }
        let service = match self.service_for(&call) {
            Ok(service) => service,
            Err(reason) => return self.leave_call(call, reason, task),
        };
        let deadline = self.deadline(service, &call);
        if call.progress.waits.take().is_some() || call.progress.due > deadline {
            call.progress.due = call.progress.due.min(deadline);
            self.save_progress(&call, task);
        }
        if call.progress.cancelled.is_some() {
            return task.actors.calls.cancelled.push_back(call.key);
        }
        task.actors.calls.queues[service].push(call.id, call.progress.due);
        let interruptions = call.progress.interruptions;
        if interruptions >= SUSPECT {
            let pause = recovery.pauses.entry((service, call.id.0)).or_default();
            *pause = least_delay(interruptions).max(*pause);
            let reason = format!(
                "{interruptions} attempts in a row of its call {} were interrupted, so the call may be what ends its \
                 host; `odeon actor cancel {} --id {} --execute` ends it",
                call.name, task.description.application, call.row.idempotency_key
            );
            self.report(ProblemKind::Call, &call.row.actor.0, &reason, true, task);
        }
    }

    fn count_interruption(&self, call: &mut StoredCall, task: &mut Task<'_>) {
        let interruptions = call.progress.interruptions.saturating_add(1);
        let delay = least_delay(interruptions);
        let random = digest(&[call.row.idempotency_key.as_bytes(), &interruptions.to_be_bytes()]);
        let jitter = random.as_u64_pair().1.cast_signed().rem_euclid(delay + 1);
        call.progress.is_running = false;
        call.progress.interruptions = interruptions;
        call.progress.due = task.now + delay + jitter;
        task.counters.interrupted_attempts += 1;
        self.save_progress(call, task);
    }

    /// Applies the calls and cancellations of a command, in the order in which its handler requested them.
    pub(super) fn change_calls(
        &self,
        command: &Command,
        calls: Vec<(usize, CallRow)>,
        cancellations: &[Cancellation],
        task: &mut Task<'_>,
    ) -> Flow {
        let actor = &command.key;
        let mut cancellations = cancellations.iter().peekable();
        for (index, (service, call)) in calls.into_iter().enumerate() {
            while let Some(request) = cancellations.next_if(|request| request.after == index) {
                self.cancel_own_calls(actor, request, task)?;
            }
            self.request_call(service, call, command, task);
        }
        cancellations.try_for_each(|request| self.cancel_own_calls(actor, request, task))
    }

    fn cancel_own_calls(&self, actor: &Bytes, request: &Cancellation, task: &mut Task<'_>) -> Flow {
        let id = ActorId::of(actor);
        for row in task.actors.calls.queues[request.service].calls_of(id) {
            let call = self.queued_call(request.service, (id, row), task)?;
            let is_equal = |argument: &Argument| argument.matches(call.row.json());
            if call.row.actor.0 == actor && request.argument.as_ref().is_none_or(is_equal) {
                self.cancel_call(call, "its actor", task);
            }
        }
        Ok(())
    }

    /// Carries out an operator's request, if the command has one and the call is still pending.
    pub(super) fn control_call(&self, command: &Command, task: &mut Task<'_>) -> Flow {
        let request =
            [Action::Retry, Action::Cancel, Action::Discard].into_iter().find_map(|action| {
                let header = command.headers.iter().find(|one| one.key == action.header())?;
                Some((action, header.value.as_ref()?))
            });
        let Some((action, key)) = request.filter(|(_, key)| key.starts_with(&[CALLS])) else {
            return Ok(());
        };
        let call = self.find_call(key, task)?;
        let Some(call) = call.filter(|call| call.row.actor.0 == command.key) else {
            return Ok(());
        };
        match (action, self.service_for(&call)) {
            (Action::Retry, Ok(service)) => self.retry_call(service, call, task),
            (Action::Retry, Err(_)) => {}
            (Action::Discard, Err(reason)) => {
                dequeue(&call, task);
                let fault = failed(format!("an operator discarded it; {reason}"));
                self.remove_call(&call, Err(fault), task)?;
            }
            (Action::Cancel | Action::Discard, _) => self.cancel_call(call, "an operator", task),
        }
        Ok(())
    }

    fn retry_call(&self, service: usize, mut call: StoredCall, task: &mut Task<'_>) {
        let now = task.now;
        let queue = &mut task.actors.calls.queues[service];
        queue.pause(call.id.0, 0);
        if call.progress.due > now && queue.remove(call.id, call.progress.due) {
            queue.push(call.id, now);
            call.progress.due = now;
            self.save_progress(&call, task);
        }
    }

    /// Stores the call's result. Its command follows when the bundle has room, or on a host that can make it.
    fn cancel_call(&self, mut call: StoredCall, by: &str, task: &mut Task<'_>) {
        if call.progress.cancelled.is_some() {
            return;
        }
        let may_have_started = !task.actors.calls.unattempted.contains(&call.sequence());
        call.progress.cancelled = Some(match may_have_started {
            true => {
                CallError::OutcomeUnknown(format!("cancelled by {by}; an attempt may have started"))
            }
            false => CallError::Rejected(format!("cancelled by {by} before any attempt")),
        });
        call.progress.is_running = false;
        dequeue(&call, task);
        self.save_progress(&call, task);
        task.actors.calls.cancelled.push_back(call.key);
    }

    pub(super) fn end_cancelled_calls(&self, task: &mut Task<'_>) -> Flow {
        while !task.is_full()
            && let Some(key) = task.actors.calls.cancelled.pop_front()
        {
            if let Some(call) = self.find_call(&key, task)?
                && let Some(result) = call.progress.cancelled.clone()
            {
                match self.service_for(&call) {
                    Ok(service) => self.end_call(service, &call, Err(result), task)?,
                    Err(reason) => self.leave_call(call, reason, task),
                }
            }
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(super) struct Recovery {
    /// The key of the next row.
    from: Vec<u8>,
    /// For how long each actor is paused in each service. Its other calls may end the process too, and the host needs
    /// time to read a request to cancel them.
    pauses: BTreeMap<(usize, ActorId), i64>,
}

/// The least delay after this many interruptions, in milliseconds.
fn least_delay(interruptions: u32) -> i64 {
    match interruptions.saturating_sub(SUSPECT) {
        0 => 0,
        doublings => 1000 << doublings.min(30),
    }
}

/// A handler's request to cancel calls of its actor.
pub(super) struct Cancellation {
    /// How many calls the handler had requested before.
    pub(super) after: usize,
    pub(super) service: usize,
    /// Selects the calls with this argument.
    pub(super) argument: Option<Argument>,
}

/// An argument as this release reads it. Another release may have stored the same one with more or fewer fields.
pub(super) struct Argument {
    value: Value,
    read: fn(&str) -> Result<Value, BoxError>,
}

impl Argument {
    pub(super) fn new<In: Serialize + DeserializeOwned>(json: &str) -> Flow<Self> {
        let read = |json: &str| -> Result<Value, BoxError> {
            Ok(serde_json::from_slice(&serde_json::to_vec(&from_json::<In>(json.as_bytes())?.0)?)?)
        };
        Ok(Self { value: read(json).map_err(failed)?, read })
    }

    fn matches(&self, stored: &str) -> bool {
        catch(|| (self.read)(stored).map_err(failed)).is_ok_and(|value| value == self.value)
    }
}

/// Takes a call out of its queue, and has its attempt dropped.
fn dequeue(call: &StoredCall, task: &mut Task<'_>) {
    let (Some(service), activity) = (call.service, &mut task.actors) else {
        return;
    };
    let queue = &mut activity.calls.queues[service];
    queue.remove(call.id, call.progress.due);
    queue.remove(call.id, NEVER);
    if queue.finish(call.id, false) {
        activity.work.started.retain(|started| started.row != call.key);
        activity.work.cancelled.push(call.key.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_argument_matches_what_an_older_or_a_newer_release_has_stored_for_it() {
        #[derive(Serialize, serde::Deserialize)]
        struct Charge {
            cents: u8,
            note: Option<u8>,
        }
        let argument = Argument::new::<Charge>(r#"{"cents":1,"note":null}"#).ok().unwrap();
        let stored = [r#"{"cents":1}"#, r#"{"cents":1,"new":2}"#, r#"{"cents":2}"#, "1"];
        assert_eq!(stored.map(|json| argument.matches(json)), [true, true, false, false]);
    }
}
