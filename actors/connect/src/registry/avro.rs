//! The mapping of `AvroConverter`. It registers the same text as Confluent's, so a migrated connector keeps its ids.
//!
//! What Avro cannot express is kept in `connect.*` properties, and what Connect cannot express in the parameters
//! that are named here.

mod describe;
mod metadata;
mod read;
mod schemaless;
#[cfg(test)]
mod tests;
mod write;

use std::sync::Arc;

use odeon_connect_data::config::enabled;
use odeon_connect_data::{Factory, Logical, Schema, Type, Value};
use odeon_formats::avro::{self, binary};
use odeon_formats::client::Resolved;
use odeon_formats::{Error, Format};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{JSON_TEXT, Mapping, Memory, Reader, Writer, in_field, scrubbed, time_unit};

const UNNAMED: &str = "io.confluent.connect.avro.ConnectDefault";
const MAP_ENTRY: &str = "io.confluent.connect.avro.MapEntry";
/// The name of a struct that has a field for each branch of a union.
const UNION: &str = "io.confluent.connect.avro.Union";
/// The parameter with an enum's name. A parameter `ENUM.SYMBOL` follows for each symbol.
const ENUM: &str = "io.confluent.connect.avro.Enum";
const ENUM_DOC: &str = "io.confluent.connect.avro.enum.doc";
const ENUM_DEFAULT: &str = "io.confluent.connect.avro.enum.default";
const RECORD_DOC: &str = "io.confluent.connect.avro.record.doc";
const FIELD_DOC: &str = "io.confluent.connect.avro.field.doc";
/// Marks a default that belongs to the field and not to its type.
const FIELD_DEFAULT: &str = "io.confluent.connect.avro.field.default";
const FIXED_SIZE: &str = "connect.fixed.size";
const PRECISION: &str = "connect.decimal.precision";
const DEFAULT_PRECISION: i32 = 64;
/// The parameter of an int64 with one of [`LONG_TIMES`]. It distinguishes an instant from a local timestamp.
const LOGICAL_TYPE: &str = "logicalType";
/// The logical types of `long` that Connect lacks, each with the name of Debezium's type that has its unit.
const LONG_TIMES: [(&str, &str); 6] = [
    ("time-micros", "io.debezium.time.MicroTime"),
    ("timestamp-micros", "io.debezium.time.MicroTimestamp"),
    ("timestamp-nanos", "io.debezium.time.NanoTimestamp"),
    ("local-timestamp-millis", "io.debezium.time.Timestamp"),
    ("local-timestamp-micros", "io.debezium.time.MicroTimestamp"),
    ("local-timestamp-nanos", "io.debezium.time.NanoTimestamp"),
];

/// How Connect's data maps to Avro.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
pub struct AvroMapping {
    /// Whether Avro schemas keep Connect's names, versions, parameters and small integer types as properties.
    #[serde(default = "enabled")]
    pub connect_meta_data: bool,
    /// Whether a string that was an enum is written as one, and the fields of a union's struct have full names.
    #[serde(default)]
    pub enhanced_avro_schema_support: bool,
    /// Whether the characters of names that Avro does not allow are replaced.
    #[serde(default)]
    pub scrub_invalid_names: bool,
    /// Whether a null stays null in an optional field that has a default. Otherwise the default is written.
    #[serde(default)]
    pub ignore_default_for_nullables: bool,
}

pub(super) fn factory() -> Factory<dyn Mapping> {
    Factory::<dyn Mapping>::new(
        "io.confluent.connect.avro.AvroConverter",
        "Avro, with its schemas in a schema registry. It converts keys and values, but not headers.",
        |mapping: AvroMapping| Ok(Box::new(mapping)),
    )
}

impl AvroMapping {
    /// Returns the schema text of an Avro file, and a function that appends a value as one of the file's records.
    ///
    /// # Errors
    /// The schema has no valid form in Avro.
    pub fn for_file(self, schema: Option<&Arc<Schema>>) -> Result<(String, Writer), Error> {
        let text = self.describe(schema, &[])?;
        if schema.is_none() {
            return Ok((text, Box::new(schemaless::write)));
        }
        let writer = write::writer(
            self,
            schema,
            &avro::Schema::parse(&text, &[], true)?,
            &mut Memory::default(),
        )?;
        Ok((text, writer))
    }

    /// The Avro name of a field, or of one part of a full name.
    fn name(self, name: &str) -> String {
        if !self.scrub_invalid_names {
            return name.to_owned();
        }
        scrubbed(name)
    }
}

impl Mapping for AvroMapping {
    fn format(&self) -> Format {
        Format::Avro
    }

    /// The registry validates names, because it may already have a schema with an invalid one.
    fn describe(&self, schema: Option<&Arc<Schema>>, _: &[Arc<Resolved>]) -> Result<String, Error> {
        match schema {
            Some(schema) => {
                Ok(avro::Schema::parse(&describe::schema(*self, schema)?.to_string(), &[], false)?
                    .text())
            }
            None => Ok(schemaless::SCHEMA.to_owned()),
        }
    }

    fn writer(
        &self,
        schema: Option<&Arc<Schema>>,
        target: &Resolved,
        memory: &mut Memory,
    ) -> Result<Writer, Error> {
        let target = as_avro(target)?;
        let write = write::writer(*self, schema, target, memory)?;
        if !target.is_raw() {
            return Ok(write);
        }
        Ok(Box::new(move |value, out| {
            let mut with_length = Vec::new();
            write(value, &mut with_length)?;
            out.extend_from_slice(binary::Reader::new(&with_length).bytes()?);
            Ok(())
        }))
    }

    fn reader(
        &self,
        source: &Arc<Resolved>,
        version: Option<i32>,
        memory: &mut Memory,
    ) -> Result<Reader, Error> {
        let mut read = read::reader(*self, Arc::clone(source), version, memory)?;
        if !as_avro(source)?.is_raw() {
            return Ok(read);
        }
        Ok(Box::new(move |payload| {
            let mut with_length = Vec::new();
            binary::write_bytes(&mut with_length, &payload);
            read(with_length.into())
        }))
    }
}

fn as_avro(resolved: &Resolved) -> Result<&avro::Schema, Error> {
    match &resolved.schema {
        odeon_formats::Schema::Avro(schema) => Ok(schema),
        _ => Err(Error::new("the schema is not an Avro schema")),
    }
}

/// The Avro type that holds a Connect type, unless a parameter selects an enum or a fixed type.
fn keyword(kind: &Type) -> &'static str {
    match kind {
        Type::Int8 | Type::Int16 | Type::Int32 => "int",
        Type::Int64 => "long",
        Type::Float32 => "float",
        Type::Float64 => "double",
        Type::Struct(_) => "record",
        Type::Map(keys, _) if keys.optional || keys.kind != Type::String => "array",
        _ => kind.name(),
    }
}

fn logical_type(schema: &Schema) -> Option<&'static str> {
    let Some(logical) = schema.logical() else {
        let (_, name) = schema.parameters.iter().find(|(key, _)| key == LOGICAL_TYPE)?;
        return LONG_TIMES
            .into_iter()
            .map(|(known, _)| known)
            .find(|known| name == known && schema.kind == Type::Int64);
    };
    Some(match logical {
        Logical::Decimal => "decimal",
        Logical::Date => "date",
        Logical::Time => "time-millis",
        Logical::Timestamp => "timestamp-millis",
    })
}

/// A type's entry in [`LONG_TIMES`].
fn long_time(node: &avro::Node) -> Option<(&'static str, &'static str)> {
    let name = node.property("logicalType").filter(|_| matches!(node.kind, avro::Kind::Long))?;
    LONG_TIMES.into_iter().find(|(known, _)| *known == name)
}

fn is_union(schema: &Schema) -> bool {
    matches!(schema.kind, Type::Struct(_)) && schema.name.as_deref() == Some(UNION)
}

/// The types of the key and the value, if a type is a record of only those.
fn entry(node: &avro::Node) -> Option<[avro::NodeId; 2]> {
    match &node.kind {
        avro::Kind::Record(fields) if fields.keys().eq(["key", "value"]) => {
            Some([fields[0].node, fields[1].node])
        }
        _ => None,
    }
}

fn mismatch(value: &Value) -> Error {
    Error::new(format!("the value is {}, which does not fit its Avro type", value.type_name()))
}
