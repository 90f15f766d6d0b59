//! Data without a schema, as the record `Anything`: it has an optional field for each type, and at most one is set.

use odeon_connect_data::{MAX_DEPTH, Value};
use odeon_formats::Error;
use odeon_formats::avro::binary::{Reader, write_bytes, write_items, write_long};

pub(super) const SCHEMA: &str = concat!(
    r#"{"type":"record","name":"Anything","namespace":"io.confluent.connect.avro","fields":["#,
    r#"{"name":"boolean","type":["null","boolean"],"default":null},"#,
    r#"{"name":"bytes","type":["null","bytes"],"default":null},"#,
    r#"{"name":"double","type":["null","double"],"default":null},"#,
    r#"{"name":"float","type":["null","float"],"default":null},"#,
    r#"{"name":"int","type":["null","int"],"default":null},"#,
    r#"{"name":"long","type":["null","long"],"default":null},"#,
    r#"{"name":"string","type":["null","string"],"default":null},"#,
    r#"{"name":"array","type":["null",{"type":"array","items":"Anything"}],"default":null},"#,
    r#"{"name":"map","type":["null",{"type":"array","items":{"type":"record","name":"MapEntry","fields":["#,
    r#"{"name":"key","type":"Anything"},{"name":"value","type":"Anything"}]}}],"default":null}]}"#,
);
const FIELDS: [&str; 9] =
    ["boolean", "bytes", "double", "float", "int", "long", "string", "array", "map"];

pub(super) fn write(value: &Value, out: &mut Vec<u8>) -> Result<(), Error> {
    if !FIELDS.iter().try_fold(value.is_null(), |done, field| {
        write_field(field, value, out).map(|set| done | set)
    })? {
        return Err(Error::new(format!("a {} needs a schema", value.type_name())));
    }
    Ok(())
}

/// Writes the value if it has the field's type, and otherwise null.
fn write_field(field: &str, value: &Value, out: &mut Vec<u8>) -> Result<bool, Error> {
    write_long(out, 1);
    match (field, value) {
        ("boolean", Value::Bool(value)) => out.push((*value).into()),
        ("bytes", Value::Bytes(bytes)) => write_bytes(out, bytes),
        ("double", Value::Float64(number)) => out.extend(number.to_le_bytes()),
        ("float", Value::Float32(number)) => out.extend(number.to_le_bytes()),
        ("int", Value::Int8(number)) => write_long(out, (*number).into()),
        ("int", Value::Int16(number)) => write_long(out, (*number).into()),
        ("int", Value::Int32(number)) => write_long(out, (*number).into()),
        ("long", Value::Int64(number)) => write_long(out, *number),
        ("string", Value::String(text)) => write_bytes(out, text.as_bytes()),
        ("array", Value::Array(items)) => {
            write_items(out, items.iter(), |out, item| write(item, out))?
        }
        ("map", Value::Map(entries)) => {
            write_items(out, entries.iter(), |out, (key, value)| {
                write(key, out).and_then(|()| write(value, out))
            })?;
        }
        _ => {
            out.pop();
            write_long(out, 0);
            return Ok(false);
        }
    }
    Ok(true)
}

pub(super) fn read(input: &mut Reader<'_>, depth: usize) -> Result<Value, Error> {
    if depth > MAX_DEPTH {
        return Err(Error::new(format!("the record nests more than {MAX_DEPTH} levels")));
    }
    let part = |input: &mut Reader<'_>| read(input, depth + 1);
    let mut value = Value::Null;
    for field in FIELDS {
        if input.index(2)? == 0 {
            continue;
        }
        value = match field {
            _ if !value.is_null() => {
                return Err(Error::new("a value without a schema has two types"));
            }
            "boolean" => input.boolean()?.into(),
            "bytes" => input.bytes()?.into(),
            "double" => f64::from_le_bytes(input.array()?).into(),
            "float" => f32::from_le_bytes(input.array()?).into(),
            "int" => Value::Int32(input.integer()?),
            "long" => Value::Int64(input.integer()?),
            "string" => input.string()?.into(),
            "array" => Value::Array(input.items(part)?),
            _ => Value::Map(input.items(|input| Ok((part(input)?, part(input)?)))?),
        };
    }
    Ok(value)
}
