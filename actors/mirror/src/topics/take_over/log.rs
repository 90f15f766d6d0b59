//! Reads the batches of one partition in order, with one response in memory.

use std::ops::Range;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use odeon_client::{ClientError, Isolation, OffsetSpec};
use odeon_model::{ErrorCode, Offset, TopicId, TopicPartition};
use odeon_records::{BatchHeader, Batches, RecordsError, split_batches};

use crate::endpoint::{Endpoint, Fetch, Leader, rejection};
use crate::positions::requests::retry;
use crate::target::partitions;
use crate::topics::Side;

pub(crate) const FETCH_BYTES: usize = 512 * 1024;

pub(crate) type Batch = (BatchHeader, Bytes);
type Fetcher = Box<dyn Fn(Offset) -> BoxFuture<'static, Result<Bytes, ClientError>> + Send + Sync>;

/// A partition. It is read by its topic's id, so a recreated topic is an error.
pub(crate) struct Log {
    /// The log start and end when it was opened.
    pub(crate) offsets: Range<Offset>,
    pub(super) fetch: Fetcher,
}

impl Log {
    /// Opens all partitions of a topic.
    pub(crate) async fn open(
        cluster: &Endpoint,
        name: &str,
        topic: &Side,
    ) -> Result<Vec<Self>, ClientError> {
        let all = Vec::from_iter(partitions(name, topic.partition_count));
        let offsets = |spec| cluster.offsets(&all, spec, Isolation::ReadUncommitted).boxed();
        let starts = retry(cluster, || offsets(OffsetSpec::Earliest)).await?;
        let ends = retry(cluster, || offsets(OffsetSpec::Latest)).await?;
        let logs = starts.into_iter().zip(ends.into_values()).map(|((partition, start), end)| {
            let (cluster, id) = (cluster.clone(), topic.id);
            let fetch = move |offset| {
                let (cluster, partition) = (cluster.clone(), partition.clone());
                async move {
                    retry(&cluster, || fetch(&cluster, &partition, id, offset, true).boxed()).await
                }
                .boxed()
            };
            Self { offsets: start..end, fetch: Box::new(fetch) }
        });
        Ok(logs.collect())
    }

    /// The batches that have any of these offsets.
    pub(crate) fn read(&self, offsets: Range<Offset>) -> Cursor<'_> {
        let unread = offsets.start.max(self.offsets.start)..offsets.end.min(self.offsets.end);
        Cursor { log: self, unread, fetched: split_batches(Bytes::new()) }
    }

    pub(super) async fn batch_at(
        &self,
        offset: Offset,
    ) -> Result<Option<BatchHeader>, ClientError> {
        Ok(self.read(offset..offset + 1).next().await?.map(|(header, _)| header))
    }

    /// Whether any record from `next` on was removed.
    pub(crate) async fn has_gap(&self, mut next: Offset) -> Result<bool, ClientError> {
        let mut rest = self.read(next..Offset::MAX);
        while let Some((header, _)) = rest.next().await? {
            if header.base_offset > next || header.record_count <= header.last_offset_delta {
                return Ok(true);
            }
            next = header.next_offset();
        }
        Ok(next < self.offsets.end)
    }

    /// Lowers an offset to the start of its batch.
    pub(super) async fn align(&self, offset: Offset) -> Result<Offset, ClientError> {
        Ok(self.batch_at(offset).await?.map_or(offset, |header| header.base_offset))
    }
}

pub(crate) struct Cursor<'a> {
    log: &'a Log,
    unread: Range<Offset>,
    fetched: Batches,
}

impl Cursor<'_> {
    pub(crate) async fn next(&mut self) -> Result<Option<Batch>, ClientError> {
        while !self.unread.is_empty() {
            match self.fetched.next() {
                Some(Ok(batch)) => {
                    self.unread.start = batch.0.next_offset();
                    return Ok((batch.0.base_offset < self.unread.end).then_some(batch));
                }
                None | Some(Err(RecordsError::Truncated { .. })) => {
                    self.fetched = split_batches((self.log.fetch)(self.unread.start).await?);
                }
                Some(Err(error)) => return Err(error.into()),
            }
        }
        Ok(None)
    }
}

/// Fetches once from the topic with this id. With `needs_batch`, an empty response is a retriable error.
pub(crate) async fn fetch(
    cluster: &Endpoint,
    partition: &TopicPartition,
    topic_id: TopicId,
    offset: Offset,
    needs_batch: bool,
) -> Result<Bytes, ClientError> {
    let attempt = async {
        let missing = || ClientError::NoLeader(partition.clone());
        let metadata = cluster.client.cluster();
        let found =
            metadata.topic(&partition.topic).and_then(|topic| topic.partition(partition.partition));
        let leader = found.and_then(|one| {
            Some(Leader { broker: one.leader?, epoch: one.leader_epoch, topic_id })
        });
        let leader = leader.ok_or_else(missing)?;
        let request = Fetch {
            partitions: vec![(partition.clone(), leader, offset)],
            min_bytes: 1,
            max_bytes: FETCH_BYTES as i32,
            // The batch exists, so a broker waits only for its remote storage.
            max_wait_ms: if needs_batch { cluster.timeout_ms() } else { 0 },
        };
        let result = cluster.fetch(leader.broker, &request).await?.remove(partition);
        let batches = result.ok_or_else(missing)??.records.unwrap_or_default();
        if needs_batch && split_batches(batches.clone()).next().transpose()?.is_none() {
            let what = format!("read offset {offset} of {partition}");
            return Err(rejection(what, ErrorCode::RequestTimedOut, None));
        }
        Ok::<_, ClientError>(batches)
    };
    let result = Box::pin(attempt).await;
    if result.is_err() {
        cluster.metadata(vec![&*partition.topic]).await?;
    }
    result
}
