//! Converts keys and values between JSON and the formats of their schemas. Looking up a schema blocks.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use odeon_client::Record;
use odeon_formats::client::{
    Part, RegistryClient, RegistryError, Resolved, SchemaId, Transport, prefix, unframe,
};
use odeon_formats::{Error, Format};

use crate::Fields;

/// The most failed lookups for keys, and for values. Binary numbers look like ids, and each miss costs a write.
const MAX_FAILED_LOOKUPS: usize = 10;
/// The longest reason for a failure. A response may have one for each record.
const MAX_REASON_BYTES: usize = 1024;

pub(crate) fn names_schema(record: Fields<'_>, part: Part) -> bool {
    record.part(part).is_some_and(|data| {
        SchemaId::take(&mut &data[..]).is_some() || part.find_header(record.headers).is_some()
    })
}

/// Splits a key or value into its schema id and its payload. Returns `None` if it names no schema.
pub fn framed(record: Fields<'_>, part: Part) -> Option<Result<(SchemaId, Bytes), RegistryError>> {
    let data = record.part(part)?;
    names_schema(record, part).then(|| Ok(unframe(data.clone(), part, record.headers)?))
}

/// Decodes the records of one topic. It caches schemas, so it must serve only one user.
#[derive(Debug)]
pub struct Decoder {
    client: RegistryClient,
    /// The subjects of the keys and of the values.
    subjects: [Arc<str>; 2],
    /// The errors of the lookups that failed.
    failures: HashMap<Part, HashMap<SchemaId, RegistryError>>,
    /// Whether the topic's subject has an id.
    in_subject: HashMap<(Part, SchemaId), Result<bool, RegistryError>>,
}

impl Decoder {
    /// Creates a decoder. This sends no request.
    pub fn new(registry: Arc<dyn Transport>, topic: &str) -> Self {
        Self {
            client: RegistryClient::new(registry),
            subjects: [Part::Key, Part::Value].map(|part| format!("{topic}-{part}").into()),
            failures: HashMap::new(),
            in_subject: HashMap::new(),
        }
    }

    /// Returns the JSON of a part, or `None` if it names no schema or is probably a number.
    pub fn for_search(
        &mut self,
        record: Fields<'_>,
        part: Part,
    ) -> Option<Result<String, RegistryError>> {
        let framed = framed(record, part)?;
        let is_number = matches!(&framed, Ok((id, payload)) if may_be_number(*id, payload));
        match framed.and_then(|(id, payload)| self.decode(part, id, &payload)) {
            Err(RegistryError::Rejected(_)) if is_number => None,
            decoded => Some(decoded.map(|(json, _)| json)),
        }
    }

    /// Returns the JSON of a part that the user has declared to have a schema, or `None` if it is null.
    ///
    /// # Errors
    /// If the part names no schema or does not match it, or the registry does not return the schema.
    pub fn declared(
        &self,
        record: Fields<'_>,
        part: Part,
    ) -> Result<Option<String>, RegistryError> {
        let Some(data) = record.part(part) else { return Ok(None) };
        let (id, payload) = unframe(data.clone(), part, record.headers)?;
        Ok(Some(self.client.schema(id, &self.subject(part))?.schema.decode(&payload)?))
    }

    /// Whether [`Decoder::declared`] may send a request.
    pub fn declared_may_block(&self, record: Fields<'_>, part: Part) -> bool {
        matches!(framed(record, part), Some(Ok((id, _))) if self.client.cached(id, &self.subject(part)).is_none())
    }

    /// Whether [`Decoder::for_search`] may send a request.
    pub fn search_may_block(&self, record: Fields<'_>, part: Part) -> bool {
        let Some(Ok((id, payload))) = framed(record, part) else { return false };
        if self.client.cached(id, &self.subject(part)).is_some() {
            return may_be_number(id, &payload) && !self.in_subject.contains_key(&(part, id));
        }
        let failures = self.failures.get(&part);
        failures.is_none_or(|failures| {
            failures.len() < MAX_FAILED_LOOKUPS && !failures.contains_key(&id)
        })
    }

    fn subject(&self, part: Part) -> Arc<str> {
        Arc::clone(&self.subjects[usize::from(part == Part::Value)])
    }

    /// Returns the JSON of a payload, and the format of its schema.
    ///
    /// # Errors
    /// If the payload does not match the schema or is probably a number, or the schema is not found.
    pub fn decode(
        &mut self,
        part: Part,
        id: SchemaId,
        payload: &[u8],
    ) -> Result<(String, Format), RegistryError> {
        let subject = self.subject(part);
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
fn may_be_number(id: SchemaId, payload: &[u8]) -> bool {
    matches!(id, SchemaId::Id(_)) && payload.len() == 3
}

fn shortened(error: RegistryError) -> RegistryError {
    match error {
        RegistryError::Unavailable(reason) => RegistryError::Unavailable(brief(reason)),
        RegistryError::Rejected(reason) => RegistryError::Rejected(brief(reason)),
    }
}

fn brief(mut reason: String) -> String {
    if reason.len() > MAX_REASON_BYTES {
        reason.truncate(reason.floor_char_boundary(MAX_REASON_BYTES));
        reason.push_str("...");
    }
    reason
}

/// Encodes keys or values with one schema.
#[derive(Debug)]
pub struct Encoder {
    part: Part,
    id: i32,
    resolved: Arc<Resolved>,
}

impl Encoder {
    /// An encoder with the latest schema of a subject.
    ///
    /// # Errors
    /// If the registry does not return the schema, or the schema has rules.
    pub fn latest(
        client: &RegistryClient,
        part: Part,
        subject: &str,
    ) -> Result<Self, RegistryError> {
        Self::with_id(client, part, subject, client.latest(subject)?.id)
    }

    /// An encoder with the schema of an id.
    ///
    /// # Errors
    /// As for [`Encoder::latest`].
    pub fn with_id(
        client: &RegistryClient,
        part: Part,
        subject: &str,
        id: i32,
    ) -> Result<Self, RegistryError> {
        Ok(Self { part, id, resolved: client.schema_for_writing(id, subject)? })
    }

    /// The part that it encodes.
    pub fn part(&self) -> Part {
        self.part
    }

    /// The schema's id.
    pub fn id(&self) -> i32 {
        self.id
    }

    /// The schema's format. Data is not validated against a JSON Schema.
    pub fn format(&self) -> Format {
        self.resolved.definition.format
    }

    /// Replaces the part's JSON with the schema's id and the encoded data. Null stays null.
    ///
    /// # Errors
    /// If the JSON does not match the schema, or a header names a schema.
    pub fn encode(&self, record: &mut Record) -> Result<(), String> {
        let Self { part, id, resolved } = self;
        let field = match part {
            Part::Key => &mut record.key,
            Part::Value => &mut record.value,
        };
        let Some(bytes) = field else { return Ok(()) };
        if part.find_header(&record.headers).is_some() {
            return Err(format!(
                "the header {} would override the encoded schema id",
                part.header()
            ));
        }
        let payload = str::from_utf8(&bytes[..])
            .map_err(Error::new)
            .and_then(|json| resolved.schema.encode(json))
            .map_err(|error| format!("the {part} does not match schema {id}: {error}"))?;
        *bytes = Bytes::from([prefix(*id).as_slice(), payload.as_slice()].concat());
        Ok(())
    }
}
