//! What happens to a record that cannot be converted, transformed or written: `errors.*`.

use std::time::Duration;

use bytes::Bytes;
use odeon_client::{ConsumedRecord, Record, RecordHeader};
use odeon_connect_data::{Data, Value};

use super::pipeline::RecordError;
use super::run::Run;
use crate::failure::Failure;
use crate::topics;

/// How often a skipped record is logged without `errors.log.enable`.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// How much of a key or value `errors.log.include.messages` shows.
const LOGGED_BYTES: usize = 1_000;

/// A bad record as it was before converters and transforms.
#[derive(Debug)]
pub(super) struct BadRecord {
    pub(super) record: Record,
    /// A consumed record's offset.
    pub(super) offset: Option<i64>,
    error: RecordError,
}

impl BadRecord {
    pub(super) fn consumed(consumed: ConsumedRecord, error: RecordError) -> Self {
        let record = Record {
            topic: consumed.partition.topic,
            partition: Some(consumed.partition.partition),
            key: consumed.key,
            value: consumed.value,
            headers: consumed.headers,
            timestamp_ms: Some(consumed.timestamp_ms).filter(|timestamp| *timestamp >= 0),
        };
        Self { record, offset: Some(consumed.offset), error }
    }

    /// A source's record. Its converters may be what failed, so text and bytes stay as they are and the rest is JSON.
    pub(super) fn polled(polled: &odeon_connect_data::Record, error: RecordError) -> Self {
        let raw = |data: &Data| match &data.value {
            Value::Null => None,
            Value::Bytes(bytes) => Some(bytes.clone()),
            other => Some(Bytes::from(other.to_string())),
        };
        let header = |header: &odeon_connect_data::Header| RecordHeader {
            key: header.key.as_bytes().clone(),
            value: raw(&header.data),
        };
        let record = Record {
            key: raw(&polled.key),
            value: raw(&polled.value),
            headers: polled.headers.iter().map(header).collect(),
            ..Record::to(polled.topic.clone())
        };
        Self { record, offset: None, error }
    }

    fn origin(&self) -> String {
        let topic = self.record.topic.escape_debug();
        match self.record.partition.zip(self.offset) {
            Some((partition, offset)) => {
                format!("the record at offset {offset} of {topic}-{partition}")
            }
            None => format!("a record for topic {topic}"),
        }
    }

    /// The failure of a task that does not tolerate errors.
    pub(super) fn failure(&self) -> Failure {
        let RecordError { stage, class, message } = &self.error;
        Failure::fatal(format!(
            "{} failed in stage {stage} ({class}): {message}. errors.tolerance=all would skip it",
            self.origin()
        ))
    }
}

/// Applies `errors.tolerance` to the bad records of one run.
#[derive(Debug, Default)]
pub(super) struct ErrorHandler {
    /// Skipped since the last commit.
    pub(super) skipped: u64,
    unlogged: u64,
    next_log: Duration,
}

impl ErrorHandler {
    /// Creates the dead letter topic if the task may need it.
    pub(super) async fn new(run: &Run) -> Result<Self, Failure> {
        let common = &run.config.common;
        if let Some(topic) = run.config.dead_letter_topic().filter(|_| run.tolerates()) {
            let replicas = common.errors_deadletterqueue_topic_replication_factor;
            let topic = run.task.worker.new_topic(&run.client, topic, 1, replicas);
            run.kafka("create the dead letter topic", topics::ensure(&run.client, topic)).await?;
        }
        Ok(Self::default())
    }

    /// Fails the task, or skips the record and returns its dead letter if there is a queue.
    pub(super) fn handle(&mut self, run: &Run, bad: BadRecord) -> Result<Option<Record>, Failure> {
        if !run.tolerates() {
            return Err(bad.failure());
        }
        if let Some(topic) = run.config.dead_letter_topic() {
            run.rights.check_write(topic)?;
        }
        self.skipped += 1;
        self.unlogged += 1;
        let error = run.secrets.mask(&bad.error.message);
        let common = &run.config.common;
        if common.errors_log_enable || run.now() >= self.next_log {
            let shown = |bytes: &Option<Bytes>| {
                let bytes = bytes.as_ref().filter(|_| common.errors_log_include_messages)?;
                Some(String::from_utf8_lossy(&bytes[..bytes.len().min(LOGGED_BYTES)]).into_owned())
            };
            tracing::warn!(
                task = %run.task.id,
                stage = bad.error.stage,
                error,
                key = shown(&bad.record.key),
                value = shown(&bad.record.value),
                dead_letter_topic = run.config.dead_letter_topic(),
                skipped_since_last_log = self.unlogged,
                "connector task skipped {}",
                bad.origin()
            );
            (self.unlogged, self.next_log) = (0, run.now() + LOG_INTERVAL);
        }
        Ok(run.config.dead_letter_topic().map(|topic| dead_letter(run, topic, bad, error)))
    }
}

fn dead_letter(run: &Run, topic: &str, bad: BadRecord, mut error: String) -> Record {
    let BadRecord { mut record, offset, error: cause } = bad;
    error.truncate(error.floor_char_boundary(LOGGED_BYTES));
    let origin = std::mem::replace(&mut record.topic, topic.into());
    let partition = record.partition.take();
    let mut context = Vec::new();
    if run.config.common.errors_deadletterqueue_context_headers_enable {
        let headers = [
            ("topic", Some(origin.to_string())),
            ("partition", partition.map(|partition| partition.to_string())),
            ("offset", offset.map(|offset| offset.to_string())),
            ("connector.name", Some(run.task.id.connector.clone())),
            ("task.id", Some(run.task.id.index.to_string())),
            ("stage", Some(cause.stage.to_owned())),
            ("class.name", Some(cause.class.to_string())),
            (
                "exception.class.name",
                Some("org.apache.kafka.connect.errors.DataException".to_owned()),
            ),
            ("exception.message", Some(error.clone())),
            ("exception.stacktrace", Some(error)),
        ];
        let header = |(name, value): (&str, Option<String>)| {
            Some(RecordHeader::new(format!("__connect.errors.{name}"), value?))
        };
        context.extend(headers.into_iter().filter_map(header));
    }
    record.headers.extend(context.iter().cloned());
    let limit = run.config.producer.config().max_request_bytes;
    if record.batch_size_bytes() > limit {
        // The record may be bad because of its size. Its start is more use than a failed task.
        let size = record.value.as_ref().map_or(0, Bytes::len).to_string();
        record.headers = context;
        record.headers.push(RecordHeader::new("__connect.errors.truncated.from.bytes", size));
        for bytes in [&mut record.key, &mut record.value].into_iter().flatten() {
            bytes.truncate(limit / 4);
        }
    }
    record
}
