//! Selects, decodes, encodes, exports and resends records, for the command line and the console. Not a supported API.
//!
//! It reaches brokers only through the caller's client, and the schema registry only through the caller's transport,
//! so it always acts with the caller's rights.

use bytes::Bytes;
use odeon_client::{ConsumedRecord, RecordHeader, RecordView};
use odeon_formats::client::Part;

pub mod array;
pub mod filter;
pub mod letter;
pub mod lines;
pub mod redrive;
pub mod schema;
#[cfg(test)]
mod tests;

/// The contents of a record, borrowed from a consumer's record or from a batch.
#[derive(Clone, Copy, Debug, Default)]
pub struct Fields<'a> {
    /// Milliseconds since the Unix epoch, or -1.
    pub timestamp_ms: i64,
    /// The key.
    pub key: Option<&'a Bytes>,
    /// The value.
    pub value: Option<&'a Bytes>,
    /// The headers, in their order.
    pub headers: &'a [RecordHeader],
}

impl<'a> Fields<'a> {
    /// The key or the value.
    pub fn part(self, part: Part) -> Option<&'a Bytes> {
        match part {
            Part::Key => self.key,
            Part::Value => self.value,
        }
    }
}

impl<'a> From<&'a RecordView> for Fields<'a> {
    fn from(RecordView { timestamp, key, value, headers, .. }: &'a RecordView) -> Self {
        Self { timestamp_ms: *timestamp, key: key.as_ref(), value: value.as_ref(), headers }
    }
}

impl<'a> From<&'a ConsumedRecord> for Fields<'a> {
    fn from(ConsumedRecord { timestamp_ms, key, value, headers, .. }: &'a ConsumedRecord) -> Self {
        Self { timestamp_ms: *timestamp_ms, key: key.as_ref(), value: value.as_ref(), headers }
    }
}
