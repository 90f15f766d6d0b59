//! The comparison of a copy's last batch with the source's, which shows whether the source still has the same history.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use futures_util::future::join_all;
use odeon_client::ClientError;
use odeon_model::{ErrorCode, NodeId, Offset, TopicPartition};
use odeon_records::{BatchHeader, Limits, RecordsError, records, split_batches};

use crate::endpoint::{
    Endpoint, Fetch, Leader, Metadata, PerPartition, complete, group, rejection,
};
use crate::{Mirror, Offsets};

/// How many of a batch's last records are compared in a compacted topic.
const COMPARED_RECORDS: usize = 64;
const FETCH_BYTES: i32 = 1024 * 1024;

/// What is kept of a batch for the comparison.
#[derive(Debug, Clone)]
pub(crate) struct Tail {
    pub(crate) header: BatchHeader,
    /// The hashes of the last records, if compaction may rewrite the batch.
    hashes: Option<BTreeMap<Offset, u64>>,
    /// With hashes, the offsets of the last record, and of the last one that is neither a tombstone nor a marker.
    pub(super) last_record: Option<Offset>,
    pub(super) last_value: Option<Offset>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Comparison {
    Same,
    Different,
    /// The clusters have no record in common.
    Unknown,
}

impl Tail {
    /// Reads the first batch of `batches`, if it is whole, and hashes its last records up to an offset.
    pub(crate) fn first_of(
        batches: &Bytes,
        hashed_to: Option<Offset>,
    ) -> Result<Option<Self>, RecordsError> {
        let (header, batch) = match split_batches(batches.clone()).next() {
            None | Some(Err(RecordsError::Truncated { .. })) => return Ok(None),
            Some(first) => first?,
        };
        let (mut last_record, mut last_value) = (None, None);
        let hashes = hashed_to.map(|last| {
            let mut hashes = BTreeMap::new();
            // A batch that cannot be decoded is still compared by its checksum.
            for record in records(&batch, Limits::default()).flatten() {
                last_record = Some(record.offset);
                if record.value.is_some() && !header.is_control() {
                    last_value = last_record;
                }
                if record.offset > last {
                    continue;
                }
                let mut hasher = DefaultHasher::new();
                (record.timestamp, record.key, record.value, record.headers).hash(&mut hasher);
                hashes.insert(record.offset, hasher.finish());
                if hashes.len() > COMPARED_RECORDS {
                    hashes.pop_first();
                }
            }
            hashes
        });
        Ok(Some(Self { header, hashes, last_record, last_value }))
    }

    /// Compares this batch with the one that the other cluster returns for its last offset.
    pub(crate) fn compare(&self, other: &Self) -> Comparison {
        let (ours, theirs) = (&self.header, &other.header);
        if ours.base_offset == theirs.base_offset && ours.crc == theirs.crc {
            return Comparison::Same;
        }
        let is_removed = theirs.base_offset >= ours.next_offset();
        if !is_removed && theirs.next_offset() != ours.next_offset() {
            return Comparison::Different;
        }
        let (Some(ours), Some(theirs)) = (&self.hashes, &other.hashes) else {
            // The leader fills a gap at a copy's end with an empty batch.
            let is_filler = is_removed && ours.record_count == 0;
            return if is_filler { Comparison::Unknown } else { Comparison::Different };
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

/// Returns the `hashed_to` of [`Tail::first_of`] for a partition.
type HashedTo<'a> = &'a (dyn Fn(&TopicPartition) -> Option<Offset> + Sync);

/// Reads single batches of some topics.
pub(crate) struct Reader<'a> {
    cluster: &'a Endpoint,
    pub(super) metadata: Metadata,
    pub(super) max_bytes: i32,
    /// The batches exist, so a broker waits only for its remote storage.
    max_wait_ms: i32,
}

impl<'a> Reader<'a> {
    pub(crate) async fn new(
        mirror: &Mirror,
        cluster: &'a Endpoint,
        topics: Vec<&str>,
    ) -> Result<Self, ClientError> {
        Ok(Self {
            cluster,
            metadata: cluster.metadata(topics).await?,
            max_bytes: FETCH_BYTES,
            max_wait_ms: i32::try_from(mirror.config.fetch_wait_ms).unwrap_or(i32::MAX),
        })
    }

    /// Returns one result for each partition: the batch at its offset, or `None` if the log does not contain that.
    pub(crate) async fn read(
        &self,
        offsets: &Offsets,
        hashed_to: HashedTo<'_>,
    ) -> PerPartition<Option<Tail>> {
        let led = offsets.iter().filter_map(|(one, offset)| {
            Some((one.clone(), self.metadata.leader(one).ok()?, *offset))
        });
        let mut reads = Vec::new();
        for (broker, led) in group(led, |(_, leader, _)| leader.broker) {
            reads.push(self.read_from(broker, led, hashed_to));
        }
        let tails = join_all(reads).await.into_iter().flatten();
        complete(offsets.keys(), Ok(tails.collect()))
    }

    async fn read_from(
        &self,
        broker: NodeId,
        partitions: Vec<(TopicPartition, Leader, Offset)>,
        hashed_to: HashedTo<'_>,
    ) -> PerPartition<Option<Tail>> {
        let mut fetch = Fetch {
            partitions,
            min_bytes: 1,
            max_bytes: self.max_bytes,
            max_wait_ms: self.max_wait_ms,
        };
        let mut tails = PerPartition::new();
        while !fetch.partitions.is_empty() {
            let response = self.cluster.fetch(broker, &fetch).await;
            let results = complete(fetch.partitions.iter().map(|(one, ..)| one), response);
            let before = tails.len();
            for (partition, result) in results {
                let tail = match result {
                    Ok(data) => {
                        let batches = data.records.unwrap_or_default();
                        match Tail::first_of(&batches, hashed_to(&partition)) {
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
                // The broker has not committed the offset, or its remote storage is too slow. The caller retries.
                let what = "read a batch within fetch.max.wait.ms".to_owned();
                let late = rejection(what, ErrorCode::RequestTimedOut, None);
                tails.extend(complete(fetch.partitions.iter().map(|(one, ..)| one), Err(late)));
            }
            fetch.partitions.retain(|(one, ..)| !tails.contains_key(one));
        }
        tails
    }
}
