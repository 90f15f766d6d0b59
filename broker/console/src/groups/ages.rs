//! Finds the ages of records by fetching them, with the client's own rights and within a budget.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use odeon_client::raw::Connections;
use odeon_client::{Client, Cluster, TopicPartition};
use odeon_kernel::{Blocking, clock, locks};
use odeon_model::{Offset, PartitionId, TopicId};
use odeon_protocol::messages::FetchRequest;
use odeon_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use odeon_records::{Limits, RecordsError, check_crc, records, split_batches};

use super::Logs;

/// One lookup starts no further fetch after this many bytes.
const BUDGET_BYTES: usize = 64 << 20;
/// What a fetch requests, and the least that it counts as. A broker returns a larger first batch whole.
const FETCH_BYTES: usize = 4 << 10;
const CONCURRENT_FETCHES: usize = 4;
const MAX_DECOMPRESSED_BYTES: usize = 16 << 20;
/// The last version with topic names.
const FETCH_VERSION: i16 = 12;
/// Compaction can remove the record at an offset, so its time is remembered only for this long.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);
const MAX_REMEMBERED: usize = 50_000;

type Key = (TopicId, PartitionId, Offset);

/// The timestamps of recently read records, so that a page that refreshes itself does not fetch them each time.
#[derive(Debug, Default)]
pub struct RecordTimes(Mutex<BTreeMap<Key, (i64, Duration)>>);

impl RecordTimes {
    /// Adds the ages at `offsets` to `logs`, in that order, until `limit` or the budget is used up. The others stay
    /// unknown. A caller that serves several users must leave out the topics that this one may not read.
    pub async fn find_ages(
        &self,
        client: &Client,
        mut offsets: Vec<(TopicPartition, Offset)>,
        logs: &mut Logs,
        limit: Duration,
    ) {
        let (clock, cluster) = (&*client.config().clock, client.cluster());
        let (now, now_ms) = (clock.monotonic(), clock.now_ms());
        let age = |time_ms: i64| super::distance(time_ms, now_ms);
        let key = |(one, offset): &(TopicPartition, Offset)| {
            Some((cluster.topic(&one.topic)?.id, one.partition, *offset))
        };
        let mut seen = BTreeSet::new();
        locks::lock(&self.0).retain(|_, (_, read_at)| now < *read_at + REMEMBERED_FOR);
        offsets.retain(|at| {
            let known = key(at).and_then(|key| locks::lock(&self.0).get(&key).copied());
            logs.ages.extend(known.map(|(time_ms, _)| (at.clone(), age(time_ms))));
            known.is_none() && seen.insert(at.clone())
        });
        let reader = &Reader {
            connections: Connections::new(client),
            cluster: &cluster,
            ends: &logs.ends,
            spent_bytes: AtomicUsize::new(0),
            limit,
        };
        let reads = futures_util::stream::iter(offsets)
            .map(|at| async move { (Box::pin(reader.read(&at.0, at.1)).await, at) });
        let collect = reads.buffer_unordered(CONCURRENT_FETCHES).for_each(|(found, at)| {
            match found {
                Some(Found::Time(time_ms)) => {
                    let mut known = locks::lock(&self.0);
                    if known.len() < MAX_REMEMBERED {
                        known.extend(key(&at).map(|key| (key, (time_ms, now))));
                    }
                    logs.ages.insert(at, age(time_ms));
                }
                Some(Found::NothingBefore(_)) => {
                    logs.ages.insert(at, 0);
                }
                None => {}
            }
            std::future::ready(())
        });
        let _ = clock::timeout(clock, limit, Box::pin(collect)).await;
    }
}

enum Found {
    Time(i64),
    /// Up to this offset, there are only transaction markers and the gaps of compaction.
    NothingBefore(Offset),
}

struct Reader<'a> {
    connections: Connections,
    cluster: &'a Cluster,
    ends: &'a BTreeMap<TopicPartition, Offset>,
    spent_bytes: AtomicUsize,
    limit: Duration,
}

impl Reader<'_> {
    async fn read(&self, partition: &TopicPartition, mut offset: Offset) -> Option<Found> {
        while offset < *self.ends.get(partition)? {
            if self.spent_bytes.fetch_add(FETCH_BYTES, Ordering::Relaxed) >= BUDGET_BYTES {
                return None;
            }
            let batches = self.fetch(partition, offset).await?;
            self.spent_bytes
                .fetch_add(batches.len().saturating_sub(FETCH_BYTES), Ordering::Relaxed);
            match Blocking::Pool.run(move || first_time(batches, offset)).await? {
                Found::NothingBefore(next) => offset = next,
                found => return Some(found),
            }
        }
        Some(Found::NothingBefore(offset))
    }

    async fn fetch(&self, partition: &TopicPartition, offset: Offset) -> Option<Bytes> {
        let (leader, _) = self.cluster.leader(&partition.topic, partition.partition)?;
        let partitions = vec![FetchPartition {
            partition: partition.partition,
            fetch_offset: offset,
            partition_max_bytes: FETCH_BYTES as i32,
            ..Default::default()
        }];
        let request = FetchRequest {
            // The records exist, so the fetch waits only if they must be downloaded from tiered storage.
            min_bytes: 1,
            max_wait_ms: 500,
            max_bytes: FETCH_BYTES as i32,
            topics: vec![FetchTopic {
                topic: partition.topic.to_string(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        let connection = self.connections.to(leader).await.ok()?;
        let mut response = connection.call(FETCH_VERSION, &request, self.limit).await.ok()?;
        response.responses.pop()?.partitions.pop().filter(|one| one.error_code == 0)?.records
    }
}

/// Returns `None` if there is no readable batch, or the record has no timestamp.
fn first_time(batches: Bytes, offset: Offset) -> Option<Found> {
    let mut next = offset;
    for batch in split_batches(batches) {
        let (header, bytes) = match batch {
            Err(RecordsError::Truncated { .. }) => break,
            batch => batch.ok()?,
        };
        next = header.next_offset();
        if header.is_control() {
            continue;
        }
        check_crc(&bytes).ok()?;
        let limits = Limits { max_decompressed_bytes: MAX_DECOMPRESSED_BYTES, ..Limits::default() };
        for record in records(&bytes, limits) {
            let record = record.ok()?;
            if record.offset >= offset {
                return (record.timestamp >= 0).then_some(Found::Time(record.timestamp));
            }
        }
    }
    (next > offset).then_some(Found::NothingBefore(next))
}
