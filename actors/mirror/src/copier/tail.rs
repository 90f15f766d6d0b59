//! The comparison of a copy's last batch with the source's, which shows whether the source still has the same history.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use futures_util::future::join_all;
use odeon_client::ClientError;
use odeon_model::{ErrorCode, NodeId, Offset, TopicPartition};
use odeon_records::{BatchHeader, Limits, RecordsError, records, split_batches};

use crate::endpoint::{Endpoint, Fetch, Leader, PerPartition, complete, group};

/// How many of a batch's last records are compared in a compacted topic.
const COMPARED_RECORDS: usize = 64;
const FETCH_BYTES: i32 = 1024 * 1024;
/// The batch exists, so a broker waits only for its remote storage.
const FETCH_WAIT_MS: i32 = 2000;

/// What is kept of a batch for the comparison.
#[derive(Debug, Clone)]
pub(crate) struct Tail {
    pub(crate) header: BatchHeader,
    /// The hashes of the last records, if compaction may rewrite the batch.
    hashes: Option<BTreeMap<Offset, u64>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Comparison {
    Same,
    Different,
    /// The clusters have no record in common.
    Unknown,
}

impl Tail {
    /// Reads the first batch of `batches`, if it is whole.
    pub(crate) fn first_of(
        batches: &Bytes,
        is_compacted: bool,
    ) -> Result<Option<Self>, RecordsError> {
        let (header, batch) = match split_batches(batches.clone()).next() {
            None | Some(Err(RecordsError::Truncated { .. })) => return Ok(None),
            Some(first) => first?,
        };
        let hashes = is_compacted.then(|| {
            let mut hashes = BTreeMap::new();
            // A batch that cannot be decoded is still compared by its checksum.
            for record in records(&batch, Limits::default()).flatten() {
                let mut hasher = DefaultHasher::new();
                (record.timestamp, record.key, record.value, record.headers).hash(&mut hasher);
                hashes.insert(record.offset, hasher.finish());
                if hashes.len() > COMPARED_RECORDS {
                    hashes.pop_first();
                }
            }
            hashes
        });
        Ok(Some(Self { header, hashes }))
    }

    /// Compares the copy's last batch with the batch that the source returns for its last offset.
    pub(crate) fn compare(&self, source: &Self) -> Comparison {
        let (ours, theirs) = (&self.header, &source.header);
        if ours.base_offset == theirs.base_offset && ours.crc == theirs.crc {
            return Comparison::Same;
        }
        let is_removed = theirs.base_offset >= ours.next_offset();
        if !is_removed && theirs.next_offset() != ours.next_offset() {
            return Comparison::Different;
        }
        let (Some(ours), Some(theirs)) = (&self.hashes, &source.hashes) else {
            // The leader fills a gap at a copy's end with an empty batch.
            let is_filler = is_removed && ours.record_count == 0;
            return if is_filler {
                Comparison::Unknown
            } else {
                Comparison::Different
            };
        };
        let mut result = Comparison::Unknown;
        for (offset, hash) in ours {
            match theirs.get(offset) {
                Some(other) if other != hash => return Comparison::Different,
                Some(_) => result = Comparison::Same,
                None => {}
            }
        }
        result
    }
}

/// Reads the batch at an offset of each partition. `None` if the log does not contain that offset.
pub(crate) async fn read(
    cluster: &Endpoint,
    offsets: Vec<(TopicPartition, Leader, Offset)>,
    is_compacted: &(dyn Fn(&TopicPartition) -> bool + Sync),
) -> PerPartition<Option<Tail>> {
    let mut reads = Vec::new();
    for (broker, led) in group(offsets, |(_, leader, _)| leader.broker) {
        reads.push(read_from(cluster, broker, led, is_compacted));
    }
    join_all(reads).await.into_iter().flatten().collect()
}

async fn read_from(
    cluster: &Endpoint,
    broker: NodeId,
    partitions: Vec<(TopicPartition, Leader, Offset)>,
    is_compacted: &(dyn Fn(&TopicPartition) -> bool + Sync),
) -> PerPartition<Option<Tail>> {
    let mut fetch = Fetch {
        partitions,
        min_bytes: 1,
        max_bytes: FETCH_BYTES,
        max_wait_ms: FETCH_WAIT_MS,
    };
    let mut tails = PerPartition::new();
    while !fetch.partitions.is_empty() {
        let response = cluster.fetch(broker, &fetch).await;
        let results = complete(fetch.partitions.iter().map(|(one, ..)| one), response);
        let before = tails.len();
        for (partition, result) in results {
            let tail = match result {
                Ok(data) => {
                    let batches = data.records.unwrap_or_default();
                    match Tail::first_of(&batches, is_compacted(&partition)) {
                        // The response was full.
                        Ok(None) if data.high_watermark > data.log_start_offset => continue,
                        tail => tail.map_err(ClientError::from),
                    }
                }
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => Ok(None),
                Err(error) => Err(error),
            };
            tails.insert(partition, tail);
        }
        if tails.len() == before {
            // The broker has not committed the offset. The caller retries.
            tails.extend(complete(
                fetch.partitions.iter().map(|(one, ..)| one),
                Ok(PerPartition::new()),
            ));
        }
        fetch
            .partitions
            .retain(|(one, ..)| !tails.contains_key(one));
    }
    tails
}
