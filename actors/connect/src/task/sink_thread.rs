//! The calls into a sink, with the converters and transforms that run on its thread.

use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use odeon_client::{ConsumedRecord, TopicPartition};
use odeon_kernel::locks;
use tokio::sync::mpsc;

use super::bad_records::{BadRecord, tolerates};
use super::pipeline::{PipelineError, RecordError};
use super::run::Run;
use super::thread::{PluginThread, Plugins};
use super::undecodable::Undecodable;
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
    /// Whether the records are a table's change events.
    pub(super) has_changes: bool,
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
    undecodable: Arc<Mutex<Undecodable>>,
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
            undecodable: Arc::clone(&run.undecodable),
        }
    }

    /// Delivers records of one partition.
    pub(super) fn put(&self, consumed: Vec<ConsumedRecord>) -> Call<Put> {
        let (rejections, tolerates) = (self.rejections.clone(), self.tolerates);
        let undecodable = Arc::clone(&self.undecodable);
        if let [record] = &consumed[..]
            && let Some(message) = locks::lock(&undecodable).error_of(record)
        {
            let error = RecordError { stage: "TASK_PUT", class: Arc::clone(&self.class), message };
            let bad = vec![BadRecord::consumed(record.clone(), error)];
            let next_offset = tolerates.then_some(record.offset + 1);
            let put = Put { delivered: 0, next_offset, bad, has_changes: false };
            return Box::pin(std::future::ready(Ok(put)));
        }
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
                    call_put(plugins, records, &undecodable).await?;
                }
                let has_changes = plugins.pipeline.has_changes == Some(true);
                Ok(Put { delivered, next_offset, bad, has_changes })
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

/// Calls the sink, and notes the suspects if it could not decode a record.
async fn call_put(
    plugins: &mut Plugins<SinkMessage>,
    records: Vec<SinkRecord>,
    undecodable: &Mutex<Undecodable>,
) -> Result<(), Failure> {
    let kept = locks::lock(undecodable).records_to_keep(records.len());
    let batch: Vec<_> = records[..kept].iter().map(SinkRecord::original).cloned().collect();
    let result = plugins.connector.call(|reply| SinkMessage::Put(records, reply)).await;
    if let Err(Failure { misfit: Some(misfit), message, .. }) = &result {
        let mut misfits = batch.clone();
        misfits.retain(|original| {
            let decoded = plugins.pipeline.decode(original);
            matches!(decoded, Ok(Some(record)) if !misfit.fits(&record.value.value))
        });
        locks::lock(undecodable).failed(&batch, &misfits, message);
    }
    result
}
