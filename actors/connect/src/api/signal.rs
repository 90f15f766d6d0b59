//! Signals: requests to a running source, such as one to read a table again.
//!
//! An acknowledgement is a position, so it commits in the same transaction as the signal's effect.

use std::collections::VecDeque;

use bytes::Bytes;
use serde_json::{Value as Json, json};

use super::Position;
use crate::limits::MAX_ERROR_BYTES;

/// The field that marks the partition of an acknowledgement. Its value names the channel.
pub(crate) const CHANNEL: &str = "odeon.signals";

/// A request to a running source, from `POST /connectors/NAME/signals` or from a topic.
///
/// The source takes it with [`TaskContext::next_signal`](crate::TaskContext::next_signal), and calls
/// [`SourceBatch::acknowledge`](crate::SourceBatch::acknowledge) on the batch that stores its effect. The next signal
/// arrives after that batch has committed. Until then, a restart delivers this one again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signal {
    value: Bytes,
    /// The acknowledgement if the source accepts the signal.
    position: Position,
}

impl Signal {
    /// The size of the largest signal.
    pub const MAX_BYTES: usize = 64 << 10;

    /// Creates a signal for a unit test of a source.
    pub fn new(value: impl Into<Bytes>) -> Self {
        Self::at(value.into(), json!({CHANNEL: "test"}), json!({}))
    }

    pub(crate) fn at(value: Bytes, partition: Json, offset: Json) -> Self {
        let position = Position { partition, offset };
        Self { value, position }
    }

    /// The request's body or the record's value. The source decides what it means.
    pub fn value(&self) -> &[u8] {
        &self.value
    }

    /// The position that [`SourceBatch::acknowledge`](crate::SourceBatch::acknowledge) adds to a batch.
    pub fn acknowledgement(&self, outcome: Result<(), String>) -> Position {
        let mut position = self.position.clone();
        if let Err(mut reason) = outcome {
            reason.truncate(reason.floor_char_boundary(MAX_ERROR_BYTES));
            position.offset["error"] = reason.into();
        }
        position
    }

    /// The outcome in `position`, if that is an acknowledgement of this signal.
    pub(crate) fn outcome_in(&self, position: &Position) -> Option<Result<(), String>> {
        let mut position = position.clone();
        let error = position.offset.as_object_mut()?.remove("error");
        let reason = error.as_ref().and_then(Json::as_str).map(str::to_owned);
        (position == self.position).then(|| reason.map_or(Ok(()), Err))
    }
}

impl Position {
    /// Whether this position acknowledges a signal.
    pub(crate) fn is_acknowledgement(&self) -> bool {
        self.partition.get(CHANNEL).is_some()
    }
}

/// What a source and its worker share about signals.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    pub(super) signals: VecDeque<Signal>,
    /// The topic to read, and the key of this source's records in it.
    pub(super) topic: Option<(String, String)>,
}
