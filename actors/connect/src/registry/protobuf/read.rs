//! Converts Protobuf messages to Connect's data. Every field is optional, and is null if Protobuf knows it is absent.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use odeon_connect_data::{Data, Field, Schema, Struct, Type, Value};
use odeon_formats::client::Resolved;
use odeon_formats::protobuf::reflect::{
    DynamicMessage, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, ReflectMessage,
    Value as Proto,
};
use odeon_formats::{Error, MAX_DEPTH, protobuf};

use super::{DATE, DECIMAL, NULLS, ProtobufMapping, TIME, TIMESTAMP, TimePrecision};
use super::{as_protobuf, is_wrapper, logical, null_marker};
use crate::registry::{Budget, JSON_TEXT, Memory, Reader, in_field};

/// The start of the name of a oneof's struct.
const UNION: &str = "io.confluent.connect.protobuf.Union.";

/// The messages that stand for JSON values.
const FREE_FORM: [&str; 3] =
    ["google.protobuf.Struct", "google.protobuf.Value", "google.protobuf.ListValue"];

type Parameters = BTreeMap<String, String>;

pub(super) fn reader(
    mapping: ProtobufMapping,
    source: Arc<Resolved>,
    version: Option<i32>,
    memory: &mut Memory,
) -> Result<Reader, Error> {
    let file = as_protobuf(&source)?.file();
    let mut translation = Translation { mapping, memory, open: Vec::new(), has_time: false };
    let schemas = translation.file(file, version);
    let has_two_forms =
        translation.has_time && mapping.time_precision_mode == TimePrecision::Adaptive;
    let mut may_warn =
        translation.has_time && mapping.time_precision_mode == TimePrecision::Connect;
    translation.mapping.time_precision_mode = TimePrecision::Isostring;
    let with_text = has_two_forms.then(|| translation.file(file, version));
    Ok(Box::new(move |payload| {
        let record = as_protobuf(&source)?.read(&payload)?;
        if may_warn && logical::has_fine_time(&record) {
            may_warn = false;
            tracing::warn!(
                message_type = record.descriptor().full_name(),
                "ProtobufConverter truncates times to milliseconds; set its time.precision.mode=isostring to keep them"
            );
        }
        let with_text = with_text.as_ref().filter(|_| logical::has_fine_time(&record));
        let schema = with_text.unwrap_or(&schemas)[record.descriptor().full_name()].clone()?;
        let value = message(&record, &schema, &mut Budget::of(&payload))?;
        Ok(Data { schema: Some(schema), value })
    }))
}

struct Translation<'a> {
    mapping: ProtobufMapping,
    memory: &'a mut Memory,
    /// The messages that contain the current one.
    open: Vec<MessageDescriptor>,
    /// Whether a translated message has a time or a timestamp.
    has_time: bool,
}

impl Translation<'_> {
    /// A record can be any message of the file, so a message that Connect cannot express fails only its own records.
    fn file(
        &mut self,
        file: &FileDescriptor,
        version: Option<i32>,
    ) -> HashMap<String, Result<Arc<Schema>, Error>> {
        let mut pending: Vec<_> = file.messages().collect();
        let mut schemas = HashMap::new();
        while let Some(message) = pending.get(schemas.len()).cloned() {
            pending.extend(message.child_messages());
            self.open.clear();
            let schema = self.message(
                &message,
                self.mapping.wrapper_for_raw_primitives,
                &mut Parameters::new(),
            );
            let schema = schema.map(|mut schema| {
                schema.version = version;
                Arc::new(schema)
            });
            schemas.insert(message.full_name().to_owned(), schema);
        }
        schemas
    }

    fn message(
        &mut self,
        message: &MessageDescriptor,
        unwrap: bool,
        parameters: &mut Parameters,
    ) -> Result<Schema, Error> {
        let name = message.full_name();
        if FREE_FORM.contains(&name) || self.open.contains(message) || self.open.len() >= MAX_DEPTH
        {
            return Ok(Schema::string().named(JSON_TEXT));
        }
        self.has_time |= [TIME, TIMESTAMP].contains(&name);
        let is_text = self.mapping.time_precision_mode == TimePrecision::Isostring;
        self.open.push(message.clone());
        let schema = match (name, message.fields().next()) {
            // Without a declared scale, only text can hold each value exactly.
            (DECIMAL, _) => parameters
                .get("scale")
                .and_then(|scale| scale.parse().ok())
                .map_or(Schema::string(), Schema::decimal),
            (DATE, _) => Schema::date(),
            (TIME, _) if is_text => Schema::string().named("io.debezium.time.IsoTime"),
            (TIMESTAMP, _) if is_text => Schema::string().named("io.debezium.time.ZonedTimestamp"),
            (TIME, _) => Schema::time(),
            (TIMESTAMP, _) => Schema::timestamp(),
            (_, Some(value)) if unwrap && is_wrapper(message) => {
                self.single(&value.kind(), parameters)?
            }
            _ => Schema::structure(self.fields(message)?).named(name),
        };
        self.open.pop();
        Ok(schema)
    }

    fn fields(&mut self, message: &MessageDescriptor) -> Result<Vec<Field>, Error> {
        let ProtobufMapping { flatten_unions, generate_index_for_unions, .. } = self.mapping;
        let mut fields = Vec::new();
        for (index, oneof) in
            message.oneofs().filter(|oneof| !flatten_unions && !oneof.is_synthetic()).enumerate()
        {
            let members: Result<Vec<_>, _> =
                oneof.fields().map(|field| self.field(&field)).collect();
            let suffix =
                if generate_index_for_unions { format!("_{index}") } else { String::new() };
            let name = format!("{}{suffix}", oneof.name());
            if message.get_field_by_name(&name).is_some() {
                return Err(Error::new(format!(
                    "a field and a oneof are both named {name}; set flatten.unions=true"
                )));
            }
            fields.push(Field::new(
                name,
                Schema::structure(members?).named(format!("{UNION}{}", oneof.name())).optional(),
            ));
        }
        for field in message.fields() {
            if flatten_unions || field.containing_oneof().is_none_or(|oneof| oneof.is_synthetic()) {
                fields.push(self.field(&field)?);
            }
        }
        Ok(fields)
    }

    fn field(&mut self, field: &FieldDescriptor) -> Result<Field, Error> {
        let (kind, mut parameters) = (field.kind(), parameters(field).unwrap_or_default());
        let text_bytes: usize =
            parameters.iter().map(|(key, value)| 64 + key.len() + value.len()).sum();
        self.memory.add(2 * size_of::<Schema>() + 2 * field.full_name().len() + text_bytes)?;
        let mut schema = self.single(&kind, &mut parameters).map_err(in_field(field.name()))?;
        let is_entry = kind.as_message().is_some_and(|entry| entry.name().ends_with("Entry"))
            && schema.fields().len() == 2;
        let parts = schema.field("key").zip(schema.field("value"));
        let parts = parts.filter(|_| field.is_map() || field.is_list() && is_entry);
        let is_map = parts.is_some();
        if let Some((key, value)) = parts {
            let mut keys = Schema::clone(&key.schema);
            keys.optional = kind
                .as_message()
                .and_then(|entry| entry.get_field_by_name("key"))
                .is_some_and(|key| key.supports_presence() && !field.is_map());
            schema = Schema::map(keys, value.schema.clone());
        }
        for (key, value) in parameters {
            schema = match key.as_str() {
                "connect.name" if !value.starts_with("org.apache.kafka.") => schema.named(value),
                "precision" if schema.scale().is_some() => {
                    schema.parameter("connect.decimal.precision", value)
                }
                _ => schema.parameter(key, value),
            };
        }
        let schema = if field.is_list() && !is_map { Schema::array(schema) } else { schema };
        Ok(Field::new(field.name(), schema.optional()))
    }

    fn single(&mut self, kind: &Kind, parameters: &mut Parameters) -> Result<Schema, Error> {
        Ok(match kind {
            Kind::Message(message) => {
                self.message(message, self.mapping.wrapper_for_nullables, parameters)?
            }
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => {
                match parameters.remove("connect.type").as_deref() {
                    Some("int8") => Schema::int8(),
                    Some("int16") => Schema::int16(),
                    _ => Schema::int32(),
                }
            }
            Kind::Enum(_) if self.mapping.int_for_enums => Schema::int32(),
            Kind::Enum(_) | Kind::String => Schema::string(),
            Kind::Bool => Schema::boolean(),
            Kind::Bytes => Schema::bytes(),
            Kind::Float => Schema::float32(),
            Kind::Double => Schema::float64(),
            _ => Schema::int64(),
        })
    }
}

pub(super) fn parameters(field: &FieldDescriptor) -> Option<Parameters> {
    let options = field.options();
    let (_, meta) =
        options.extensions().find(|(option, _)| option.full_name() == "confluent.field_meta")?;
    let entries = meta.as_message()?.get_field_by_name("params")?;
    entries
        .as_map()?
        .iter()
        .map(|(key, value)| Some((key.as_str()?.to_owned(), value.as_str()?.to_owned())))
        .collect()
}

fn message(
    record: &DynamicMessage,
    schema: &Arc<Schema>,
    budget: &mut Budget,
) -> Result<Value, Error> {
    let descriptor = record.descriptor();
    if let Type::Struct(fields) = &schema.kind {
        let values = members(record, fields, budget)?;
        return Struct::new(schema.clone(), values).map(Value::from).map_err(Error::new);
    } else if schema.name.as_deref() == Some(JSON_TEXT) && !is_wrapper(&descriptor) {
        let json = protobuf::to_json(record)?;
        return budget.spend(json.len() / 32).map(|()| json.into());
    } else if is_wrapper(&descriptor) {
        return field(record, "value", schema, budget);
    }
    logical::read(record, schema)
        .ok_or_else(|| Error::new(format!("the {} is invalid or does not fit", descriptor.name())))
}

fn members(
    record: &DynamicMessage,
    fields: &[Field],
    budget: &mut Budget,
) -> Result<Vec<Value>, Error> {
    budget.spend(fields.len() + record.unknown_fields().count() / 4)?;
    let mut markers = HashSet::new();
    for unknown in record.unknown_fields().filter(|unknown| unknown.number() == NULLS) {
        let mut bytes = Vec::new();
        unknown.encode(&mut bytes);
        markers.insert(bytes);
    }
    let is_marked = |field: FieldDescriptor| {
        !record.has_field(&field) && markers.contains(&null_marker(field.number()))
    };
    let values = fields.iter().map(|Field { name, schema }| {
        if !markers.is_empty() && record.descriptor().get_field_by_name(name).is_some_and(is_marked)
        {
            return Ok(Value::Null);
        }
        field(record, name, schema, budget).map_err(in_field(name))
    });
    values.collect()
}

fn field(
    record: &DynamicMessage,
    name: &str,
    schema: &Arc<Schema>,
    budget: &mut Budget,
) -> Result<Value, Error> {
    match record.descriptor().get_field_by_name(name) {
        Some(field) if record.has_field(&field) => {
            value(&record.get_field(&field), &field.kind(), schema, budget)
        }
        Some(field) if field.is_required() => Err(Error::new("the field is required, but absent")),
        Some(field)
            if field.supports_presence()
                && field.field_descriptor_proto().default_value.is_none() =>
        {
            Ok(Value::Null)
        }
        Some(field) if field.containing_oneof().is_some() => Ok(Value::Null),
        Some(field) => {
            budget.spend(field.field_descriptor_proto().default_value().len() / 32)?;
            value(&field.default_value(), &field.kind(), schema, budget)
        }
        // The struct of a oneof takes its fields from the same message.
        None if schema.fields().iter().any(|member| record.has_field_by_name(&member.name)) => {
            message(record, schema, budget)
        }
        None => Ok(Value::Null),
    }
}

fn value(
    proto: &Proto,
    kind: &Kind,
    schema: &Arc<Schema>,
    budget: &mut Budget,
) -> Result<Value, Error> {
    Ok(match (proto, &schema.kind, kind) {
        (Proto::Message(record), ..) => message(record, schema, budget)?,
        (Proto::List(items), Type::Array(schema), _) => Value::Array(
            items.iter().map(|item| value(item, kind, schema, budget)).collect::<Result<_, _>>()?,
        ),
        (Proto::List(entries), Type::Map(keys, values), _) => {
            let fields = [Field::new("key", keys.clone()), Field::new("value", values.clone())];
            let entries = entries.iter().filter_map(Proto::as_message).map(|entry| {
                let mut parts = members(entry, &fields, budget)?;
                Ok((parts.remove(0), parts.remove(0)))
            });
            Value::Map(entries.collect::<Result<_, Error>>()?)
        }
        (Proto::Map(entries), Type::Map(keys, values), Kind::Message(entry)) => {
            let kind = &entry.map_entry_value_field().kind();
            let entries =
                entries.iter().collect::<BTreeMap<_, _>>().into_iter().map(|(key, item)| {
                    Ok((
                        value(&key.clone().into(), kind, keys, budget)?,
                        value(item, kind, values, budget)?,
                    ))
                });
            Value::Map(entries.collect::<Result<_, Error>>()?)
        }
        (&Proto::EnumNumber(number), Type::String, Kind::Enum(values)) => {
            let name = values
                .get_value(number)
                .map_or_else(|| number.to_string(), |value| value.name().to_owned());
            budget.spend(name.len() / 32)?;
            name.into()
        }
        (&Proto::I32(number), Type::Int8, _) => i8::try_from(number).map_err(Error::new)?.into(),
        (&Proto::I32(number), Type::Int16, _) => i16::try_from(number).map_err(Error::new)?.into(),
        (&(Proto::I32(number) | Proto::EnumNumber(number)), ..) => number.into(),
        (&Proto::I64(number), ..) => number.into(),
        (&Proto::U32(number), ..) => number.into(),
        (&Proto::U64(number), ..) => {
            i64::try_from(number).map_err(|_| Error::new("the value exceeds int64"))?.into()
        }
        (&Proto::F32(number), ..) => number.into(),
        (&Proto::F64(number), ..) => number.into(),
        (&Proto::Bool(flag), ..) => flag.into(),
        (Proto::String(text), ..) => text.as_str().into(),
        (Proto::Bytes(bytes), ..) => bytes.clone().into(),
        (Proto::List(_) | Proto::Map(_), ..) => {
            return Err(Error::new("a single value was expected"));
        }
    })
}
