//! Converts JSON documents to Connect's data.

use std::collections::HashSet;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use odeon_connect_data::{Data, Decimal, Field, Logical, Schema, Struct, Type, Value};
use odeon_formats::ordered::{Json, Object};
use odeon_formats::{Error, json};

use super::branches::Branches;
use super::translate::{self, Form, Translated, is_text};
use super::{DECIMAL, OTHERS, UNION};
use crate::registry::{Budget, Memory, Reader, in_field};

pub(super) fn reader(
    source: &json::Schema,
    version: Option<i32>,
    keeps_unions: bool,
    memory: &mut Memory,
) -> Result<Reader, Error> {
    let plain = translate::root(source, Form::Plain, keeps_unions, memory)?;
    if is_text(&plain.schema) {
        return Ok(Box::new(|payload| Ok(Value::from_json(&payload).map_err(Error::new)?.into())));
    }
    let reader = |mut form: Translated| {
        form.schema.version = form.schema.version.or(version);
        let (schema, branches) = (Arc::new(form.schema), form.branches);
        move |document: &Json, payload: &[u8]| -> Result<Data, Error> {
            let value = Conversion::new(&branches, payload).value(&schema, Some(document))?;
            Ok(Data::new(Arc::clone(&schema), value))
        }
    };
    // Only a record that needs a wider form gets it. A form that exceeds the memory limit fails only such records.
    let wider = plain
        .wider
        .iter()
        .map(|form| translate::root(source, *form, keeps_unions, memory).map(reader));
    let wider: Vec<_> = wider.collect();
    let plain = reader(plain);
    Ok(Box::new(move |payload| {
        let document = Json::parse(str::from_utf8(&payload).map_err(Error::new)?)?;
        wider.iter().flatten().fold(plain(&document, &payload), |result, read| {
            result.or_else(|_| read(&document, &payload))
        })
    }))
}

/// The conversion of one document.
pub(super) struct Conversion<'a> {
    branches: &'a Branches,
    budget: Budget,
    /// Whether the value fits several branches of a union, so that no branch's defaults are known to apply.
    is_ambiguous: bool,
}

impl<'a> Conversion<'a> {
    pub(super) fn new(branches: &'a Branches, payload: &[u8]) -> Self {
        Self { branches, budget: Budget::of(payload), is_ambiguous: false }
    }

    /// Converts a value, or with `None` an absent property.
    pub(super) fn value(
        &mut self,
        schema: &Arc<Schema>,
        json: Option<&Json>,
    ) -> Result<Value, Error> {
        self.budget.spend(1)?;
        let json = match (json, &schema.default) {
            (None, Some(default)) if !self.is_ambiguous => {
                self.budget.spend(default.size_bytes() / 32)?;
                return Ok(default.clone());
            }
            (None | Some(Json::Null), _) if schema.optional => return Ok(Value::Null),
            (None | Some(Json::Null), _) => {
                return Err(Error::new("the value is required, but null or absent"));
            }
            (Some(json), _) => json,
        };
        let row = |values| Struct::new(schema.clone(), values).map(Value::from).map_err(Error::new);
        match (&schema.kind, json) {
            _ if is_text(schema) => Ok(json.to_string().into()),
            (Type::Struct(branches), _) if schema.name.as_deref() == Some(UNION) => {
                row(self.union(branches, json)?)
            }
            (Type::Struct(_), Json::Number(digits)) if schema.name.as_deref() == Some(DECIMAL) => {
                let number: Decimal = digits.parse().map_err(Error::new)?;
                row(vec![number.scale().into(), number.unscaled_bytes().clone().into()])
            }
            (Type::Struct(fields), Json::Object(members)) => row(self.object(fields, members)?),
            (Type::Array(schema), Json::Array(items)) => items
                .iter()
                .map(|item| self.value(schema, Some(item)))
                .collect::<Result<_, _>>()
                .map(Value::Array),
            (Type::Map(keys, values), Json::Object(members)) if keys.kind == Type::String => {
                let entries = members
                    .iter()
                    .map(|(key, item)| Ok((key.as_str().into(), self.value(values, Some(item))?)));
                entries.collect::<Result<_, _>>().map(Value::Map)
            }
            (Type::Map(keys, values), Json::Array(entries)) => {
                let entries = entries.iter().map(|entry| {
                    Ok((
                        self.value(keys, entry.get("key"))?,
                        self.value(values, entry.get("value"))?,
                    ))
                });
                entries.collect::<Result<_, _>>().map(Value::Map)
            }
            (kind, _) => scalar(schema, json).ok_or_else(|| {
                Error::new(format!("the value does not fit the type {}", kind.name()))
            }),
        }
    }

    fn object(&mut self, fields: &[Field], members: &Object) -> Result<Vec<Value>, Error> {
        let keeps_others =
            fields.last().is_some_and(|last| last.schema.name.as_deref() == Some(OTHERS));
        let declared = &fields[..fields.len() - usize::from(keeps_others)];
        let mut others = Value::Null;
        if declared.iter().filter(|field| members.contains_key(&*field.name)).count()
            < members.len()
        {
            self.budget.spend(declared.len())?;
            let names: HashSet<_> = declared.iter().map(|field| &*field.name).collect();
            let mut rest = members.iter().filter(|(name, _)| !names.contains(name.as_str()));
            if !keeps_others {
                let name = rest.next().map_or("", |(name, _)| name);
                return Err(in_field(name)(Error::new("the schema does not declare it")));
            }
            others = Json::object(rest.map(|(name, value)| (name.as_str(), value.clone())))
                .to_string()
                .into();
        }
        let values = declared.iter().map(|Field { name, schema }| {
            self.value(schema, members.get(&**name)).map_err(in_field(name))
        });
        values.chain(keeps_others.then_some(Ok(others))).collect()
    }

    /// Puts a value into the first branch that allows it and holds all of it.
    fn union(&mut self, branches: &[Field], json: &Json) -> Result<Vec<Value>, Error> {
        let mut allowed = Vec::new();
        for (index, branch) in branches.iter().enumerate() {
            if self.branches.allows(&branch.schema, json, &mut self.budget)? {
                allowed.push(index);
            }
        }
        let was_ambiguous = self.is_ambiguous;
        self.is_ambiguous |= allowed.len() > 1;
        let mut values = vec![Value::Null; branches.len()];
        let mut result = Err(Error::new("the value fits no branch of its union"));
        for index in allowed {
            result =
                self.value(&branches[index].schema, Some(json)).map(|found| values[index] = found);
            if result.is_ok() {
                break;
            }
        }
        self.is_ambiguous = was_ambiguous;
        result.map(|()| values)
    }
}

/// JSON Schema counts 1.0 and 1e3 as integers.
pub(super) fn integer(json: &Json) -> Option<i128> {
    json.as_number().or_else(|| json.as_number::<Decimal>()?.with_scale(0)?.unscaled())
}

fn scalar(schema: &Schema, json: &Json) -> Option<Value> {
    let integer = || integer(json);
    let bytes = || BASE64_STANDARD.decode(json.as_str()?).ok();
    let special = || {
        json.as_str()
            .filter(|text| ["NaN", "Infinity", "-Infinity"].contains(text))?
            .parse::<f32>()
            .ok()
    };
    Some(match (schema.logical(), &schema.kind, json) {
        (Some(Logical::Decimal), _, Json::String(_)) => {
            Decimal::from_unscaled_bytes(bytes()?, schema.scale()?).ok()?.into()
        }
        (Some(Logical::Decimal), ..) => {
            json.as_number::<Decimal>()?.with_scale(schema.scale()?)?.into()
        }
        (Some(Logical::Date), ..) => Value::Date(integer()?.try_into().ok()?),
        (Some(Logical::Time), ..) => Value::Time(integer()?.try_into().ok()?),
        (Some(Logical::Timestamp), ..) => Value::Timestamp(integer()?.try_into().ok()?),
        (_, Type::Int8, _) => Value::Int8(integer()?.try_into().ok()?),
        (_, Type::Int16, _) => Value::Int16(integer()?.try_into().ok()?),
        (_, Type::Int32, _) => Value::Int32(integer()?.try_into().ok()?),
        (_, Type::Int64, _) => Value::Int64(integer()?.try_into().ok()?),
        (_, Type::Float32, _) => json.as_float::<f32>().or_else(special)?.into(),
        (_, Type::Float64, _) => json.as_float::<f64>().or(special().map(f64::from))?.into(),
        (_, Type::Bytes, _) => bytes()?.into(),
        (_, Type::Boolean, &Json::Bool(flag)) => flag.into(),
        (_, Type::String, Json::String(text)) => text.as_str().into(),
        _ => return None,
    })
}
