//! Expands the JSON payload of an outbox event into a struct with an inferred schema.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use odeon_connect::data::{DataError, Field, Struct, Text, Type};
use odeon_connect::{Data, Schema, Value};

use crate::config::NameAdjustment;

/// The most that the fields of all structs, and the bytes of all schema names, may add up to for one payload. Objects
/// in an array share all their fields, so this can be far more than the payload's size.
const MAX_SIZE: usize = 1 << 20;

/// How fields are named, and which JSON values that have no type of their own are kept.
#[derive(Clone, Copy)]
pub(super) struct Expansion {
    pub(super) names: NameAdjustment,
    /// A null becomes optional bytes.
    pub(super) keeps_nulls: bool,
    /// An empty array becomes an array of strings.
    pub(super) keeps_empty_arrays: bool,
}

/// The type of all values seen at one place in the document.
#[derive(Default)]
enum Shape {
    #[default]
    Unknown,
    Null,
    Scalar(Type),
    Array(Box<Shape>),
    /// The fields in order, and the index of each name.
    Object(Vec<(Text, Shape)>, HashMap<Text, usize>),
}

impl Shape {
    fn add(&mut self, value: &Value) -> Result<(), DataError> {
        let scalar = match value {
            Value::Null | Value::Array(_) | Value::Map(_) => None,
            Value::Bool(_) => Some(Type::Boolean),
            Value::String(_) => Some(Type::String),
            Value::Int64(number) if i32::try_from(*number).is_ok() => Some(Type::Int32),
            Value::Int64(_) => Some(Type::Int64),
            _ => Some(Type::Float64),
        };
        if matches!(self, Self::Unknown | Self::Null) {
            *self = match (value, &scalar) {
                (_, Some(kind)) => Self::Scalar(kind.clone()),
                (Value::Array(_), _) => Self::Array(Box::default()),
                (Value::Map(_), _) => Self::Object(Vec::new(), HashMap::new()),
                _ => Self::Null,
            };
        }
        match (self, value, scalar) {
            (_, Value::Null, _) => Ok(()),
            (Self::Scalar(known), _, Some(kind)) if *known == kind => Ok(()),
            (Self::Array(shape), Value::Array(items), _) => {
                items.iter().try_for_each(|item| shape.add(item))
            }
            (Self::Object(fields, indexes), Value::Map(entries), _) => {
                entries.iter().try_for_each(|(name, value)| {
                    let Value::String(name) = name else {
                        return Ok(());
                    };
                    let index = *indexes.entry(name.clone()).or_insert(fields.len());
                    if index == fields.len() {
                        fields.push((name.clone(), Self::Unknown));
                    }
                    fields[index].1.add(value)
                })
            }
            _ => Err(DataError::new("an array has items of different types")),
        }
    }
}

fn spend(budget: &mut usize, size: usize) -> Result<(), DataError> {
    let too_large = || DataError::new(format!("it expands to more than {MAX_SIZE} fields"));
    *budget = budget.checked_sub(size).ok_or_else(too_large)?;
    Ok(())
}

impl Expansion {
    /// Expands a JSON object or array. Its schema has the name `name`, and those of its parts `name.field`.
    pub(super) fn expand(self, name: &str, json: &str) -> Result<Data, DataError> {
        let mut document = Value::from_json(json.as_bytes())?;
        if !matches!(document, Value::Map(_) | Value::Array(_)) {
            return Err(DataError::new("it is neither an object nor an array"));
        }
        if self.names != NameAdjustment::None {
            self.adjust_names(&mut document)?;
        }
        let (mut shape, mut budget) = (Shape::Unknown, MAX_SIZE);
        shape.add(&document)?;
        let schema = self.schema(&shape, name, &mut budget)?;
        let schema = schema.ok_or_else(|| DataError::new("it is an empty array"))?;
        let value = convert(document, &schema, &mut budget)?;
        Ok(Data::new(schema, value))
    }

    fn adjust_names(self, value: &mut Value) -> Result<(), DataError> {
        let mut names = HashSet::new();
        match value {
            Value::Array(items) => items.iter_mut().try_for_each(|item| self.adjust_names(item)),
            Value::Map(entries) => entries.iter_mut().try_for_each(|(key, value)| {
                let name = self.names.field(&key.to_string());
                if !names.insert(name.clone()) {
                    return Err(DataError::new(
                        "two fields of an object have the same adjusted name",
                    ));
                }
                *key = name.into();
                self.adjust_names(value)
            }),
            _ => Ok(()),
        }
    }

    /// Returns `None` for a field that is left out.
    fn schema(
        self,
        shape: &Shape,
        name: &str,
        budget: &mut usize,
    ) -> Result<Option<Arc<Schema>>, DataError> {
        let schema = match shape {
            Shape::Unknown if self.keeps_empty_arrays => Schema::string(),
            Shape::Null if self.keeps_nulls => Schema::bytes(),
            Shape::Unknown | Shape::Null => return Ok(None),
            Shape::Scalar(kind) => Schema::new(kind.clone()),
            Shape::Array(items) => match (self.schema(items, name, budget)?, &**items) {
                (Some(items), _) => Schema::array(items),
                (None, Shape::Unknown) => return Ok(None),
                (None, _) => return Err(DataError::new("an array has no item with a type")),
            },
            Shape::Object(shapes, _) => {
                let mut fields = Vec::new();
                for (field, shape) in shapes {
                    let mut path = String::new();
                    if matches!(shape, Shape::Object(..) | Shape::Array(_)) {
                        spend(budget, name.len())?;
                        path = format!("{name}.{field}");
                    }
                    let schema = self.schema(shape, &path, budget)?;
                    fields.extend(schema.map(|schema| Field::new(field.clone(), schema)));
                }
                if fields.iter().any(|field| field.name.is_empty()) {
                    return Err(DataError::new("an object has a field with an empty name"));
                }
                Schema::structure(fields).named(name)
            }
        };
        Ok(Some(schema.optional().into()))
    }
}

fn convert(value: Value, schema: &Arc<Schema>, budget: &mut usize) -> Result<Value, DataError> {
    Ok(match (value, &schema.kind) {
        (Value::Int64(number), Type::Int32) => i32::try_from(number).ok().into(),
        (Value::Decimal(number), _) => number.to_f64().into(),
        (Value::Array(items), Type::Array(schema)) => {
            let items = items.into_iter().map(|item| convert(item, schema, budget));
            Value::Array(items.collect::<Result<_, _>>()?)
        }
        (Value::Map(entries), Type::Struct(fields)) => {
            spend(budget, fields.len())?;
            let named = |(name, value)| match name {
                Value::String(name) => Some((name, value)),
                _ => None,
            };
            let mut entries: HashMap<_, _> = entries.into_iter().filter_map(named).collect();
            let values = fields.iter().map(|field| {
                let value = entries.remove(&field.name).unwrap_or_default();
                convert(value, &field.schema, budget)
            });
            Struct::new(Arc::clone(schema), values.collect::<Result<_, _>>()?)?.into()
        }
        (other, _) => other,
    })
}
