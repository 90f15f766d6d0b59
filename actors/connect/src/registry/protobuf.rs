//! The mapping of `ProtobufConverter`. What Protobuf cannot express is kept in the option `confluent.field_meta`.

mod describe;
mod earlier;
mod logical;
mod read;
#[cfg(test)]
mod tests;
mod write;

use std::sync::Arc;

use odeon_connect_data::config::enabled;
use odeon_connect_data::{Factory, Schema};
use odeon_formats::client::Resolved;
use odeon_formats::protobuf::reflect::{FileDescriptor, MessageDescriptor, prost};
use odeon_formats::{Error, Format, protobuf};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Mapping, Memory, Reader, Writer};

const DECIMAL: &str = "confluent.type.Decimal";
const DATE: &str = "google.type.Date";
const TIME: &str = "google.type.TimeOfDay";
const TIMESTAMP: &str = "google.protobuf.Timestamp";
const EPOCH: jiff::civil::Date = jiff::civil::date(1970, 1, 1);
const NANOS_PER_MILLI: i32 = 1_000_000;
/// The number of an undeclared field that lists the null fields that Protobuf would read as empty or zero. Other
/// readers skip it.
const NULLS: u32 = (1 << 29) - 1;

#[derive(Clone, Copy, Deserialize, JsonSchema)]
struct ProtobufMapping {
    /// Whether a nullable primitive is an `optional` field. Without this or a wrapper, a null is written as zero.
    #[serde(default = "enabled")]
    optional_for_nullables: bool,
    /// Whether a nullable primitive is written as a wrapper such as `StringValue`, and a wrapper read as one.
    #[serde(default)]
    wrapper_for_nullables: bool,
    /// Whether a record that is a wrapper is read as its primitive.
    #[serde(default = "enabled")]
    wrapper_for_raw_primitives: bool,
    /// Whether an enum is read as its number instead of its name.
    #[serde(default)]
    int_for_enums: bool,
    /// Whether the members of a oneof are read as fields of their message, instead of as one struct.
    #[serde(default)]
    flatten_unions: bool,
    /// Whether the name of a oneof's struct ends with the oneof's position.
    #[serde(default = "enabled")]
    generate_index_for_unions: bool,
    /// Whether the characters of names that Protobuf does not allow are replaced.
    #[serde(default)]
    scrub_invalid_names: bool,
    /// Whether a null stays null in an optional field that has a default. Otherwise the default is written.
    #[serde(default)]
    ignore_default_for_nullables: bool,
    /// How times and timestamps are read. `connect` truncates them to Kafka's milliseconds, `isostring` gives ISO 8601
    /// text, and `adaptive` gives text only in a record that has a time with a fraction of a millisecond. A connector
    /// that was created before 0.1.2 has the default `connect`.
    #[serde(default)]
    time_precision_mode: TimePrecision,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum TimePrecision {
    #[default]
    Adaptive,
    Connect,
    Isostring,
}

pub(super) fn factory() -> Factory<dyn Mapping> {
    Factory::<dyn Mapping>::new(
        "io.confluent.connect.protobuf.ProtobufConverter",
        "Protobuf, with its schemas in a schema registry. It converts keys and values, but not headers.",
        |mapping: ProtobufMapping| Ok(Box::new(mapping)),
    )
}

impl Mapping for ProtobufMapping {
    fn format(&self) -> Format {
        Format::Protobuf
    }

    fn uses_history(&self) -> bool {
        true
    }

    fn describe(
        &self,
        schema: Option<&Arc<Schema>>,
        earlier: &[Arc<Resolved>],
    ) -> Result<String, Error> {
        let data = schema.ok_or_else(|| Error::new("Protobuf needs data that has a schema"))?;
        let mut messages = Vec::new();
        for version in earlier {
            messages.extend(message_for(as_protobuf(version)?.file(), schema));
        }
        describe::file(*self, data, &earlier::Earlier(messages))
    }

    fn writer(
        &self,
        schema: Option<&Arc<Schema>>,
        target: &Resolved,
        memory: &mut Memory,
    ) -> Result<Writer, Error> {
        memory.add(target.memory_bytes)?;
        let message = message_for(as_protobuf(target)?.file(), schema);
        let (mapping, message) =
            (*self, message.ok_or_else(|| Error::new("the schema has no message"))?);
        Ok(Box::new(move |value, out| {
            out.extend(protobuf::write(&write::message(mapping, &message, value)?));
            Ok(())
        }))
    }

    fn reader(
        &self,
        source: &Arc<Resolved>,
        version: Option<i32>,
        memory: &mut Memory,
    ) -> Result<Reader, Error> {
        memory.add(source.memory_bytes)?;
        read::reader(*self, Arc::clone(source), version, memory)
    }
}

fn as_protobuf(resolved: &Resolved) -> Result<&protobuf::Schema, Error> {
    match &resolved.schema {
        odeon_formats::Schema::Protobuf(schema) => Ok(schema),
        _ => Err(Error::new("the schema is not a Protobuf schema")),
    }
}

/// The message that has the schema's name, or else the first one.
fn message_for(file: &FileDescriptor, schema: Option<&Arc<Schema>>) -> Option<MessageDescriptor> {
    let name = schema.and_then(|schema| schema.name.as_deref());
    file.messages().find(|message| Some(message.full_name()) == name).or(file.messages().next())
}

/// The entry of [`NULLS`] for a field.
fn null_marker(number: u32) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::uint32::encode(NULLS, &number, &mut bytes);
    bytes
}

/// Whether a message is `google.protobuf.StringValue` or another wrapper of one primitive.
fn is_wrapper(message: &MessageDescriptor) -> bool {
    message.package_name() == "google.protobuf"
        && message.fields().map(|field| field.name() == "value").eq([true])
}
