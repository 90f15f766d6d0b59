//! Recognizes Connect's offsets by their keys before they are copied, whatever their topic is called. Pure.

use bytes::Bytes;
use odeon_records::{Limits, records, split_batches};
use serde_json::Value;

/// How many batches of a compacted partition are examined. Connect tolerates foreign records in its topic.
const EXAMINED_BATCHES: usize = 64;
const MAX_KEY_BYTES: usize = 64 * 1024;

/// What the first batches that were fetched from a partition have shown.
#[derive(Debug, Default)]
pub(super) struct Content {
    pub(super) has_positions: bool,
    examined: usize,
}

impl Content {
    /// Returns whether these are the first batches with positions. Only old releases of Connect accept a topic that
    /// is not compacted, so one batch decides for those.
    pub(super) fn examine(&mut self, batches: &Bytes, is_compacted: bool) -> bool {
        let limit = if is_compacted { EXAMINED_BATCHES } else { 1 };
        for (header, batch) in split_batches(batches.clone()).map_while(Result::ok) {
            if self.has_positions || self.examined >= limit {
                break;
            }
            if header.is_control() || header.record_count == 0 {
                continue;
            }
            self.examined += 1;
            let key = records(&batch, Limits::default()).next().and_then(|first| first.ok()?.key);
            if key.is_some_and(|key| is_position_key(&key)) {
                self.has_positions = true;
                return true;
            }
        }
        false
    }
}

/// Whether it is `["CONNECTOR",{PARTITION}]`, which old releases of Connect wrap with a schema.
fn is_position_key(key: &[u8]) -> bool {
    key.len() <= MAX_KEY_BYTES
        && serde_json::from_slice::<Value>(key).is_ok_and(|key| {
            let parts = key.get("payload").unwrap_or(&key).as_array().map(Vec::as_slice);
            matches!(parts, Some([Value::String(_), Value::Object(_) | Value::Null]))
        })
}

#[cfg(test)]
mod tests {
    use super::is_position_key;

    #[test]
    fn only_a_connector_with_its_partition_is_the_key_of_a_position() {
        for key in
            [r#"["a",{"file":"b"}]"#, r#"["a",null]"#, r#"{"schema":null,"payload":["a",{}]}"#]
        {
            assert!(is_position_key(key.as_bytes()), "{key}");
        }
        for key in ["", "a", r#"["a",1]"#, r#"{"payload":{"id":1}}"#, &"[".repeat(10_000)] {
            assert!(!is_position_key(key.as_bytes()), "{key}");
        }
    }
}
