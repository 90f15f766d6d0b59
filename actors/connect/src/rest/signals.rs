//! The route that sends a signal to a source.
//!
//! The signal is queued in the control topic, where the source's task finds it and records the outcome.

use std::time::Duration;

use odeon_kernel::clock;
use serde_json::{Value as Json, json};

use super::plugins::Known;
use super::{Outcome, Request, Response, connector};
use crate::api::Signal;
use crate::control::{SignalRecord, SignalState, State, Target};
use crate::limits::MAX_QUEUED_SIGNALS;
use crate::shared::Shared;

/// How long a request waits for the outcome before it reports the signal as queued.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn send(worker: &Shared, name: &str, request: &Request) -> Outcome {
    if connector(worker, name)?.sink_group.is_some()
        && let Ok(signal) = request.parse_body()
        && signal["type"] == "acknowledge-problems"
    {
        return Box::pin(super::notes::acknowledge(worker, name, &signal)).await;
    }
    check_receiver(worker, name)?;
    let value = request.parse_body()?.to_string();
    if value.len() > Signal::MAX_BYTES {
        let message = format!("A signal may have at most {} bytes", Signal::MAX_BYTES);
        return Err(Response::error(413, message));
    }
    let Some(id) = worker.queue_signal(name, value, MAX_QUEUED_SIGNALS).await? else {
        let message =
            format!("Connector {name} has its limit of {MAX_QUEUED_SIGNALS} queued signals");
        return Err(Response::error(429, message));
    };
    let key = (name.to_owned(), id);
    let is_settled = |state: &State| {
        let signal = state.signals.get(&key);
        signal.is_none_or(|signal| signal.state != SignalState::Queued)
            || state.target(name) != Target::Running
    };
    let mut state = worker.state.subscribe();
    let settled = async { drop(state.wait_for(is_settled).await) };
    let _ = clock::timeout(&*worker.clock, OUTCOME_TIMEOUT, settled).await;
    let Some(signal) = state.borrow().signals.get(&key).cloned() else {
        let message = format!(
            "Connector {name} changed during the request; the signal may have taken effect"
        );
        return Err(Response::error(409, message));
    };
    if let Some(reason) = &signal.error {
        let message = format!("Connector {name} rejected the signal: {reason}");
        return Err(Response::error(400, message));
    }
    let status = if signal.state == SignalState::Queued { 202 } else { 200 };
    Ok(Response::new(status, describe(&key.1, &signal)))
}

/// The queued and the most recently handled signals of a connector.
pub(super) fn list(state: &State, name: &str) -> Json {
    let signals = state.signals_of(name).into_iter();
    signals.map(|(id, signal)| describe(id, signal)).collect()
}

fn describe(id: &str, signal: &SignalRecord) -> Json {
    json!({"id": id, "signal": signal.value, "state": signal.state, "error": signal.error})
}

fn check_receiver(worker: &Shared, name: &str) -> Result<(), Response> {
    let (record, known) = (connector(worker, name)?, Known::of(worker));
    let mut plugins = known.plugins().into_iter();
    if !plugins.any(|plugin| plugin.accepts_signals && record.plugins.contains(&plugin.class)) {
        let message = format!(
            "Connector {name} does not accept signals. Only change data capture connectors take snapshots on request"
        );
        return Err(Response::error(400, message));
    }
    // The task could move to the older worker, which would not continue what the signal has started.
    if worker.group_format().is_none() {
        let message = "A worker of this group runs Odeon 0.1.0, which has no signals";
        return Err(Response::error(409, message));
    }
    Ok(())
}
