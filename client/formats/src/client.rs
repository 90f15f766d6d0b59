//! A blocking client of a schema registry with Confluent's REST API, and the framing of records.
//!
//! Only an error that the registry itself gives about a schema, a subject or an id is
//! [`RegistryError::Rejected`]. Every other failure is [`RegistryError::Unavailable`], so that no caller discards a
//! good record during an outage. Errors are never cached.

mod framing;
mod http;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::fmt::Debug;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{Error, Format, Import, MAX_DEPTH, Schema};

pub use framing::{Part, SchemaId, SubjectStrategy, prefix, unframe};
pub use http::{Http, Login};

/// The most schemas that one schema may refer to, directly or indirectly.
const MAX_REFERENCES: usize = 1000;
/// The most text that a schema and its references may have.
const MAX_SCHEMA_BYTES: usize = 16 << 20;
/// The memory of parsed schemas at which a cache starts again empty.
const MAX_CACHE_BYTES: usize = 64 << 20;

/// Carries requests to a registry: over [`Http`], or within the process.
pub trait Transport: Debug + Send + Sync {
    /// Returns the response's status and body, and blocks for a bounded time. `path` starts with a slash, is
    /// percent-encoded and includes the query.
    ///
    /// # Errors
    /// Why there is no response. The text contains no secret.
    fn request(&self, method: &str, path: &str, body: &[u8]) -> Result<(u16, Vec<u8>), String>;
}

/// Why a record could not be read or written with a registry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegistryError {
    /// The registry is unreachable, overloaded or read-only, or denies access. Retry: the record is not at fault.
    #[error("{0}")]
    Unavailable(String),
    /// The record is malformed, or its schema is unknown, invalid or incompatible.
    #[error("{0}")]
    Rejected(String),
}

impl From<Error> for RegistryError {
    fn from(error: Error) -> Self {
        Self::Rejected(error.0)
    }
}

/// A schema as a registry receives and returns it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Definition {
    /// The schema's language.
    #[serde(rename = "schemaType", default, deserialize_with = "null_as_default")]
    pub format: Format,
    /// The schema's text.
    #[serde(rename = "schema")]
    pub text: String,
    /// The schemas that it refers to directly.
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    /// Lists of rules, such as field encryption, by their kind.
    #[serde(rename = "ruleSet", skip_serializing)]
    rules: Option<HashMap<String, serde_json::Value>>,
}

impl Definition {
    /// A schema without references.
    pub fn new(format: Format, text: impl Into<String>) -> Self {
        Self { format, text: text.into(), references: Vec::new(), rules: None }
    }
}

/// A reference from one schema to another.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reference {
    /// An Avro type, a `.proto` path or the URL in a `$ref`.
    pub name: String,
    /// The subject of the other schema.
    pub subject: String,
    /// Its version in the subject.
    pub version: i32,
}

/// One version of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub struct Version {
    /// The schema's id.
    pub id: i32,
    /// The version's number.
    pub version: i32,
}

/// A schema that was parsed with its references.
#[derive(Debug)]
#[non_exhaustive]
pub struct Resolved {
    /// The schema as the registry has it.
    pub definition: Definition,
    /// The parsed schema. It is for records, and may not print all options of a Protobuf file.
    pub schema: Schema,
    /// An estimate of its memory, for bounding a cache.
    pub memory_bytes: usize,
}

/// A registry client. It caches the schemas of ids, so share it only among callers that have the same rights.
///
/// Every method that can fail with a [`RegistryError`] may block on the transport.
#[derive(Debug)]
pub struct RegistryClient {
    transport: Arc<dyn Transport>,
    cache: Mutex<Cache>,
}

/// Schemas by subject, because an id names different schemas in different contexts.
#[derive(Debug, Default)]
struct Cache {
    subjects: HashMap<String, HashMap<SchemaId, Arc<Resolved>>>,
    bytes: usize,
}

/// The names and texts of references, each after its own references.
#[derive(Default)]
struct Imports {
    texts: Vec<(String, String)>,
    seen: HashSet<String>,
    bytes: usize,
}

impl RegistryClient {
    /// Creates a client. This sends no request.
    pub fn new(transport: Arc<dyn Transport>) -> Self {
        Self { transport, cache: Mutex::default() }
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the result of [`RegistryClient::schema`] if that needs no request. It does not block.
    pub fn cached(&self, id: SchemaId, subject: &str) -> Option<Arc<Resolved>> {
        self.cache().subjects.get(subject)?.get(&id).cloned()
    }

    /// Like [`RegistryClient::schema`], but rejects a schema that has rules, because no writer applies them.
    pub fn schema_for_writing(
        &self,
        id: i32,
        subject: &str,
    ) -> Result<Arc<Resolved>, RegistryError> {
        let resolved = self.schema(SchemaId::Id(id), subject)?;
        let mut lists = resolved.definition.rules.iter().flat_map(HashMap::values);
        if lists.any(|list| list.get(0).is_some()) {
            return Err(RegistryError::Rejected(format!(
                "schema {id} has rules, such as field encryption, which Odeon cannot apply"
            )));
        }
        Ok(resolved)
    }

    /// Returns the schema of an id. `subject` selects the context; it may be empty, and need not contain the schema.
    pub fn schema(&self, id: SchemaId, subject: &str) -> Result<Arc<Resolved>, RegistryError> {
        if let Some(known) = self.cached(id, subject) {
            return Ok(known);
        }
        let get = |path: String| self.request("GET", &path, &[]);
        let definition = match id {
            SchemaId::Guid(_) => get(format!("/schemas/guids/{id}")),
            SchemaId::Id(_) if subject.is_empty() => get(format!("/schemas/ids/{id}")),
            SchemaId::Id(_) => {
                match get(format!("/schemas/ids/{id}?subject={}", escape(subject))) {
                    // Some registries search only the subject, but records may have been copied from another topic.
                    Err(RegistryError::Rejected(_)) if context(subject).is_empty() => {
                        get(format!("/schemas/ids/{id}"))
                    }
                    result => result,
                }
            }
        }?;
        let unusable =
            |error| RegistryError::Unavailable(format!("schema {id} cannot be loaded: {error}"));
        let resolved = Arc::new(self.resolve(definition, subject).map_err(unusable)?);
        let mut cache = self.cache();
        if cache.bytes >= MAX_CACHE_BYTES {
            *cache = Cache::default();
        }
        cache.bytes += subject.len() + resolved.memory_bytes;
        cache.subjects.entry(subject.to_owned()).or_default().insert(id, Arc::clone(&resolved));
        Ok(resolved)
    }

    /// Fetches a schema's references from the context of `subject`, and parses it.
    pub fn resolve(
        &self,
        definition: Definition,
        subject: &str,
    ) -> Result<Resolved, RegistryError> {
        let mut imports = Imports::default();
        self.import(&definition, subject, 0, &mut imports)?;
        let texts: Vec<_> =
            imports.texts.iter().map(|(name, text)| Import { name, text }).collect();
        let mut schema = Schema::parse(definition.format, &definition.text, &texts, false)?;
        let parsed_bytes = match &mut schema {
            Schema::Protobuf(schema) => schema.shrink(),
            _ => 1024 + 16 * imports.bytes,
        };
        Ok(Resolved { definition, schema, memory_bytes: parsed_bytes + imports.bytes })
    }

    fn import(
        &self,
        of: &Definition,
        parent: &str,
        depth: usize,
        imports: &mut Imports,
    ) -> Result<(), RegistryError> {
        imports.bytes += of.text.len();
        if depth > MAX_DEPTH
            || imports.seen.len() > MAX_REFERENCES
            || imports.bytes > MAX_SCHEMA_BYTES
        {
            return Err(RegistryError::Rejected(format!(
                "the schema exceeds {MAX_REFERENCES} references, {MAX_DEPTH} levels of them or {MAX_SCHEMA_BYTES} bytes"
            )));
        }
        for Reference { name, subject, version } in &of.references {
            if imports.seen.insert(name.clone()) {
                let inherited = if context(subject).is_empty() { context(parent) } else { "" };
                let subject = format!("{inherited}{subject}");
                let path =
                    format!("/subjects/{}/versions/{version}?deleted=true", escape(&subject));
                let found: Definition = self.request("GET", &path, &[])?;
                self.import(&found, &subject, depth + 1, imports)?;
                imports.texts.push((name.clone(), found.text));
            }
        }
        Ok(())
    }

    /// Registers a schema unless the subject has it, and returns its id. The caller caches the result.
    pub fn register(
        &self,
        subject: &str,
        schema: &Definition,
        normalize: bool,
    ) -> Result<i32, RegistryError> {
        #[derive(Deserialize)]
        struct Registered {
            id: i32,
        }
        let path = format!("/subjects/{}/versions?normalize={normalize}", escape(subject));
        self.post(&path, schema).map(|Registered { id }| id)
    }

    /// Finds a schema among the live versions of a subject. The caller caches the result.
    pub fn lookup(
        &self,
        subject: &str,
        schema: &Definition,
        normalize: bool,
    ) -> Result<Version, RegistryError> {
        self.post(&format!("/subjects/{}?normalize={normalize}", escape(subject)), schema)
    }

    /// Returns the number that a schema has in a subject, even after a soft delete, or `None` if it has none.
    pub fn version_of(
        &self,
        subject: &str,
        schema: &Definition,
    ) -> Result<Option<i32>, RegistryError> {
        match self.post(&format!("/subjects/{}?deleted=true", escape(subject)), schema) {
            Ok(Version { version, .. }) => Ok(Some(version)),
            Err(RegistryError::Rejected(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the latest version of a subject.
    pub fn latest(&self, subject: &str) -> Result<Version, RegistryError> {
        self.request("GET", &format!("/subjects/{}/versions/latest", escape(subject)), &[])
    }

    fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        schema: &Definition,
    ) -> Result<T, RegistryError> {
        self.request("POST", path, &serde_json::to_vec(schema).map_err(Error::new)?)
    }

    /// Sends any request, and parses the response. Use [`escape`] for a subject in `path`.
    pub fn request<T: DeserializeOwned>(
        &self,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> Result<T, RegistryError> {
        #[derive(Default, Deserialize)]
        struct Problem {
            error_code: u32,
            message: String,
        }
        let failed = |reason: String| {
            let reason = format!("{reason:.2000}").replace(char::is_control, " ");
            format!("the schema registry request {method} {path} failed: {reason}")
        };
        let unavailable = |reason| RegistryError::Unavailable(failed(reason));
        let (status, body) = self.transport.request(method, path, body).map_err(unavailable)?;
        if (200..300).contains(&status) {
            return serde_json::from_slice(&body)
                .map_err(|error| unavailable(format!("invalid response: {error}")));
        }
        let Problem { error_code, message } = serde_json::from_slice(&body).unwrap_or_default();
        let reason = format!("status {status} {message}").trim_end().to_owned();
        // A plain 404 comes from a proxy or a wrong URL, and 42205 from a registry in read-only or import mode.
        Err(match (status, error_code) {
            (404, 40401..=40499) | (409, 409 | 40901) | (422, 42201..=42204 | 42206..=42299) => {
                RegistryError::Rejected(failed(reason))
            }
            _ => unavailable(reason),
        })
    }
}

/// Percent-encodes a subject for a path or a query.
pub fn escape(subject: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(subject, ESCAPED).to_string()
}

/// The `:.context:` at the start of a subject, or an empty string.
fn context(subject: &str) -> &str {
    let length = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    &subject[..length.map_or(0, |length| length + ":.:".len())]
}

fn null_as_default<'de, D: serde::Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}
