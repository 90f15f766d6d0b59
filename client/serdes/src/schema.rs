//! The schema of a Rust type, and the conversion of its values to and from the bytes after a schema id. No I/O.

use odeon_formats::client::{Definition, Part, Reference, SubjectStrategy};
use odeon_formats::protobuf::reflect::prost::Message;
use odeon_formats::{Error, Format, Schema as Parsed, protobuf};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::avro;

/// Appends a value, given its own schema.
type Encode<T> = fn(&Parsed, &T, &mut Vec<u8>) -> Result<(), Error>;
/// Reads a value, given its own schema and the writer's.
type Decode<T> = fn(&Parsed, &Parsed, &[u8]) -> Result<T, Error>;

/// The text of the schema that describes `T`, and how it is registered.
#[derive(Debug)]
#[must_use = "pass it to `Registry::reader` or `Registry::writer`"]
pub struct Schema<T> {
    pub(crate) definition: Definition,
    /// The full name of a Protobuf message.
    pub(crate) message: Option<String>,
    pub(crate) part: Part,
    pub(crate) strategy: SubjectStrategy,
    pub(crate) auto_register: bool,
    pub(crate) encode: Encode<T>,
    decode: Decode<T>,
}

fn as_avro(schema: &Parsed) -> Result<&odeon_formats::avro::Schema, Error> {
    match schema {
        Parsed::Avro(schema) => Ok(schema),
        _ => Err(Error::new("the schema is not Avro")),
    }
}

impl<T: Serialize + DeserializeOwned> Schema<T> {
    /// An Avro schema. Records of other versions are resolved to it.
    pub fn avro(text: &str) -> Self {
        Self::new(
            Format::Avro,
            text,
            |own, value, out| avro::encode(as_avro(own)?, value, out),
            |own, writer, bytes| avro::decode(as_avro(own)?, as_avro(writer)?, bytes),
        )
    }

    /// A JSON Schema. Values are not validated against it. `Some(f64::NAN)` is written as null.
    pub fn json(text: &str) -> Self {
        Self::new(
            Format::Json,
            text,
            |_, value, out| {
                let start = out.len();
                serde_json::to_writer(&mut *out, value).map_err(Error::new)?;
                // NaN and infinity are written as null, which a float cannot read.
                serde_json::from_slice::<T>(&out[start..]).map(drop).map_err(Error::new)
            },
            |_, _, bytes| serde_json::from_slice(bytes).map_err(Error::new),
        )
    }
}

impl<T: Message + Default> Schema<T> {
    /// A `.proto` file, and the full name of the message that `prost` generated `T` from, such as `shop.Order`.
    pub fn protobuf(text: &str, message: &str) -> Self {
        let schema = Self::new(
            Format::Protobuf,
            text,
            |_, value, out| value.encode(out).map_err(Error::new),
            |_, _, bytes| T::decode(bytes).map_err(Error::new),
        );
        Self { message: Some(message.to_owned()), ..schema }
    }
}

impl<T> Schema<T> {
    fn new(format: Format, text: &str, encode: Encode<T>, decode: Decode<T>) -> Self {
        Self {
            definition: Definition::new(format, text.trim_start_matches('\u{feff}')),
            message: None,
            part: Part::Value,
            strategy: SubjectStrategy::Topic,
            auto_register: true,
            encode,
            decode,
        }
    }

    /// Describes the keys of records instead of their values.
    pub fn for_keys(self) -> Self {
        Self { part: Part::Key, ..self }
    }

    /// Adds a registered schema that this one refers to. `name` is an Avro type, a `.proto` path or a `$ref`.
    pub fn reference(mut self, name: &str, subject: &str, version: i32) -> Self {
        let (name, subject) = (name.to_owned(), subject.to_owned());
        self.definition.references.push(Reference { name, subject, version });
        self
    }

    /// Sets how a writer names the subject (`value.subject.name.strategy`). Default: `TOPIC-value` or `TOPIC-key`.
    pub fn subject_strategy(self, strategy: SubjectStrategy) -> Self {
        Self { strategy, ..self }
    }

    /// Sets whether a writer may register the schema, or must find it (`auto.register.schemas`). Default: `true`.
    pub fn auto_register(self, auto_register: bool) -> Self {
        Self { auto_register, ..self }
    }

    /// The bytes that name a Protobuf message in its file. Other formats have none.
    pub(crate) fn indexes(&self, own: &Parsed) -> Result<Vec<u8>, Error> {
        let (Parsed::Protobuf(own), Some(name)) = (own, &self.message) else {
            return Ok(Vec::new());
        };
        match own.file().parent_pool().get_message_by_name(name) {
            Some(message) if message.parent_file() == *own.file() => {
                Ok(protobuf::indexes(&message))
            }
            _ => Err(Error::new(format!(
                "the schema has no message {name}; the name includes the package"
            ))),
        }
    }

    pub(crate) fn read(
        &self,
        own: &Parsed,
        writer: &Parsed,
        mut payload: &[u8],
    ) -> Result<T, Error> {
        if std::mem::discriminant(own) != std::mem::discriminant(writer) {
            return Err(Error::new(format!(
                "the record's schema is not {:?}",
                self.definition.format
            )));
        }
        if let (Parsed::Protobuf(writer), Some(expected)) = (writer, &self.message) {
            let found = writer.take_indexes(&mut payload)?;
            if found.full_name() != expected {
                return Err(Error::new(format!(
                    "the record is a {}, not a {expected}",
                    found.full_name()
                )));
            }
        }
        (self.decode)(own, writer, payload)
    }
}
