//! Converts JSON to a record.
//!
//! A union's value may be wrapped in an object that names the branch; otherwise it takes the branch that holds it most
//! exactly. A missing field takes its default. An unknown field is an error, and so are a number that would lose digits
//! and an object that fits several branches.

use super::binary::{Reader, write_bytes, write_items, write_long, write_padded};
use super::decode::MAX_OUTPUT_BYTES;
use super::{Fields, Kind, Node, NodeId, Schema, decimal, ensure, in_field, quoted};
use crate::ordered::{Json, Object};
use crate::{Error, MAX_STEPS};

impl Schema {
    pub(crate) fn encode(&self, json: &str) -> Result<Vec<u8>, Error> {
        let mut out = Vec::new();
        let mut encoder =
            Encoder { schema: self, steps_left: MAX_STEPS + json.len(), in_default: false };
        encoder.value(self.root, &Json::parse(json)?, 0, &mut out)?;
        Ok(if self.is_raw() { Reader::new(&out).bytes()?.to_vec() } else { out })
    }

    /// The binary encoding of a default of the type `id`.
    ///
    /// # Errors
    /// If the default does not have the type.
    pub fn encode_default(&self, id: NodeId, default: &Json) -> Result<Vec<u8>, Error> {
        let mut out = Vec::new();
        Encoder { schema: self, steps_left: MAX_STEPS / 100, in_default: true }
            .value(id, default, 0, &mut out)?;
        Ok(out)
    }
}

struct Encoder<'a> {
    schema: &'a Schema,
    /// Bounds the work of trying branches and of expanding defaults.
    steps_left: usize,
    /// In a default, unions are never wrapped and decimals are always bytes.
    in_default: bool,
}

impl Encoder<'_> {
    fn spend(&mut self, text: &str) -> Result<(), Error> {
        self.steps_left = self.steps_left.saturating_sub(1 + text.len() / 64);
        ensure(self.steps_left > 0, format_args!("the value is too complex to encode"))
    }

    fn value(
        &mut self,
        id: NodeId,
        json: &Json,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let text = if let Json::Number(text) | Json::String(text) = json { text } else { "" };
        self.spend(text)?;
        ensure(
            out.len() <= MAX_OUTPUT_BYTES,
            format_args!("the record has more than {MAX_OUTPUT_BYTES} bytes"),
        )?;
        let node = &self.schema[id];
        let depth = node.descend(depth)?;
        let mismatch =
            || Error(format!("the value does not fit the type {}", quoted(node.label())));
        let is_float = |is_finite| match json {
            Json::Number(_) if self.in_default => is_finite,
            Json::Number(_) if matches!(node.kind, Kind::Float) => json.as_float::<f32>().is_some(),
            Json::Number(_) => json.as_float::<f64>().is_some(),
            _ => ["NaN", "Infinity", "-Infinity"].contains(&text),
        };
        match (&node.kind, json) {
            (Kind::Null, Json::Null) => {}
            (Kind::Boolean, Json::Bool(value)) => out.push((*value).into()),
            (Kind::Int, _) => write_long(out, json.as_number::<i32>().ok_or_else(mismatch)?.into()),
            (Kind::Long, _) => write_long(out, json.as_number().ok_or_else(mismatch)?),
            (Kind::Float, _) => {
                let number = text.parse::<f32>().ok().filter(|number| is_float(number.is_finite()));
                out.extend(number.ok_or_else(mismatch)?.to_le_bytes());
            }
            (Kind::Double, _) => {
                let number = text.parse::<f64>().ok().filter(|number| is_float(number.is_finite()));
                out.extend(number.ok_or_else(mismatch)?.to_le_bytes());
            }
            (Kind::String, Json::String(_)) => write_bytes(out, text.as_bytes()),
            (Kind::Enum(symbols, _), Json::String(_)) => {
                write_long(out, symbols.get_index_of(text).ok_or_else(mismatch)? as i64);
            }
            (Kind::Bytes | Kind::Fixed(_), _) => self.bytes(node, json, out)?,
            (Kind::Array(id), Json::Array(items)) => {
                write_items(out, items.iter(), |out, item| self.value(*id, item, depth, out))?;
            }
            (Kind::Map(id), Json::Object(members)) => {
                write_items(out, members.iter(), |out, (key, value)| {
                    self.spend(key)?;
                    write_bytes(out, key.as_bytes());
                    self.value(*id, value, depth, out)
                })?
            }
            (Kind::Record(fields), Json::Object(members)) => {
                self.record(fields, members, depth, out)?
            }
            (Kind::Union(branches), _) => self.union(branches, json, depth, out)?,
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    fn bytes(&mut self, node: &Node, json: &Json, out: &mut Vec<u8>) -> Result<(), Error> {
        let is_decimal = !self.in_default && node.scale().is_some();
        // Avro's own JSON has a decimal's bytes in a string. Only a control character tells those from typed text.
        let is_binary = |next: char| next < ' ' && !next.is_whitespace();
        let bytes = match json {
            Json::Number(digits) => decimal::parse(node, digits),
            Json::String(text) if is_decimal && !text.contains(is_binary) => None,
            Json::String(text) => text.chars().map(|next| u8::try_from(next).ok()).collect(),
            _ => None,
        };
        let expected = match is_decimal {
            true => "expected a number without quotes, within the decimal's precision and scale",
            false => "expected bytes, as a string of the characters U+0000 to U+00FF",
        };
        let bytes = bytes.ok_or_else(|| Error::new(expected))?;
        if let Json::Number(_) = json {
            self.steps_left = self.steps_left.saturating_sub(bytes.len() / 16);
        }
        match (&node.kind, json) {
            (Kind::Fixed(size), _) if bytes.len() == *size => out.extend(bytes),
            (Kind::Fixed(size), Json::Number(_)) => write_padded(out, &bytes, *size)?,
            (Kind::Fixed(size), _) => return Err(Error(format!("expected {size} bytes"))),
            _ => write_bytes(out, &bytes),
        }
        Ok(())
    }

    fn record(
        &mut self,
        fields: &Fields,
        members: &Object,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let in_default = self.in_default;
        for name in members.keys().take_while(|_| !in_default) {
            self.spend(name)?;
            ensure(
                fields.contains_key(name),
                format_args!("the schema has no field {}", quoted(name)),
            )?;
        }
        for (name, field) in fields {
            self.spend(name)?;
            let given = members.get(name);
            self.in_default |= given.is_none();
            let value = given
                .or(field.default.as_ref())
                .ok_or_else(|| Error::new("it is missing, and has no default"));
            let written = value.and_then(|value| self.value(field.node, value, depth, out));
            self.in_default = in_default;
            written.map_err(in_field(name))?;
        }
        Ok(())
    }

    fn union(
        &mut self,
        branches: &[NodeId],
        json: &Json,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let schema = self.schema;
        self.steps_left = self.steps_left.saturating_sub(branches.len() / 16);
        let wrapper = json.as_object().filter(|members| members.len() == 1 && !self.in_default);
        let wrapped = wrapper.and_then(Object::first).and_then(|(label, value)| {
            Some((branches.iter().position(|id| schema[*id].label() == label)?, value))
        });
        let mut write = |encoder: &mut Self, at: usize, json| {
            let start = out.len();
            write_long(out, at as i64);
            let written = encoder.value(branches[at], json, depth, out);
            written.inspect_err(|_| out.truncate(start))
        };
        if let Some((at, value)) = wrapped {
            return write(self, at, value);
        } else if let Some(at) = schema.only_branch(branches).filter(|_| *json != Json::Null) {
            return write(self, at, json);
        }
        let mut order: Vec<_> = (0..branches.len()).collect();
        if !self.in_default {
            order.sort_by_key(|at| inexactness(&schema[branches[*at]]));
        }
        let mut result = Err(Error::new("the union has no branches"));
        for at in order {
            let written = write(self, at, json);
            self.spend("")?;
            if result.is_ok() && written.is_ok() {
                return Err(Error::new(
                    "the object fits several branches of its union; wrap it in an object that has the branch's name",
                ));
            }
            result = result.or(written);
            if result.is_ok() && (self.in_default || json.as_object().is_none()) {
                break;
            }
        }
        result
    }
}

/// Orders the branches of a union. A float may round a number, and bytes are not text.
fn inexactness(node: &Node) -> u8 {
    match node.kind {
        Kind::Float => 3,
        Kind::Double => 2,
        Kind::Bytes | Kind::Fixed(_) => 1,
        _ => 0,
    }
}
