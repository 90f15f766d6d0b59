//! Builds Fetch requests from positions, and decodes their responses into records.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use odeon_model::{ErrorCode, LeaderEpoch, Offset, TopicId, TopicPartition};
use odeon_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use odeon_protocol::messages::fetch_response::AbortedTransaction;
use odeon_protocol::messages::{FetchRequest, FetchResponse};
use odeon_records::{
    BatchHeader, ControlRecord, Limits, RecordsError, check_crc, records, split_batches,
};

use super::{ConsumedRecord, ConsumerConfig, Isolation};
use crate::Cluster;

/// The last version that names topics; later ones have their ids.
const LAST_VERSION_WITH_NAMES: i16 = 12;

/// The first version with the leader epoch of the last fetched record.
pub(super) const FIRST_VERSION_WITH_LAST_EPOCH: i16 = 12;

/// An offset, and the leader epoch of the record before it, or -1 if unknown. A broker detects truncation by it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FetchPosition {
    pub(super) offset: Offset,
    pub(super) epoch: LeaderEpoch,
}

/// The partitions of one fetch, with their positions.
pub(super) type Wanted = BTreeMap<TopicPartition, FetchPosition>;

/// Returns the request for `wanted`, and the newest version that can carry it. Brokers fill a response in request
/// order up to a limit, so the request starts after `served`, and no partition starves.
pub(super) fn build(
    wanted: &Wanted,
    served: Option<&TopicPartition>,
    cluster: &Cluster,
    config: &ConsumerConfig,
) -> (FetchRequest, i16) {
    let is_first = |one: &TopicPartition| served.is_none_or(|served| one > served);
    let (first, last): (Vec<_>, Vec<_>) = wanted.iter().partition(|(one, _)| is_first(one));
    let mut topics: Vec<FetchTopic> = Vec::new();
    for (partition, place) in first.into_iter().chain(last) {
        let topic = cluster.last_known_topic(&partition.topic);
        let entry = FetchPartition {
            partition: partition.partition,
            fetch_offset: place.offset,
            last_fetched_epoch: place.epoch,
            partition_max_bytes: bytes(config.max_partition_bytes),
            current_leader_epoch: cluster.leader_epoch(partition),
            ..Default::default()
        };
        match topics.last_mut() {
            Some(last) if *last.topic == *partition.topic => last.partitions.push(entry),
            _ => topics.push(FetchTopic {
                topic: partition.topic.to_string(),
                topic_id: topic.map_or(TopicId::ZERO, |topic| topic.id),
                partitions: vec![entry],
                ..Default::default()
            }),
        }
    }
    let newest = match topics.iter().any(|topic| topic.topic_id.is_zero()) {
        true => LAST_VERSION_WITH_NAMES,
        false => i16::MAX,
    };
    let request = FetchRequest {
        max_wait_ms: i32::try_from(config.max_wait.as_millis()).unwrap_or(i32::MAX),
        min_bytes: bytes(config.min_bytes),
        max_bytes: bytes(config.max_bytes),
        isolation_level: config.isolation.code(),
        topics,
        ..Default::default()
    };
    (request, newest)
}

fn bytes(bytes: usize) -> i32 {
    i32::try_from(bytes).unwrap_or(i32::MAX)
}

/// The result of a fetch for one partition.
#[derive(Debug)]
pub(super) struct Fetched {
    pub(super) partition: TopicPartition,
    /// The fetch offset. The result is stale if the position has moved since.
    pub(super) asked: Offset,
    pub(super) code: ErrorCode,
    pub(super) high_watermark: Offset,
    /// Negative if the broker does not report it.
    pub(super) last_stable_offset: Offset,
    pub(super) size_bytes: usize,
    pub(super) batches: Vec<Whole>,
    pub(super) aborted: Vec<AbortedTransaction>,
    /// The offset to which the log was truncated. Records that were read after it are no longer in the log.
    pub(super) truncated_at: Option<Offset>,
}

/// A complete batch or, as the last element, the error that ended the decoding.
pub(super) type Whole = Result<(BatchHeader, Bytes), RecordsError>;

impl Fetched {
    /// The position after the last batch.
    pub(super) fn end(&self) -> FetchPosition {
        let last = self.batches.iter().flatten().next_back();
        FetchPosition {
            offset: last.map_or(self.asked, |(header, _)| header.next_offset()),
            epoch: last.map_or(-1, |(header, _)| header.partition_leader_epoch),
        }
    }
}

fn whole_batches(records: Bytes) -> Vec<Whole> {
    // A broker may truncate the last batch at the size limit.
    let is_cut = |one: &Whole| matches!(one, Err(RecordsError::Truncated { .. }));
    split_batches(records).filter(|one| !is_cut(one)).collect()
}

/// Splits a response by partition, and drops partitions that were not requested.
pub(super) fn split_response(
    response: FetchResponse,
    wanted: &Wanted,
    cluster: &Cluster,
) -> Vec<Fetched> {
    let by_id: HashMap<TopicId, Arc<str>> = wanted
        .keys()
        .filter_map(|partition| cluster.last_known_topic(&partition.topic))
        .map(|topic| (topic.id, Arc::clone(&topic.name)))
        .collect();
    let mut fetched = Vec::new();
    for topic in response.responses {
        let name = if topic.topic_id.is_zero() {
            Arc::from(topic.topic)
        } else if let Some(name) = by_id.get(&topic.topic_id) {
            Arc::clone(name)
        } else {
            continue;
        };
        for answer in topic.partitions {
            let partition = TopicPartition::new(Arc::clone(&name), answer.partition_index);
            let Some(asked) = wanted.get(&partition) else {
                continue;
            };
            let truncated_at = answer.diverging_epoch.end_offset;
            let records = answer.records.unwrap_or_default();
            fetched.push(Fetched {
                partition,
                asked: asked.offset,
                code: ErrorCode::from_code(answer.error_code),
                high_watermark: answer.high_watermark,
                last_stable_offset: answer.last_stable_offset,
                size_bytes: records.len(),
                batches: whole_batches(records),
                aborted: answer.aborted_transactions.unwrap_or_default(),
                truncated_at: (truncated_at >= 0).then_some(truncated_at),
            });
        }
    }
    fetched
}

/// Records, and the position after them.
#[derive(Debug, Default)]
pub(super) struct Read {
    pub(super) records: Vec<ConsumedRecord>,
    pub(super) next: Offset,
    /// Of the last batch; `None` if there was none.
    pub(super) epoch: Option<LeaderEpoch>,
    /// The first position after which offsets have no record, and the timestamp of the batch that shows it.
    pub(super) compacted: Option<(Offset, i64)>,
}

/// Reads the records of a fetch: those from the asked offset on, without control records and, for
/// a reader of committed records, without those of aborted transactions. It ends before a damaged batch, or
/// after the batch with which the records exceed `max_bytes`. With that limit, all records have one leader epoch.
///
/// # Errors
/// The first batch is damaged.
pub(super) fn read(
    fetched: &Fetched,
    config: &ConsumerConfig,
    max_bytes: usize,
) -> Result<Read, RecordsError> {
    let mut read = Read { next: fetched.asked, ..Read::default() };
    let mut transactions = Transactions::new(fetched, config.isolation);
    let mut bytes = 0;
    for batch in &fetched.batches {
        let count = read.records.len();
        let epoch = batch.as_ref().ok().map(|(header, _)| header.partition_leader_epoch);
        if max_bytes != usize::MAX && count > 0 && epoch != read.epoch {
            break;
        }
        match read_batch(fetched, batch, config, &mut transactions, &mut read) {
            Err(error) if read.next == fetched.asked => return Err(error),
            Err(_) => {
                read.records.truncate(count);
                break;
            }
            Ok(()) if max_bytes == usize::MAX => {}
            Ok(()) => {
                let records = read.records[count..].iter();
                bytes += records.map(ConsumedRecord::memory_bytes).sum::<usize>();
                if bytes > max_bytes {
                    break;
                }
            }
        }
    }
    Ok(read)
}

fn read_batch(
    fetched: &Fetched,
    batch: &Whole,
    config: &ConsumerConfig,
    transactions: &mut Transactions,
    read: &mut Read,
) -> Result<(), RecordsError> {
    let (header, batch) = batch.as_ref().map_err(Clone::clone)?;
    if config.check_crcs {
        check_crc(batch)?;
    }
    if header.last_offset() < read.next {
        return Ok(());
    }
    if transactions.is_visible(header, batch, config.limits)? {
        read_records(fetched, batch, config.limits, read)?;
    }
    if header.base_offset > read.next || header.record_count <= header.last_offset_delta {
        read.compacted.get_or_insert((read.next, header.max_timestamp));
    }
    read.next = header.next_offset();
    read.epoch = Some(header.partition_leader_epoch);
    Ok(())
}

fn read_records(
    fetched: &Fetched,
    batch: &Bytes,
    limits: Limits,
    read: &mut Read,
) -> Result<(), RecordsError> {
    let found = records(batch, limits);
    let (_, most) = found.size_hint();
    read.records.reserve(most.unwrap_or_default());
    for record in found {
        let record = record?;
        if record.offset < fetched.asked {
            continue;
        }
        read.records.push(ConsumedRecord {
            partition: fetched.partition.clone(),
            offset: record.offset,
            timestamp_ms: record.timestamp,
            key: record.key,
            value: record.value,
            headers: record.headers,
        });
    }
    Ok(())
}

/// Tracks which producers are in an aborted transaction at the current offset.
#[derive(Debug)]
pub(super) struct Transactions {
    /// By falling first offset, so that the next one is at the end.
    to_come: Vec<AbortedTransaction>,
    aborted: HashSet<i64>,
}

impl Transactions {
    pub(super) fn new(fetched: &Fetched, isolation: Isolation) -> Self {
        let mut to_come: Vec<_> = match isolation {
            Isolation::ReadCommitted => fetched.aborted.clone(),
            Isolation::ReadUncommitted => Vec::new(),
        };
        to_come.sort_by_key(|one| std::cmp::Reverse(one.first_offset));
        Self { to_come, aborted: HashSet::new() }
    }

    /// Takes the next batch into account. Returns whether its records are for the application.
    pub(super) fn is_visible(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
        limits: Limits,
    ) -> Result<bool, RecordsError> {
        match header.is_control() {
            true => self.end(header, batch, limits).map(|()| false),
            false => Ok(!self.is_aborted(header)),
        }
    }

    fn is_aborted(&mut self, header: &BatchHeader) -> bool {
        while let Some(next) = self.to_come.last()
            && next.first_offset <= header.last_offset()
        {
            self.aborted.insert(next.producer_id);
            self.to_come.pop();
        }
        header.is_transactional() && self.aborted.contains(&header.producer_id)
    }

    /// An abort marker ends a producer's aborted transaction.
    fn end(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
        limits: Limits,
    ) -> Result<(), RecordsError> {
        let _ = self.is_aborted(header);
        if let Some(record) = records(batch, limits).next() {
            let record = record?;
            let control = ControlRecord::parse(record.key.as_deref(), record.value.as_deref())?;
            if matches!(control, ControlRecord::Abort { .. }) {
                self.aborted.remove(&header.producer_id);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
