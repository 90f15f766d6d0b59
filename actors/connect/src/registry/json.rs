//! The mapping of `JsonSchemaConverter`, and its writing side. What JSON Schema cannot express is kept in `connect.*`
//! keywords.

mod branches;
mod dropped;
mod read;
#[cfg(test)]
mod tests;
mod translate;

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use odeon_connect_data::config::enabled;
use odeon_connect_data::{Factory, Logical, Schema, Type, Value};
use odeon_formats::client::Resolved;
use odeon_formats::ordered::Json;
use odeon_formats::{Error, Format, json};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{Mapping, Memory, Reader, Writer, in_field, or_default, time_unit};

/// The name of a struct that has a field for each branch of a union.
const UNION: &str = "io.confluent.connect.json.OneOf";
/// The name of the string that holds, as a JSON object, the properties that its struct has no field for.
const OTHERS: &str = "odeon.json.AdditionalProperties";
/// The name of a struct that holds a decimal of any scale.
const DECIMAL: &str = "io.debezium.data.VariableScaleDecimal";
/// The keyword that marks a property that only earlier versions' records have.
const DROPPED: &str = "connect.dropped";

#[derive(Clone, Copy, Deserialize, JsonSchema)]
struct JsonMapping {
    /// Whether objects allow other properties. Set it to false, so that a new field is backward compatible.
    #[serde(default = "enabled")]
    object_additional_properties: bool,
    /// How decimals are written. Both forms are read.
    #[serde(default)]
    decimal_format: DecimalFormat,
    /// Whether a null stays null in an optional field that has a default. Otherwise the default is written.
    #[serde(default)]
    ignore_default_for_nullables: bool,
    /// Whether a union of one primitive type is a struct, like any other union.
    #[serde(skip)]
    keeps_unions: bool,
}

#[derive(Clone, Copy, Default, PartialEq, serde::Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
enum DecimalFormat {
    #[default]
    Base64,
    Numeric,
}

pub(super) fn factory() -> Factory<dyn Mapping> {
    Factory::<dyn Mapping>::new(
        "io.confluent.connect.json.JsonSchemaConverter",
        "JSON, with its JSON Schemas in a schema registry. It converts keys and values, but not headers.",
        |mapping: JsonMapping| Ok(Box::new(mapping)),
    )
}

impl Mapping for JsonMapping {
    fn format(&self) -> Format {
        Format::Json
    }

    fn keep_types_of_0_1_1(&mut self) {
        self.keeps_unions = true;
    }

    fn uses_history(&self) -> bool {
        !self.object_additional_properties
    }

    fn describe(
        &self,
        schema: Option<&Arc<Schema>>,
        earlier: &[Arc<Resolved>],
    ) -> Result<String, Error> {
        let mut root = schema.map_or(Ok(Json::object([])), |schema| self.schema(schema, None))?;
        for version in earlier {
            dropped::keep(&mut root, as_json(version)?.root());
        }
        Ok(root.to_string())
    }

    fn writer(
        &self,
        schema: Option<&Arc<Schema>>,
        target: &Resolved,
        _: &mut Memory,
    ) -> Result<Writer, Error> {
        if let Some(schema) = schema {
            let target = translate::root(
                as_json(target)?,
                translate::Form::Plain,
                self.keeps_unions,
                &mut Memory::default(),
            )?;
            self.check_units(schema, &target.schema)?;
        }
        let (mapping, schema) = (*self, schema.cloned());
        Ok(Box::new(move |value, out| match &schema {
            Some(schema) => {
                schema.validate(value).map_err(Error::new)?;
                out.extend(mapping.value(schema, value)?.to_string().into_bytes());
                Ok(())
            }
            None => serde_json::to_writer(out, value).map_err(Error::new),
        }))
    }

    fn reader(
        &self,
        source: &Arc<Resolved>,
        version: Option<i32>,
        memory: &mut Memory,
    ) -> Result<Reader, Error> {
        read::reader(as_json(source)?, version, self.keeps_unions, memory)
    }
}

fn as_json(resolved: &Resolved) -> Result<&json::Schema, Error> {
    match &resolved.schema {
        odeon_formats::Schema::Json(schema) => Ok(schema),
        _ => Err(Error::new("the schema is not a JSON Schema")),
    }
}

impl JsonMapping {
    /// Rejects a selected schema whose readers would take a value for another one. Compatibility ignores units.
    fn check_units(self, own: &Schema, target: &Schema) -> Result<(), Error> {
        let is_unscaled =
            own.logical() == Some(Logical::Decimal) && self.decimal_format == DecimalFormat::Base64;
        let units = time_unit(own).zip(time_unit(target));
        if is_unscaled && own.scale() != target.scale()
            || units.is_some_and(|(own, other)| own != other)
        {
            return Err(Error::new("the selected schema has another scale or unit"));
        }
        match (&own.kind, &target.kind) {
            (Type::Array(own), Type::Array(target)) | (Type::Map(_, own), Type::Map(_, target)) => {
                self.check_units(own, target)
            }
            _ => own.fields().iter().try_for_each(|field| match target.field(&field.name) {
                Some(other) => {
                    self.check_units(&field.schema, &other.schema).map_err(in_field(&field.name))
                }
                None => Ok(()),
            }),
        }
    }

    /// `index` is the position of a struct's field.
    fn schema(self, schema: &Schema, index: Option<usize>) -> Result<Json, Error> {
        let mut keywords = Vec::new();
        let kind = match &schema.kind {
            _ if schema.logical() == Some(Logical::Decimal) => "number",
            Type::Boolean => "boolean",
            Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64 => "integer",
            Type::Float32 | Type::Float64 => "number",
            Type::String | Type::Bytes => "string",
            Type::Array(items) => {
                keywords.push(("items", self.schema(items, None)?));
                "array"
            }
            Type::Map(keys, values) if is_property_name(keys) => {
                keywords.push(("additionalProperties", self.schema(values, None)?));
                "object"
            }
            Type::Map(keys, values) => {
                let entry = Schema::structure([("key", keys.clone()), ("value", values.clone())]);
                keywords.push(("items", self.schema(&entry, None)?));
                "array"
            }
            Type::Struct(fields) => {
                let fields = fields.iter().enumerate();
                let fields = fields.map(|(index, field)| {
                    Ok((field.name.to_string(), self.schema(&field.schema, Some(index))?))
                });
                keywords.push(("properties", Json::Object(fields.collect::<Result<_, Error>>()?)));
                keywords.extend(
                    (!self.object_additional_properties)
                        .then_some(("additionalProperties", Json::Bool(false))),
                );
                "object"
            }
        };
        keywords.insert(0, ("type", kind.into()));
        if ![kind, "struct"].contains(&schema.kind.name()) {
            keywords.push(("connect.type", schema.kind.name().into()));
        }
        keywords.extend(schema.name.as_deref().map(|name| ("title", name.into())));
        keywords.extend(schema.doc.as_deref().map(|doc| ("description", doc.into())));
        keywords.extend(schema.version.map(|version| ("connect.version", number(version))));
        if !schema.parameters.is_empty() {
            let parameters =
                schema.parameters.iter().map(|(key, value)| (&**key, Json::from(&**value)));
            keywords.push(("connect.parameters", Json::object(parameters)));
        }
        if let Some(default) = &schema.default {
            keywords.push(("default", self.value(schema, default)?));
        }
        if schema.optional {
            keywords = vec![(
                "oneOf",
                Json::Array(vec![Json::object([("type", "null".into())]), Json::object(keywords)]),
            )];
        }
        keywords.extend(index.map(|index| ("connect.index", number(index))));
        Ok(Json::object(keywords))
    }

    fn value(self, schema: &Schema, value: &Value) -> Result<Json, Error> {
        Ok(match (or_default(schema, value, self.ignore_default_for_nullables), &schema.kind) {
            (Value::Null, _) => Json::Null,
            (&Value::Bool(flag), _) => Json::Bool(flag),
            (Value::String(text), _) => Json::from(&**text),
            (Value::Bytes(bytes), _) => Json::String(BASE64_STANDARD.encode(bytes)),
            (Value::Decimal(decimal), _) if self.decimal_format == DecimalFormat::Numeric => {
                number(decimal)
            }
            (Value::Decimal(decimal), _) => {
                let scaled = schema.scale().and_then(|scale| decimal.with_scale(scale));
                let scaled = scaled
                    .ok_or_else(|| Error::new("the decimal does not fit its schema's scale"))?;
                Json::String(BASE64_STANDARD.encode(scaled.unscaled_bytes()))
            }
            (Value::Date(count) | Value::Time(count), _) => number(count),
            (Value::Timestamp(millis), _) => number(millis),
            (Value::Array(items), Type::Array(schema)) => Json::Array(
                items.iter().map(|item| self.value(schema, item)).collect::<Result<_, _>>()?,
            ),
            (Value::Map(entries), Type::Map(keys, values)) if is_property_name(keys) => {
                let entries = entries
                    .iter()
                    .map(|(key, value)| Ok((key.to_string(), self.value(values, value)?)));
                Json::Object(entries.collect::<Result<_, Error>>()?)
            }
            (Value::Map(entries), Type::Map(keys, values)) => {
                let entries = entries.iter().map(|(key, value)| {
                    Ok(Json::object([
                        ("key", self.value(keys, key)?),
                        ("value", self.value(values, value)?),
                    ]))
                });
                Json::Array(entries.collect::<Result<_, Error>>()?)
            }
            (Value::Struct(row), _) => {
                let fields = row.fields().map(|(field, value)| {
                    Ok((
                        field.name.to_string(),
                        self.value(&field.schema, value).map_err(in_field(&field.name))?,
                    ))
                });
                Json::Object(fields.collect::<Result<_, Error>>()?)
            }
            (other, _) => match other.as_f64() {
                Some(finite) if finite.is_finite() => number(other),
                // JSON has no such numbers, so Jackson writes their names.
                Some(special) => Json::String(special.to_string().replace("inf", "Infinity")),
                None => return Err(Error::new("the value does not have its schema's type")),
            },
        })
    }
}

fn is_property_name(keys: &Schema) -> bool {
    keys.kind == Type::String && !keys.optional
}

fn number(value: impl ToString) -> Json {
    Json::Number(value.to_string())
}
