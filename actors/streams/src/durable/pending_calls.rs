//! The operator's part of calls: it stores them, chooses the attempts to start, and turns their results into commands.
//!
//! A call has exactly one row until it ends. The transaction that removes the row also writes the command with the
//! result, so the actor receives exactly one.

use bytes::Bytes;
use odeon_client::Reject;

use super::activity::{CallQueue, ProblemKind, Started};
use super::call::{Attempt, CallError, Output};
use super::operator::Actors;
use super::rows::{self, CALLS, CallRow};
use super::wire::{self, brief};
use crate::engine::program::{Flow, catch, failed};
use crate::engine::task::{Raw, Task, TaskState};
use crate::state::codec::prefix_end;
use crate::time::{MAX_TIME, millis};
use crate::{BoxError, RecordHeader};

/// The most rows of calls that are read at a time.
const PAGE: usize = 16;

/// The call's final result, if an attempt's error must not be retried.
fn rejection(error: &BoxError) -> Option<CallError> {
    let reason = match error.downcast_ref() {
        Some(CallError::Rejected(reason)) => brief(reason),
        _ if error.is::<Reject>() => brief(error),
        _ => return None,
    };
    Some(CallError::Rejected(reason))
}

impl Actors {
    pub(super) fn request_call(&self, service: usize, call: CallRow, task: &mut TaskState) {
        task.actors.counts.calls += 1;
        self.queue_call(service, &call, task.now, task);
    }

    fn queue_call(&self, service: usize, call: &CallRow, due: i64, task: &mut TaskState) {
        let queue = &mut task.actors.queues[service];
        let due = queue.last.as_ref().map_or(due, |(_, last)| due.max(*last));
        queue.next_due = queue.next_due.min(due);
        let key = rows::call_key(self.services[service].name, due, self.next_sequence(task));
        self.put(&key, Some(&rows::encode(call)), task);
    }

    /// Reports the calls that only another release can make, because this one does not declare their name.
    pub(super) fn report_unknown_calls(&self, task: &mut Task<'_>) -> Flow {
        let mut from = Some(vec![CALLS]);
        while let Some(start) = from.take()
            && let Some((key, row)) = task
                .scan(self.timers.0, &start, Some(&[CALLS + 1]), 1)?
                .pop()
        {
            let (name, _) = self.read(rows::split_key(&key), task)?;
            if self
                .services
                .iter()
                .all(|service| service.name.as_bytes() != name)
            {
                let call: CallRow = self.read(rows::decode(&row), task)?;
                let reason = format!(
                    "its call {} waits for a host that declares it",
                    wire::key_text(name)
                );
                self.report(ProblemKind::Call, &call.actor.0, &reason, true, task);
            }
            from = prefix_end(&rows::prefix(CALLS, name));
        }
        Ok(())
    }

    /// When the next attempt of a service can start. `None` while it has to wait for a running one.
    pub(super) fn next_attempt(&self, service: usize, task: &TaskState) -> Option<i64> {
        let CallQueue {
            next_due,
            running,
            running_bytes,
            ..
        } = task.actors.queues[service];
        let has_room = running < self.services[service].policy.concurrency
            && running_bytes <= task.config.bundle_bytes;
        has_room.then_some(next_due)
    }

    /// Adds the attempts that are due to the open bundle.
    pub(super) fn start_calls(&self, service: usize, task: &mut Task<'_>) -> Flow {
        let is_due = |task: &TaskState| {
            !task.is_full()
                && self
                    .next_attempt(service, task)
                    .is_some_and(|due| due <= task.now)
        };
        while is_due(task) {
            let prefix = rows::prefix(CALLS, self.services[service].name.as_bytes());
            let last = task.actors.queues[service].last.as_ref();
            let from = last.map_or_else(|| prefix.clone(), |(key, _)| [key, &[0][..]].concat());
            let page = task.scan(self.timers.0, &from, prefix_end(&prefix).as_deref(), PAGE)?;
            if page.is_empty() {
                task.actors.queues[service].next_due = i64::MAX;
            }
            for (key, row) in page {
                let due = self.read(
                    rows::split_key(&key).and_then(|(_, mut rest)| rest.time()),
                    task,
                )?;
                task.actors.queues[service].next_due = due;
                if !is_due(task) {
                    break;
                }
                let key = Bytes::copy_from_slice(&key);
                task.actors.queues[service].last = Some((key.clone(), due));
                self.start_call(service, key, self.read(rows::decode(&row), task)?, task)?;
            }
        }
        Ok(())
    }

    fn start_call(&self, index: usize, row: Bytes, call: CallRow, task: &mut Task<'_>) -> Flow {
        let service = &self.services[index];
        if let Err(error) = catch(|| (service.check_argument)(&call.argument).map_err(failed)) {
            let reason = format!(
                "its call {} waits for a host that can decode the argument: {error}",
                service.name
            );
            self.report(ProblemKind::Call, &call.actor.0, &reason, true, task);
            return Ok(());
        }
        let deadline = self.deadline(index, &call);
        if task.now >= deadline {
            self.put(&row, None, task);
            let CallRow {
                failures,
                last_error,
                ..
            } = &call;
            let error = format!(
                "the deadline passed after {failures} failed attempts; last error: {last_error:?}"
            );
            return self.end_call(index, &call, Err(CallError::OutcomeUnknown(error)), task);
        }
        let queue = &mut task.actors.queues[index];
        queue.running += 1;
        queue.running_bytes += call.argument.len();
        let attempt = Attempt {
            idempotency_key: call.idempotency_key,
            number: call.failures.saturating_add(1),
            headers: call.headers.to_vec(),
        };
        task.actors.work.started.push(Started {
            service: index,
            row,
            argument: call.argument,
            deadline,
            attempt,
        });
        Ok(())
    }

    fn deadline(&self, service: usize, call: &CallRow) -> i64 {
        call.requested_at
            .saturating_add(millis(self.services[service].policy.deadline))
    }

    /// Stores the outcomes of the attempts that have ended.
    pub(super) fn end_attempts(&self, task: &mut Task<'_>) -> Flow {
        for (started, result) in std::mem::take(&mut task.actors.ended) {
            let index = started.service;
            let (service, queue) = (&self.services[index], &mut task.actors.queues[index]);
            queue.running -= 1;
            queue.running_bytes -= started.argument.len();
            let stored = task.get(self.timers.0, &started.row)?.unwrap_or_default();
            let mut call: CallRow = self.read(rows::decode(&stored), task)?;
            self.put(&started.row, None, task);
            let outcome = result
                .map(Ok)
                .or_else(|error| rejection(&error).map(Err).ok_or(error));
            call.last_error = match outcome {
                Ok(result) => {
                    task.actors.resolve(ProblemKind::Call, &call.actor.0);
                    self.end_call(index, &call, result, task)?;
                    continue;
                }
                Err(error) => brief(&error),
            };
            call.failures = call.failures.saturating_add(1);
            task.counters.failed_attempts += 1;
            let reason = format!(
                "attempt {} of call {} failed: {}",
                call.failures, service.name, call.last_error
            );
            self.report(ProblemKind::Call, &call.actor.0, &reason, false, task);
            if call.failures >= service.policy.attempts {
                self.end_call(index, &call, Err(CallError::OutcomeUnknown(reason)), task)?;
            } else {
                let due = task.now + millis(service.policy.backoff.delay(call.failures)).max(1);
                self.queue_call(
                    index,
                    &call,
                    due.min(self.deadline(index, &call)).min(MAX_TIME),
                    task,
                );
            }
        }
        Ok(())
    }

    /// Sends the actor the command with the result. If that fails twice, the argument becomes a dead letter.
    fn end_call(
        &self,
        index: usize,
        call: &CallRow,
        result: Result<Output, CallError>,
        task: &mut Task<'_>,
    ) -> Flow {
        let (service, actor) = (&self.services[index], &call.actor.0);
        task.actors.counts.calls -= 1;
        self.save_counts(task);
        let raw = Raw {
            key: Some(actor.clone()),
            value: Some(call.argument.clone().into()),
            timestamp: task.now,
        };
        let mut headers = call.headers.to_vec();
        let sent = task.with_headers(headers.clone(), |task| {
            let mut send = |result| {
                let command = catch(|| (service.done)(&call.argument, result).map_err(failed))?;
                self.send(&call.idempotency_key, actor, &command, task)
            };
            send(result).or_else(|error| {
                send(Err(CallError::OutcomeUnknown(format!(
                    "its result is unusable: {error}"
                ))))
            })
        });
        headers.push(RecordHeader::new(wire::ARGUMENT, service.name));
        self.on_behalf_of(raw, headers, task, |_| {
            sent.map_err(|error| {
                failed(format!(
                    "call {} ended without a command: {error}",
                    service.name
                ))
            })
        })
    }
}
