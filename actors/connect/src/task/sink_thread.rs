//! The calls into a sink, with the converters and transforms that run on its thread.

use odeon_client::ConsumedRecord;
use odeon_connect_data::Misfit;

use super::bad_records::BadRecord;
use super::pipeline::PipelineError;
use super::thread::{Call, PluginThread};
use crate::api::{Rejections, SinkMessage, SinkRecord};

/// The result of [`PluginThread::put`].
#[derive(Debug, Default)]
pub(super) struct Put {
    /// The records that reached the sink.
    pub(super) delivered: u64,
    /// The offset after the last record that was delivered, filtered out or found bad and tolerated.
    pub(super) next_offset: Option<i64>,
    /// Without `errors.tolerance=all` there is at most one, and nothing after it was delivered.
    pub(super) bad: Vec<BadRecord>,
    /// Whether the records are a table's change events, unless all are tombstones.
    pub(super) has_changes: Option<bool>,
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

impl PluginThread<SinkMessage> {
    /// Delivers records of one partition.
    pub(super) fn put(
        &self,
        batch: Vec<ConsumedRecord>,
        rejections: Rejections,
        tolerates: bool,
    ) -> Call<Put> {
        self.call("put", move |plugins| {
            Box::pin(async move {
                let (mut records, mut put) = (Vec::with_capacity(batch.len()), Put::default());
                plugins.pipeline.start_batch();
                for original in batch {
                    let after = original.offset + 1;
                    match plugins.pipeline.decode(&original) {
                        Ok(Some(record)) => {
                            records.push(SinkRecord::consumed(record, original, rejections.clone()))
                        }
                        Ok(None) => {}
                        Err(PipelineError::Task(failure)) => return Err(failure),
                        Err(PipelineError::Record(error)) => {
                            put.bad.push(BadRecord::consumed(original, error))
                        }
                    }
                    if !tolerates && !put.bad.is_empty() {
                        break;
                    }
                    put.next_offset = Some(after);
                }
                put.delivered = records.len() as u64;
                if !records.is_empty() {
                    plugins.connector.call(|reply| SinkMessage::Put(records, reply)).await?;
                }
                Ok(Put { has_changes: plugins.pipeline.has_changes, ..put })
            })
        })
    }

    /// Counts the records before the first whose value does not fit the sink's type.
    pub(super) fn count_fitting(&self, batch: Vec<ConsumedRecord>, misfit: Misfit) -> Call<usize> {
        self.call("converter", move |plugins| {
            plugins.pipeline.start_batch();
            let fitting = batch.iter().take_while(|original| {
                let decoded = plugins.pipeline.decode(original).ok().flatten();
                decoded.is_none_or(|record| misfit.fits(&record.value.value))
            });
            Box::pin(std::future::ready(Ok(fitting.count())))
        })
    }
}
