//! Cancels calls for their handler, and retries or cancels them for an operator.

use bytes::Bytes;
use odeon_streams_pending::Action;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::call::CallError;
use super::call_queue::{ActorId, NEVER};
use super::operator::{Actors, Command};
use super::pending_calls::StoredCall;
use super::rows::{CALLS, CallRow};
use crate::engine::program::{Flow, catch, failed};
use crate::engine::task::Task;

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
    read: fn(&str) -> serde_json::Result<Value>,
}

impl Argument {
    pub(super) fn new<In: Serialize + DeserializeOwned>(json: &str) -> Flow<Self> {
        let read = |json: &str| {
            serde_json::from_slice(&serde_json::to_vec(&serde_json::from_str::<In>(json)?)?)
        };
        Ok(Self { value: read(json).map_err(failed)?, read })
    }

    fn matches(&self, stored: &str) -> bool {
        catch(|| (self.read)(stored).map_err(failed)).is_ok_and(|value| value == self.value)
    }
}

impl Actors {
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
            let is_equal = |argument: &Argument| argument.matches(&call.row.argument);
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
