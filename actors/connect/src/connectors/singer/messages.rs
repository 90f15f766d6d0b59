//! Turns the lines that a tap writes into records and positions.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use odeon_connect_data::{Record, Value};
use odeon_model::is_topic_character;
use serde_json::{Value as Json, json};

use super::SingerSourceConfig;
use super::shape::Stream;
use crate::api::{ConnectError, Result, SourceBatch};
use crate::connectors::output::Output;
use crate::connectors::parser::EXCERPT_BYTES;

const MAX_STREAMS: usize = 10_000;
/// The state is stored as one record.
const MAX_STATE_BYTES: usize = 900_000;

#[derive(Debug)]
pub(super) struct Messages {
    topic: Option<String>,
    topic_prefix: String,
    use_schema: bool,
    max_line_bytes: usize,
    partition: Json,
    state: Option<Json>,
    streams: HashMap<String, (Arc<str>, Stream)>,
    ignored_types: HashSet<String>,
    output: Output,
    /// The topic that is reported for a line that names no stream.
    default_topic: Arc<str>,
    /// Whether the buffer starts inside an overlong line.
    is_skipping: bool,
    has_more: bool,
}

enum Problem {
    Reject(String),
    Fatal(String),
}

impl Messages {
    pub(super) fn new(
        config: &SingerSourceConfig,
        connector: &str,
        partition: Json,
        state: Option<Json>,
    ) -> Self {
        let default_topic = topic(config.topic.as_deref(), &config.topic_prefix, connector);
        Self {
            topic: config.topic.clone(),
            topic_prefix: config.topic_prefix.clone(),
            use_schema: config.use_schema,
            max_line_bytes: config.max_line_bytes as usize,
            partition,
            state,
            streams: HashMap::new(),
            ignored_types: HashSet::new(),
            output: Output::new(&default_topic, None),
            default_topic,
            is_skipping: false,
            has_more: false,
        }
    }

    /// Prepares for a new run, and returns the state to start it with.
    pub(super) fn restart(&mut self) -> Option<&Json> {
        self.streams.clear();
        self.is_skipping = false;
        self.state.as_ref().filter(|state| !state.is_null())
    }

    /// Whether the last call to [`read`](Self::read) stopped because its batch was full.
    pub(super) fn has_more(&self) -> bool {
        self.has_more
    }

    /// Consumes whole lines from `buffer`. With `is_complete`, the end of the buffer also ends a line.
    pub(super) fn read(&mut self, buffer: &mut BytesMut, is_complete: bool) -> Result<SourceBatch> {
        let mut has_state = false;
        while !buffer.is_empty() && !self.output.is_full() {
            let newline = memchr::memchr(b'\n', buffer);
            let line = &buffer[..newline.unwrap_or(buffer.len())];
            let is_too_long = line.len() > self.max_line_bytes;
            self.output.template.topic = Arc::clone(&self.default_topic);
            let result = if self.is_skipping {
                Ok(())
            } else if is_too_long {
                let limit = self.max_line_bytes;
                let reason = format!("the line is longer than max.line.bytes ({limit} bytes)");
                Err(Problem::Reject(reason))
            } else if newline.is_some() || is_complete {
                self.message(line, &mut has_state)
            } else {
                break;
            };
            match result {
                Ok(()) => {}
                Err(Problem::Fatal(reason)) => return Err(ConnectError::fatal(reason)),
                Err(Problem::Reject(reason)) => {
                    let kept = if is_too_long { EXCERPT_BYTES } else { usize::MAX };
                    let input = Bytes::copy_from_slice(&line[..line.len().min(kept)]);
                    let reason = format!("invalid message from the tap: {reason}");
                    if !self.output.reject(input, reason) {
                        break;
                    }
                }
            }
            self.is_skipping = newline.is_none();
            let length = line.len() + usize::from(newline.is_some());
            self.output.count_bytes(length);
            buffer.advance(length);
        }
        self.has_more = self.output.is_full();
        let mut batch = self.output.take();
        if has_state {
            batch.set_position(self.partition.clone(), json!({ "state": self.state }));
        }
        Ok(batch)
    }

    fn message(&mut self, line: &[u8], has_state: &mut bool) -> Result<(), Problem> {
        if line.trim_ascii().is_empty() {
            return Ok(());
        }
        let message = Value::from_json(line).map_err(|error| {
            Problem::Reject(format!("{error}; a tap must write its log to standard error"))
        })?;
        let missing = |name| Problem::Reject(format!("it has no valid `{name}`"));
        let field = |name| message.get(name).ok_or_else(|| missing(name));
        let text = |name| field(name)?.as_str().ok_or_else(|| missing(name));
        match &*text("type")?.to_ascii_uppercase() {
            "RECORD" => {
                let name = text("stream")?;
                if !self.streams.contains_key(name) {
                    self.declare(name, Stream::default())?;
                }
                let (topic, stream) = &self.streams[name];
                self.output.template.topic = Arc::clone(topic);
                let (key, value) = stream.convert(field("record")?).map_err(|reason| {
                    Problem::Reject(format!("a record of the stream {name:?} {reason}"))
                })?;
                // A struct has a value for every field of its schema, however short the message is.
                self.output.count_bytes(value.size_bytes() / 8);
                let record = Record::to(Arc::clone(topic)).key(key).value(value);
                self.output.push_record(record);
            }
            "SCHEMA" => {
                let (name, schema) = (text("stream")?, field("schema")?);
                let schema = Some(schema).filter(|_| self.use_schema);
                self.declare(name, Stream::new(name, schema, message.get("key_properties")))?;
            }
            "STATE" if line.len() > MAX_STATE_BYTES => {
                return Err(Problem::Fatal(format!(
                    "the tap's state is larger than the limit of {MAX_STATE_BYTES} bytes"
                )));
            }
            "STATE" => {
                let state = field("value")?.to_serde().map_err(|_| missing("value"))?;
                (self.state, *has_state) = (Some(state), true);
            }
            "BATCH" => {
                let reason =
                    "BATCH messages are not supported; remove batch_config from tap.config";
                return Err(Problem::Fatal(reason.into()));
            }
            other => {
                let kind: String = other.chars().take(64).collect();
                if self.ignored_types.len() < 16 && self.ignored_types.insert(kind.clone()) {
                    tracing::warn!(kind, "ignoring the Singer tap's messages of this type");
                }
            }
        }
        Ok(())
    }

    fn declare(&mut self, name: &str, stream: Stream) -> Result<(), Problem> {
        let topic = topic(self.topic.as_deref(), &self.topic_prefix, name);
        self.streams.insert(name.to_owned(), (topic, stream));
        if self.streams.len() > MAX_STREAMS {
            let reason = format!("the tap has more than {MAX_STREAMS} streams");
            return Err(Problem::Fatal(reason));
        }
        Ok(())
    }
}

/// Characters that a topic's name cannot have become underscores.
fn topic(fixed: Option<&str>, prefix: &str, stream: &str) -> Arc<str> {
    let name = || format!("{prefix}{}", stream.replace(|it| !is_topic_character(it), "_"));
    fixed.map_or_else(|| name().into(), Into::into)
}
