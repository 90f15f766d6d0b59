//! The built-in converters.

use bytes::Bytes;

use crate::{Converter, Data, DataError, Factory, Schema, Text, Type, Value};

/// Returns the built-in converters.
pub fn converters() -> Vec<Factory<dyn Converter>> {
    vec![
        Factory::new(
            "org.apache.kafka.connect.storage.StringConverter",
            "Text in UTF-8.",
            |(): ()| Ok(Box::new(StringConverter) as _),
        ),
        Factory::new(
            "org.apache.kafka.connect.converters.ByteArrayConverter",
            "Bytes as they are.",
            |(): ()| Ok(Box::new(ByteArrayConverter) as _),
        ),
    ]
}

struct StringConverter;

impl Converter for StringConverter {
    fn encode(&mut self, _: &str, data: &Data) -> Result<Option<Bytes>, DataError> {
        Ok(match &data.value {
            Value::Null => None,
            Value::String(text) => Some(text.as_bytes().clone()),
            Value::Bytes(bytes) => Some(bytes.clone()),
            other => Some(other.to_string().into()),
        })
    }

    fn decode(&mut self, topic: &str, bytes: Option<Bytes>) -> Result<Data, DataError> {
        match bytes.clone().map(Text::try_from).transpose() {
            Ok(text) => Ok(Data::new(Schema::shared(&Type::String, true), text)),
            Err(_) => ByteArrayConverter.decode(topic, bytes),
        }
    }
}

struct ByteArrayConverter;

impl Converter for ByteArrayConverter {
    fn encode(&mut self, _: &str, data: &Data) -> Result<Option<Bytes>, DataError> {
        match &data.value {
            Value::Null => Ok(None),
            Value::Bytes(bytes) => Ok(Some(bytes.clone())),
            other => Err(Schema::bytes().mismatch(other)),
        }
    }

    fn decode(&mut self, _: &str, bytes: Option<Bytes>) -> Result<Data, DataError> {
        Ok(Data::new(Schema::shared(&Type::Bytes, true), bytes))
    }
}
