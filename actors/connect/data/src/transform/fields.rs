//! Access to the fields of structs and of schemaless maps, for transforms.

use std::sync::Arc;

use crate::{Data, DataError, Field, Schema, Struct, Text, Type, Value};

pub(super) type Entries = Vec<(Value, Value)>;

/// Returns the entries of a schemaless value.
pub(super) fn into_entries(value: Value) -> Result<Entries, DataError> {
    match value {
        Value::Map(entries) => Ok(entries),
        other => Err(no_fields(&other, "a map (a JSON object)")),
    }
}

/// Returns the values of a struct's fields, with defaults for nulls if `replace_null` is set.
pub(super) fn into_values(
    schema: &Arc<Schema>,
    value: Value,
    replace_null: bool,
) -> Result<Vec<Value>, DataError> {
    let mut values = match value {
        Value::Struct(value) if value.conforms_to(schema) => value.values,
        Value::Struct(_) => return Err(schema.mismatch(&value)),
        other => return Err(no_fields(&other, "a struct")),
    };
    for (field, value) in schema.fields().iter().zip(&mut values) {
        if let (true, Value::Null, Some(default)) = (replace_null, &value, &field.schema.default) {
            *value = default.clone();
        }
    }
    Ok(values)
}

pub(super) fn no_fields(found: &Value, expected: &str) -> DataError {
    let advice = match found {
        Value::Null => "; skip tombstones with a negated RecordIsTombstone predicate",
        Value::String(_) | Value::Bytes(_) => {
            "; parse it with JsonConverter, or wrap it with HoistField"
        }
        _ => "",
    };
    DataError::new(format!(
        "the transform requires {expected}, but the data is {}{advice}",
        found.type_name()
    ))
}

/// Returns the fields of a struct schema.
pub(super) fn fields_of(schema: &Schema) -> Result<&[Field], DataError> {
    match &schema.kind {
        Type::Struct(fields) => Ok(fields),
        _ => Err(DataError::new(format!(
            "the transform requires a struct, but the schema is {}",
            schema.type_name()
        ))),
    }
}

/// Returns the data of a struct; `values` has one value for each field.
pub(super) fn struct_data(schema: &Arc<Schema>, values: Vec<Value>) -> Data {
    Struct { schema: Arc::clone(schema), values }.into()
}

/// Returns the value of a map's entry, which is first added as null if it is absent.
pub(super) fn entry<'a>(entries: &'a mut Entries, name: &Text) -> &'a mut Value {
    let position =
        entries.iter().position(|(key, _)| key.as_str() == Some(name)).unwrap_or_else(|| {
            entries.push((name.clone().into(), Value::Null));
            entries.len() - 1
        });
    &mut entries[position].1
}

/// Converts configured names to text that records can share, without repeats.
pub(super) fn distinct(names: Vec<String>) -> Vec<Text> {
    let mut seen = std::collections::HashSet::new();
    names.into_iter().map(Text::from).filter(|name| seen.insert(name.clone())).collect()
}

/// Returns a copy of a field's value, or of its default for a null if `replace_null` is set.
pub(super) fn copy_field(value: &Struct, position: usize, replace_null: bool) -> Value {
    match (&value.values[position], &value.schema.fields()[position].schema.default) {
        (Value::Null, Some(default)) if replace_null => default.clone(),
        (value, _) => value.clone(),
    }
}

/// Borrows a value as a struct of this schema.
pub(super) fn as_struct<'a>(
    schema: &Arc<Schema>,
    value: &'a Value,
) -> Result<&'a Struct, DataError> {
    match value {
        Value::Struct(found) if found.conforms_to(schema) => Ok(found),
        Value::Struct(_) => Err(schema.mismatch(value)),
        other => Err(no_fields(other, "a struct")),
    }
}

/// Checks that a schemaless value is a map.
pub(super) fn require_map(value: &Value) -> Result<(), DataError> {
    match value {
        Value::Map(_) => Ok(()),
        other => Err(no_fields(other, "a map (a JSON object)")),
    }
}
