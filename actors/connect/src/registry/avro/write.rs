//! Writes Connect values in Avro's binary encoding.
//!
//! A [`Plan`] pairs a Connect schema with an Avro type once, so writing a record searches for nothing. Fields pair by
//! name, because with `use.latest.version` the Avro schema is not derived from the Connect schema.

use std::collections::HashMap;
use std::sync::Arc;

use odeon_connect_data::{Logical, Schema, Struct, Type, Value};
use odeon_formats::Error;
use odeon_formats::avro::binary::{write_bytes, write_items, write_long, write_padded};
use odeon_formats::avro::{self, Fields, Kind, Names, Node, NodeId};

use super::{
    AvroMapping, Memory, Writer, entry, in_field, is_union, keyword, logical_type, mismatch,
    schemaless, time_unit,
};

pub(super) fn writer(
    mapping: AvroMapping,
    schema: Option<&Arc<Schema>>,
    target: &avro::Schema,
    memory: &mut Memory,
) -> Result<Writer, Error> {
    match schema {
        Some(schema) => {
            let plan = Planner { mapping, target, memory }.plan(schema, target.root(), 0)?;
            Ok(Box::new(move |value, out| plan.write(value, out)))
        }
        None if target.text() == schemaless::SCHEMA => Ok(Box::new(schemaless::write)),
        None => Err(Error::new("data without a schema cannot be written with a given Avro schema")),
    }
}

struct Plan {
    /// What is written for null, if anything can be.
    null: Option<Vec<u8>>,
    /// The index that precedes any other value, in a union.
    branch: Option<i64>,
    encoding: Encoding,
}

enum Encoding {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    String,
    Bytes,
    Fixed(usize),
    /// The scale, and the size of a fixed type.
    Decimal(i32, Option<usize>),
    Enum(Names),
    Array(Box<Plan>),
    /// A map and an array of entries have the same encoding.
    Map(Box<[Plan; 2]>),
    Record(Arc<Schema>, Vec<Source>),
    /// A plan for each field of the struct.
    Union(Arc<Schema>, Vec<Plan>),
}

/// Where the value of an Avro field comes from.
enum Source {
    Field(usize, Plan),
    Default(Vec<u8>),
}

struct Planner<'a> {
    mapping: AvroMapping,
    target: &'a avro::Schema,
    memory: &'a mut Memory,
}

impl Planner<'_> {
    /// Among branches that fit equally, `preferred` is the one to take, not counting null.
    fn plan(&mut self, schema: &Arc<Schema>, id: NodeId, preferred: usize) -> Result<Plan, Error> {
        self.memory.add(size_of::<Plan>() + size_of::<Schema>())?;
        let target = self.target;
        let (nodes, is_branch): (Vec<_>, _) = match &target[id].kind {
            Kind::Union(branches) => (branches.iter().map(|id| &target[*id]).collect(), true),
            _ => (vec![&target[id]], false),
        };
        let (nulls, others): (Vec<_>, Vec<_>) =
            (0..).zip(nodes).partition(|(_, node)| matches!(node.kind, Kind::Null));
        let null = nulls.first().map(|(index, _)| {
            let mut bytes = Vec::new();
            write_long(&mut bytes, *index);
            bytes
        });
        if is_union(schema) {
            let plans = schema
                .fields()
                .iter()
                .enumerate()
                .map(|(at, field)| self.plan(&field.schema, id, at));
            let encoding = Encoding::Union(Arc::clone(schema), plans.collect::<Result<_, _>>()?);
            return Ok(Plan { null, branch: None, encoding });
        }
        let fitting = others.into_iter().enumerate().filter(|(_, (_, node))| fits(schema, node));
        let best = fitting.min_by_key(|(at, (_, node))| {
            (
                schema.name.as_deref() != Some(&node.name),
                node.kind.keyword() != keyword(&schema.kind),
                matches!(node.kind, Kind::Float),
                matches!(node.kind, Kind::Double),
                *at != preferred,
            )
        });
        let (_, (index, node)) = best.ok_or_else(|| unfit(schema, &target[id]))?;
        Ok(Plan {
            null,
            branch: is_branch.then_some(index),
            encoding: self.encoding(schema, node)?,
        })
    }

    fn encoding(&mut self, schema: &Arc<Schema>, node: &Node) -> Result<Encoding, Error> {
        Ok(match (&node.kind, &schema.kind, node.scale()) {
            (Kind::Fixed(size), _, Some(scale)) => Encoding::Decimal(scale, Some(*size)),
            (_, _, Some(scale)) => Encoding::Decimal(scale, None),
            (Kind::Boolean, ..) => Encoding::Boolean,
            (Kind::Int, ..) => Encoding::Int,
            (Kind::Long, ..) => Encoding::Long,
            (Kind::Float, ..) => Encoding::Float,
            (Kind::Double, ..) => Encoding::Double,
            (Kind::String, ..) => Encoding::String,
            (Kind::Bytes, ..) => Encoding::Bytes,
            (Kind::Fixed(size), ..) => Encoding::Fixed(*size),
            (Kind::Enum(symbols, _), ..) => {
                self.memory
                    .add(symbols.iter().map(|symbol| size_of::<String>() + symbol.len()).sum())?;
                Encoding::Enum(symbols.clone())
            }
            (Kind::Array(id), Type::Array(items), _) => {
                Encoding::Array(Box::new(self.plan(items, *id, 0)?))
            }
            (Kind::Array(id), Type::Map(keys, values), _) => {
                let [key, value] = entry(&self.target[*id]).ok_or_else(|| unfit(schema, node))?;
                Encoding::Map(Box::new([self.plan(keys, key, 0)?, self.plan(values, value, 0)?]))
            }
            (Kind::Map(id), Type::Map(_, values), _) => {
                let keys = Plan { null: None, branch: None, encoding: Encoding::String };
                Encoding::Map(Box::new([keys, self.plan(values, *id, 0)?]))
            }
            (Kind::Record(fields), ..) => {
                Encoding::Record(Arc::clone(schema), self.sources(schema, fields)?)
            }
            _ => return Err(unfit(schema, node)),
        })
    }

    fn sources(&mut self, schema: &Schema, fields: &Fields) -> Result<Vec<Source>, Error> {
        let names = schema.fields().iter().map(|field| self.mapping.name(&field.name));
        let mut unused: HashMap<_, _> = names.zip(0..).collect();
        let mut sources = Vec::new();
        for (name, field) in fields {
            let aliases = field.aliases.iter().filter(|alias| !fields.contains_key(*alias));
            let position = [name].into_iter().chain(aliases).find_map(|name| unused.remove(name));
            sources.push(self.source(schema, position, field).map_err(in_field(name))?);
        }
        if !unused.is_empty() {
            tracing::warn!(fields = ?unused.keys(), "AvroConverter leaves out fields that the selected schema lacks");
        }
        Ok(sources)
    }

    fn source(
        &mut self,
        parent: &Schema,
        position: Option<usize>,
        field: &avro::Field,
    ) -> Result<Source, Error> {
        let Some(position) = position else {
            let default = field
                .default
                .as_ref()
                .ok_or_else(|| Error::new("the data lacks it, and it has no default"));
            let bytes = self.target.encode_default(field.node, default?)?;
            self.memory.add(size_of::<Source>() + bytes.len())?;
            return Ok(Source::Default(bytes));
        };
        let schema = &parent.fields()[position].schema;
        let mut plan = self.plan(schema, field.node, 0)?;
        let keeps_null = schema.optional && self.mapping.ignore_default_for_nullables;
        if let Some(default) = schema.default.as_ref().filter(|_| !keeps_null) {
            let mut bytes = Vec::new();
            plan.null = plan.write(default, &mut bytes).ok().map(|()| bytes);
        }
        Ok(Source::Field(position, plan))
    }
}

/// Whether an Avro type can hold values of a Connect type, apart from their parts. Units must agree.
fn fits(schema: &Schema, node: &Node) -> bool {
    let is_convertible = matches!(
        (keyword(&schema.kind), &node.kind),
        ("int", Kind::Long)
            | ("int" | "long" | "float", Kind::Float | Kind::Double)
            | ("string", Kind::Enum(..) | Kind::Bytes)
            | ("bytes", Kind::Fixed(_))
    );
    (is_convertible || [keyword(&schema.kind), schema.kind.name()].contains(&node.kind.keyword()))
        && (schema.logical() == Some(Logical::Decimal)) == node.scale().is_some()
        && unit(schema).zip(node.property("logicalType")).is_none_or(|(own, other)| {
            own.trim_start_matches("local-") == other.trim_start_matches("local-")
        })
}

fn unit(schema: &Schema) -> Option<&'static str> {
    logical_type(schema).or_else(|| time_unit(schema))
}

fn unfit(schema: &Schema, node: &Node) -> Error {
    let own = unit(schema).unwrap_or(schema.kind.name());
    let other = node.property("logicalType").unwrap_or(node.label());
    Error::new(format!("the type {own} cannot be written as the Avro type {other:?}"))
}

impl Plan {
    fn write(&self, value: &Value, out: &mut Vec<u8>) -> Result<(), Error> {
        use Encoding::{Int, Long};
        let wrong = || mismatch(value);
        if value.is_null() {
            out.extend_from_slice(self.null.as_ref().ok_or_else(wrong)?);
            return Ok(());
        } else if let Some(index) = self.branch {
            write_long(out, index);
        }
        match (&self.encoding, value) {
            (Encoding::Boolean, Value::Bool(value)) => out.push((*value).into()),
            (Int | Long, Value::Int8(number)) => write_long(out, (*number).into()),
            (Int | Long, Value::Int16(number)) => write_long(out, (*number).into()),
            (Int | Long, Value::Int32(number) | Value::Date(number) | Value::Time(number)) => {
                write_long(out, (*number).into());
            }
            (Long, Value::Int64(number) | Value::Timestamp(number)) => write_long(out, *number),
            (Encoding::Float, Value::Float32(number)) => out.extend(number.to_le_bytes()),
            (Encoding::Double, Value::Float32(number)) => {
                out.extend(f64::from(*number).to_le_bytes())
            }
            (Encoding::Double, Value::Float64(number)) => out.extend(number.to_le_bytes()),
            (Encoding::Float, _) => {
                let exact =
                    value.as_i64().filter(|number| *number as f32 as i128 == i128::from(*number));
                out.extend((exact.ok_or_else(wrong)? as f32).to_le_bytes());
            }
            (Encoding::Double, _) => {
                let exact =
                    value.as_i64().filter(|number| *number as f64 as i128 == i128::from(*number));
                out.extend((exact.ok_or_else(wrong)? as f64).to_le_bytes());
            }
            (Encoding::String | Encoding::Bytes, Value::String(text)) => {
                write_bytes(out, text.as_bytes())
            }
            (Encoding::Bytes, Value::Bytes(bytes)) => write_bytes(out, bytes),
            (Encoding::Fixed(size), Value::Bytes(bytes)) if bytes.len() == *size => {
                out.extend_from_slice(bytes)
            }
            (Encoding::Decimal(scale, size), Value::Decimal(decimal)) => {
                let rescaled = || decimal.with_scale(*scale).ok_or_else(wrong);
                let decimal = if decimal.scale() == *scale { decimal } else { &rescaled()? };
                match size {
                    Some(size) => write_padded(out, decimal.unscaled_bytes(), *size)?,
                    None => write_bytes(out, decimal.unscaled_bytes()),
                }
            }
            (Encoding::Enum(symbols), Value::String(text)) => {
                write_long(out, symbols.get_index_of(&**text).ok_or_else(wrong)? as i64);
            }
            (Encoding::Array(plan), Value::Array(items)) => {
                write_items(out, items.iter(), |out, item| plan.write(item, out))?;
            }
            (Encoding::Map(plans), Value::Map(entries)) => {
                write_items(out, entries.iter(), |out, (key, value)| {
                    plans[0].write(key, out).and_then(|()| plans[1].write(value, out))
                })?
            }
            (Encoding::Record(schema, sources), Value::Struct(value))
                if has_fields(value, schema) =>
            {
                write_record(sources, value, out)?;
            }
            (Encoding::Union(schema, plans), Value::Struct(value)) if has_fields(value, schema) => {
                self.write_union(plans, value, out)?;
            }
            _ => return Err(wrong()),
        }
        Ok(())
    }

    fn write_union(&self, plans: &[Self], value: &Struct, out: &mut Vec<u8>) -> Result<(), Error> {
        let mut set = plans.iter().zip(value.values()).filter(|(_, value)| !value.is_null());
        match (set.next(), set.next()) {
            (None, _) => self.write(&Value::Null, out),
            (Some((plan, value)), None) => plan.write(value, out),
            _ => Err(Error::new("several fields of a union's struct are set")),
        }
    }
}

fn write_record(sources: &[Source], value: &Struct, out: &mut Vec<u8>) -> Result<(), Error> {
    let values = value.values();
    for source in sources {
        match source {
            Source::Field(at, plan) => {
                let written = plan.write(&values[*at], out);
                written.map_err(|error| in_field(&value.schema().fields()[*at].name)(error))?;
            }
            Source::Default(bytes) => out.extend_from_slice(bytes),
        }
    }
    Ok(())
}

/// Compares only names, because each value's type is checked when it is written.
fn has_fields(value: &Struct, schema: &Arc<Schema>) -> bool {
    Arc::ptr_eq(value.schema(), schema)
        || value
            .fields()
            .map(|(field, _)| &field.name)
            .eq(schema.fields().iter().map(|field| &field.name))
}
