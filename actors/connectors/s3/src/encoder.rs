//! Gives a record its directory, and encodes it for each object that it is written to.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use odeon_connect::{ConfigError, Data, Schema, SinkRecord, Value};

use crate::config::{OnNull, S3Config, simple_name};
use crate::format::{self, ObjectFormat, RecordEncoder};
use crate::naming::{Naming, configured_path};
use crate::partitioner::Partitioner;

#[derive(Clone, Copy, PartialEq)]
enum Content {
    Value,
    Key,
    Headers,
}

/// The value, key or headers of the last record, encoded.
pub(crate) struct Piece {
    content: Content,
    pub(crate) format: Arc<ObjectFormat>,
    pub(crate) bytes: Vec<u8>,
    /// The schema that the other records of the object must have.
    pub(crate) schema: Option<Arc<Schema>>,
}

/// The last record, encoded.
pub(crate) struct Encoded<'a> {
    pub(crate) directory: &'a str,
    /// The first piece is the one whose objects form the chain: the value, or the key of a tombstone.
    pub(crate) pieces: &'a [Piece],
    /// The timestamp that chose the directory.
    pub(crate) timestamp_ms: Option<i64>,
    /// The part of the directory that the clock chose, if it did.
    pub(crate) clock_path: Option<&'a str>,
}

pub(crate) struct Encoder {
    naming: Arc<Naming>,
    partitioner: Partitioner,
    tombstone_directory: String,
    /// One for each piece.
    encoders: Vec<RecordEncoder>,
    pieces: Vec<Piece>,
    directory: String,
}

impl Encoder {
    pub(crate) fn new(config: &S3Config) -> Result<Self, ConfigError> {
        let mut encoders = Vec::new();
        let mut piece = |content, class, infix| {
            let (encoder, format) = format::new(config, class, infix)?;
            encoders.push(encoder);
            Ok::<_, ConfigError>(Piece {
                content,
                format: Arc::new(format),
                bytes: Vec::new(),
                schema: None,
            })
        };
        let mut pieces = vec![piece(Content::Value, ("format.class", &*config.format_class), "")?];
        if config.store_kafka_keys {
            pieces.push(piece(
                Content::Key,
                ("keys.format.class", &config.keys_format_class),
                ".keys",
            )?);
        } else if config.behavior_on_null_values == OnNull::Write {
            let reason = "a tombstone is written as its key, which needs store.kafka.keys=true";
            return Err(ConfigError::invalid("behavior.on.null.values", "write", reason));
        }
        if config.store_kafka_headers {
            let (key, class) = ("headers.format.class", &*config.headers_format_class);
            if simple_name(class) != "JsonFormat" {
                return Err(ConfigError::invalid(
                    key,
                    class,
                    "headers can be written only with JsonFormat",
                ));
            }
            pieces.push(piece(Content::Headers, (key, class), ".headers")?);
        }
        let tombstones =
            configured_path("tombstone.encoded.partition", &config.tombstone_encoded_partition)?;
        Ok(Self {
            naming: Arc::new(Naming::new(config)?),
            partitioner: Partitioner::new(config)?,
            tombstone_directory: tombstones.to_owned(),
            encoders,
            pieces,
            directory: String::new(),
        })
    }

    pub(crate) fn naming(&self) -> &Arc<Naming> {
        &self.naming
    }

    /// The error is why the record cannot be written.
    pub(crate) fn encode(
        &mut self,
        record: &SinkRecord,
        now_ms: i64,
    ) -> Result<Encoded<'_>, String> {
        let is_tombstone = record.value.value.is_null();
        self.directory.clear();
        self.naming.push_topic(&mut self.directory, &record.topic);
        let path_start = self.directory.len();
        let timestamp_ms = match is_tombstone {
            true => {
                self.directory.push_str(&self.tombstone_directory);
                None
            }
            false => self.partitioner.push(&mut self.directory, record, now_ms)?,
        };
        let first = usize::from(is_tombstone);
        let pieces = &mut self.pieces[first..];
        for (piece, encoder) in pieces.iter_mut().zip(&mut self.encoders[first..]) {
            piece.encode(encoder, record)?;
        }
        let is_by_clock = !is_tombstone && self.partitioner.uses_wall_clock();
        Ok(Encoded {
            directory: &self.directory,
            pieces,
            timestamp_ms,
            clock_path: is_by_clock.then(|| &self.directory[path_start..]),
        })
    }
}

impl Piece {
    fn encode(&mut self, encoder: &mut RecordEncoder, record: &SinkRecord) -> Result<(), String> {
        let (name, data) = match self.content {
            Content::Value => ("value", &record.value),
            Content::Key => ("key", &record.key),
            Content::Headers => ("headers", &headers(record)),
        };
        if self.content == Content::Value || encoder.needs_one_schema() {
            self.schema.clone_from(&data.schema);
        }
        self.bytes.clear();
        self.bytes.shrink_to(1 << 20);
        let encoded = encoder.encode(data, &mut self.bytes);
        encoded.map_err(|reason| format!("its {name} cannot be written: {reason}"))
    }
}

/// A list of `{"key": NAME, "value": TEXT}`.
fn headers(record: &SinkRecord) -> Data {
    let entries = record.headers.iter().map(|header| {
        let text = match &header.data.value {
            kept @ (Value::Null | Value::Bytes(_)) => kept.clone(),
            other => other.to_string().into(),
        };
        Value::Map(vec![("key".into(), header.key.clone().into()), ("value".into(), text)])
    });
    Value::Array(entries.collect()).into()
}
