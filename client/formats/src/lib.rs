//! Avro, Protobuf and JSON Schema, as a schema registry and its clients need them.
//!
//! [`Schema`] parses, prints and compares schemas of any format, and converts their records to and from JSON. It does
//! no I/O: a reference never opens a file or a URL.

pub mod avro;
pub mod client;
pub mod json;
pub mod ordered;
pub mod protobuf;

/// The most levels that a schema or a record may nest.
pub const MAX_DEPTH: usize = 100;

/// The most steps that one compatibility check may take.
pub const MAX_STEPS: usize = 1_000_000;

/// The most values that a record may expand to.
pub fn max_values(record: &[u8]) -> usize {
    (10_000 + 32 * record.len()).min(1_000_000 + record.len())
}

/// Why a schema or a record is invalid, or exceeds a limit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Error {
    /// An error with this message.
    pub fn new(message: impl ToString) -> Self {
        Self(message.to_string())
    }
}

/// A schema language. It is serialized as the registry's `schemaType`.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize,
)]
#[serde(rename_all = "UPPERCASE")]
pub enum Format {
    /// Apache Avro, which a missing `schemaType` means.
    #[default]
    Avro,
    /// Protocol Buffers, as `.proto` text or as a file descriptor in Base64.
    Protobuf,
    /// JSON Schema, drafts 4 to 2020-12.
    Json,
}

/// A schema that another one refers to.
#[derive(Clone, Copy, Debug)]
pub struct Import<'a> {
    /// The name of the reference: an Avro type, a `.proto` path or the URL in a `$ref`.
    pub name: &'a str,
    /// The schema's text.
    pub text: &'a str,
}

/// A parsed schema with its references resolved.
#[derive(Debug)]
pub enum Schema {
    /// An Avro schema.
    Avro(avro::Schema),
    /// A Protobuf file.
    Protobuf(protobuf::Schema),
    /// A JSON Schema.
    Json(json::Schema),
}

/// Evaluates an expression for the schema of whichever format.
macro_rules! any_format {
    ($value:expr, $schema:ident => $body:expr) => {
        match $value {
            Schema::Avro($schema) => $body,
            Schema::Protobuf($schema) => $body,
            Schema::Json($schema) => $body,
        }
    };
}

impl Schema {
    /// Parses a schema. `imports` has its direct and indirect references, each once and after its own references.
    ///
    /// `strict` adds the checks for new schemas, such as Avro's names and defaults, which stored schemas may fail.
    ///
    /// # Errors
    /// If the schema is invalid or exceeds a limit.
    pub fn parse(
        format: Format,
        text: &str,
        imports: &[Import<'_>],
        strict: bool,
    ) -> Result<Self, Error> {
        let text = text.trim_start_matches('\u{feff}');
        Ok(match format {
            Format::Avro => Self::Avro(avro::Schema::parse(text, imports, strict)?),
            Format::Protobuf => Self::Protobuf(protobuf::Schema::parse(text, imports, strict)?),
            Format::Json => Self::Json(json::Schema::parse(text, imports, strict)?),
        })
    }

    /// The text that a registry stores, which does not depend on spacing or comments.
    pub fn text(&self) -> String {
        any_format!(self, schema => schema.text())
    }

    /// The text that a registry stores under `normalize=true`.
    pub fn normalized(&self) -> String {
        any_format!(self, schema => schema.normalized())
    }

    /// A text that is equal for two schemas if a subject treats them as the same version.
    pub fn identity(&self) -> String {
        any_format!(self, schema => schema.identity())
    }

    /// The file descriptor of a Protobuf schema in Base64, for `format=serialized`.
    pub fn serialized(&self) -> Option<String> {
        match self {
            Self::Protobuf(schema) => Some(schema.serialized()),
            _ => None,
        }
    }

    /// The name that the record name strategies use: that of the Avro type or first message, or the `title`.
    pub fn name(&self) -> Option<String> {
        any_format!(self, schema => schema.name())
    }

    /// Why this schema cannot read records written with `writer`. Each entry names a field; none means compatible.
    ///
    /// # Errors
    /// If the check exceeds [`MAX_STEPS`] or [`MAX_DEPTH`].
    pub fn incompatibilities(&self, writer: &Self) -> Result<Vec<String>, Error> {
        match (self, writer) {
            (Self::Avro(reader), Self::Avro(writer)) => reader.incompatibilities(writer),
            (Self::Protobuf(reader), Self::Protobuf(writer)) => reader.incompatibilities(writer),
            (Self::Json(reader), Self::Json(writer)) => reader.incompatibilities(writer),
            _ => Ok(vec!["the schemas have different formats".to_owned()]),
        }
    }

    /// Converts the bytes that follow a record's schema id to JSON.
    ///
    /// # Errors
    /// If the bytes do not match the schema or exceed a limit.
    pub fn decode(&self, payload: &[u8]) -> Result<String, Error> {
        any_format!(self, schema => schema.decode(payload))
    }

    /// Converts JSON to the bytes that follow a record's schema id.
    ///
    /// # Errors
    /// If the JSON does not match the schema.
    pub fn encode(&self, json: &str) -> Result<Vec<u8>, Error> {
        any_format!(self, schema => schema.encode(json))
    }
}

/// Each line has a format, the backward and forward verdicts of Confluent's registry 8.3.1, and two schemas.
#[test]
fn protobuf_and_json_verdicts_equal_confluents() {
    for line in include_str!("../fixtures/verdicts.tsv").lines() {
        let columns: Vec<_> = line.split('\t').collect();
        let format = serde_json::from_value(columns[0].into()).unwrap();
        let [old, new] = [3, 4].map(|at| Schema::parse(format, columns[at], &[], true).unwrap());
        for (reader, writer, expected) in
            [(&new, &old, columns[1]), (&old, &new, columns[2]), (&new, &new, "true")]
        {
            let problems = reader.incompatibilities(writer).unwrap();
            assert_eq!(problems.is_empty().to_string(), expected, "{line}: {problems:?}");
        }
    }
}
