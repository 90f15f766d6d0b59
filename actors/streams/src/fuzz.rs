//! The entry point of the fuzz target.

use crate::engine::times;
use crate::state::codec::{KeyBytes, timed_value, window_key};
use crate::{Key, Windowed};

/// Reads bytes as keys, as a stored row, and as the metadata of an offset. Nothing may panic.
pub fn decode(data: &[u8]) {
    crate::runtime::fuzz_group(data);
    _ = Windowed::<(String, (i64, bool))>::decode(data);
    _ = window_key::<(Vec<u8>, u16)>(data);
    _ = timed_value::<(KeyBytes<String>, serde_json::Value)>(data);
    let (first, second) = data.split_at(data.len() / 2);
    _ = crate::inspect::describe(first, second, None);
    _ = odeon_streams_pending::Selection::default().apply(&Default::default(), first, Some(second));
    times::Times::decode([&*String::from_utf8_lossy(data)], &[0, 1]);
}
