//! Compares a restored task's logs with its last commit. They differ if the partitions of a mirror or a backup end at
//! different transactions.
//!
//! Only a record that is there, a log that is too short, or a last row that is missing after the log's start counts.
//! Compaction and retention cause none of these.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use odeon_client::{ConsumedRecord, ConsumerConfig, Isolation, OffsetReset, Start, TopicPartition};
use odeon_streams_pending::rows::CALLS;

use super::fork::{Fork, ForkSearch};
use crate::durable::last_command::{self, LAST_OFFSET, actor_of};
use crate::durable::wire::key_text;
use crate::runtime::instance::Instance;
use crate::runtime::layout::log_ranges;
use crate::runtime::log_ends::{AFTER, End, checksum};
use crate::runtime::state::Log;
use crate::runtime::torn::Report;
use crate::state::codec::window_key;
use crate::topology::QueryKind;
use crate::{Description, Error, StoreId};

/// A poll does not return early for transaction markers.
const WAIT: Duration = Duration::from_millis(10);
const FETCH_BYTES: usize = 256 << 10;
/// The most ended calls whose actors are looked up.
const MAX_ENDED_CALLS: usize = 100_000;

pub(super) struct Examination<'a> {
    pub(super) instance: &'a Instance,
    /// It has reasons if the state is torn.
    pub(super) report: Report,
}

/// A task's partition of the commands of durable actors.
pub(super) struct Commands<'a> {
    pub(super) partition: &'a TopicPartition,
    pub(super) range: Range<i64>,
    /// Where the task would start to read.
    pub(super) position: i64,
}

impl Examination<'_> {
    /// Checks that a changelog, restored up to `restored`, has the last commit and nothing after it.
    pub(super) async fn check_changelog(
        &mut self,
        log: &Log,
        end: End,
        restored: i64,
    ) -> Result<(), Error> {
        let (instance, partition, offset) = (self.instance, &log.partition, end.offset);
        let (plan, last) =
            (instance.context.topology.description(), offset - i64::from(end.is_exact));
        let (mut has_last, mut newest, mut ended_calls) = (false, None, BTreeSet::new());
        let mut visit = |record: ConsumedRecord| {
            let key = record.key.as_deref().unwrap_or_default();
            has_last |= record.offset < offset
                && (end.sum.is_none() || end.sum == checksum(key, record.value.as_deref()));
            if record.offset >= offset {
                newest = Some(record.offset);
                if record.value.is_none()
                    && key.first() == Some(&CALLS)
                    && ended_calls.len() < MAX_ENDED_CALLS
                {
                    ended_calls.insert(key.to_vec());
                }
                self.add_key(user_key(plan, log.store, record));
            }
        };
        scan(instance, (partition, last..restored), Isolation::ReadCommitted, &mut visit).await?;
        if plan.actor_commands.is_some() && !ended_calls.is_empty() {
            // Their results may be lost, and only the rows that the tombstones delete name their actors.
            let earlier = range_of(instance, partition).await?.start..offset;
            let mut visit = |record: ConsumedRecord| {
                if record.key.as_deref().is_some_and(|key| ended_calls.contains(key)) {
                    self.add_key(user_key(plan, log.store, record));
                }
            };
            scan(instance, (partition, earlier), Isolation::ReadCommitted, &mut visit).await?;
        }
        let mut is_behind = restored < offset;
        if !is_behind && !has_last {
            // The record was cleaned up, aborted, replaced or lost.
            let mut visit = |record: ConsumedRecord| {
                is_behind = true;
                self.add_key(user_key(plan, log.store, record));
            };
            scan(instance, (partition, last..offset), Isolation::ReadUncommitted, &mut visit)
                .await?;
        }
        if !is_behind && !has_last && end.sum.is_some() && newest.is_none() {
            // The start is read after the scan, because retention may have raised it meanwhile.
            is_behind = range_of(instance, partition).await?.start <= last;
        }
        if is_behind {
            let reason = format!(
                "{partition} lacks committed changes before offset {offset}, which can be of any key"
            );
            self.report.reasons.push(reason);
        }
        if let Some(newest) = newest {
            let reason = format!(
                "{partition} has changes after the last commit, at offsets {offset} to {newest}"
            );
            self.report.reasons.push(reason);
        }
        Ok(())
    }

    /// Checks that the topic still has the last command that the store `requests` knows.
    pub(super) async fn check_last_command(
        &mut self,
        commands: &Commands<'_>,
        (offset, time): (i64, Option<i64>),
        requests: (&TopicPartition, Range<i64>),
    ) -> Result<Option<Fork>, Error> {
        let (instance, partition, end) = (self.instance, commands.partition, commands.range.end);
        let is_unread = commands.position <= offset;
        if offset < commands.range.start || (time.is_none() && !is_unread && offset < end) {
            return Ok(None);
        }
        let mut found = None;
        let mut visit = |record: ConsumedRecord| found = Some(record.timestamp_ms);
        let only = offset..end.min(offset.saturating_add(1));
        scan(instance, (partition, only), Isolation::ReadCommitted, &mut visit).await?;
        if time.is_some() && found == time {
            return Ok(None);
        }
        let mut search = ForkSearch::new(commands.range.clone(), commands.position);
        let mut stream_time = 0;
        let mut visit = |record: ConsumedRecord| {
            if record.key.as_deref() == Some(LAST_OFFSET)
                && let Some(Ok((offset, time))) = record.value.as_deref().map(last_command::decode)
            {
                // A row of 0.1.3 has only this time, which is the command's unless a broker's clock went back.
                stream_time = record.timestamp_ms;
                search.add_mark(offset, time.unwrap_or(stream_time));
            }
        };
        scan(instance, requests, Isolation::ReadCommitted, &mut visit).await?;
        let is_there = time.is_none() && found.is_some_and(|found| found <= stream_time);
        // The previous owner may have purged it meanwhile.
        if is_there || offset < range_of(instance, partition).await?.start {
            return Ok(None);
        }
        self.report
            .reasons
            .push(format!("{partition} has lost handled commands, up to offset {offset}"));

        let mut visit =
            |record: ConsumedRecord| search.add_command(record.offset, record.timestamp_ms);
        let earlier = commands.range.start..end.min(offset);
        scan(instance, (partition, earlier), Isolation::ReadCommitted, &mut visit).await?;
        Ok(Some(search.finish()))
    }

    /// Checks that the task has sent itself nothing after the commit with the end `own`, such as the result of a call
    /// that it would make again. Also adds the keys of the unread commands.
    pub(super) async fn check_unread_commands(
        &mut self,
        commands: &Commands<'_>,
        own: Option<End>,
    ) -> Result<(), Error> {
        let (instance, partition) = (self.instance, commands.partition);
        let (after, mut first) = (own.map(|end| Bytes::from(end.offset.to_string())), None);
        let mut visit = |record: ConsumedRecord| {
            if own.is_some_and(|end| record.offset >= end.offset)
                && record.headers.iter().any(|header| header.key == AFTER && header.value == after)
            {
                first = first.or(Some(record.offset));
            }
            self.add_key(record.key);
        };
        let unread = commands.position..commands.range.end;
        scan(instance, (partition, unread), Isolation::ReadCommitted, &mut visit).await?;
        if let Some(offset) = first {
            self.report.reasons.push(format!(
                "{partition} has results from after the last commit, at offset {offset}"
            ));
        }
        Ok(())
    }

    fn add_key(&mut self, key: Option<Bytes>) {
        if let Some(key) = key {
            self.report.add_key(key_text(&key));
        }
    }
}

/// The actor or the table's key of a changelog record. For an operator's own store, it is the row's key.
fn user_key(plan: &Description, store: StoreId, record: ConsumedRecord) -> Option<Bytes> {
    let key = record.key?;
    match plan.stores[store].query {
        Some((QueryKind::Windows, _)) => Some(window_key::<Bytes>(&key).ok()?.key),
        None if plan.actor_commands.is_some() => actor_of(&key, record.value.as_deref()),
        None if key.is_empty() => None,
        _ => Some(key),
    }
}

pub(super) async fn range_of(
    instance: &Instance,
    partition: &TopicPartition,
) -> Result<Range<i64>, Error> {
    Ok(Box::pin(log_ranges(&instance.context.client, std::slice::from_ref(partition)))
        .await?
        .remove(0))
}

/// Visits those records of a range that the log still has. The range must not pass the high watermark.
async fn scan(
    instance: &Instance,
    (partition, range): (&TopicPartition, Range<i64>),
    isolation: Isolation,
    visit: &mut (dyn FnMut(ConsumedRecord) + Send),
) -> Result<(), Error> {
    if range.is_empty() {
        return Ok(());
    }
    let _permit = instance.scans.acquire().await;
    let (client, clock) = (&instance.context.client, &instance.context.seams.clock);
    let mut consumer = Box::new(client.consumer(ConsumerConfig {
        isolation,
        max_wait: WAIT,
        max_partition_bytes: FETCH_BYTES,
        reset: OffsetReset::Earliest,
        ..ConsumerConfig::default()
    }));
    consumer.assign([(partition.clone(), Start::At(range.start))]);
    let (mut position, mut moved_at) = (range.start, clock.monotonic());
    while position < range.end {
        for record in Box::pin(consumer.poll(WAIT)).await? {
            if range.contains(&record.offset) {
                visit(record);
            }
        }
        if let Some(next) = consumer.position(partition).filter(|next| *next > position) {
            (position, moved_at) = (next, clock.monotonic());
        } else if clock.monotonic().saturating_sub(moved_at) > client.config().api_timeout {
            return Err(Error::Runtime(format!(
                "timed out reading offset {position} of {partition}"
            )));
        }
    }
    Ok(())
}
