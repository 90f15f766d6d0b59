//! The calls into a sink, with the converters and transforms that run on its thread.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use odeon_client::{ConsumedRecord, TopicPartition};
use tokio::sync::mpsc;

use super::bad_records::{BadRecord, tolerates};
use super::pipeline::{PipelineError, RecordError};
use super::run::Run;
use super::thread::PluginThread;
use crate::api::{Offsets, Rejections, SinkMessage, SinkRecord};
use crate::failure::Failure;

type Call<T> = BoxFuture<'static, Result<T, Failure>>;

/// The result of [`SinkThread::put`].
#[derive(Debug)]
pub(super) struct Put {
    /// The records that reached the sink.
    pub(super) delivered: u64,
    /// The offset after the last record that was delivered, filtered out or found bad and tolerated.
    pub(super) next_offset: Option<i64>,
    /// Without `errors.tolerance=all` there is at most one, and nothing after it was delivered.
    pub(super) bad: Vec<BadRecord>,
}

impl Put {
    /// Counts the first of `rejected`, and the records after it, as not delivered.
    pub(super) fn end_at(&mut self, rejected: Vec<BadRecord>) {
        if let Some(first) = rejected.first() {
            let undelivered =
                self.next_offset.zip(first.offset).map_or(0, |(next, bad)| next.abs_diff(bad));
            self.delivered = self.delivered.saturating_sub(undelivered);
            self.next_offset = first.offset;
            self.bad = rejected;
        }
    }
}

pub(super) struct SinkThread {
    pub(super) thread: PluginThread<SinkMessage>,
    rejections: Rejections,
    rejected: mpsc::UnboundedReceiver<(ConsumedRecord, String)>,
    class: Arc<str>,
    tolerates: bool,
}

impl SinkThread {
    pub(super) fn new(run: &Run, thread: PluginThread<SinkMessage>) -> Self {
        let (rejections, rejected) = mpsc::unbounded_channel();
        Self {
            thread,
            rejections,
            rejected,
            class: run.config.common.connector_class.as_str().into(),
            tolerates: tolerates(run),
        }
    }

    /// Delivers records of one partition.
    pub(super) fn put(&self, consumed: Vec<ConsumedRecord>) -> Call<Put> {
        let (rejections, tolerates) = (self.rejections.clone(), self.tolerates);
        self.thread.call("put", move |plugins| {
            Box::pin(async move {
                let (mut records, mut bad) = (Vec::with_capacity(consumed.len()), Vec::new());
                let mut next_offset = None;
                plugins.pipeline.start_batch();
                for original in consumed {
                    let after = original.offset + 1;
                    match plugins.pipeline.decode(&original) {
                        Ok(Some(record)) => {
                            records.push(SinkRecord::consumed(record, original, rejections.clone()))
                        }
                        Ok(None) => {}
                        Err(PipelineError::Task(failure)) => return Err(failure),
                        Err(PipelineError::Record(error)) => {
                            bad.push(BadRecord::consumed(original, error))
                        }
                    }
                    if !tolerates && !bad.is_empty() {
                        break;
                    }
                    next_offset = Some(after);
                }
                let delivered = records.len() as u64;
                if !records.is_empty() {
                    plugins.connector.call(|reply| SinkMessage::Put(records, reply)).await?;
                }
                Ok(Put { delivered, next_offset, bad })
            })
        })
    }

    pub(super) fn flush(&self, offsets: Offsets) -> Call<Offsets> {
        self.thread.call("flush", |plugins| {
            Box::pin(plugins.connector.call(|reply| SinkMessage::Flush(offsets, reply)))
        })
    }

    pub(super) fn assigned(&self, partitions: Vec<TopicPartition>) -> Call<Offsets> {
        self.thread.call("assigned", |plugins| {
            Box::pin(plugins.connector.call(|reply| SinkMessage::Assigned(partitions, reply)))
        })
    }

    pub(super) fn revoked(&self, partitions: Vec<TopicPartition>) -> Call<()> {
        self.thread.call("revoked", |plugins| {
            Box::pin(plugins.connector.call(|reply| SinkMessage::Revoked(partitions, reply)))
        })
    }

    /// The records that the sink has rejected since the last call.
    pub(super) fn take_rejected(&mut self) -> Vec<BadRecord> {
        let rejected = std::iter::from_fn(|| self.rejected.try_recv().ok());
        let bad = |(record, message)| {
            let (stage, class) = ("TASK_PUT", Arc::clone(&self.class));
            BadRecord::consumed(record, RecordError { stage, class, message })
        };
        rejected.map(bad).collect()
    }
}
