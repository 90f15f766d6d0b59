//! The calls into a source, with the transforms and converters that run on its thread.

use std::sync::Arc;

use odeon_client::Record;

use super::bad_records::BadRecord;
use super::handle::Task;
use super::pipeline::{Pipeline, PipelineError, RecordError};
use super::run::Run;
use super::thread::{Call, PluginThread};
use crate::api::{Position, SourceBatch, SourceItem, SourceMessage, TaskContext};
use crate::config::{TOPIC_NAME_RULE, is_topic_name};
use crate::failure::Failure;

/// A polled batch, ready to be produced.
#[derive(Debug, Default)]
pub(super) struct Encoded {
    pub(super) records: Vec<Record>,
    /// One for each record, if `Destinations` checks them.
    pub(super) origins: Vec<Origin>,
    pub(super) bad: Vec<BadRecord>,
    pub(super) positions: Vec<Position>,
    pub(super) lag: Option<u64>,
    /// Whether the source returned neither records nor positions.
    pub(super) is_empty: bool,
    /// Whether it returned records, even if transforms dropped them.
    pub(super) has_items: bool,
}

/// A record before transforms.
#[derive(Debug)]
pub(super) struct Origin {
    pub(super) topic: Arc<str>,
    /// Only if it may become a dead letter.
    record: Option<Box<odeon_connect_data::Record>>,
}

impl Origin {
    pub(super) fn into_bad(self, error: RecordError) -> BadRecord {
        match self.record {
            Some(record) => BadRecord::polled(&record, error),
            None => BadRecord::polled(&odeon_connect_data::Record::to(self.topic), error),
        }
    }
}

/// What a record must satisfy to be produced.
struct Rules {
    task: Arc<Task>,
    context: TaskContext,
    class: Arc<str>,
    max_bytes: usize,
    /// Whether a bad record is needed in its original form.
    keeps_originals: bool,
}

impl PluginThread<SourceMessage> {
    /// Starts a poll, after reporting `committed` to the source.
    pub(super) fn poll(&self, run: &Run, committed: Vec<Position>) -> Call<Encoded> {
        let rules = Rules {
            task: Arc::clone(&run.task),
            context: run.context.clone(),
            class: run.config.common.connector_class.as_str().into(),
            max_bytes: run.config.producer.config().max_request_bytes,
            keeps_originals: run.tolerates(),
        };
        self.call("poll", move |plugins| {
            Box::pin(async move {
                if !committed.is_empty() {
                    let message = |reply| SourceMessage::Committed(committed, reply);
                    plugins.connector.call(message).await?;
                }
                let batch = plugins.connector.call(SourceMessage::Poll).await?;
                encode(batch, &mut plugins.pipeline, &rules)
            })
        })
    }
}

fn encode(batch: SourceBatch, pipeline: &mut Pipeline, rules: &Rules) -> Result<Encoded, Failure> {
    let size: usize = batch.items.iter().map(|item| item.record.size_bytes()).sum();
    if size > SourceBatch::MAX_BYTES {
        let limit = SourceBatch::MAX_BYTES;
        return Err(Failure::fatal(format!(
            "the connector returned a batch of {size} bytes; the limit is {limit}"
        )));
    }
    let is_valid = |one: &Position| {
        one.partition.is_object() && (one.offset.is_object() || one.offset.is_null())
    };
    if !batch.positions.iter().all(is_valid) {
        return Err(Failure::fatal(
            "the connector returned a position whose partition or offset is not a JSON object",
        ));
    }
    let mut encoded = Encoded {
        is_empty: batch.is_empty(),
        records: Vec::with_capacity(batch.items.len()),
        has_items: !batch.items.is_empty(),
        positions: batch.positions,
        lag: batch.lag,
        ..Encoded::default()
    };
    let error = |stage, message| RecordError { stage, class: Arc::clone(&rules.class), message };
    pipeline.start_batch();
    let has_handler = rules.context.obstacles().handler.is_some();
    for SourceItem { record, rejection } in batch.items {
        if let Some(reason) = rejection {
            encoded.bad.push(BadRecord::polled(&record, error("TASK_POLL", reason)));
            continue;
        }
        let origin = Origin {
            topic: Arc::clone(&record.topic),
            record: rules.keeps_originals.then(|| Box::new(record.clone())),
        };
        let checked = pipeline.encode(record).and_then(|record| {
            let problem = record
                .as_ref()
                .and_then(|record| rules.problem(record, encoded.records.last(), has_handler));
            problem.map_or(Ok(record), |problem| Err(error("KAFKA_PRODUCE", problem).into()))
        });
        match checked {
            Ok(Some(record)) => {
                encoded.records.push(record);
                encoded.origins.extend((has_handler || rules.keeps_originals).then_some(origin));
            }
            Ok(None) => {}
            Err(PipelineError::Task(failure)) => return Err(failure),
            Err(PipelineError::Record(error)) => encoded.bad.push(origin.into_bad(error)),
        }
    }
    Ok(encoded)
}

impl Rules {
    /// Why the broker would reject `record`, which follows the accepted record `previous`. For a source with a
    /// handler of unwritable records, `Destinations` checks the size.
    fn problem(
        &self,
        record: &Record,
        previous: Option<&Record>,
        has_handler: bool,
    ) -> Option<String> {
        let (size, topic) = (record.batch_size_bytes(), &*record.topic);
        if size > self.max_bytes && !has_handler {
            let limit = self.max_bytes;
            return Some(format!(
                "it has {size} bytes, more than producer.override.max.request.size ({limit}); to write it, raise that \
                 and the topic's max.message.bytes"
            ));
        }
        if record.timestamp_ms.is_some_and(|timestamp| timestamp < 0) {
            return Some("its timestamp is negative".to_owned());
        }
        if previous.is_some_and(|previous| previous.topic == record.topic) {
            return None;
        }
        if !is_topic_name(topic) {
            return Some(format!("its topic is invalid: {TOPIC_NAME_RULE}"));
        }
        let is_own =
            self.task.worker.config.is_own_topic(topic) || topic == self.task.record.offsets_topic;
        is_own.then(|| "Connect keeps its own state in that topic".to_owned())
    }
}
