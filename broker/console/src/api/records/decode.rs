//! Decodes keys and values with the schema registry, on a blocking thread.
//!
//! Each request has its own registry client, so a cached schema never reaches a user without the right to it. Data
//! that names a schema gets its JSON or the reason why it has none, and never fails the request.

use std::sync::mpsc;
use std::time::Duration;

use bytes::Bytes;
use odeon_formats::client::{Part, RegistryError, SchemaId};
use odeon_kernel::clock::timeout;
use odeon_model::PartitionId;
use odeon_record_tools::schema::{Decoder, framed};
use serde_json::{Value, json};

use super::render::data_json;
use super::scan::Found;
use crate::api::{Call, registry};

const TIMEOUT: Duration = Duration::from_secs(3);
/// The most decoded text in one response.
const MAX_DECODED_BYTES: usize = 16 << 20;

/// Adds `decoded` or `decode_error` to the keys and values in `records`, which is the JSON of `taken`.
pub(super) async fn add_decoded(
    call: &Call,
    topic: &str,
    taken: &[(PartitionId, Found)],
    records: &mut [Value],
    max_bytes: usize,
) {
    let (mut positions, mut inputs) = (Vec::new(), Vec::new());
    for part in [Part::Value, Part::Key] {
        for (index, (_, Found { record, .. })) in taken.iter().enumerate() {
            if let Some(framed) = framed(record.into(), part) {
                positions.push((index, part.to_string()));
                inputs.push((part, framed));
            }
        }
    }
    if inputs.is_empty() {
        return;
    }
    let mut decoder = Decoder::new(registry::transport(call, TIMEOUT), topic);
    let mut remaining_bytes = MAX_DECODED_BYTES;
    let mut decode = move |part, framed: Result<(SchemaId, Bytes), RegistryError>| {
        let (id, payload) = framed.map_err(|error| error.to_string())?;
        let decoded = decoder.decode(part, id, &payload);
        let (text, format) = decoded.map_err(|error| error.to_string())?;
        let remaining = remaining_bytes.checked_sub(text.len().min(max_bytes));
        remaining_bytes = remaining.ok_or_else(|| {
            format!("the decoded records exceed {MAX_DECODED_BYTES} bytes; lower limit or truncate")
        })?;
        let mut decoded = data_json(text.as_bytes(), max_bytes);
        decoded["schema_id"] = id.to_string().into();
        decoded["format"] = json!(format);
        Ok(decoded)
    };
    let (sender, receiver) = mpsc::channel::<Result<Value, String>>();
    let work = Box::pin(registry::run(&call.api.decoders, move || {
        for (part, framed) in inputs {
            // The receiver is gone once the request has timed out or was cancelled.
            if sender.send(decode(part, framed)).is_err() {
                break;
            }
        }
    }));
    let _ = timeout(&*call.gateway().node.clock, TIMEOUT, work).await;
    let late =
        format!("decoding took over {TIMEOUT:?}: the registry is unavailable, or the node is busy");
    let results = receiver.try_iter().chain(std::iter::repeat(Err(late)));
    for ((index, part), result) in positions.into_iter().zip(results) {
        let data = &mut records[index][part];
        match result {
            Ok(decoded) => data["decoded"] = decoded,
            Err(reason) => data["decode_error"] = reason.into(),
        }
    }
}
