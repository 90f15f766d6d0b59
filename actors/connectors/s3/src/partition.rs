//! The open objects of one Kafka partition.

use std::io;
use std::sync::Arc;

use futures_util::stream::{FuturesUnordered, TryStreamExt};
use odeon_connect::{Bookmark, Result, Schema, SinkRecord, TopicPartition};

use crate::encoder::Encoded;
use crate::format::ObjectFormat;
use crate::ledger::{Chain, Ledger};
use crate::rotation::{Deadlines, Rotation};
use crate::spool::{Queue, Spool};
use crate::upload::Uploader;

/// Chains of up to this many bytes are uploaded concurrently, and larger ones alone.
const SMALL_BYTES: usize = 1 << 20;
const CONCURRENT_UPLOADS: usize = 16;

/// The spooled values, keys or headers of a chain.
pub(crate) struct Spooled {
    pub(crate) queue: Queue,
    pub(crate) format: Arc<ObjectFormat>,
    pub(crate) schema: Option<Arc<Schema>>,
}

/// What the next rotation would release.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) records: usize,
    pub(crate) bytes: usize,
    pub(crate) objects: usize,
}

impl Usage {
    pub(crate) fn combine(self, other: Self, operation: fn(usize, usize) -> usize) -> Self {
        Self {
            records: operation(self.records, other.records),
            bytes: operation(self.bytes, other.bytes),
            objects: operation(self.objects, other.objects),
        }
    }
}

pub(crate) struct Partition {
    pub(crate) ledger: Ledger<Vec<Spooled>>,
    pub(crate) usage: Usage,
    deadlines: Option<Deadlines>,
    /// The path that the clock chose last.
    clock_path: String,
}

impl Partition {
    pub(crate) fn new() -> Self {
        Self {
            ledger: Ledger::new(),
            usage: Usage::default(),
            deadlines: None,
            clock_path: String::new(),
        }
    }

    /// Whether the partition must rotate, whatever record comes next.
    pub(crate) fn is_due(&self, now_ms: i64, timestamp_ms: Option<i64>) -> bool {
        self.ledger.has_caught_up()
            || self.deadlines.is_some_and(|it| it.have_passed(now_ms, timestamp_ms))
    }

    /// Whether the record at `offset` cannot join the open objects.
    pub(crate) fn rotates_before(&self, record: &Encoded<'_>, offset: i64, now_ms: i64) -> bool {
        let has_new_schema = |(chain, spooled): &(Chain, Vec<Spooled>)| {
            let mut pairs = spooled.iter().zip(record.pieces);
            !chain.covers(offset)
                && pairs.any(|(spooled, piece)| !is_same(&spooled.schema, &piece.schema))
        };
        // An object then has every record in its range, so a replay loses none even if the clock goes back.
        let has_clock_moved = record.clock_path.is_some_and(|path| path != self.clock_path);
        self.is_due(now_ms, record.timestamp_ms)
            || has_clock_moved
            || self.ledger.chains.get(record.directory).is_some_and(has_new_schema)
    }

    /// Spools a record. Returns what it adds to the partition's usage.
    pub(crate) fn add(
        &mut self,
        source: &SinkRecord,
        record: &Encoded<'_>,
        (spool, rotation): (&Arc<Spool>, &Rotation),
        now_ms: i64,
    ) -> io::Result<Usage> {
        let (offset, mut added) = (source.original().offset, Usage::default());
        let (chain, spooled) = match self.ledger.chains.get_mut(record.directory) {
            Some(open) => open,
            None => self.ledger.chains.entry(record.directory.into()).or_default(),
        };
        if spooled.is_empty() {
            added.objects = record.pieces.len();
            spooled.extend(record.pieces.iter().map(|piece| Spooled {
                queue: spool.queue(),
                format: Arc::clone(&piece.format),
                schema: piece.schema.clone(),
            }));
        }
        let is_covered = chain.covers(offset);
        for (index, (spooled, piece)) in spooled.iter_mut().zip(record.pieces).enumerate() {
            // The objects of keys and headers may be missing although the first object exists.
            let is_needed = index > 0 || !is_covered;
            spooled.queue.push(if is_needed { &piece.bytes } else { &[] })?;
        }
        chain.push(offset, Bookmark::of(source.original()).checksum);
        self.ledger.advance(offset + 1);
        if let Some(path) = record.clock_path {
            path.clone_into(&mut self.clock_path);
        }
        if !is_covered {
            (added.records, added.bytes) = (1, spooled_bytes(record));
            self.deadlines.get_or_insert_with(|| rotation.deadlines(now_ms, record.timestamp_ms));
        }
        self.usage = self.usage.combine(added, usize::saturating_add);
        Ok(added)
    }

    /// Writes all open objects. Returns the usage that this released.
    pub(crate) async fn rotate(
        &mut self,
        name: &TopicPartition,
        uploader: &Uploader,
    ) -> Result<Usage> {
        let position = self.ledger.position();
        let (mut small, mut large) = (FuturesUnordered::new(), Vec::new());
        for (directory, (chain, spooled)) in &mut self.ledger.chains {
            if spooled.iter().any(|it| it.queue.bytes() > SMALL_BYTES) {
                large.push((directory, chain, spooled));
                continue;
            }
            if small.len() == CONCURRENT_UPLOADS {
                small.try_next().await?;
            }
            small.push(uploader.drain(name, directory, chain, spooled, position));
        }
        small.try_collect::<()>().await?;
        for (directory, chain, spooled) in large {
            Box::pin(uploader.drain(name, directory, chain, spooled, position)).await?;
        }
        self.ledger.rotated();
        self.deadlines = None;
        Ok(std::mem::take(&mut self.usage))
    }
}

pub(crate) fn spooled_bytes(record: &Encoded<'_>) -> usize {
    record.pieces.iter().map(|piece| Spool::size_of(&piece.bytes)).sum()
}

fn is_same(one: &Option<Arc<Schema>>, other: &Option<Arc<Schema>>) -> bool {
    one.as_ref().map(Arc::as_ptr) == other.as_ref().map(Arc::as_ptr) || one == other
}

#[cfg(test)]
mod tests {
    use odeon_connect::Record;

    use super::*;
    use crate::config::tests::config;
    use crate::encoder::Encoder;

    #[test]
    fn a_partition_rotates_when_the_clock_chooses_another_path() {
        let config = config(&[("partitioner.class", "HourlyPartitioner")]);
        let (mut encoder, rotation) =
            (Encoder::new(&config).unwrap(), Rotation::new(&config).unwrap());
        let (mut partition, spool) = (Partition::new(), Spool::create().unwrap());
        let mut rotates = |topic, offset, now_ms| {
            let source = SinkRecord::new(Record::to(topic).value(1).offset(offset));
            let record = encoder.encode(&source, now_ms).unwrap();
            let rotates = partition.rotates_before(&record, offset, now_ms);
            partition.add(&source, &record, (&spool, &rotation), now_ms).unwrap();
            rotates
        };
        rotates("a", 0, 0);
        assert!(!rotates("b", 1, 3_599_999));
        assert!(rotates("a", 2, 3_600_000));
        assert!(rotates("a", 3, 3_599_999));
    }

    #[test]
    fn the_stored_checksum_is_the_crc32_of_timestamp_key_and_value() {
        let record = SinkRecord::new(Record::to("t").timestamp_ms(0));
        assert_eq!(Bookmark::of(record.original()).checksum, 0x6522_df69);
    }
}
