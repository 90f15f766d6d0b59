//! Reads a record of the writer's schema as a value of the reader's, by Avro's rules of schema resolution.
//!
//! Names and defaults take no input, so they count against the input's limit of values by their size.

use odeon_formats::Error;
use odeon_formats::avro::binary::Reader;
use odeon_formats::avro::{Fields, Kind, Node, NodeId, Schema, can_read};
use rmpv::Value;

use super::in_field;

pub(super) struct Resolver<'a> {
    pub(super) reader: &'a Schema,
    pub(super) writer: &'a Schema,
}

fn name(text: &str, input: &mut Reader<'_>) -> Result<Value, Error> {
    input.count(1 + text.len() / 32).map(|()| text.into())
}

/// Rejects a change of a decimal's scale or of a time's unit, which would change the meaning of the number.
fn check_unit(read: &Node, written: &Node) -> Result<(), Error> {
    match read.property("logicalType").zip(written.property("logicalType")) {
        Some((ours, theirs)) if ours != theirs || read.scale() != written.scale() => {
            Err(Error::new(format!(
                "the reader's {ours} has another unit or scale than the writer's {theirs:.100}"
            )))
        }
        _ => Ok(()),
    }
}

impl<'a> Resolver<'a> {
    fn same(schema: &'a Schema) -> Self {
        Self { reader: schema, writer: schema }
    }

    pub(super) fn value(
        &self,
        to: NodeId,
        from: NodeId,
        input: &mut Reader<'_>,
        outer: usize,
    ) -> Result<Value, Error> {
        let (read, written) = (&self.reader[to], &self.writer[from]);
        let depth = written.descend(outer)?;
        let mismatch = || {
            Error::new(format!(
                "the reader's {} cannot read the writer's {:.100}",
                read.label(),
                written.label()
            ))
        };
        check_unit(read, written)?;
        Ok(match (&read.kind, &written.kind) {
            (_, Kind::Union(branches)) => {
                self.value(to, branches[input.index(branches.len())?], input, depth)?
            }
            (Kind::Union(branches), _) => {
                let readable = branches.iter().filter(|id| can_read(&self.reader[**id], written));
                let branch = *readable
                    .min_by_key(|id| {
                        let label = self.reader[**id].label();
                        (label != written.label(), label == "float", label == "double")
                    })
                    .ok_or_else(mismatch)?;
                let value = self.value(branch, from, input, outer)?;
                match value.is_nil() || self.reader.only_branch(branches).is_some() {
                    true => value,
                    false => Value::Map(vec![(name(self.reader[branch].label(), input)?, value)]),
                }
            }
            _ if !can_read(read, written) => return Err(mismatch()),
            (_, Kind::Null) => Value::Nil,
            (_, Kind::Boolean) => input.boolean()?.into(),
            (Kind::Float | Kind::Double, Kind::Int | Kind::Long) => {
                let integer = input.integer::<i64>()?;
                let float = match read.kind {
                    Kind::Float => f64::from(integer as f32),
                    _ => integer as f64,
                };
                if float as i128 != i128::from(integer) {
                    return Err(Error::new(format!(
                        "the reader's {} would round the integer",
                        read.label()
                    )));
                }
                float.into()
            }
            (_, Kind::Int) => input.integer::<i32>()?.into(),
            (_, Kind::Long) => input.integer::<i64>()?.into(),
            (_, Kind::Float) => f32::from_le_bytes(input.array()?).into(),
            (_, Kind::Double) => f64::from_le_bytes(input.array()?).into(),
            (Kind::String, _) => input.string()?.into(),
            (Kind::Bytes, _) => input.bytes()?.into(),
            (Kind::Fixed(size), Kind::Fixed(other)) if size == other => input.fixed(*size)?.into(),
            (Kind::Enum(known, default), Kind::Enum(symbols, _)) => {
                let symbol = &symbols[input.index(symbols.len())?];
                let unknown = || {
                    Error::new(format!("the reader's enum lacks {symbol:.100}, and has no default"))
                };
                name(known.get(symbol).or(default.as_ref()).ok_or_else(unknown)?, input)?
            }
            (Kind::Array(to), Kind::Array(from)) => {
                Value::Array(input.items(|input| self.value(*to, *from, input, depth))?)
            }
            (Kind::Map(to), Kind::Map(from)) => Value::Map(input.items(|input| {
                Ok((input.string()?.into(), self.value(*to, *from, input, depth)?))
            })?),
            (Kind::Record(to), Kind::Record(from)) => self.record(to, from, input, depth)?,
            _ => return Err(mismatch()),
        })
    }

    fn record(
        &self,
        to: &Fields,
        from: &Fields,
        input: &mut Reader<'_>,
        depth: usize,
    ) -> Result<Value, Error> {
        let mut values = vec![None; to.len()];
        for (label, field) in from {
            let by_alias = || to.values().position(|read| read.aliases.contains(label));
            let Some(at) = to.get_index_of(label).or_else(by_alias) else {
                input.count(1)?;
                Self::same(self.writer)
                    .value(field.node, field.node, input, depth)
                    .map_err(in_field(label))?;
                continue;
            };
            let value =
                self.value(to[at].node, field.node, input, depth).map_err(in_field(label))?;
            if values[at].replace(value).is_some() {
                return Err(in_field(label)(Error::new(
                    "several of the writer's fields match one of the reader's",
                )));
            }
        }
        let mut members = Vec::with_capacity(to.len());
        for ((label, field), value) in to.iter().zip(values) {
            let value = match (value, &field.default) {
                (Some(value), _) => value,
                (None, Some(default)) => {
                    let bytes =
                        self.reader.encode_default(field.node, default).map_err(in_field(label))?;
                    input.count(bytes.len() / 8)?;
                    Self::same(self.reader).value(
                        field.node,
                        field.node,
                        &mut Reader::new(&bytes),
                        depth,
                    )?
                }
                (None, None) => {
                    return Err(in_field(label)(Error::new(
                        "the writer lacks it, and it has no default",
                    )));
                }
            };
            members.push((name(label, input)?, value));
        }
        Ok(Value::Map(members))
    }
}
