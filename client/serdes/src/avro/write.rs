//! Writes a value as Avro. A value that does not fit is an error, and so is a field that the schema lacks.

use odeon_formats::Error;
use odeon_formats::avro::binary::{write_bytes, write_items, write_long};
use odeon_formats::avro::{Fields, Kind, NodeId, Schema};
use rmpv::Value;

use super::in_field;

pub(super) fn value(
    schema: &Schema,
    id: NodeId,
    given: &Value,
    depth: usize,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let node = &schema[id];
    let depth = node.descend(depth)?;
    let mismatch = || Error::new(format!("the value does not fit the type {}", node.label()));
    match (&node.kind, given) {
        (Kind::Null, Value::Nil) => {}
        (Kind::Boolean, Value::Boolean(flag)) => out.push((*flag).into()),
        (Kind::Int, _) => write_long(
            out,
            given.as_i64().filter(|number| i32::try_from(*number).is_ok()).ok_or_else(mismatch)?,
        ),
        (Kind::Long, _) => write_long(out, given.as_i64().ok_or_else(mismatch)?),
        (Kind::Float, Value::F32(number)) => out.extend(number.to_le_bytes()),
        (Kind::Double, Value::F32(number)) => out.extend(f64::from(*number).to_le_bytes()),
        (Kind::Double, Value::F64(number)) => out.extend(number.to_le_bytes()),
        (Kind::String, Value::String(text)) => write_bytes(out, text.as_bytes()),
        (Kind::Bytes, _) => write_bytes(out, &bytes(given).ok_or_else(mismatch)?),
        (Kind::Fixed(size), _) => {
            out.extend(bytes(given).filter(|bytes| bytes.len() == *size).ok_or_else(mismatch)?)
        }
        (Kind::Enum(symbols, _), _) => {
            let at = given.as_str().and_then(|symbol| symbols.get_index_of(symbol));
            write_long(out, at.ok_or_else(mismatch)? as i64);
        }
        (Kind::Array(id), Value::Array(items)) => {
            write_items(out, items.iter(), |out, item| value(schema, *id, item, depth, out))?;
        }
        (Kind::Map(id), Value::Map(members)) => {
            write_items(out, members.iter(), |out, (key, member)| {
                write_bytes(out, key.as_str().ok_or_else(mismatch)?.as_bytes());
                value(schema, *id, member, depth, out)
            })?
        }
        (Kind::Record(fields), Value::Map(members)) => record(schema, fields, members, depth, out)?,
        (Kind::Union(branches), _) => {
            let find = |label| branches.iter().position(|id| Some(schema[*id].label()) == label);
            let (at, inner) = match (given, schema.only_branch(branches)) {
                (Value::Nil, _) => (find(Some("null")), given),
                (Value::Map(variant), None) if variant.len() == 1 => {
                    (find(variant[0].0.as_str()), &variant[0].1)
                }
                (_, only) => (only, given),
            };
            let at = at.ok_or_else(mismatch)?;
            write_long(out, at as i64);
            value(schema, branches[at], inner, depth, out)?;
        }
        _ => return Err(mismatch()),
    }
    Ok(())
}

/// Serde writes a `Vec<u8>` or an array as a list of numbers.
fn bytes(given: &Value) -> Option<Vec<u8>> {
    match given {
        Value::Binary(bytes) => Some(bytes.clone()),
        _ => given.as_array()?.iter().map(|byte| byte.as_u64()?.try_into().ok()).collect(),
    }
}

fn record(
    schema: &Schema,
    fields: &Fields,
    members: &[(Value, Value)],
    depth: usize,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let mut ordered = vec![None; fields.len()];
    for (name, member) in members {
        let at = name.as_str().and_then(|name| fields.get_index_of(name));
        ordered[at.ok_or_else(|| Error::new(format!("the schema has no field {name}")))?] =
            Some(member);
    }
    for ((name, field), member) in fields.iter().zip(ordered) {
        let written = match (member, &field.default) {
            (Some(member), _) => value(schema, field.node, member, depth, out),
            (None, Some(default)) => {
                schema.encode_default(field.node, default).map(|bytes| out.extend(bytes))
            }
            (None, None) => Err(Error::new("it is missing, and has no default")),
        };
        written.map_err(in_field(name))?;
    }
    Ok(())
}
