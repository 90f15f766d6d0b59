//! Reads Avro records as Connect values. A [`Plan`] holds the Connect schema of an Avro type, and how to decode it.
//!
//! A null in a record stays null. Connect's schemas are trees, so a type inside itself is read as JSON.

use std::collections::HashSet;
use std::sync::Arc;

use odeon_connect_data::{Data, Decimal, Field, Logical, Schema, Struct, Text, Type, Value};
use odeon_formats::Error;
use odeon_formats::avro::{self, Kind, Node, NodeId, binary, split_name};
use odeon_formats::client::Resolved;
use odeon_formats::ordered::Json;

use super::metadata::parameters;
use super::{AvroMapping, Memory, Reader, as_avro, entry, in_field, long_time, schemaless};
use super::{FIELD_DEFAULT, JSON_TEXT, MAP_ENTRY, UNION, UNNAMED};

pub(super) fn reader(
    mapping: AvroMapping,
    resolved: Arc<Resolved>,
    version: Option<i32>,
    memory: &mut Memory,
) -> Result<Reader, Error> {
    let source = as_avro(&resolved)?;
    if source.text() == schemaless::SCHEMA {
        return Ok(Box::new(|payload| {
            Ok(Data {
                schema: None,
                value: schemaless::read(&mut binary::Reader::new(&payload), 0)?,
            })
        }));
    }
    let mut planner = Planner {
        mapping,
        resolved: &resolved,
        source,
        version,
        memory,
        is_recursive: false,
        enclosing: Vec::new(),
    };
    let plan = planner.plan(source.root(), false, None)?;
    if planner.is_recursive {
        memory.add(resolved.memory_bytes)?;
    }
    Ok(Box::new(move |payload| {
        Ok(Data::new(Arc::clone(&plan.schema), plan.read(&mut binary::Reader::new(&payload))?))
    }))
}

struct Plan {
    schema: Arc<Schema>,
    decoding: Decoding,
}

enum Decoding {
    Scalar(fn(&mut binary::Reader<'_>) -> Result<Value, Error>),
    /// The size of a fixed type, and the scale of a decimal.
    Bytes(Option<usize>, Option<i32>),
    Enum(Vec<Text>),
    Json(Arc<Resolved>, NodeId),
    Array(Box<Plan>),
    /// A map and an array of entries have the same encoding.
    Map(Box<[Plan; 2]>),
    Record(Vec<Plan>),
    /// A union with only one branch that is not null: that branch's index, and the number of branches.
    Single(Box<Plan>, usize, usize),
    /// The plans of the struct's fields, and the index of the null branch.
    Union(Vec<Plan>, Option<usize>),
}

struct Planner<'a> {
    mapping: AvroMapping,
    resolved: &'a Arc<Resolved>,
    source: &'a avro::Schema,
    version: Option<i32>,
    memory: &'a mut Memory,
    /// Whether a plan keeps the Avro schema in memory.
    is_recursive: bool,
    /// The types that contain the current one.
    enclosing: Vec<NodeId>,
}

impl Planner<'_> {
    fn plan(
        &mut self,
        id: NodeId,
        optional: bool,
        field_default: Option<&Json>,
    ) -> Result<Plan, Error> {
        let node = &self.source[id];
        if let Kind::Union(branches) = &node.kind
            && let Some(at) = self.source.only_branch(branches)
        {
            // As in Confluent's converter, the default of a nullable field is not kept, so it replaces no null.
            let optional = branches.len() > 1;
            let plan = self.plan(branches[at], optional, field_default.filter(|_| !optional))?;
            let schema = Arc::clone(&plan.schema);
            return Ok(Plan {
                schema,
                decoding: Decoding::Single(Box::new(plan), at, branches.len()),
            });
        } else if self.enclosing.contains(&id) {
            self.is_recursive = true;
            self.memory.add(size_of::<Plan>() + size_of::<Schema>())?;
            let mut schema = Schema::string().named(JSON_TEXT);
            schema.optional = optional;
            return Ok(Plan {
                schema: schema.into(),
                decoding: Decoding::Json(Arc::clone(self.resolved), id),
            });
        }
        node.descend(self.enclosing.len())?;
        self.enclosing.push(id);
        let (mut schema, composite) = self.shape(node)?;
        self.enclosing.pop();
        schema.optional |= optional;
        self.annotate(node, &mut schema)?;
        schema.version = schema.version.or(self.version.filter(|_| id == self.source.root()));
        let decoding = composite.map_or_else(|| scalar(&schema, node), Ok)?;
        let mut plan = Plan { schema: schema.into(), decoding };
        self.add_default(&mut plan, id, field_default)?;
        Ok(plan)
    }

    /// The schema without Connect's metadata, and the decoding unless the type is a scalar.
    fn shape(&mut self, node: &Node) -> Result<(Schema, Option<Decoding>), Error> {
        let map = |[keys, values]: [Plan; 2]| {
            let schema = Schema::map(Arc::clone(&keys.schema), Arc::clone(&values.schema));
            (schema, Decoding::Map(Box::new([keys, values])))
        };
        let (schema, decoding) = match &node.kind {
            Kind::Enum(symbols, _) => (
                Schema::string(),
                Decoding::Enum(symbols.iter().cloned().map(Text::from).collect()),
            ),
            Kind::Map(values) => {
                let keys = Plan {
                    schema: Schema::string().into(),
                    decoding: scalar(&Schema::string(), node)?,
                };
                map([keys, self.plan(*values, false, None)?])
            }
            Kind::Array(items) => {
                match entry(&self.source[*items]).filter(|_| is_map_entry(&self.source[*items])) {
                    Some([key, value]) => {
                        map([self.plan(key, false, None)?, self.plan(value, false, None)?])
                    }
                    None => {
                        let items = self.plan(*items, false, None)?;
                        (Schema::array(Arc::clone(&items.schema)), Decoding::Array(Box::new(items)))
                    }
                }
            }
            Kind::Record(fields) => {
                let plans = fields.iter().map(|(name, field)| {
                    self.plan(field.node, false, field.default.as_ref()).map_err(in_field(name))
                });
                let plans: Vec<_> = plans.collect::<Result<_, _>>()?;
                (structure(fields.keys().map(String::as_str), &plans), Decoding::Record(plans))
            }
            Kind::Union(branches) => self.union(branches.clone())?,
            _ => return Ok((scalar_schema(node)?, None)),
        };
        Ok((schema, Some(decoding)))
    }

    fn union(&mut self, mut branches: Vec<NodeId>) -> Result<(Schema, Decoding), Error> {
        let source = self.source;
        let null = branches.iter().position(|id| matches!(source[*id].kind, Kind::Null));
        if let Some(at) = null {
            branches.remove(at);
        }
        let plans: Vec<_> =
            branches.iter().map(|id| self.plan(*id, true, None)).collect::<Result<_, _>>()?;
        let is_full = self.mapping.enhanced_avro_schema_support;
        let labels = branches.iter().map(|id| source[*id].label());
        let names = labels.map(|label| if is_full { label } else { split_name(label).1 });
        if names.clone().collect::<HashSet<_>>().len() < plans.len() {
            return Err(Error::new(
                "two branches of a union have one name; set enhanced.avro.schema.support=true",
            ));
        }
        let mut schema = structure(names, &plans).named(UNION);
        schema.optional = null.is_some();
        Ok((schema, Decoding::Union(plans, null)))
    }

    /// Adds the name, version, description and parameters.
    fn annotate(&mut self, node: &Node, schema: &mut Schema) -> Result<(), Error> {
        let has_metadata = self.mapping.connect_meta_data;
        let name = node
            .property("connect.name")
            .or(long_time(node).map(|(_, name)| name))
            .unwrap_or(&node.name);
        if schema.name.is_none() && !name.is_empty() && !name.starts_with(UNNAMED) {
            schema.name = Some(name.into());
        }
        schema.version =
            node.properties.get("connect.version").and_then(Json::as_number).or(schema.version);
        schema.doc = node.property("connect.doc").filter(|_| has_metadata).map(Text::from);
        let text =
            |value: &Json| value.as_str().map_or_else(|| value.to_string().into(), Text::from);
        let parameters = parameters(node, has_metadata);
        schema.parameters =
            parameters.into_iter().map(|(name, value)| (name.into(), text(&value))).collect();

        let parameters = schema.parameters.iter().flat_map(|(name, value)| [name, value]);
        let names = schema.fields().iter().map(|field| &field.name);
        let texts = parameters.chain(names).chain(&schema.name).chain(&schema.doc);
        let bytes: usize = texts.map(|text| size_of::<Text>() + text.len()).sum();
        self.memory.add(size_of::<Plan>() + size_of::<Schema>() + node.properties.len() + bytes)
    }

    /// Older registries accepted defaults of the wrong type. Such a default is left out, since no record needs it.
    fn add_default(
        &mut self,
        plan: &mut Plan,
        id: NodeId,
        of_field: Option<&Json>,
    ) -> Result<(), Error> {
        /// Bounds the time that invalid defaults take.
        const INVALID_DEFAULT_BYTES: usize = 4096;
        let of_type = self.source[id].properties.get("connect.default");
        let Some(json) = of_field.or(of_type).filter(|json| **json != Json::Null) else {
            return Ok(());
        };
        let bytes = self.source.encode_default(id, json);
        let Ok(value) = bytes.and_then(|bytes| plan.read(&mut binary::Reader::new(&bytes))) else {
            return self.memory.add(INVALID_DEFAULT_BYTES);
        };
        self.memory.add(value.size_bytes())?;
        let schema = Arc::make_mut(&mut plan.schema);
        schema.default = Some(value);
        if self.mapping.connect_meta_data && of_type.is_none() {
            schema.parameters.push((Text::from_static(FIELD_DEFAULT), Text::from_static("true")));
        }
        Ok(())
    }
}

fn is_map_entry(node: &Node) -> bool {
    node.name.starts_with(MAP_ENTRY) || node.property("connect.internal.type") == Some("MapEntry")
}

fn structure<'a>(names: impl Iterator<Item = &'a str>, plans: &[Plan]) -> Schema {
    Schema::structure(
        names.zip(plans).map(|(name, plan)| Field::new(name, Arc::clone(&plan.schema))),
    )
}

fn scalar_schema(node: &Node) -> Result<Schema, Error> {
    Ok(match (&node.kind, node.property("logicalType").or(node.property("connect.type"))) {
        (Kind::Boolean, _) => Schema::boolean(),
        (Kind::Int, Some("int8")) => Schema::int8(),
        (Kind::Int, Some("int16")) => Schema::int16(),
        (Kind::Int, Some("date")) => Schema::date(),
        (Kind::Int, Some("time-millis")) => Schema::time(),
        (Kind::Int, _) => Schema::int32(),
        (Kind::Long, Some("timestamp-millis")) => Schema::timestamp(),
        (Kind::Long, _) => Schema::int64(),
        (Kind::Float, _) => Schema::float32(),
        (Kind::Double, _) => Schema::float64(),
        (Kind::String, _) => Schema::string(),
        (Kind::Bytes | Kind::Fixed(_), _) => {
            node.scale().map_or_else(Schema::bytes, Schema::decimal)
        }
        _ => {
            return Err(Error::new("Connect cannot represent the type null outside a union"));
        }
    })
}

/// Follows the Connect schema, because older converters marked logical types only with `connect.name`.
fn scalar(schema: &Schema, node: &Node) -> Result<Decoding, Error> {
    let size = if let Kind::Fixed(size) = node.kind { Some(size) } else { None };
    Ok(Decoding::Scalar(match (&schema.kind, schema.logical()) {
        (Type::Boolean, None) => |input| input.boolean().map(Value::Bool),
        (Type::Int8, None) => |input| input.integer().map(Value::Int8),
        (Type::Int16, None) => |input| input.integer().map(Value::Int16),
        (Type::Int32, None) => |input| input.integer().map(Value::Int32),
        (Type::Int32, Some(Logical::Date)) => |input| input.integer().map(Value::Date),
        (Type::Int32, Some(Logical::Time)) => |input| input.integer().map(Value::Time),
        (Type::Int64, None) => |input| input.integer().map(Value::Int64),
        (Type::Int64, Some(Logical::Timestamp)) => |input| input.integer().map(Value::Timestamp),
        (Type::Float32, None) => |input| Ok(f32::from_le_bytes(input.array()?).into()),
        (Type::Float64, None) => |input| Ok(f64::from_le_bytes(input.array()?).into()),
        (Type::String, None) => |input| input.string().map(Value::from),
        (Type::Bytes, None) => return Ok(Decoding::Bytes(size, None)),
        (Type::Bytes, Some(Logical::Decimal)) if schema.scale().is_some() => {
            return Ok(Decoding::Bytes(size, schema.scale()));
        }
        _ => {
            return Err(Error::new(
                "connect.name names a logical type that the Avro type cannot hold",
            ));
        }
    }))
}

impl Plan {
    fn read(&self, input: &mut binary::Reader<'_>) -> Result<Value, Error> {
        let structure = |values| {
            Struct::new(Arc::clone(&self.schema), values).map(Value::Struct).map_err(Error::new)
        };
        match &self.decoding {
            Decoding::Scalar(read) => read(input),
            Decoding::Bytes(size, scale) => {
                let size = size.map_or_else(|| input.integer(), Ok)?;
                let bytes = input.fixed(size)?.to_vec();
                match scale {
                    Some(scale) => Decimal::from_unscaled_bytes(bytes, *scale)
                        .map(Value::Decimal)
                        .map_err(Error::new),
                    None => Ok(bytes.into()),
                }
            }
            Decoding::Enum(symbols) => Ok(symbols[input.index(symbols.len())?].clone().into()),
            Decoding::Json(source, id) => as_avro(source)?.read_json(*id, input).map(Value::from),
            Decoding::Array(items) => input.items(|input| items.read(input)).map(Value::Array),
            Decoding::Map(plans) => input
                .items(|input| Ok((plans[0].read(input)?, plans[1].read(input)?)))
                .map(Value::Map),
            Decoding::Record(plans) => {
                input.count(plans.len())?;
                let mut values = Vec::with_capacity(plans.len());
                for (plan, field) in plans.iter().zip(self.schema.fields()) {
                    values.push(plan.read(input).map_err(|error| in_field(&field.name)(error))?);
                }
                structure(values)
            }
            Decoding::Single(plan, at, count) if input.index(*count)? == *at => plan.read(input),
            Decoding::Single(..) => Ok(Value::Null),
            Decoding::Union(plans, null) => {
                let at = match (input.index(plans.len() + usize::from(null.is_some()))?, *null) {
                    (index, Some(null)) if index == null => return Ok(Value::Null),
                    (index, Some(null)) if index > null => index - 1,
                    (index, _) => index,
                };
                input.count(plans.len())?;
                let mut values = vec![Value::Null; plans.len()];
                values[at] = plans[at].read(input)?;
                structure(values)
            }
        }
    }
}
