//! Compaction: keeps the latest record of each key.
//!
//! ```text
//! 0          first dirty      known to     bound        log end
//! |-- clean ------|---- dirty ----|--.......--|-- active --|
//!                 learn: the newest offset of each key (`keys`)
//! rewrite: drop the obsolete records below `known to` (`filter`)
//!   segment 0 unchanged: not written      segments 10, 20, 30 become one (`target`)
//! ```
//!
//! A [`Cleaning`] is one pass over a log. It runs in steps, concurrently with the writer and the readers. It changes
//! no offset, and nothing after the bound: records that are not on disk or not replicated, open transactions and the
//! active segment. It keeps the tombstones and markers that another copy of the log lacks.
//!
//! Unlike in Kafka, a segment that loses nothing is not rewritten, and the last batch of a rewritten segment keeps at
//! least its header, so that there is no gap between segments.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use odeon_kernel::Rng;
use odeon_kernel::clock::SharedClock;
use odeon_kernel::locks::lock;
use odeon_model::{Offset, TopicPartition};
use odeon_records::{BatchHeader, HEADER_BYTES, RecordsError, check_crc, split_batches};

use crate::error::{At, LogError, Result};
use crate::file_io::buffers::Buffer;
use crate::format::checkpoint::{CLEANED_TO, RECOVERY_POINT};
use crate::format::provenance::Hold;
use crate::partition::log::Log;
use crate::partition::retention::drop_snapshots;
use crate::partition::segment::Segment;

mod filter;
mod keys;
mod plan;
mod target;
mod txns;

use filter::{Filter, Outcome};
use keys::Keys;
use plan::Closed;
pub use plan::Dirt;
use target::Target;
use txns::Transactions;

/// The limits of one pass.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CleaningLimits {
    /// The size of the key table, in bytes. Keys that do not fit are left to the next pass.
    pub keys_bytes: u64,
    /// How full the table may get, from 0 to 1.
    pub load_factor: f64,
    /// The size of one read, in bytes. A larger batch is read whole.
    pub buffer_bytes: usize,
    /// How long expired tombstones and markers are kept for a copy that lacks them, in milliseconds.
    pub copy_lag_max_ms: i64,
}

/// The result of one step of a pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CleaningStep {
    /// The step read and wrote this number of bytes, and the pass continues.
    Went(usize),
    /// The log is clean up to `offsets.end`.
    Done(Cleaned),
    /// The log was truncated, moved or closed, so the unfinished segment is dropped.
    Overtaken,
}

/// The result of a pass.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Cleaned {
    /// The offsets whose keys were put in the key table.
    pub offsets: Range<Offset>,
    /// The size of the pass's segments before it, in bytes.
    pub bytes_before: u64,
    /// Their size after the pass, in bytes.
    pub bytes_after: u64,
}

/// A closed segment that a pass reads.
#[derive(Debug, Clone)]
struct Source {
    segment: Arc<Segment>,
    size: u64,
    /// The base offset of the next segment.
    end: Offset,
}

impl Log {
    fn closed_segments(&self) -> Vec<Source> {
        let segments = self.shared.segments();
        let pairs = segments.iter().zip(segments.iter().skip(1));
        let source = |(segment, next): (&Arc<Segment>, &Arc<Segment>)| Source {
            segment: segment.clone(),
            size: segment.size(),
            end: next.base_offset,
        };
        pairs.map(source).collect()
    }

    /// Whether a closed segment is on disk but above the checkpointed recovery point.
    pub(crate) fn is_ahead_of_checkpoint(&self) -> bool {
        let checkpoints = &self.directory().checkpoints;
        let known = checkpoints.get(RECOVERY_POINT, self.partition());
        let news = known.unwrap_or(0) + 1..=self.view().recovery_point();
        let mut closed = self.closed_segments().into_iter();
        closed.any(|segment| news.contains(&segment.end))
    }

    /// Returns what a pass could compact at `now_ms`. May read the ends of time indexes.
    ///
    /// # Errors
    /// `Io`, `Corrupt`, `Closed`, `Offline`.
    pub fn dirt(&self, now_ms: i64) -> Result<Dirt> {
        self.shared.check_usable()?;
        let (view, config) = (self.view(), self.config());
        // The high watermark first: see `LogView::first_unstable_offset`.
        let replicated = view.high_watermark();
        let decided = view.first_unstable_offset().min(replicated);
        // Use the checkpoint, so that recovery never reads a compacted segment.
        let dir = self.directory();
        let on_disk = dir.checkpoints.get(RECOVERY_POINT, self.partition());
        // A corrupt part is not compacted until it is repaired.
        let sound = self.damage().unwrap_or(Offset::MAX);
        let bound = decided.min(on_disk.unwrap_or(0)).min(sound);
        let known = dir.checkpoints.get(CLEANED_TO, self.partition());
        let log = view.log_start()..=view.log_end();
        let first_dirty = known.filter(|offset| log.contains(offset)).unwrap_or(*log.start());
        let has_lag = config.min_compaction_lag_ms > 0 || config.max_compaction_lag_ms < i64::MAX;
        let mut closed = Vec::new();
        for Source { segment, size, end } in self.closed_segments() {
            let mut times = (-1, -1);
            if has_lag && end > first_dirty {
                let newest_ms = segment.newest_ms(now_ms, config.min_compaction_lag_ms, &config)?;
                times = (segment.oldest_ms(now_ms)?, newest_ms);
            }
            closed.push(Closed { end, size_bytes: size, first_ms: times.0, last_ms: times.1 });
        }
        // A pass includes the segment that contains the limit, and stops within it.
        let limit = config.compaction_limit(self.partition().partition);
        let mut ends = std::iter::once(first_dirty).chain(closed.iter().map(|one| one.end));
        let bound = bound.min(ends.find(|end| *end >= limit).unwrap_or(bound));
        Ok(plan::cleanable(&closed, first_dirty, bound, now_ms, &config))
    }
}

/// A compaction pass. If it is dropped, the segments that it has replaced stay replaced.
#[derive(Debug)]
pub struct Cleaning {
    log: Log,
    clock: SharedClock,
    rng: Arc<Rng>,
    /// False if a copy has exceeded [`CleaningLimits::copy_lag_max_ms`].
    waits_for_copies: bool,
    buffer_bytes: usize,
    /// The log's generation, which changes when segments are truncated or replaced.
    generation: u64,
    first_dirty: Offset,
    sources: Vec<Source>,
    filter: Filter,
    /// Whether the key table is still being built.
    is_learning: bool,
    /// The index of the source that is being read.
    at: usize,
    position: u64,
    /// The state of the transactions at the start of that source.
    before: Transactions,
    /// The replacement segment, created at the first batch that changes.
    target: Option<Target>,
    done: Cleaned,
}

impl Cleaning {
    /// Starts a pass over the offsets that [`Log::dirt`] found.
    ///
    /// # Errors
    /// `Closed`, `Offline`.
    pub(crate) fn begin(
        log: Log,
        dirty: Range<Offset>,
        limits: CleaningLimits,
        rng: Arc<Rng>,
        clock: SharedClock,
    ) -> Result<Self> {
        log.shared.check_usable()?;
        let generation = log.shared.generation.load(Ordering::Acquire);
        let mut sources = log.closed_segments();
        sources.retain(|source| source.end <= dirty.end);
        let expected = (dirty.end - dirty.start).unsigned_abs();
        let secret = rng.bytes16();
        let keys = Keys::new(secret, expected, limits.keys_bytes, limits.load_factor);
        let producers = lock(&log.shared.core).producers.clone();
        let retention_ms = log.config().delete_retention_ms;
        let mut filter = Filter::new(keys, &producers, clock.now_ms(), retention_ms);
        filter.known_to = dirty.start;
        filter.limit = log.config().compaction_limit(log.partition().partition);
        let at = sources.partition_point(|source| source.end <= dirty.start);
        Ok(Self {
            waits_for_copies: waits_for_copies(&log, clock.now_ms(), limits.copy_lag_max_ms),
            log,
            clock,
            rng,
            buffer_bytes: limits.buffer_bytes,
            generation,
            first_dirty: dirty.start,
            sources,
            filter,
            is_learning: true,
            at,
            position: 0,
            before: Transactions::default(),
            target: None,
            done: Cleaned::default(),
        })
    }

    /// The log's partition.
    pub fn partition(&self) -> &TopicPartition {
        self.log.partition()
    }

    /// Processes one buffer. Blocks on the disk.
    ///
    /// # Errors
    /// `Corrupt`; `Io`, which takes the directory offline unless it is full. Either ends the pass.
    pub fn step(&mut self) -> Result<CleaningStep> {
        let is_unchanged = self.is_unchanged();
        let done = match (is_unchanged, self.is_learning) {
            (false, _) => return Ok(CleaningStep::Overtaken),
            (true, true) => self.learn(),
            (true, false) => self.rewrite(),
        };
        if let Ok(CleaningStep::Went(bytes)) = &done {
            self.log.directory().compaction_bytes.fetch_add(*bytes as u64, Ordering::Relaxed);
        }
        match done {
            // The read failed because its segment was removed.
            Err(_) if !self.is_unchanged() => Ok(CleaningStep::Overtaken),
            done => self.log.shared.check_io(done),
        }
    }

    /// Whether the log is open and still has the segments that the pass reads.
    fn is_unchanged(&self) -> bool {
        let shared = &self.log.shared;
        let listed = shared.segments();
        let is_there = |source: &Source| listed.iter().any(|s| Arc::ptr_eq(s, &source.segment));
        shared.check_usable().is_ok()
            && shared.generation.load(Ordering::Acquire) == self.generation
            && self.sources.get(self.at).is_none_or(is_there)
    }

    /// Adds the keys of the next buffer to the key table.
    fn learn(&mut self) -> Result<CleaningStep> {
        let Some(source) = self.sources.get(self.at).cloned() else {
            return self.end_learning(0);
        };
        if self.position == 0 {
            let found = source.segment.find(self.first_dirty)?;
            self.position = found.map_or(source.size, |(position, _)| position);
            self.enter(&source, self.first_dirty)?;
        }
        let mut io_bytes = 0;
        for (header, batch) in self.read(&source)? {
            let learnt = self.filter.learn(&header, &batch, self.first_dirty);
            if !learnt.map_err(|error| self.corrupt(&source, &header, &error))? {
                return self.end_learning(io_bytes);
            }
            self.position += batch.len() as u64;
            io_bytes += batch.len();
        }
        if self.position >= source.size {
            self.filter.known_to = source.end;
            (self.at, self.position) = (self.at + 1, 0);
        }
        Ok(CleaningStep::Went(io_bytes))
    }

    fn end_learning(&mut self, io_bytes: usize) -> Result<CleaningStep> {
        self.is_learning = false;
        (self.at, self.position) = (0, 0);
        self.filter.txns = Transactions::default();
        let known_to = self.filter.known_to;
        self.sources.retain(|source| source.segment.base_offset < known_to);
        self.done.offsets = self.first_dirty..known_to;
        self.done.bytes_before = self.sources.iter().map(|source| source.size).sum();
        self.forget_snapshots()?;
        Ok(CleaningStep::Went(io_bytes))
    }

    /// Removes the producer snapshots within the compacted part. A transaction that is open in one of them would stay
    /// open once its marker is removed. The snapshot at the end of that part is kept.
    fn forget_snapshots(&self) -> Result<()> {
        let Some(end) = self.sources.last().map(|source| source.end) else {
            return Ok(());
        };
        let shared = &self.log.shared;
        let core = lock(&shared.core);
        if core.last_snapshot.is_some_and(|newest| newest >= end) {
            drop_snapshots(shared, |offset| offset < end)?;
        }
        drop(core);
        let folder = self.log.folder();
        let disk = shared.place().disk;
        disk.sync_dir(&folder).at("syncing", &folder)
    }

    /// Filters the batches of the next buffer.
    fn rewrite(&mut self) -> Result<CleaningStep> {
        let Some(source) = self.sources.get(self.at).cloned() else {
            return self.finish();
        };
        if self.waits_for_copies {
            self.filter.removable_to = self.log.removable_to();
        }
        if self.position == 0 {
            self.before = self.filter.txns.clone();
            self.enter(&source, 0)?;
        }
        let mut io_bytes = 0;
        for (header, batch) in self.read(&source)? {
            let classified = self.filter.classify(&header, &batch);
            let (outcome, aborted) =
                classified.map_err(|error| self.corrupt(&source, &header, &error))?;
            io_bytes += batch.len();
            self.position += batch.len() as u64;
            if let Some(target) = &mut self.target {
                target.take(&header, batch, outcome, aborted)?;
                continue;
            }
            // A rewrite would only recreate the empty last batch that an earlier pass left.
            let is_mark = header.record_count == 0 && self.position == source.size;
            if outcome != Outcome::Keep && !(outcome == Outcome::Remove && is_mark) {
                self.write_from(&source)?;
                return Ok(CleaningStep::Went(io_bytes));
            }
        }
        if let Some(target) = &mut self.target {
            io_bytes += target.write()?;
        }
        if self.position >= source.size && !self.leave(source)? {
            return Ok(CleaningStep::Overtaken);
        }
        Ok(CleaningStep::Went(io_bytes))
    }

    /// Reads a source again from its start, and writes the batches that are kept.
    fn write_from(&mut self, source: &Source) -> Result<()> {
        self.target = Some(Target::create(&self.log, source.segment.base_offset)?);
        self.filter.txns = std::mem::take(&mut self.before);
        self.position = 0;
        Ok(())
    }

    /// Continues with the next source, in the same target if it fits. Returns `false` if the log has changed.
    fn leave(&mut self, source: Source) -> Result<bool> {
        let next = self.sources.get(self.at + 1).cloned();
        match self.target.take() {
            None => {
                // A large segment is not rewritten only to merge a small one into it.
                let is_worth_it = |next: &Source| next.size >= source.size / 2;
                let next = next.filter(is_worth_it);
                if let Some(next) = next
                    && self.fit(&source.segment, &next)?
                {
                    return self.write_from(&source).map(|()| true);
                }
                self.done.bytes_after += source.size;
            }
            Some(mut target) => {
                target.add_source(source);
                if let Some(next) = next
                    && self.fit(&target.segment, &next)?
                {
                    self.target = Some(target);
                } else {
                    let Some((generation, size)) = target.swap_in(self)? else {
                        return Ok(false);
                    };
                    self.generation = generation;
                    self.filter.removed_to = 0;
                    self.done.bytes_after += size;
                }
            }
        }
        (self.at, self.position) = (self.at + 1, 0);
        Ok(true)
    }

    /// Whether a segment can be merged with the next one.
    fn fit(&self, segment: &Segment, next: &Source) -> Result<bool> {
        let config = self.log.config();
        let offsets = segment.index.len()? + next.segment.index.len()?;
        let times = segment.time_index.len()? + next.segment.time_index.len()?;
        Ok(segment.size() + next.size <= u64::from(config.segment_bytes)
            && offsets <= config.max_index_entries()
            && times <= config.max_time_entries()
            && next.end - segment.base_offset <= i64::from(i32::MAX))
    }

    fn finish(&mut self) -> Result<CleaningStep> {
        self.save_hold()?;
        let (dir, known_to) = (self.log.directory(), self.done.offsets.end);
        let mut is_unchanged = false;
        dir.checkpoints.update(CLEANED_TO, |table| {
            let mut table = table.clone();
            // Truncating or closing a log sets these flags before it changes the checkpoint, so records that are
            // appended afterwards never count as compacted.
            let shared = &self.log.shared;
            is_unchanged = !shared.closed.load(Ordering::Acquire)
                && shared.generation.load(Ordering::Acquire) == self.generation;
            if is_unchanged {
                table.insert(self.log.partition().clone(), known_to);
            }
            table
        })?;
        Ok(match is_unchanged {
            true => CleaningStep::Done(std::mem::take(&mut self.done)),
            false => CleaningStep::Overtaken,
        })
    }

    fn corrupt(&self, source: &Source, header: &BatchHeader, error: &RecordsError) -> LogError {
        let offset = header.base_offset;
        LogError::Corrupt {
            path: source.segment.log.path(),
            detail: format!("batch at offset {offset}: {error}"),
        }
    }
}

// Reads the batches and aborted transactions for a compaction pass. Every batch is verified first, so that a rewrite
// never gives corrupt data a valid checksum.

impl Cleaning {
    /// Passes the aborted transactions of a source, from offset `from` on, to the filter.
    fn enter(&mut self, source: &Source, from: Offset) -> Result<()> {
        let log_start = self.log.view().log_start();
        let from = source.segment.base_offset.max(from).max(log_start);
        let aborted = match from < source.end {
            true => self.log.reader().aborted(from..source.end)?,
            false => Vec::new(),
        };
        self.filter.txns.enter(aborted);
        Ok(())
    }

    /// Reads the next batches of a source: at least one, unless it is at its end. A corrupt one marks the log as
    /// damaged.
    fn read(&self, source: &Source) -> Result<Vec<(BatchHeader, Bytes)>> {
        let left = usize::try_from(source.size - self.position).unwrap_or(usize::MAX);
        let (file, path) = (source.segment.log.get()?, source.segment.log.path());
        let mut wanted = self.buffer_bytes.max(HEADER_BYTES).min(left);
        let mut found = Vec::new();
        while found.is_empty() && left > 0 {
            let mut buffer = Buffer::of(wanted);
            let read = file.read_at(buffer.as_mut(), self.position);
            buffer.truncate(read.at("reading", &path)?);
            for batch in split_batches(buffer.freeze()) {
                let checked = batch.and_then(|(header, batch)| {
                    check_crc(&batch)?;
                    Ok((header, batch))
                });
                match checked {
                    Ok(batch) => found.push(batch),
                    Err(RecordsError::Truncated { needed, .. })
                        if !found.is_empty() || (wanted < needed && needed <= left) =>
                    {
                        wanted = needed;
                    }
                    Err(error) => {
                        let next = found.last().map(|(header, _)| header.next_offset());
                        let damaged = next.unwrap_or(source.segment.base_offset);
                        self.log.reader().note_damage(damaged);
                        let detail = format!("after byte {}: {error}", self.position);
                        return Err(LogError::Corrupt { path, detail });
                    }
                }
            }
        }
        let headers = found.iter().map(|(header, _)| header);
        self.log.reader().check_order(&source.segment, self.position, headers)?;
        Ok(found)
    }
}

// Limits how long compaction keeps expired tombstones and markers for a copy that lacks them.
//
// The time counts from the first pass that kept one, across restarts and leader changes. After the limit, one pass
// ignores the copies and the count starts again, so a copy that is being rebuilt has the whole limit to catch up.

/// Returns the hold of an earlier pass, unless every copy has passed it since.
fn pending_hold(log: &Log) -> Option<Hold> {
    Some(log.shared.copies().hold).filter(|hold| hold.to > log.removable_to())
}

/// Returns whether a pass that starts now keeps what a copy lacks.
fn waits_for_copies(log: &Log, now_ms: i64, limit_ms: i64) -> bool {
    let expired = pending_hold(log).filter(|hold| now_ms.saturating_sub(hold.since_ms) >= limit_ms);
    if let Some(hold) = expired {
        tracing::warn!(
            partition = %log.partition(),
            offset = hold.to,
            "a copy has not reached the offset within odeon.log.cleaner.copy.lag.max.ms; \
             compaction stops waiting for it, and it will be rebuilt"
        );
    }
    expired.is_none() && limit_ms > 0
}

impl Log {
    /// Ends a hold that every copy has passed, so that its time does not count against a copy that falls behind later.
    pub(crate) fn release_hold(&self) -> Result<()> {
        if self.shared.copies().hold.to == 0 || pending_hold(self).is_some() {
            return Ok(());
        }
        let _core = lock(&self.shared.core);
        self.shared.check_usable()?;
        let provenance = self.shared.copies().provenance;
        self.shared.check_io(self.shared.save_provenance(provenance, Hold::default()))
    }
}

impl Cleaning {
    /// Records what the finished pass has kept. It precedes the cleaner's checkpoint, because a log with a checkpoint
    /// and no provenance file counts as compacted by an older release.
    fn save_hold(&self) -> Result<()> {
        let shared = &self.log.shared;
        let _core = lock(&shared.core);
        if !self.is_unchanged() {
            return Ok(());
        }
        let since_ms = self.clock.now_ms();
        let hold = match self.filter.held_to {
            0 => Hold::default(),
            to => pending_hold(&self.log).unwrap_or(Hold { to, since_ms }),
        };
        shared.save_provenance(shared.copies().provenance, hold)
    }
}
