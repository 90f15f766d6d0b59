//! The user's own types as the records and positions of a connector that is a function.

use std::collections::BTreeSet;

use odeon_connect_data::{Data, DataError, Record, Value};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

use super::finite::Finite;
use crate::api::{ConnectError, Position, Result};

/// A value with its record's key, for [`Plugin::source_fn`](crate::Plugin::source_fn) and
/// [`Plugin::sink_fn`](crate::Plugin::sink_fn). In a `Keyed<Option<T>>`, the value `None` is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Keyed<T> {
    /// The key, if the record has one.
    pub key: Option<String>,
    /// The value.
    pub value: T,
}

impl<T> Keyed<T> {
    /// Gives `value` a key.
    pub fn new(key: impl ToString, value: T) -> Self {
        Self { key: Some(key.to_string()), value }
    }
}

/// What a source function returns: any type that implements `Serialize`, or [`Keyed`].
pub trait ToRecord {
    /// Fills in `record`, which has only its topic.
    ///
    /// # Errors
    /// The value cannot be written as JSON, which makes it a bad record.
    fn to_record(&self, record: Record) -> Result<Record, DataError>;
}

impl<T: Serialize> ToRecord for T {
    fn to_record(&self, record: Record) -> Result<Record, DataError> {
        self.serialize(Finite).map_err(|error| DataError::new(error.to_string()))?;
        Ok(record.value(Data::from_serde(self)?))
    }
}

impl<T: Serialize> ToRecord for Keyed<T> {
    fn to_record(&self, record: Record) -> Result<Record, DataError> {
        self.value.to_record(record.key(self.key.as_deref()))
    }
}

/// What a sink function receives: any type that implements `Deserialize`, or [`Keyed`].
pub trait FromRecord: Sized {
    /// Reads a record that has passed the converters and transforms.
    ///
    /// # Errors
    /// The record does not have this type's shape, which makes it a bad record.
    fn from_record(record: &Record) -> Result<Self, DataError>;
}

impl<T: DeserializeOwned> FromRecord for T {
    fn from_record(record: &Record) -> Result<Self, DataError> {
        record.value.to_serde().map_err(|error| match record.value.value.is_null() {
            true => DataError::new("the value is null; a sink receives tombstones as an Option"),
            false => error,
        })
    }
}

impl<T: DeserializeOwned> FromRecord for Keyed<T> {
    fn from_record(record: &Record) -> Result<Self, DataError> {
        let key = match &record.key.value {
            Value::Null => None,
            Value::Bytes(_) => return Err(DataError::new("the key is not text")),
            key => Some(key.to_string()),
        };
        Ok(Self { key, value: T::from_record(record)? })
    }
}

/// Rejects JSON with a schema, which a struct of optional fields would read as empty.
pub(super) fn check_plain(value: &Value) -> Result<(), DataError> {
    let has_envelope = matches!(value, Value::Map(entries) if entries.len() == 2)
        && value.get("payload").is_some()
        && value
            .get("schema")
            .is_some_and(|schema| schema.is_null() || schema.get("type").is_some());
    if has_envelope {
        return Err(DataError::new(
            "the value is JSON with a schema; set value.converter=JsonConverter to read its payload, and also \
             value.converter.schemas.enable=false if the sink expects the fields `schema` and `payload`",
        ));
    }
    Ok(())
}

/// The only source partition of a source function.
pub(super) fn partition() -> Json {
    json!({"source": "function"})
}

/// Reads the committed position. Only a connector without any position starts at the default.
pub(super) fn read_position<P: Serialize + DeserializeOwned + Default>(
    stored: &[Position],
) -> Result<P> {
    let Some(first) = stored.first() else { return Ok(P::default()) };
    let problem = match stored.iter().find(|position| position.partition == partition()) {
        Some(own) => match decode_position::<P>(&own.offset) {
            Ok(position) => return Ok(position),
            Err(error) => format!("does not fit the source's type: {error}"),
        },
        None => format!(
            "belongs to the partition {}, but a source function reads {}",
            first.partition,
            partition()
        ),
    };
    Err(ConnectError::fatal(format!(
        "the stored position {problem}; deploy the code that wrote it, or stop the connector and change its \
         position with `odeon connector reset-offsets`"
    )))
}

/// Decodes an offset, unless writing it back would drop a field.
fn decode_position<P: Serialize + DeserializeOwned>(offset: &Json) -> Result<P> {
    let stored = offset
        .get("position")
        .ok_or_else(|| ConnectError::fatal("it was not written by a source function"))?;
    let position = P::deserialize(stored)?;
    let kept = set_fields(&serde_json::to_value(&position)?, "");
    match set_fields(stored, "").into_iter().find(|field| !kept.contains(field)) {
        Some(field) => Err(ConnectError::fatal(format!("its field {field:?} would be lost"))),
        None => Ok(position),
    }
}

/// The paths of the fields that are not null. They have no indexes, because a set can change its order.
fn set_fields(value: &Json, path: &str) -> BTreeSet<String> {
    match value {
        Json::Array(items) => items.iter().flat_map(|item| set_fields(item, path)).collect(),
        Json::Object(fields) => fields
            .iter()
            .filter(|(_, value)| !value.is_null())
            .flat_map(|(name, value)| {
                let path = format!("{path}/{name}");
                set_fields(value, &path).into_iter().chain([path])
            })
            .collect(),
        _ => BTreeSet::new(),
    }
}

/// Returns the offset that stores `position`. One that a restart could not read, such as NaN, is an error.
pub(super) fn write_position<P: Serialize + DeserializeOwned>(position: &P) -> Result<Json> {
    let invalid = |error: serde_json::Error| {
        ConnectError::fatal(format!("the source's position cannot be stored as JSON: {error}"))
    };
    position.serialize(Finite).map_err(invalid)?;
    let position = serde_json::to_value(position).map_err(invalid)?;
    P::deserialize(&position).map_err(invalid)?;
    Ok(json!({"position": position}))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_record_takes_a_borrowed_string_and_whatever_converts_into_a_topic() {
        fn generic(topic: impl Into<Arc<str>>) -> Arc<str> {
            Record::to(topic).topic
        }
        let topic = &String::from("t");
        assert_eq!(Record::to(topic).topic, generic("t"));
    }

    #[test]
    fn a_position_of_format_17_is_read_and_one_of_another_type_is_fatal() {
        let fixture = r#"[{"partition":{"source":"function"},"offset":{"position":7}}]"#;
        let mut stored: Vec<Position> = serde_json::from_str(fixture).unwrap();
        assert_eq!(write_position(&7_u64).unwrap(), stored[0].offset);
        assert_eq!(read_position::<u64>(&stored), Ok(7));
        assert_eq!(read_position::<u64>(&[]), Ok(0));
        assert!(read_position::<String>(&stored).unwrap_err().is_fatal());
        stored[0].partition = json!({"file": "a"});
        let error = read_position::<u64>(&stored).unwrap_err();
        assert!(error.is_fatal() && error.to_string().contains(r#"partition {"file":"a"}"#));
        assert!(write_position(&f64::NAN).unwrap_err().is_fatal());
    }

    #[test]
    fn json_with_a_schema_is_rejected_with_the_converter_that_reads_it() {
        let check = |schema: Json| {
            check_plain(
                &Value::from_serde(&json!({"schema": schema, "payload": {"n": 1}})).unwrap(),
            )
        };
        for schema in [Json::Null, json!({"type": "struct"})] {
            assert!(check(schema).unwrap_err().message().contains("value.converter=JsonConverter"));
        }
        assert_eq!(check(json!("public")), Ok(()));
    }

    #[derive(Debug, PartialEq, Serialize, serde::Deserialize)]
    struct Cursor {
        at: Option<f32>,
    }

    #[test]
    fn a_position_with_an_unknown_field_is_read_only_if_that_is_null() {
        let read = |page: Json| {
            decode_position::<Vec<Cursor>>(&json!({"position": [{"at": 1, "page": page}]}))
        };
        assert_eq!(read(Json::Null), Ok(vec![Cursor { at: Some(1.0) }]));
        assert!(read(json!(2)).unwrap_err().to_string().contains("/page"));
    }

    #[test]
    fn an_optional_number_in_a_record_or_a_position_must_be_finite() {
        for at in [None, Some(1.5), Some(f32::NAN), Some(f32::INFINITY)] {
            let (value, is_valid) = (vec![Cursor { at }], at.is_none_or(f32::is_finite));
            assert_eq!(value.to_record(Record::to("t")).is_ok(), is_valid);
            assert_eq!(write_position(&value).is_ok(), is_valid);
        }
    }

    #[test]
    fn a_tombstone_needs_an_option_and_a_key_must_be_text() {
        let (topic, deleted) = (&String::from("t"), Keyed::new(7, None::<u8>));
        let record = deleted.to_record(Record::to(topic)).unwrap();
        assert_eq!(record.value, Data::NULL);
        assert_eq!(Keyed::<Option<u8>>::from_record(&record), Ok(deleted));
        assert!(u8::from_record(&record).unwrap_err().message().contains("tombstones"));
        assert!(Keyed::<Option<u8>>::from_record(&record.key(vec![0xff_u8])).is_err());
    }
}
