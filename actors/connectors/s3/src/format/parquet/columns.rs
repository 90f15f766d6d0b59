//! Maps a Connect schema to Parquet columns, and splits values into them with repetition and definition levels.

use std::ops::Range;
use std::sync::Arc;

use odeon_connect::data::{Decimal, Logical, Type};
use odeon_connect::{Schema, Value};
use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::schema::types::{Type as ParquetType, TypePtr};

use super::push_bytes;

/// Each level adds at most two to a definition level, which is spooled as one byte.
const MAX_DEPTH: usize = 100;
const MAX_COLUMNS: usize = 10_000;
/// The most digits that common readers keep exact. It applies if a schema does not state a precision.
const DEFAULT_PRECISION: i32 = 38;
/// A null struct in an array takes an entry in each of its columns, so a small record can become large.
const MAX_ENTRIES: usize = 4_000_000;

pub(super) struct Layout {
    root: Node,
    message: TypePtr,
}

struct Node {
    name: String,
    is_optional: bool,
    columns: Range<usize>,
    shape: Shape,
}

enum Shape {
    Scalar(Physical),
    Decimal { scale: i32, precision: i32 },
    Struct(Vec<Node>),
    List(Box<Node>),
    Map(Box<[Node; 2]>),
}

/// Where a value is in its record.
#[derive(Clone, Copy, Default)]
struct Levels {
    repetition: u8,
    definition: u8,
    /// The number of lists and maps around the value.
    nesting: u8,
}

impl Layout {
    pub(super) fn new(schema: &Schema) -> Result<Self, String> {
        if !matches!(schema.kind, Type::Struct(_)) {
            return Err(format!(
                "ParquetFormat needs a struct, not {}; HoistField makes one",
                schema.kind.name()
            ));
        }
        let (root, group) = node("schema", schema, false, (&mut 0, 0))?;
        let message =
            ParquetType::group_type_builder("schema").with_fields(group.get_fields().to_vec());
        Ok(Self { root, message: Arc::new(message.build().map_err(|error| error.to_string())?) })
    }

    pub(super) fn columns(&self) -> usize {
        self.root.columns.len()
    }

    pub(super) fn message(&self) -> TypePtr {
        Arc::clone(&self.message)
    }

    /// Appends the entries of a record to its columns.
    pub(super) fn split(&self, value: &Value, columns: &mut [Vec<u8>]) -> Result<(), String> {
        Splitter { columns, entries: 0 }.value(&self.root, value, Levels::default())
    }
}

/// `columns` counts the columns before this node, and then those in it too.
fn node(
    name: &str,
    schema: &Schema,
    is_optional: bool,
    (columns, depth): (&mut usize, usize),
) -> Result<(Node, TypePtr), String> {
    if depth > MAX_DEPTH || *columns >= MAX_COLUMNS {
        return Err(format!(
            "a Parquet schema may have at most {MAX_DEPTH} levels and {MAX_COLUMNS} columns"
        ));
    }
    let first = *columns;
    let repetition = if is_optional { Repetition::OPTIONAL } else { Repetition::REQUIRED };
    let mut child = |name: &str, schema: &Schema, is_optional| {
        node(name, schema, is_optional, (columns, depth + 1))
    };
    let group = |logical, fields| {
        let builder = ParquetType::group_type_builder(name).with_repetition(repetition);
        builder.with_logical_type(logical).with_fields(fields).build()
    };
    let repeated = |logical, name, fields| {
        let builder = ParquetType::group_type_builder(name).with_repetition(Repetition::REPEATED);
        group(Some(logical), vec![Arc::new(builder.with_fields(fields).build()?)])
    };
    let (shape, built) = match &schema.kind {
        Type::Struct(fields) if fields.is_empty() => {
            return Err(format!("Parquet cannot hold the struct {name:?}, which has no fields"));
        }
        Type::Struct(fields) => {
            let children =
                fields.iter().map(|field| child(&field.name, &field.schema, field.schema.optional));
            let (nodes, types) = children.collect::<Result<(Vec<_>, Vec<_>), _>>()?;
            (Shape::Struct(nodes), group(None, types))
        }
        Type::Array(items) => {
            let (element, built) = child("element", items, items.optional)?;
            (Shape::List(Box::new(element)), repeated(LogicalType::List, "list", vec![built]))
        }
        Type::Map(keys, values) => {
            let (key, value) =
                (child("key", keys, false)?, child("value", values, values.optional)?);
            (
                Shape::Map(Box::new([key.0, value.0])),
                repeated(LogicalType::Map, "key_value", vec![key.1, value.1]),
            )
        }
        _ => {
            *columns += 1;
            let (shape, physical, logical) = scalar(schema);
            let mut builder =
                ParquetType::primitive_type_builder(name, physical).with_repetition(repetition);
            if let Shape::Decimal { scale, precision } = shape {
                builder = builder.with_scale(scale).with_precision(precision);
            }
            (shape, builder.with_logical_type(logical).build())
        }
    };
    let built =
        built.map_err(|error| format!("Parquet cannot hold the field {name:?}: {error}"))?;
    Ok((
        Node { name: name.to_owned(), is_optional, columns: first..*columns, shape },
        Arc::new(built),
    ))
}

fn scalar(schema: &Schema) -> (Shape, Physical, Option<LogicalType>) {
    let (physical, logical) = match (schema.logical(), &schema.kind) {
        (Some(Logical::Decimal), _) => {
            let scale = schema.scale().unwrap_or(0).max(0);
            let stated =
                schema.parameters.iter().find(|(name, _)| name == "connect.decimal.precision");
            let stated = stated.and_then(|(_, digits)| digits.parse().ok());
            // A negative scale is written as 0, which takes more digits than stated.
            let precision = stated
                .filter(|_| schema.scale() == Some(scale))
                .unwrap_or(DEFAULT_PRECISION)
                .max(scale);
            let logical = LogicalType::decimal(scale, precision);
            return (Shape::Decimal { scale, precision }, Physical::BYTE_ARRAY, Some(logical));
        }
        (Some(Logical::Date), _) => (Physical::INT32, Some(LogicalType::Date)),
        (Some(Logical::Time), _) => {
            (Physical::INT32, Some(LogicalType::time(true, TimeUnit::MILLIS)))
        }
        (Some(Logical::Timestamp), _) => {
            (Physical::INT64, Some(LogicalType::timestamp(true, TimeUnit::MILLIS)))
        }
        (_, Type::Boolean) => (Physical::BOOLEAN, None),
        (_, Type::Int8 | Type::Int16 | Type::Int32) => (Physical::INT32, None),
        (_, Type::Int64) => (Physical::INT64, None),
        (_, Type::Float32) => (Physical::FLOAT, None),
        (_, Type::Float64) => (Physical::DOUBLE, None),
        (_, Type::String) => (Physical::BYTE_ARRAY, Some(LogicalType::String)),
        _ => (Physical::BYTE_ARRAY, None),
    };
    (Shape::Scalar(physical), physical, logical)
}

struct Splitter<'a> {
    columns: &'a mut [Vec<u8>],
    entries: usize,
}

impl Splitter<'_> {
    fn value(&mut self, node: &Node, value: &Value, mut levels: Levels) -> Result<(), String> {
        if node.is_optional && value.is_null() {
            return self.entry(node, levels);
        }
        levels.definition += u8::from(node.is_optional);
        let wrong = || {
            format!(
                "the field {:?} is {}, which its schema does not allow",
                node.name,
                value.type_name()
            )
        };
        match (&node.shape, value) {
            (Shape::Struct(fields), Value::Struct(value))
                if fields.len() == value.values().len() =>
            {
                fields
                    .iter()
                    .zip(value.values())
                    .try_for_each(|(field, value)| self.value(field, value, levels))
            }
            (Shape::List(element), Value::Array(items)) => {
                self.repeat(node, items, levels, |this, item, levels| {
                    this.value(element, item, levels)
                })
            }
            (Shape::Map(parts), Value::Map(entries)) => {
                self.repeat(node, entries, levels, |this, entry, levels| {
                    this.value(&parts[0], &entry.0, levels)?;
                    this.value(&parts[1], &entry.1, levels)
                })
            }
            (&Shape::Decimal { scale, precision }, Value::Decimal(decimal)) => {
                let fitted = decimal.with_scale(scale).filter(|it| has_at_most(it, precision));
                let fitted = fitted.ok_or_else(|| {
                    format!("the field {:?} does not fit decimal({precision},{scale})", node.name)
                })?;
                self.entry(node, levels)?;
                push_bytes(&mut self.columns[node.columns.start], fitted.unscaled_bytes());
                Ok(())
            }
            (Shape::Scalar(physical), _) => {
                self.entry(node, levels)?;
                push_scalar(&mut self.columns[node.columns.start], *physical, value)
                    .ok_or_else(wrong)
            }
            _ => Err(wrong()),
        }
    }

    fn repeat<T>(
        &mut self,
        node: &Node,
        items: &[T],
        outer: Levels,
        write: impl Fn(&mut Self, &T, Levels) -> Result<(), String>,
    ) -> Result<(), String> {
        if items.is_empty() {
            return self.entry(node, outer);
        }
        let mut levels =
            Levels { definition: outer.definition + 1, nesting: outer.nesting + 1, ..outer };
        for item in items {
            write(self, item, levels)?;
            levels.repetition = levels.nesting;
        }
        Ok(())
    }

    /// Starts an entry in each column of the node.
    fn entry(&mut self, node: &Node, levels: Levels) -> Result<(), String> {
        self.entries += node.columns.len();
        if self.entries > MAX_ENTRIES {
            return Err(format!(
                "a Parquet record may have at most {MAX_ENTRIES} values and nulls"
            ));
        }
        for column in &mut self.columns[node.columns.clone()] {
            column.extend([levels.repetition, levels.definition]);
        }
        Ok(())
    }
}

fn has_at_most(decimal: &Decimal, digits: i32) -> bool {
    match decimal.unscaled() {
        Some(unscaled) => unscaled
            .unsigned_abs()
            .checked_ilog10()
            .is_none_or(|log| i64::from(log) < digits.into()),
        None => {
            let text = decimal.to_string();
            let significant = text
                .split(['E', 'e'])
                .next()
                .unwrap_or_default()
                .trim_start_matches(['-', '0', '.']);
            significant.bytes().filter(u8::is_ascii_digit).count() <= digits as usize
        }
    }
}

fn push_scalar(out: &mut Vec<u8>, physical: Physical, value: &Value) -> Option<()> {
    match (physical, value) {
        (Physical::BOOLEAN, Value::Bool(value)) => out.push((*value).into()),
        (Physical::INT32, Value::Date(number) | Value::Time(number)) => {
            out.extend(number.to_le_bytes())
        }
        (Physical::INT32, _) => out.extend(i32::try_from(value.as_i64()?).ok()?.to_le_bytes()),
        (Physical::INT64, Value::Timestamp(number)) => out.extend(number.to_le_bytes()),
        (Physical::INT64, _) => out.extend(value.as_i64()?.to_le_bytes()),
        (Physical::FLOAT, Value::Float32(number)) => out.extend(number.to_le_bytes()),
        (Physical::DOUBLE, Value::Float64(number)) => out.extend(number.to_le_bytes()),
        (Physical::BYTE_ARRAY, _) => push_bytes(out, value.as_bytes()?),
        _ => return None,
    }
    Some(())
}
