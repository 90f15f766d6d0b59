//! Replays the records of Kafka's `__share_group_state`, for `odeon topic adopt`. Pure.
//!
//! A snapshot replaces a partition's state, and an update adds to it. Only start offsets and finished ranges are kept,
//! so every unfinished record is delivered again with a new delivery count. Kafka: `ShareCoordinatorShard`.

use std::collections::BTreeMap;

use bytes::Bytes;
use odeon_model::Offset;
use odeon_schema::share::{ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue};
use odeon_schema::{DecodeError, Decoder, Message, Record};

use super::{MAX_STATE_RANGES, ShareKey, ShareState, StateRange};
use crate::coordinators::record::{read_value, split_prefix};

/// The delivery states after the records that have been applied.
#[derive(Debug, Default)]
pub struct KafkaShareState(pub BTreeMap<ShareKey, ShareState>);

impl KafkaShareState {
    /// Applies the next record of a partition.
    ///
    /// # Errors
    /// The record is malformed, or of an unknown type.
    pub fn apply(&mut self, key: &Bytes, value: Option<&Bytes>) -> Result<(), DecodeError> {
        let (key_type, key) = split_prefix(key)?;
        let is_snapshot = match key_type {
            ShareSnapshotKey::API_KEY => true,
            ShareUpdateKey::API_KEY => false,
            other => return Err(DecodeError::UnknownApiKey(other)),
        };
        // Both keys have the same fields.
        let key = ShareSnapshotKey::decode(&mut Decoder::new(key), 0)?;
        let key = ShareKey {
            group: key.group_id.into(),
            topic_id: key.topic_id,
            partition: key.partition,
        };
        if is_snapshot {
            self.0.remove(&key);
        }
        let Some(value) = value else {
            return Ok(());
        };
        let state = self.0.entry(key).or_default();
        if is_snapshot {
            let value: ShareSnapshotValue = read_value(value, 0)?;
            let batches = value.state_batches.iter();
            merge(
                state,
                value.start_offset,
                batches.map(|one| (one.first_offset, one.last_offset, one.delivery_state)),
            );
        } else {
            let value: ShareUpdateValue = read_value(value, 0)?;
            let batches = value.state_batches.iter();
            merge(
                state,
                value.start_offset,
                batches.map(|one| (one.first_offset, one.last_offset, one.delivery_state)),
            );
        }
        Ok(())
    }
}

/// Adds finished batches, which may overlap. A negative start offset means that it is unchanged.
fn merge(
    state: &mut ShareState,
    start_offset: Offset,
    batches: impl Iterator<Item = (Offset, Offset, i8)>,
) {
    // Kafka's stored start offset trails its finished batches, and only a snapshot moves it back.
    let Some(mut start) = (start_offset >= 0).then_some(start_offset).max(state.start_offset)
    else {
        return;
    };
    let mut ranges = std::mem::take(&mut state.ranges);
    ranges.extend(
        batches.filter_map(|(first, last, state)| {
            StateRange::try_from((first, last, state, 0_i16)).ok()
        }),
    );
    ranges.retain(|range| range.is_finished() && (range.first..Offset::MAX).contains(&range.last));
    ranges.sort_by_key(|range| range.first);
    for range in ranges {
        match state.ranges.last_mut() {
            None if range.first <= start => start = start.max(range.last + 1),
            Some(previous) if range.first <= previous.last + 1 => {
                previous.last = previous.last.max(range.last)
            }
            _ => state.ranges.push(range),
        }
    }
    // The leader needs ranges of its own for the unfinished records in between.
    state.ranges.truncate(MAX_STATE_RANGES / 4);
    state.start_offset = Some(start);
}
