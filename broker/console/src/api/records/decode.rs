//! Decodes keys and values with the schema registry, on a blocking thread.
//!
//! Each request has its own registry client, so a cached schema never reaches a user without the right to it. Data
//! that names a schema gets its JSON or the reason why it has none, and never fails the request.

use std::collections::HashMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use odeon_formats::client::{Part, RegistryClient, Resolved, SchemaId, unframe};
use odeon_gateway::response::brief;
use odeon_kernel::Blocking;
use odeon_kernel::clock::timeout;
use odeon_model::PartitionId;
use serde_json::{Value, json};

use super::render::data_json;
use super::scan::Found;
use crate::api::{Call, schemas};

const TIMEOUT: Duration = Duration::from_secs(3);
/// The most decoded text in one response.
const MAX_DECODED_BYTES: usize = 16 << 20;
/// The most failed lookups for keys, and for values. Binary numbers look like ids, and each miss costs a write.
const MAX_FAILED_LOOKUPS: usize = 10;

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
            let data = if part == Part::Key {
                &record.key
            } else {
                &record.value
            };
            let Some(data) = data else { continue };
            let framed =
                unframe(data.clone(), part, &record.headers).map_err(|error| error.to_string());
            if framed.is_ok() || part.find_header(&record.headers).is_some() {
                positions.push((index, part.to_string()));
                inputs.push((part, framed));
            }
        }
    }
    if inputs.is_empty() {
        return;
    }
    let mut decoder = Decoder {
        client: RegistryClient::new(call.gateway().registry.transport(schemas::rights(call))),
        topic: topic.to_owned(),
        lookups: HashMap::new(),
        in_subject: HashMap::new(),
        max_bytes,
        remaining_bytes: MAX_DECODED_BYTES,
    };
    let (sender, receiver) = mpsc::channel::<Result<Value, String>>();
    let decoders = Arc::clone(&call.api.decoders);
    let work = Box::pin(async move {
        let permit = decoders.acquire_owned().await;
        let decode_all = move || {
            for (part, framed) in inputs {
                let result = framed.and_then(|(id, payload)| decoder.decode(part, id, &payload));
                // The receiver is gone once the request has timed out or was cancelled.
                if sender.send(result).is_err() {
                    break;
                }
            }
            drop(permit);
        };
        Blocking::Pool.run(decode_all).await;
    });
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

struct Decoder {
    client: RegistryClient,
    topic: String,
    /// The ids that were looked up, each with its error if the lookup failed.
    lookups: HashMap<Part, HashMap<SchemaId, Option<String>>>,
    /// Whether the topic's subject has an id.
    in_subject: HashMap<(Part, SchemaId), bool>,
    /// The most text to return of one key or value.
    max_bytes: usize,
    remaining_bytes: usize,
}

impl Decoder {
    fn decode(&mut self, part: Part, id: SchemaId, payload: &[u8]) -> Result<Value, String> {
        let resolved = self.schema(part, id)?;
        // A 64-bit number above 16 million looks like a small id and three bytes of data.
        if matches!(id, SchemaId::Id(_))
            && payload.len() == 3
            && !self.is_in_subject(part, id, &resolved)?
        {
            return Err(format!(
                "the data may be a 64-bit number, because the topic's subject lacks schema {id}"
            ));
        }
        let text = resolved.schema.decode(payload);
        let text =
            text.map_err(|error| brief(format!("schema {id} cannot read the data: {error}")))?;
        let remaining = self
            .remaining_bytes
            .checked_sub(text.len().min(self.max_bytes));
        self.remaining_bytes = remaining.ok_or_else(|| {
            format!("the decoded records exceed {MAX_DECODED_BYTES} bytes; lower limit or truncate")
        })?;
        let mut decoded = data_json(text.as_bytes(), self.max_bytes);
        decoded["schema_id"] = id.to_string().into();
        decoded["format"] = json!(resolved.definition.format);
        Ok(decoded)
    }

    fn is_in_subject(
        &mut self,
        part: Part,
        id: SchemaId,
        resolved: &Resolved,
    ) -> Result<bool, String> {
        if let Some(known) = self.in_subject.get(&(part, id)) {
            return Ok(*known);
        }
        let subject = format!("{}-{part}", self.topic);
        let version = self.client.version_of(&subject, &resolved.definition);
        let version = version.map_err(|error| brief(error.to_string()))?;
        self.in_subject.insert((part, id), version.is_some());
        Ok(version.is_some())
    }

    fn schema(&mut self, part: Part, id: SchemaId) -> Result<Arc<Resolved>, String> {
        let lookups = self.lookups.entry(part).or_default();
        match lookups.get(&id) {
            Some(Some(error)) => return Err(error.clone()),
            None if lookups.values().flatten().count() >= MAX_FAILED_LOOKUPS => {
                return Err(format!(
                    "schema {id} was not looked up, because {MAX_FAILED_LOOKUPS} other lookups failed"
                ));
            }
            _ => {}
        }
        let result = self.client.schema(id, &format!("{}-{part}", self.topic));
        let result = result.map_err(|error| brief(error.to_string()));
        lookups.insert(id, result.as_ref().err().cloned());
        result
    }
}
