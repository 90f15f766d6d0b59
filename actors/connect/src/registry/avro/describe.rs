//! Translates a Connect schema to an Avro schema. The order of properties is part of the schema's identity.

use std::collections::HashMap;

use odeon_connect_data::{Logical, Schema, Type, Value};
use odeon_formats::Error;
use odeon_formats::avro::split_name;
use odeon_formats::ordered::{Json, Object};

use super::{AvroMapping, in_field, is_union, keyword, logical_type, mismatch};
use super::{
    DEFAULT_PRECISION, ENUM, ENUM_DEFAULT, ENUM_DOC, FIELD_DEFAULT, FIELD_DOC, FIXED_SIZE,
};
use super::{MAP_ENTRY, PRECISION, RECORD_DOC, UNNAMED};

pub(super) fn schema(mapping: AvroMapping, schema: &Schema) -> Result<Json, Error> {
    Describer { mapping, defined: HashMap::new() }.nullable(schema)
}

struct Describer<'a> {
    mapping: AvroMapping,
    /// The different types that have requested each name.
    defined: HashMap<String, Vec<&'a Schema>>,
}

impl<'a> Describer<'a> {
    fn nullable(&mut self, schema: &'a Schema) -> Result<Json, Error> {
        let mut branches = if is_union(schema) {
            schema
                .fields()
                .iter()
                .map(|field| self.required(&field.schema))
                .collect::<Result<_, _>>()?
        } else if schema.optional {
            vec![self.required(schema)?]
        } else {
            return self.required(schema);
        };
        if schema.optional {
            let is_last =
                field_default(schema).is_some() && !matches!(schema.kind, Type::Struct(_));
            branches.insert(usize::from(is_last), "null".into());
        }
        Ok(Json::Array(branches))
    }

    fn required(&mut self, schema: &'a Schema) -> Result<Json, Error> {
        let name = schema.name.as_deref().unwrap_or(UNNAMED);
        let enumeration =
            parameter(schema, ENUM).filter(|_| self.mapping.enhanced_avro_schema_support);
        let mut json = match (&schema.kind, enumeration) {
            (Type::Struct(_), _) => self.named("record", name, schema)?,
            (Type::String, Some(name)) => self.named("enum", name, schema)?,
            (Type::Bytes, _) if parameter(schema, FIXED_SIZE).is_some() => {
                self.named("fixed", name, schema)?
            }
            (kind, _) => Json::object([("type", keyword(kind).into())]),
        };
        let Json::Object(out) = &mut json else {
            return Ok(json);
        };
        match &schema.kind {
            Type::Struct(fields) => {
                set(out, "doc", parameter(schema, RECORD_DOC));
                let docs: HashMap<_, _> = below(schema, FIELD_DOC).collect();
                let fields = fields.iter().map(|field| {
                    let doc = docs.get(&*field.name).copied();
                    self.field(&field.name, &field.schema, doc).map_err(in_field(&field.name))
                });
                set(out, "fields", Some(Json::Array(fields.collect::<Result<_, _>>()?)));
            }
            Type::String if enumeration.is_some() => {
                let symbols = below(schema, ENUM).map(|(symbol, _)| symbol.into());
                set(out, "symbols", Some(Json::Array(symbols.collect())));
                set(out, "doc", below(schema, ENUM_DOC).next().map(|(_, doc)| doc));
                set(out, "default", below(schema, ENUM_DEFAULT).next().map(|(_, symbol)| symbol));
            }
            Type::Bytes => set(out, "size", integer(schema, FIXED_SIZE)?),
            Type::Array(items) => set(out, "items", Some(self.nullable(items)?)),
            Type::Map(_, values) if keyword(&schema.kind) == "map" => {
                set(out, "values", Some(self.nullable(values)?))
            }
            Type::Map(keys, values) => {
                let mut entry =
                    self.named("record", schema.name.as_deref().unwrap_or(MAP_ENTRY), schema)?;
                if let Json::Object(entry) = &mut entry {
                    let fields =
                        vec![self.field("key", keys, None)?, self.field("value", values, None)?];
                    set(entry, "fields", Some(Json::Array(fields)));
                    set(entry, "connect.internal.type", schema.name.as_ref().map(|_| "MapEntry"));
                }
                set(out, "items", Some(entry));
            }
            _ => {}
        }
        self.annotate(schema, out)?;
        Ok(json)
    }

    /// Returns the start of a type's definition, or its name if it is defined already. Types without a name of their
    /// own are numbered.
    fn named(&mut self, keyword: &str, name: &str, schema: &'a Schema) -> Result<Json, Error> {
        let mut name =
            name.split('.').map(|part| self.mapping.name(part)).collect::<Vec<_>>().join(".");
        let types = self.defined.entry(name.clone()).or_default();
        let is_same = |other: &&Schema| {
            other.kind == schema.kind
                && (keyword == "record" || own_parameters(other).eq(own_parameters(schema)))
        };
        let known = types.iter().position(is_same);
        match known.unwrap_or(types.len()) {
            0 => {}
            at if schema.name.is_none() || schema.logical().is_some() => {
                name += &(at + 1).to_string()
            }
            _ => {
                return Err(Error::new(format!("two different schemas have the name {name:?}")));
            }
        }
        if known.is_some() {
            // A leading dot selects the null namespace.
            return Ok(Json::String(if name.contains('.') { name } else { format!(".{name}") }));
        }
        types.push(schema);
        let (space, name) = split_name(&name);
        Ok(Json::object([
            ("type", keyword.into()),
            ("name", name.into()),
            ("namespace", space.into()),
        ]))
    }

    fn field(&mut self, name: &str, schema: &'a Schema, doc: Option<&str>) -> Result<Json, Error> {
        let mut out = Object::default();
        set(&mut out, "name", Some(&*self.mapping.name(name)));
        set(&mut out, "type", Some(self.nullable(schema)?));
        set(&mut out, "doc", doc);
        let default = field_default(schema).map(|value| self.value(schema, value)).transpose()?;
        set(&mut out, "default", default.or(schema.optional.then_some(Json::Null)));
        Ok(Json::Object(out))
    }

    fn annotate(&self, schema: &Schema, out: &mut Object) -> Result<(), Error> {
        if schema.logical() == Some(Logical::Decimal) {
            set(
                out,
                "scale",
                Some(
                    integer(schema, "scale")?
                        .ok_or_else(|| Error::new("a decimal has no scale"))?,
                ),
            );
            set(out, "precision", integer(schema, PRECISION)?.or(Some(number(DEFAULT_PRECISION))));
        }
        let parameters =
            || own_parameters(schema).map(|(name, value)| (name.to_owned(), Json::from(value)));
        if self.mapping.connect_meta_data {
            set(out, "connect.doc", schema.doc.as_deref());
            set(out, "connect.version", schema.version.map(number));
            set(
                out,
                "connect.parameters",
                parameters().next().map(|_| Json::Object(parameters().collect())),
            );
            let default =
                schema.default.as_ref().filter(|_| parameter(schema, FIELD_DEFAULT).is_none());
            set(
                out,
                "connect.default",
                default.map(|value| self.value(schema, value)).transpose()?,
            );
            set(out, "connect.name", schema.name.as_deref());
            set(
                out,
                "connect.type",
                matches!(schema.kind, Type::Int8 | Type::Int16).then(|| schema.kind.name()),
            );
        }
        set(out, "logicalType", logical_type(schema));
        out.extend(parameters().filter(|(name, _)| name.starts_with("avro")));
        Ok(())
    }

    /// A default in Avro's notation.
    fn value(&self, schema: &Schema, value: &Value) -> Result<Json, Error> {
        let latin1 = |bytes: &[u8]| Json::String(bytes.iter().copied().map(char::from).collect());
        Ok(match (value, &schema.kind) {
            (Value::Null, _) => Json::Null,
            (Value::Bool(value), _) => Json::Bool(*value),
            (Value::String(text), _) => Json::from(&**text),
            (Value::Bytes(bytes), _) => latin1(bytes),
            (Value::Decimal(decimal), _) => {
                let scaled = schema.scale().and_then(|scale| decimal.with_scale(scale));
                latin1(scaled.ok_or_else(|| mismatch(value))?.unscaled_bytes())
            }
            (Value::Float32(value), _) => number(value),
            (Value::Float64(value), _) => number(value),
            (Value::Date(value) | Value::Time(value), _) => number(value),
            (Value::Timestamp(value), _) => number(value),
            (Value::Array(items), Type::Array(schema)) => Json::Array(
                items.iter().map(|item| self.value(schema, item)).collect::<Result<_, _>>()?,
            ),
            (Value::Map(entries), Type::Map(_, values)) if keyword(&schema.kind) == "map" => {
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
            (Value::Struct(value), _) if is_union(schema) => {
                let branch = value.fields().find(|(_, value)| !value.is_null());
                branch.map_or(Ok(Json::Null), |(field, value)| self.value(&field.schema, value))?
            }
            (Value::Struct(value), _) => {
                let members = value.fields().map(|(field, value)| {
                    let value =
                        field.schema.default.as_ref().filter(|_| value.is_null()).unwrap_or(value);
                    Ok((self.mapping.name(&field.name), self.value(&field.schema, value)?))
                });
                Json::Object(members.collect::<Result<_, Error>>()?)
            }
            _ => number(value.as_i64().ok_or_else(|| mismatch(value))?),
        })
    }
}

/// The default, unless it is a NaN or an infinity in a union, which Avro cannot express.
fn field_default(schema: &Schema) -> Option<&Value> {
    schema
        .default
        .as_ref()
        .filter(|value| !schema.optional || value.as_f64().is_none_or(f64::is_finite))
}

fn number(value: impl std::fmt::Debug) -> Json {
    let text = format!("{value:?}");
    match &*text {
        "NaN" | "inf" | "-inf" => Json::String(text.replace("inf", "Infinity")),
        _ => Json::Number(text),
    }
}

fn set(object: &mut Object, key: &str, value: Option<impl Into<Json>>) {
    object.extend(value.map(|value| (key.to_owned(), value.into())));
}

fn parameter<'a>(schema: &'a Schema, name: &str) -> Option<&'a str> {
    schema.parameters.iter().find(|(known, _)| known == name).map(|(_, value)| &**value)
}

fn integer(schema: &Schema, name: &str) -> Result<Option<Json>, Error> {
    let parsed = parameter(schema, name).map(|text| text.parse::<i32>().map(number));
    parsed.transpose().map_err(|_| Error::new(format!("the parameter {name} is not an integer")))
}

/// The parameters of the type, without the one of its field.
fn own_parameters(schema: &Schema) -> impl Iterator<Item = (&str, &str)> {
    let all = schema.parameters.iter().map(|(name, value)| (&**name, &**value));
    all.filter(|(name, _)| *name != FIELD_DEFAULT)
}

/// The parameters `PREFIX.NAME`, by `NAME`.
fn below<'a>(schema: &'a Schema, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    own_parameters(schema).filter_map(move |(name, value)| {
        Some((name.strip_prefix(prefix)?.strip_prefix('.')?, value))
    })
}
