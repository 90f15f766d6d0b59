//! The converters for raw bytes, and for one number or boolean in binary.

use std::sync::Arc;

use bytes::Bytes;

use crate::{Converter, Data, DataError, Factory, Schema, Type, Value};

pub(super) fn factories() -> [Factory<dyn Converter>; 7] {
    [
        ("ByteArray", Type::Bytes, "Passes bytes through unchanged."),
        ("Boolean", Type::Boolean, "A boolean as one byte, 0 or 1."),
        ("Short", Type::Int16, "An int16 as 2 big-endian bytes."),
        ("Integer", Type::Int32, "An int32 as 4 big-endian bytes."),
        ("Long", Type::Int64, "An int64 as 8 big-endian bytes."),
        ("Float", Type::Float32, "A float32 as 4 big-endian bytes (IEEE 754)."),
        ("Double", Type::Float64, "A float64 as 8 big-endian bytes (IEEE 754)."),
    ]
    .map(|(name, kind, documentation)| {
        let class = format!("org.apache.kafka.connect.converters.{name}Converter");
        Factory::<dyn Converter>::new(class, documentation, move |(): ()| {
            // Not the shared schema: tasks on different threads would contend for its reference count.
            let schema = Arc::new(Schema::new(kind.clone()).optional());
            Ok(Box::new(Binary { name, schema }))
        })
    })
}

struct Binary {
    name: &'static str,
    schema: Arc<Schema>,
}

impl Binary {
    fn wrong_type(&self, found: &str) -> DataError {
        DataError::new(format!(
            "{}Converter requires {}, not {found}",
            self.name,
            self.schema.kind.name()
        ))
    }

    fn exactly<const N: usize>(&self, bytes: &[u8]) -> Result<[u8; N], DataError> {
        let wrong = |_| {
            format!("{}Converter requires a length of {N} bytes, not {}", self.name, bytes.len())
        };
        bytes.try_into().map_err(wrong).map_err(DataError::new)
    }
}

impl Converter for Binary {
    fn encode(&mut self, _: &str, data: &Data) -> Result<Option<Bytes>, DataError> {
        let kind = &self.schema.kind;
        if let (Type::Bytes | Type::Boolean, Some(schema)) = (kind, &data.schema)
            && schema.kind != *kind
        {
            return Err(self.wrong_type(schema.type_name()));
        }
        Ok(Some(match (kind, &data.value) {
            (_, Value::Null) => return Ok(None),
            (Type::Bytes, Value::Bytes(bytes)) => bytes.clone(),
            (Type::Boolean, Value::Bool(value)) => {
                Bytes::from_static(if *value { &[1] } else { &[0] })
            }
            (Type::Int16, Value::Int16(value)) => Bytes::copy_from_slice(&value.to_be_bytes()),
            (Type::Int32, Value::Int32(value)) => Bytes::copy_from_slice(&value.to_be_bytes()),
            (Type::Int64, Value::Int64(value)) => Bytes::copy_from_slice(&value.to_be_bytes()),
            (Type::Float32, Value::Float32(value)) => Bytes::copy_from_slice(&value.to_be_bytes()),
            (Type::Float64, Value::Float64(value)) => Bytes::copy_from_slice(&value.to_be_bytes()),
            (_, other) => return Err(self.wrong_type(other.type_name())),
        }))
    }

    fn decode(&mut self, _: &str, bytes: Option<Bytes>) -> Result<Data, DataError> {
        let value = match (&self.schema.kind, bytes) {
            (_, None) => Value::Null,
            (Type::Boolean, Some(bytes)) => match self.exactly(&bytes)? {
                [byte @ (0 | 1)] => Value::Bool(byte == 1),
                _ => return Err(DataError::new("BooleanConverter requires the byte 0 or 1")),
            },
            (Type::Int16, Some(bytes)) => i16::from_be_bytes(self.exactly(&bytes)?).into(),
            (Type::Int32, Some(bytes)) => i32::from_be_bytes(self.exactly(&bytes)?).into(),
            (Type::Int64, Some(bytes)) => i64::from_be_bytes(self.exactly(&bytes)?).into(),
            (Type::Float32, Some(bytes)) => f32::from_be_bytes(self.exactly(&bytes)?).into(),
            (Type::Float64, Some(bytes)) => f64::from_be_bytes(self.exactly(&bytes)?).into(),
            (_, Some(bytes)) => bytes.into(),
        };
        Ok(Data::new(Arc::clone(&self.schema), value))
    }
}
