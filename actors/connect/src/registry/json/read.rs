//! Converts JSON documents to Connect's data. A part that no Connect type describes, such as a free-form object or a
//! recursive definition, becomes a string of JSON.

use std::collections::HashSet;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use odeon_connect_data::{Data, Decimal, Field, Logical, Schema, Struct, Type, Value};
use odeon_formats::json::{self, Links, list, members};
use odeon_formats::ordered::Json;
use odeon_formats::{Error, MAX_DEPTH};

use crate::registry::{Budget, Memory, Reader, in_field};

/// The name of a struct that has a field for each branch of a union.
const UNION: &str = "io.confluent.connect.json.OneOf";
/// The name of a string that holds JSON.
const TEXT: &str = "odeon.json";

pub(super) fn reader(
    source: &json::Schema,
    version: Option<i32>,
    memory: &mut Memory,
) -> Result<Reader, Error> {
    let mut schema = Translation {
        links: source.links()?,
        memory,
        open: Vec::new(),
    }
    .schema(source.root())?;
    if schema.name.as_deref() == Some(TEXT) {
        return Ok(Box::new(|payload| {
            Ok(Value::from_json(&payload).map_err(Error::new)?.into())
        }));
    }
    schema.version = schema.version.or(version);
    let schema = Arc::new(schema);
    Ok(Box::new(move |payload| {
        let document = Json::parse(str::from_utf8(&payload).map_err(Error::new)?)?;
        Ok(Data {
            value: value(&schema, Some(&document), &mut Budget::of(&payload))?,
            schema: Some(schema.clone()),
        })
    }))
}

struct Translation<'a> {
    links: Links<'a>,
    memory: &'a mut Memory,
    /// The subschemas that contain the current one.
    open: Vec<*const Json>,
}

fn json_text() -> Schema {
    Schema::string().named(TEXT).optional()
}

impl<'a> Translation<'a> {
    fn schema(&mut self, node: &'a Json) -> Result<Schema, Error> {
        self.memory.add(
            2 * size_of::<Schema>()
                + ["type", "enum", "required"]
                    .map(|key| list(node, key).len())
                    .iter()
                    .sum::<usize>(),
        )?;
        if self.open.contains(&std::ptr::from_ref(node)) || self.open.len() >= MAX_DEPTH {
            return Ok(json_text());
        }
        self.open.push(node);
        let mut parts = Vec::new();
        for part in self
            .links
            .target(node)
            .into_iter()
            .chain(list(node, "allOf"))
        {
            parts.push(self.schema(part)?);
        }
        parts.push(self.own_type(node)?);
        self.open.pop();
        parts.retain(|part| part.name.as_deref() != Some(TEXT));
        let Some(mut schema) = parts.first().cloned() else {
            return Ok(json_text());
        };
        if let Type::Struct(fields) = &mut schema.kind {
            let mut names = HashSet::new();
            *fields = parts
                .iter()
                .flat_map(Schema::fields)
                .filter(|field| names.insert(&*field.name))
                .cloned()
                .collect();
        }
        self.annotate(schema, node)
    }

    fn annotate(&mut self, mut schema: Schema, node: &Json) -> Result<Schema, Error> {
        for keyword in ["title", "description", "default", "connect.parameters"] {
            self.memory
                .add(node.get(keyword).map_or(0, |value| value.to_string().len()))?;
        }
        let text = |keyword| node.get(keyword).and_then(Json::as_str);
        schema.name = schema.name.take().or(text("title")
            .filter(|title| ![TEXT, UNION].contains(title))
            .map(Into::into));
        schema.doc = text("description").map(Into::into).or(schema.doc.take());
        schema.version = node
            .get("connect.version")
            .and_then(Json::as_number)
            .or(schema.version);
        let parameters = members(node, "connect.parameters");
        schema.parameters.extend(
            parameters
                .filter_map(|(key, value)| Some((key.as_str().into(), value.as_str()?.into()))),
        );
        // A default is only an annotation in JSON Schema, and need not match.
        let default = node.get("default").map(|default| {
            value(
                &Arc::new(schema.clone()),
                Some(default),
                &mut Budget::of(&[]),
            )
        });
        match default {
            Some(Ok(default)) => self
                .memory
                .add(default.size_bytes())
                .map(|()| schema.default_value(default)),
            _ => Ok(schema),
        }
    }

    /// The type that a subschema's own keywords give, without `$ref` and `allOf`.
    fn own_type(&mut self, node: &'a Json) -> Result<Schema, Error> {
        let mut names: Vec<_> = list(node, "type").iter().filter_map(Json::as_str).collect();
        let values = || list(node, "enum").iter().chain(node.get("const"));
        if names.is_empty() && node.get("properties").is_some() {
            names.push("object");
        } else if names.is_empty()
            && values().next().is_some()
            && values().all(|value| value.as_str().is_some())
        {
            names.push("string");
        }
        let (mut optional, mut branches) = (names.contains(&"null"), Vec::new());
        for name in names.iter().filter(|name| **name != "null") {
            branches.push(self.typed(node, name)?);
        }
        for branch in list(node, "oneOf")
            .iter()
            .chain(list(node, "anyOf"))
            .filter(|_| names.is_empty())
        {
            match branch.get("type").and_then(Json::as_str) {
                Some("null") => optional = true,
                _ => branches.push(self.schema(branch)?),
            }
        }
        optional |= branches.iter().any(|branch| branch.optional);
        let mut schema = match branches.len() {
            0 => return Ok(json_text()),
            1 => branches.remove(0),
            _ => {
                let fields = branches.into_iter().enumerate().map(|(index, mut branch)| {
                    branch.default = None;
                    (format!("{UNION}.field.{index}"), branch.optional())
                });
                Schema::structure(fields).named(UNION)
            }
        };
        schema.optional = optional;
        Ok(schema)
    }

    fn typed(&mut self, node: &'a Json, name: &str) -> Result<Schema, Error> {
        let child = |keyword| {
            node.get(keyword)
                .filter(|child| child.as_object().is_some())
        };
        let declared = node
            .get("connect.type")
            .and_then(Json::as_str)
            .unwrap_or_default();
        Ok(
            match (
                name,
                declared,
                child("items"),
                child("additionalProperties"),
            ) {
                (_, "bytes", ..) => Schema::bytes(),
                (_, "int8", ..) => Schema::int8(),
                (_, "int16", ..) => Schema::int16(),
                (_, "int32", ..) => Schema::int32(),
                (_, "float32", ..) => Schema::float32(),
                (_, "int64", ..) | ("integer", ..) => Schema::int64(),
                ("number", ..) => Schema::float64(),
                ("boolean", ..) => Schema::boolean(),
                ("string", ..) => Schema::string(),
                ("array", _, Some(items), _) if node.get("prefixItems").is_none() => {
                    let items = self.schema(items)?;
                    match (declared, items.field("key"), items.field("value")) {
                        ("map", Some(key), Some(value)) => {
                            Schema::map(key.schema.clone(), value.schema.clone())
                        }
                        _ => Schema::array(items),
                    }
                }
                ("object", ..) if members(node, "properties").next().is_some() => {
                    self.structure(node)?
                }
                ("object", .., Some(values)) => Schema::map(Schema::string(), self.schema(values)?),
                _ => json_text(),
            },
        )
    }

    fn structure(&mut self, node: &'a Json) -> Result<Schema, Error> {
        let index = |property: &Json| {
            property
                .get("connect.index")
                .and_then(Json::as_number::<usize>)
        };
        let required: HashSet<_> = list(node, "required")
            .iter()
            .filter_map(Json::as_str)
            .collect();
        let mut properties: Vec<_> = members(node, "properties").collect();
        properties.sort_by_key(|(_, property)| index(property).unwrap_or(usize::MAX));
        let mut fields = Vec::new();
        for (name, property) in properties {
            self.memory.add(name.len())?;
            let mut schema = self.schema(property)?;
            // A converter's schema marks optional fields with a union, and has no `required`.
            schema.optional |= index(property).is_none() && !required.contains(name.as_str());
            fields.push(Field::new(name.as_str(), schema));
        }
        Ok(Schema::structure(fields))
    }
}

/// Converts a value, or with `None` an absent property.
fn value(schema: &Arc<Schema>, json: Option<&Json>, budget: &mut Budget) -> Result<Value, Error> {
    budget.spend(1)?;
    let json = match (json, &schema.default) {
        (None, Some(default)) => {
            return budget
                .spend(default.size_bytes() / 32)
                .map(|()| default.clone());
        }
        (None | Some(Json::Null), _) if schema.optional => return Ok(Value::Null),
        (None | Some(Json::Null), _) => {
            return Err(Error::new("the value is required, but null or absent"));
        }
        (Some(json), _) => json,
    };
    let row = |values| {
        Struct::new(schema.clone(), values)
            .map(Value::from)
            .map_err(Error::new)
    };
    match (&schema.kind, json) {
        _ if schema.name.as_deref() == Some(TEXT) => Ok(json.to_string().into()),
        (Type::Struct(branches), _) if schema.name.as_deref() == Some(UNION) => {
            row(union(branches, json, budget)?)
        }
        (Type::Struct(fields), Json::Object(members)) => {
            if fields
                .iter()
                .filter(|field| members.contains_key(&*field.name))
                .count()
                < members.len()
            {
                budget.spend(fields.len())?;
                let name = members.keys().find(|name| schema.field(name).is_none());
                return Err(in_field(name.map_or("", |name| name))(Error::new(
                    "the schema does not declare it",
                )));
            }
            let values = fields.iter().map(|Field { name, schema }| {
                value(schema, json.get(name), budget).map_err(in_field(name))
            });
            row(values.collect::<Result<_, _>>()?)
        }
        (Type::Array(schema), Json::Array(items)) => items
            .iter()
            .map(|item| value(schema, Some(item), budget))
            .collect::<Result<_, _>>()
            .map(Value::Array),
        (Type::Map(keys, values), Json::Object(members)) if keys.kind == Type::String => {
            let entries = members
                .iter()
                .map(|(key, item)| Ok((key.as_str().into(), value(values, Some(item), budget)?)));
            entries.collect::<Result<_, _>>().map(Value::Map)
        }
        (Type::Map(keys, values), Json::Array(entries)) => {
            let entries = entries.iter().map(|entry| {
                Ok((
                    value(keys, entry.get("key"), budget)?,
                    value(values, entry.get("value"), budget)?,
                ))
            });
            entries.collect::<Result<_, _>>().map(Value::Map)
        }
        (kind, _) => scalar(schema, json)
            .ok_or_else(|| Error::new(format!("the value does not fit the type {}", kind.name()))),
    }
}

/// Puts a value into the first branch that holds all of it.
fn union(branches: &[Field], json: &Json, budget: &mut Budget) -> Result<Vec<Value>, Error> {
    for (index, branch) in branches.iter().enumerate() {
        if let Ok(found) = value(&branch.schema, Some(json), budget) {
            budget.spend(branches.len())?;
            let mut values = vec![Value::Null; branches.len()];
            values[index] = found;
            return Ok(values);
        }
    }
    budget
        .spend(1)
        .and(Err(Error::new("the value fits no branch of its union")))
}

fn scalar(schema: &Schema, json: &Json) -> Option<Value> {
    // JSON Schema counts 1.0 and 1e3 as integers.
    let integer = || {
        json.as_number::<i64>().or_else(|| {
            json.as_number::<Decimal>()?
                .with_scale(0)?
                .unscaled()?
                .try_into()
                .ok()
        })
    };
    let bytes = || BASE64_STANDARD.decode(json.as_str()?).ok();
    let special = || {
        json.as_str()
            .filter(|text| ["NaN", "Infinity", "-Infinity"].contains(text))?
            .parse::<f32>()
            .ok()
    };
    Some(match (schema.logical(), &schema.kind, json) {
        (Some(Logical::Decimal), _, Json::String(_)) => {
            Decimal::from_unscaled_bytes(bytes()?, schema.scale()?)
                .ok()?
                .into()
        }
        (Some(Logical::Decimal), ..) => json
            .as_number::<Decimal>()?
            .with_scale(schema.scale()?)?
            .into(),
        (Some(Logical::Date), ..) => Value::Date(integer()?.try_into().ok()?),
        (Some(Logical::Time), ..) => Value::Time(integer()?.try_into().ok()?),
        (Some(Logical::Timestamp), ..) => Value::Timestamp(integer()?),
        (_, Type::Int8, _) => Value::Int8(integer()?.try_into().ok()?),
        (_, Type::Int16, _) => Value::Int16(integer()?.try_into().ok()?),
        (_, Type::Int32, _) => Value::Int32(integer()?.try_into().ok()?),
        (_, Type::Int64, _) => Value::Int64(integer()?),
        (_, Type::Float32, _) => json
            .as_number::<f32>()
            .filter(|number| number.is_finite())
            .or_else(special)?
            .into(),
        (_, Type::Float64, _) => json
            .as_number::<f64>()
            .filter(|number| number.is_finite())
            .or(special().map(f64::from))?
            .into(),
        (_, Type::Bytes, _) => bytes()?.into(),
        (_, Type::Boolean, &Json::Bool(flag)) => flag.into(),
        (_, Type::String, Json::String(text)) => text.as_str().into(),
        _ => return None,
    })
}
