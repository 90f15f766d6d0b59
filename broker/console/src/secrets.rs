//! Keeps the passwords of connectors out of the records that are shown to people.

use bytes::Bytes;
use odeon_records::RecordView;

const CONFIG_KEY: &[u8] = b"config/";
const HIDDEN: &[u8] = b"[hidden]";

/// Whether a record is a result of [`hide_secrets`], which must not be written to a topic.
pub(crate) fn is_hidden(record: &RecordView) -> bool {
    let key = record.key.as_deref().unwrap_or_default();
    key.starts_with(CONFIG_KEY) && record.value.as_deref() == Some(HIDDEN)
}

/// Replaces a record's value by `[hidden]` if it is a connector's configuration from Connect's control topic.
///
/// The record is recognized by its content, so a mirrored topic and a copied segment are covered too. The whole value
/// is hidden, because only the connector's plugin knows which of its keys are secret.
pub fn hide_secrets(record: &mut RecordView) {
    if let (Some(key), Some(value)) = (&record.key, &mut record.value)
        && key.starts_with(CONFIG_KEY)
        && memchr::memmem::find(value, b"\"offsets_topic\"").is_some()
    {
        *value = Bytes::from_static(HIDDEN);
    }
}
