//! Puts the stored calls into their queues when a task starts, and counts the attempts that were interrupted.
//!
//! Nothing shows whether a call ended its process or only ran at that time, so an interruption never fails a call.
//! Repeated ones delay it, and each call by another time, until the cause runs alone.

use std::collections::BTreeMap;

use super::activity::ProblemKind;
use super::call_queue::{ActorId, CallQueue};
use super::identity::digest;
use super::operator::Actors;
use super::pending_calls::StoredCall;
use super::rows::{CALLS, PROGRESS, call_key_of};
use crate::engine::program::Flow;
use crate::engine::task::Task;

/// The most rows that are read at a time.
const PAGE: usize = 16;
/// From this many interruptions in a row, a call is reported. After one more, it is delayed.
const SUSPECT: u32 = 2;
/// The longest time after a start for which a suspect's actor makes no attempts.
const MAX_PAUSE_MS: i64 = 30_000;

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

impl Actors {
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
}
