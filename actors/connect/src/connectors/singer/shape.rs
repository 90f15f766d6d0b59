//! Maps a stream's JSON Schema to a Connect schema, and its records to values of that schema.

use std::collections::HashMap;
use std::sync::Arc;

use odeon_connect_data::{Data, Field, Schema, Struct, Text, Value};

/// What a `SCHEMA` message declares. The default is a stream without schema or key.
#[derive(Debug, Default)]
pub(super) struct Stream {
    value: Option<Shape>,
    key_names: Vec<Text>,
    key_schema: Option<Arc<Schema>>,
}

/// A Connect schema with what is needed to convert values to it. All schemas below the top are optional.
#[derive(Debug)]
struct Shape {
    schema: Arc<Schema>,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    Boolean,
    Integer,
    Number,
    String,
    Array(Box<Shape>),
    /// The index and the shape of each field.
    Object(HashMap<Text, (usize, Shape)>),
    /// A union of types or an object without properties, which Connect cannot express. It becomes a string.
    Any,
}

impl Stream {
    pub(super) fn new(name: &str, schema: Option<&Value>, key: Option<&Value>) -> Self {
        let mut key_names = Vec::new();
        for name in key.into_iter().flat_map(one_or_many) {
            key_names.extend(name.as_str().map(Text::from));
        }
        let mut unique = std::collections::HashSet::new();
        key_names.retain(|name| unique.insert(name.clone()));
        let mut value = schema.map(Shape::new);
        value.take_if(|shape| !matches!(shape.kind, Kind::Object(_)));
        let key_schema = value.as_mut().and_then(|shape| {
            let fields = shape.schema.fields().iter().cloned();
            shape.schema = Schema::structure(fields).named(name).into();
            let fields = key_names.iter().map(|name| shape.schema.field(name).cloned());
            let fields = fields.collect::<Option<Vec<_>>>()?;
            Some(Schema::structure(fields).named(format!("{name}.Key")).into())
        });
        Self { value, key_names, key_schema }
    }

    /// Returns the key and the value of a record.
    ///
    /// # Errors
    /// The end of a sentence about the record.
    pub(super) fn convert(&self, record: &Value) -> Result<(Data, Data), String> {
        if !matches!(record, Value::Map(_)) {
            return Err("is not a JSON object".into());
        }
        let value = match &self.value {
            Some(shape) => shape.convert(record).map_err(|reason| {
                format!(
                    "does not fit its schema: {reason}; set use.schema=false to send it as it is"
                )
            })?,
            None => record.clone(),
        };
        let part = |name: &Text| value.get(name).cloned().unwrap_or_default();
        let parts = self.key_names.iter().map(part);
        let key = match &self.key_schema {
            _ if self.key_names.is_empty() => Data::NULL,
            Some(schema) => Struct::new(Arc::clone(schema), parts.collect())
                .map_err(|error| error.to_string())?
                .into(),
            None => {
                let names = self.key_names.iter().cloned().map(Value::String);
                Value::Map(names.zip(parts).collect()).into()
            }
        };
        let schema = self.value.as_ref().map(|shape| Arc::clone(&shape.schema));
        Ok((key, Data { schema, value }))
    }
}

fn one_or_many(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) => items,
        one => std::slice::from_ref(one),
    }
}

/// The types that a JSON Schema names, without null.
fn types(schema: &Value) -> Vec<&str> {
    let types = schema.get("type").into_iter().flat_map(one_or_many);
    types.filter_map(Value::as_str).filter(|it| *it != "null").collect()
}

impl Shape {
    fn new(json: &Value) -> Self {
        if let Some(choices) = json.get("anyOf").or_else(|| json.get("oneOf")) {
            let is_null = |it: &Value| it.get("type").is_some() && types(it).is_empty();
            let mut choices = one_or_many(choices).iter().filter(|it| !is_null(it));
            if let (Some(only), None) = (choices.next(), choices.next()) {
                return Self::new(only);
            }
        }
        let (schema, kind) = match (&types(json)[..], json.get("properties")) {
            (["boolean"], _) => (Schema::boolean(), Kind::Boolean),
            (["integer"], _) => (Schema::int64(), Kind::Integer),
            (["number"] | ["integer", "number"] | ["number", "integer"], _) => {
                (Schema::float64(), Kind::Number)
            }
            (["string"], _) => (Schema::string(), Kind::String),
            (["array"], _) => {
                let items = Self::new(json.get("items").unwrap_or(&Value::Null));
                let schema = Schema::array(Arc::clone(&items.schema));
                (schema, Kind::Array(Box::new(items)))
            }
            (["object"] | [], Some(Value::Map(properties))) if !properties.is_empty() => {
                let (mut fields, mut shapes) = (Vec::new(), HashMap::new());
                for (name, property) in properties {
                    let name = Text::from(name.as_str().unwrap_or_default());
                    let shape = Self::new(property);
                    fields.push(Field::new(name.clone(), Arc::clone(&shape.schema)));
                    shapes.insert(name, (fields.len() - 1, shape));
                }
                (Schema::structure(fields), Kind::Object(shapes))
            }
            _ => (Schema::string(), Kind::Any),
        };
        let schema = Arc::new(schema.optional());
        Self { schema, kind }
    }

    fn convert(&self, value: &Value) -> Result<Value, String> {
        Ok(match (&self.kind, value) {
            (_, Value::Null)
            | (Kind::Boolean, Value::Bool(_))
            | (Kind::Integer, Value::Int64(_))
            | (Kind::String | Kind::Any, Value::String(_)) => value.clone(),
            // JSON Schema counts 1.0 as an integer.
            (Kind::Integer, Value::Float64(it)) if it.fract() == 0.0 && it.abs() < 9e15 => {
                Value::Int64(*it as i64)
            }
            (Kind::Number, _) if value.as_f64().is_some() => value.as_f64().into(),
            (Kind::Any, _) => value.to_string().into(),
            (Kind::Array(shape), Value::Array(items)) => {
                let items = items.iter().map(|item| shape.convert(item));
                Value::Array(items.collect::<Result<_, _>>()?)
            }
            (Kind::Object(shapes), Value::Map(entries)) => {
                let mut values = vec![Value::Null; shapes.len()];
                for (name, value) in entries.iter().filter(|(_, value)| !value.is_null()) {
                    let name = name.as_str().unwrap_or_default();
                    let Some((index, shape)) = shapes.get(name) else {
                        return Err(format!("the field {name:?} is not declared"));
                    };
                    let converted = shape.convert(value);
                    values[*index] = converted.map_err(|it| format!("in {name:?}, {it}"))?;
                }
                let object = Struct::new(Arc::clone(&self.schema), values);
                object.map_err(|error| error.to_string())?.into()
            }
            _ => {
                let (expected, found) = (self.schema.kind.name(), value.type_name());
                return Err(format!("expected {expected}, found {found}"));
            }
        })
    }
}
