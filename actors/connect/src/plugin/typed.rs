//! The user's own types as the records of a connector that is a function.

use odeon_connect_data::{Data, DataError, Record, Value};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::finite::Finite;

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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value as Json, json};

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
