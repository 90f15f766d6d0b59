//! The operator's part of calls: it stores them, starts their attempts, and turns their results into commands.
//!
//! A call has exactly one [`CallRow`] until it ends. The transaction that removes the row also writes the command with
//! the result, so the actor receives exactly one. An attempt starts only after its [`CallProgress`] is committed.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::activity::{ProblemKind, Started};
use super::call::{Attempt, CallError, Output, TimedOut, rejection, retry_delay};
use super::call_queue::{ActorId, CallId, CallQueue, NEVER, Pacer};
use super::call_recovery::Recovery;
use super::operator::{Actors, Command};
use super::rows::{self, CallProgress, CallRow};
use super::wire::{self, brief};
use crate::engine::program::{Flow, catch, failed};
use crate::engine::task::{Raw, Task, TaskState};
use crate::time::{MAX_TIME, millis};
use crate::{BoxError, RecordHeader};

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
            catch(|| argument.check(&call.argument, call.unread.as_ref()).map_err(failed)).err()?;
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
            let error = format!("the deadline passed after {}", call.progress.summary());
            return self.end_call(service, &call, Err(CallError::OutcomeUnknown(error)), task);
        }
        task.actors.calls.unattempted.remove(&call.sequence());
        call.progress.is_running = true;
        self.save_progress(&call, task);
        task.actors.calls.queues[service].start(call.id, call.row.argument.len());
        task.actors.work.started.push(Started {
            service,
            id: call.id,
            row: call.key,
            argument: call.row.argument,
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

    pub(super) fn deadline(&self, service: usize, call: &StoredCall) -> i64 {
        let limit = millis(self.services[service].policy.deadline);
        call.row.requested_at.saturating_add(limit).min(MAX_TIME)
    }

    /// Stores the outcomes of the attempts that have ended.
    pub(super) fn end_attempts(&self, task: &mut Task<'_>) -> Flow {
        if task.actors.calls.recovery.is_some() || task.actors.calls.queues.is_empty() {
            return Ok(());
        }
        for (Started { service, id, .. }, result) in std::mem::take(&mut task.actors.ended) {
            let has_timed_out = result.as_ref().is_err_and(|error| error.is::<TimedOut>());
            // A cancelled call has no slot.
            if task.actors.calls.queues[service].finish(id, has_timed_out) {
                let call = self.queued_call(service, id, task)?;
                match result.map_err(|error| rejection(&*error).ok_or(error)) {
                    Ok(output) => self.end_call(service, &call, Ok(output), task)?,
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
                let command = catch(|| done(&row.argument, result).map_err(failed))?;
                self.send(&row.idempotency_key, &row.actor.0, &command, task)
            };
            send(result).or_else(|error| {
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
                value: Some(row.argument.clone().into()),
                timestamp: task.now,
            };
            let mut headers = row.headers.to_vec();
            headers.push(RecordHeader::new(wire::ARGUMENT, name.clone()));
            let fault = failed(format!("call {name} ended without a command: {error}"));
            self.on_behalf_of(raw, headers, task, |_| Err(fault))
        })
    }
}
