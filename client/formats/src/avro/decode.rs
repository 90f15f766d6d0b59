//! Converts a record to JSON.
//!
//! The result is Avro's JSON encoding with two changes for readability: a union of null and one other type is not
//! wrapped in an object unless that would be ambiguous, and a decimal is a number. As in Java, trailing bytes are
//! ignored.

use std::fmt::{Display, Write};

use super::binary::Reader;
use super::parser::double;
use super::{Kind, Node, NodeId, Schema, decimal, ensure, in_field};
use crate::Error;
use crate::ordered::Json;

/// Names take no input, so the output needs its own limit.
pub(super) const MAX_OUTPUT_BYTES: usize = 64 << 20;

impl Schema {
    pub(crate) fn decode(&self, payload: &[u8]) -> Result<String, Error> {
        let mut out = String::new();
        match self.is_raw() {
            true => put(&mut out, bytes(&self[self.root], payload)?)?,
            false => self.read(self.root, &mut Reader::new(payload), 0, &mut out)?,
        }
        Ok(out)
    }

    /// Reads one value of the type `id` as JSON.
    ///
    /// # Errors
    /// If the input does not match the type or exceeds a limit.
    pub fn read_json(&self, id: NodeId, input: &mut Reader<'_>) -> Result<String, Error> {
        let mut out = String::new();
        self.read(id, input, 0, &mut out)?;
        input.count(out.len() / 32).map(|()| out)
    }

    fn read(
        &self,
        id: NodeId,
        input: &mut Reader<'_>,
        depth: usize,
        out: &mut String,
    ) -> Result<(), Error> {
        let node = &self[id];
        let depth = node.descend(depth)?;
        let member = |name: &str, id, input: &mut Reader<'_>, out: &mut String| {
            put(out, format_args!("{}:", Json::from(name)))?;
            self.read(id, input, depth, out).map(|()| out.push(','))
        };
        match &node.kind {
            Kind::Null => put(out, "null"),
            Kind::Boolean => put(out, input.boolean()?),
            Kind::Int => put(out, input.integer::<i32>()?),
            Kind::Long => put(out, input.integer::<i64>()?),
            Kind::Float => match f32::from_le_bytes(input.array()?) {
                number if number.is_finite() => put(out, format_args!("{number:?}")),
                number => put(out, double(number.into())),
            },
            Kind::Double => put(out, double(f64::from_le_bytes(input.array()?))),
            Kind::Bytes => put(out, bytes(node, input.bytes()?)?),
            Kind::Fixed(size) => put(out, bytes(node, input.fixed(*size)?)?),
            Kind::String => put(out, Json::from(input.string()?)),
            Kind::Enum(symbols, _) => put(out, Json::from(&*symbols[input.index(symbols.len())?])),
            Kind::Array(items) => enclose(out, ['[', ']'], |out| {
                input.items(|input| self.read(*items, input, depth, out).map(|()| out.push(',')))
            }),
            Kind::Map(values) => enclose(out, ['{', '}'], |out| {
                input.items(|input| member(input.string()?, *values, input, out))
            }),
            Kind::Record(fields) => enclose(out, ['{', '}'], |out| {
                input.count(fields.len())?;
                fields.iter().try_for_each(|(name, field)| {
                    member(name, field.node, input, out).map_err(in_field(name))
                })
            }),
            Kind::Union(branches) => {
                let branch = branches[input.index(branches.len())?];
                let (start, label) = (out.len(), self[branch].label());
                self.read(branch, input, depth, out)?;
                let after_label =
                    out[start..].strip_prefix("{\"").and_then(|rest| rest.strip_prefix(label));
                let looks_wrapped = after_label.is_some_and(|rest| rest.starts_with('"'));
                if label == "null" || !looks_wrapped && self.only_branch(branches).is_some() {
                    return Ok(());
                }
                out.insert_str(start, &format!("{{{}:", Json::from(label)));
                put(out, '}')
            }
        }
    }
}

fn put(out: &mut String, value: impl Display) -> Result<(), Error> {
    write!(out, "{value}").map_err(Error::new)?;
    ensure(
        out.len() <= MAX_OUTPUT_BYTES,
        format_args!("the JSON has more than {MAX_OUTPUT_BYTES} bytes"),
    )
}

/// Puts brackets around items that each end with a comma.
fn enclose<T>(
    out: &mut String,
    [open, close]: [char; 2],
    items: impl FnOnce(&mut String) -> Result<T, Error>,
) -> Result<(), Error> {
    out.push(open);
    items(out)?;
    out.truncate(out.trim_end_matches(',').len());
    put(out, close)
}

fn bytes(node: &Node, bytes: &[u8]) -> Result<Json, Error> {
    match node.scale() {
        Some(scale) => decimal::print(bytes, scale).map(Json::Number),
        None => Ok(Json::String(bytes.iter().copied().map(char::from).collect())),
    }
}
