//! Changes what the worker has stored about a connector's topics, at an operator's request.

use odeon_client::{ClientError, TopicPartition};
use serde_json::{Value as Json, json};

use super::{Outcome, Response, ok};
use crate::control::{Entry, SignalState};
use crate::shared::Shared;
use crate::task::Note;

/// Handles a sink's signal `acknowledge-problems`. The sink need not run.
pub(super) async fn acknowledge(worker: &Shared, name: &str, signal: &Json) -> Outcome {
    let topics: Option<Vec<String>> =
        serde_json::from_value(signal["data"]["data-collections"].clone())
            .map_err(|_| Response::error(400, "data-collections must be a list of topics"))?;
    let (topics, kinds) = (topics.unwrap_or_default(), Note::REPORTS);
    worker.sync().await?;
    let entries = {
        let state = worker.state.borrow();
        for topic in &topics {
            if Note::deletions(kinds, &state, name, |other| other == topic).is_empty() {
                let message = format!("Connector {name} has no stored report for topic {topic:?}");
                return Err(Response::error(400, message));
            }
        }
        Note::deletions(kinds, &state, name, |topic| {
            topics.is_empty() || topics.iter().any(|one| one == topic)
        })
    };
    worker.write(&entries).await?;
    tracing::info!(connector = name, reports = entries.len(), "acknowledged a sink's reports");
    ok(
        json!({"id": null, "signal": signal.to_string(), "state": SignalState::Accepted, "error": null}),
    )
}

/// Stores that a source loses its positions, so that its next start differs from a first one.
pub(super) async fn mark_reset(worker: &Shared, name: &str) -> Result<(), ClientError> {
    worker.write(&[Entry::Pin(name.into(), Note::Reset.subject(""), Some("true".into()))]).await
}

/// Lets a connector start without a history in `partitions`, or everywhere, after their offsets were changed.
pub(super) async fn forget(
    worker: &Shared,
    name: &str,
    partitions: Option<&[TopicPartition]>,
) -> Result<(), ClientError> {
    let names = partitions.map(|all| Vec::from_iter(all.iter().map(ToString::to_string)));
    let entries =
        Note::deletions(&[Note::Read, Note::Written], &worker.state.borrow(), name, |note| {
            names.as_ref().is_none_or(|names| names.iter().any(|one| one == note))
        });
    worker.write(&entries).await
}
