//! How a record names its schema, and how a topic names its subjects.

use std::fmt;
use std::str::FromStr;

use bytes::{Buf, Bytes};
use odeon_client::RecordHeader;

use crate::Error;

/// The key or the value of a record. `Display` writes `key` or `value`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl Part {
    /// The header that may name this part's schema instead of a prefix. If it is repeated, the last one applies.
    pub fn header(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }

    /// The value of [`Part::header`] among a record's headers.
    pub fn find_header(self, headers: &[RecordHeader]) -> Option<&[u8]> {
        let header = headers.iter().rfind(|header| header.key == self.header())?;
        header.value.as_deref()
    }
}

impl fmt::Display for Part {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(if *self == Self::Key { "key" } else { "value" })
    }
}

/// What identifies a record's schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SchemaId {
    /// An id, which is unique in a context.
    Id(i32),
    /// A hash of the schema.
    Guid(u128),
}

impl SchemaId {
    /// Removes the id from the start of a key, a value or a header, if it has one.
    pub fn take(bytes: &mut impl Buf) -> Option<Self> {
        match bytes.try_get_u8().ok()? {
            0 => bytes.try_get_i32().ok().filter(|id| *id >= 0).map(Self::Id),
            1 => bytes.try_get_u128().ok().map(Self::Guid),
            _ => None,
        }
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => write!(out, "{id}"),
            Self::Guid(guid) => {
                let hex = format!("{guid:032x}");
                out.write_str(
                    &[0..8, 8..12, 12..16, 16..20, 20..32].map(|group| &hex[group]).join("-"),
                )
            }
        }
    }
}

/// The bytes that precede the payload of a record with this schema id.
pub fn prefix(id: i32) -> [u8; 5] {
    let [a, b, c, d] = id.to_be_bytes();
    [0, a, b, c, d]
}

/// Splits a key or value into its schema id and the payload that [`Schema::decode`](crate::Schema::decode) takes.
///
/// # Errors
/// If the record names no schema.
pub fn unframe(
    mut bytes: Bytes,
    part: Part,
    headers: &[RecordHeader],
) -> Result<(SchemaId, Bytes), Error> {
    let Some(mut header) = part.find_header(headers) else {
        let problem = "unknown magic byte: the data does not start with a schema id, so it is in another format";
        return Ok((SchemaId::take(&mut bytes).ok_or_else(|| Error::new(problem))?, bytes));
    };
    let id = SchemaId::take(&mut header)
        .ok_or_else(|| Error::new("the schema id header is malformed"))?;
    // The rest of the header is Protobuf's message indexes.
    Ok((id, if header.is_empty() { bytes } else { [header, &bytes].concat().into() }))
}

/// How a schema's subject is named. It parses from the name of Confluent's class, with or without the package.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`: `TopicNameStrategy`.
    #[default]
    Topic,
    /// The schema's full name: `RecordNameStrategy`.
    Record,
    /// `TOPIC-NAME`: `TopicRecordNameStrategy`.
    TopicRecord,
}

impl SubjectStrategy {
    /// The subject of a schema whose [`Schema::name`](crate::Schema::name) is `name`.
    ///
    /// # Errors
    /// If the strategy needs a name, and the schema has none.
    pub fn subject(self, topic: &str, part: Part, name: Option<&str>) -> Result<String, Error> {
        match (self, name) {
            (Self::Topic, _) => Ok(format!("{topic}-{part}")),
            (Self::Record, Some(name)) => Ok(name.to_owned()),
            (Self::TopicRecord, Some(name)) => Ok(format!("{topic}-{name}")),
            (_, None) => Err(Error(format!(
                "{self:?}NameStrategy needs a named record as the {part}'s schema"
            ))),
        }
    }
}

impl FromStr for SubjectStrategy {
    type Err = Error;

    fn from_str(class: &str) -> Result<Self, Error> {
        match class.trim().trim_start_matches("io.confluent.kafka.serializers.subject.") {
            "TopicNameStrategy" => Ok(Self::Topic),
            "RecordNameStrategy" => Ok(Self::Record),
            "TopicRecordNameStrategy" => Ok(Self::TopicRecord),
            _ => Err(Error::new(
                "expected TopicNameStrategy, RecordNameStrategy or TopicRecordNameStrategy",
            )),
        }
    }
}
