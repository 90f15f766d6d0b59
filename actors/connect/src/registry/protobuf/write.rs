//! Converts Connect's values to Protobuf messages. Fields match by name, and a value that does not fit is an error.

use odeon_connect_data::Value;
use odeon_formats::Error;
use odeon_formats::protobuf::reflect::prost::Message;
use odeon_formats::protobuf::reflect::{
    DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value as Proto,
};

use super::{DATE, DECIMAL, EPOCH, NANOS_PER_MILLI, ProtobufMapping, TIME, TIMESTAMP, is_wrapper};
use super::{NULLS, null_marker};
use crate::registry::{in_field, or_default, scrubbed};

pub(super) fn message(
    mapping: ProtobufMapping,
    target: &MessageDescriptor,
    value: &Value,
) -> Result<DynamicMessage, Error> {
    let parts: Vec<(&str, Value)> = match (value, target.full_name()) {
        (Value::Struct(row), _) => {
            let keep_null = mapping.ignore_default_for_nullables;
            let mut fields = row
                .fields()
                .map(|(field, value)| (&*field.name, or_default(&field.schema, value, keep_null)));
            return build(mapping, target, &mut fields);
        }
        (Value::Decimal(number), DECIMAL) => {
            vec![
                ("value", number.unscaled_bytes().clone().into()),
                ("scale", number.scale().into()),
            ]
        }
        (&Value::Date(days), DATE) => {
            let date = jiff::Span::new().try_days(days).and_then(|days| EPOCH.checked_add(days));
            let date = date.ok().filter(|date| date.year() > 0).ok_or_else(|| mismatch(value))?;
            vec![
                ("year", date.year().into()),
                ("month", date.month().into()),
                ("day", date.day().into()),
            ]
        }
        (&Value::Time(millis), TIME) => vec![
            ("hours", (millis / 3_600_000).into()),
            ("minutes", (millis / 60_000 % 60).into()),
            ("seconds", (millis / 1000 % 60).into()),
            ("nanos", (millis % 1000 * NANOS_PER_MILLI).into()),
        ],
        (&Value::Timestamp(millis), TIMESTAMP) => vec![
            ("seconds", millis.div_euclid(1000).into()),
            ("nanos", (millis.rem_euclid(1000) as i32 * NANOS_PER_MILLI).into()),
        ],
        _ if is_wrapper(target) && !value.is_null() => vec![("value", value.clone())],
        _ => return Err(mismatch(value)),
    };
    build(mapping, target, &mut parts.iter().map(|(name, value)| (*name, value)))
}

fn build(
    mapping: ProtobufMapping,
    target: &MessageDescriptor,
    fields: &mut dyn Iterator<Item = (&str, &Value)>,
) -> Result<DynamicMessage, Error> {
    let mut message = DynamicMessage::new(target.clone());
    for (name, value) in fields {
        let found =
            target.get_field_by_name(name).or_else(|| target.get_field_by_name(&scrubbed(name)));
        if value.is_null() {
            if let Some(field) = found.filter(|field| needs_null_marker(mapping, field)) {
                message.merge(&null_marker(field.number())[..]).map_err(Error::new)?;
            }
            continue;
        }
        let field = found
            .ok_or_else(|| Error::new("the Protobuf schema lacks it"))
            .map_err(in_field(name))?;
        if field
            .containing_oneof()
            .is_some_and(|oneof| oneof.fields().any(|other| message.has_field(&other)))
        {
            return Err(in_field(name)(Error::new("another member of its oneof has a value too")));
        }
        let converted = field_value(mapping, &field, value).map_err(in_field(name))?;
        message.try_set_field(&field, converted).map_err(|_| in_field(name)(mismatch(value)))?;
    }
    match target.fields().find(|field| field.is_required() && !message.has_field(field)) {
        Some(field) => Err(in_field(field.name())(mismatch(&Value::Null))),
        None => Ok(message),
    }
}

/// Whether leaving a field out would turn a null into a value, and no setting asks for that.
fn needs_null_marker(mapping: ProtobufMapping, field: &FieldDescriptor) -> bool {
    !field.supports_presence()
        && (field.is_list() || field.is_map() || mapping.optional_for_nullables)
        && field.parent_message().get_field(NULLS).is_none()
}

fn field_value(
    mapping: ProtobufMapping,
    field: &FieldDescriptor,
    value: &Value,
) -> Result<Proto, Error> {
    Ok(match (value, field.kind()) {
        (Value::Array(items), kind) => Proto::List(
            items.iter().map(|item| single(mapping, &kind, item)).collect::<Result<_, _>>()?,
        ),
        (Value::Map(entries), Kind::Message(entry)) if field.is_map() => {
            let (keys, values) =
                (entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind());
            let entries = entries.iter().map(|(key, value)| {
                let key =
                    single(mapping, &keys, key)?.into_map_key().ok_or_else(|| mismatch(key))?;
                Ok((key, single(mapping, &values, value)?))
            });
            Proto::Map(entries.collect::<Result<_, Error>>()?)
        }
        (Value::Map(entries), Kind::Message(entry)) => {
            let entries = entries.iter().map(|(key, value)| {
                build(mapping, &entry, &mut [("key", key), ("value", value)].into_iter())
                    .map(Proto::Message)
            });
            Proto::List(entries.collect::<Result<_, _>>()?)
        }
        (_, kind) => single(mapping, &kind, value)?,
    })
}

fn single(mapping: ProtobufMapping, kind: &Kind, value: &Value) -> Result<Proto, Error> {
    let integer = value.as_i64();
    let small = integer.and_then(|number| i32::try_from(number).ok());
    let converted = match (kind, value) {
        (Kind::Message(target), _) => Some(Proto::Message(message(mapping, target, value)?)),
        (Kind::Enum(values), Value::String(name)) => {
            values.get_value_by_name(name).map(|value| Proto::EnumNumber(value.number()))
        }
        (Kind::Enum(_), _) => small.map(Proto::EnumNumber),
        (Kind::Int32 | Kind::Sint32 | Kind::Sfixed32, _) => small.map(Proto::I32),
        (Kind::Int64 | Kind::Sint64 | Kind::Sfixed64, _) => integer.map(Proto::I64),
        (Kind::Uint32 | Kind::Fixed32, _) => {
            integer.and_then(|number| number.try_into().ok()).map(Proto::U32)
        }
        (Kind::Uint64 | Kind::Fixed64, _) => {
            integer.and_then(|number| number.try_into().ok()).map(Proto::U64)
        }
        (Kind::Float, &Value::Float32(number)) => Some(Proto::F32(number)),
        (Kind::Double, Value::Float32(_) | Value::Float64(_)) => value.as_f64().map(Proto::F64),
        (Kind::Bool, &Value::Bool(flag)) => Some(Proto::Bool(flag)),
        (Kind::String, Value::String(text)) => Some(Proto::String(text.to_string())),
        (Kind::Bytes, Value::Bytes(bytes)) => Some(Proto::Bytes(bytes.clone())),
        _ => None,
    };
    converted.ok_or_else(|| mismatch(value))
}

fn mismatch(value: &Value) -> Error {
    Error::new(format!("the value is {}, and does not fit its Protobuf type", value.type_name()))
}
