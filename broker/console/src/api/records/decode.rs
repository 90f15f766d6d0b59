//! Decodes keys and values with the schema registry, on a blocking thread.
//!
//! Each request has its own registry client, so a cached schema never reaches a user without the right to it. Data
//! that names a schema gets its JSON or the reason why it has none, and never fails the request.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use bytes::Bytes;
use odeon_formats::Format;
use odeon_formats::client::{
    Part, RegistryClient, RegistryError, Resolved, SchemaId, Transport, unframe,
};
use odeon_gateway::GatewayState;
use odeon_gateway::response::brief;
use odeon_kernel::clock::timeout;
use odeon_kernel::{Blocking, locks};
use odeon_model::PartitionId;
use odeon_records::RecordView;
use odeon_registry::{Request, Rights};
use serde_json::{Value, json};

use super::render::data_json;
use super::scan::Found;
use crate::api::{Call, schemas};

const TIMEOUT: Duration = Duration::from_secs(3);
/// The most decoded text in one response.
const MAX_DECODED_BYTES: usize = 16 << 20;
/// The most failed lookups for keys, and for values. Binary numbers look like ids, and each miss costs a write.
const MAX_FAILED_LOOKUPS: usize = 10;

/// Splits a key or value into its schema id and its payload. Returns `None` if it names no schema.
pub(super) fn framed(
    record: &RecordView,
    part: Part,
) -> Option<Result<(SchemaId, Bytes), RegistryError>> {
    let data = match part {
        Part::Key => record.key.as_ref()?,
        Part::Value => record.value.as_ref()?,
    };
    let names_schema =
        part.find_header(&record.headers).is_some() || SchemaId::take(&mut &data[..]).is_some();
    names_schema.then(|| Ok(unframe(data.clone(), part, &record.headers)?))
}

/// Runs work that uses a [`Decoder`]. Once started, it runs and counts to its end, even if the caller is dropped.
pub(super) async fn run<T: Send + 'static>(
    call: &Call,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let permit = Arc::clone(&call.api.decoders).acquire_owned().await;
    let work = move || {
        let _permit = permit;
        work()
    };
    Blocking::Pool.run(work).await
}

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
            if let Some(framed) = framed(record, part) {
                positions.push((index, part.to_string()));
                inputs.push((part, framed));
            }
        }
    }
    if inputs.is_empty() {
        return;
    }
    let (mut decoder, mut remaining_bytes) = (Decoder::of(call, topic, TIMEOUT), MAX_DECODED_BYTES);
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
    let work = Box::pin(run(call, move || {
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

/// The node's registry with a user's rights, and with one time limit for all requests.
#[derive(Debug)]
struct TimedRegistry {
    gateway: Arc<GatewayState>,
    rights: Arc<dyn Rights>,
    remaining: Mutex<Duration>,
}

impl Transport for TimedRegistry {
    fn request(&self, method: &str, path: &str, body: &[u8]) -> Result<(u16, Vec<u8>), String> {
        const LATE: &str = "the registry did not respond in time";
        let (clock, limit) = (&self.gateway.node.clock, *locks::lock(&self.remaining));
        if limit.is_zero() {
            return Err(LATE.to_owned());
        }
        let (gateway, rights) = (self.gateway.clone(), self.rights.clone());
        let (request, started) = (Request::new(method, path, body), clock.monotonic());
        let (sender, receiver) = mpsc::channel();
        odeon_kernel::spawn(async move {
            let _ = sender.send(Box::pin(gateway.registry.request(request, rights)).await);
        });
        let response = receiver.recv_timeout(limit);
        let elapsed = clock.monotonic().saturating_sub(started);
        *locks::lock(&self.remaining) = limit.saturating_sub(elapsed);
        let response = response.map_err(|_| LATE)?;
        Ok((response.status, response.body.into_bytes()))
    }
}

#[derive(Debug)]
pub(super) struct Decoder {
    client: RegistryClient,
    topic: String,
    /// The errors of the lookups that failed.
    failures: HashMap<Part, HashMap<SchemaId, RegistryError>>,
    /// Whether the topic's subject has an id.
    in_subject: HashMap<(Part, SchemaId), Result<bool, RegistryError>>,
}

impl Decoder {
    pub(super) fn new(registry: Arc<dyn Transport>, topic: &str) -> Self {
        Self {
            client: RegistryClient::new(registry),
            topic: topic.to_owned(),
            failures: HashMap::new(),
            in_subject: HashMap::new(),
        }
    }

    /// A decoder with the caller's rights, which waits for the registry for at most `limit` in all.
    pub(super) fn of(call: &Call, topic: &str, limit: Duration) -> Self {
        let registry = TimedRegistry {
            gateway: call.api.access.gateway().clone(),
            rights: schemas::rights(call),
            remaining: Mutex::new(limit),
        };
        Self::new(Arc::new(registry), topic)
    }

    /// Returns the JSON of a payload, and the format of its schema.
    pub(super) fn decode(
        &mut self,
        part: Part,
        id: SchemaId,
        payload: &[u8],
    ) -> Result<(String, Format), RegistryError> {
        let subject = format!("{}-{part}", self.topic);
        let Some(resolved) = self.schema(part, id, &subject)? else {
            let reason = format!(
                "schema {id} was not looked up, because {MAX_FAILED_LOOKUPS} other lookups failed"
            );
            // Keys and numbers often only look like ids, but any other value may well be decodable.
            return Err(if part == Part::Key || may_be_number(id, payload) {
                RegistryError::Rejected(reason)
            } else {
                RegistryError::Unavailable(reason)
            });
        };
        if may_be_number(id, payload) {
            let is_in_subject = self.in_subject.entry((part, id)).or_insert_with(|| {
                let version = self.client.version_of(&subject, &resolved.definition);
                Ok(version.map_err(shortened)?.is_some())
            });
            if !is_in_subject.clone()? {
                return Err(RegistryError::Rejected(format!(
                    "the data may be a 64-bit number, because the topic's subject lacks schema {id}"
                )));
            }
        }
        let text = resolved.schema.decode(payload).map_err(|error| {
            RegistryError::Rejected(brief(format!("schema {id} cannot read the data: {error}")))
        })?;
        Ok((text, resolved.definition.format))
    }

    /// Returns `None` if too many lookups have failed.
    fn schema(
        &mut self,
        part: Part,
        id: SchemaId,
        subject: &str,
    ) -> Result<Option<Arc<Resolved>>, RegistryError> {
        if let Some(known) = self.client.cached(id, subject) {
            return Ok(Some(known));
        }
        let failures = self.failures.entry(part).or_default();
        if let Some(error) = failures.get(&id) {
            return Err(error.clone());
        } else if failures.len() >= MAX_FAILED_LOOKUPS {
            return Ok(None);
        }
        let result = self.client.schema(id, subject).map(Some).map_err(shortened);
        result.inspect_err(|error| drop(failures.insert(id, error.clone())))
    }
}

/// Whether the data may be a 64-bit number, which looks like a small id and three bytes of payload.
pub(super) fn may_be_number(id: SchemaId, payload: &[u8]) -> bool {
    matches!(id, SchemaId::Id(_)) && payload.len() == 3
}

fn shortened(error: RegistryError) -> RegistryError {
    match error {
        RegistryError::Unavailable(reason) => RegistryError::Unavailable(brief(reason)),
        RegistryError::Rejected(reason) => RegistryError::Rejected(brief(reason)),
    }
}
