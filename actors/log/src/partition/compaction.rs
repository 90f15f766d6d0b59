//! Compaction: of each key the newest record stays.
//!
//! ```text
//! 0          first dirty      known to     bound        log end
//! |-- clean ------|---- dirty ----|--.......--|-- active --|
//!                 learn: the newest offset of each key (`keys`)
//! rewrite: every batch below `known to` keeps what still counts (`filter`)
//!   segment 0 unchanged: not written      segments 10, 20, 30 become one (`target`)
//! ```
//!
//! A [`Cleaning`] goes through one log in steps, beside its writer and its readers. Offsets stay, and so does
//! everything behind the bound: what is not on disk, not replicated or not decided, and the active segment.
//!
//! As Kafka does it, but for this: a segment that loses nothing is not written again, and the last batch
//! of a rewritten segment leaves at least its header, so that no segment begins behind a gap.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use odeon_kernel::clock::SharedClock;
use odeon_kernel::locks::lock;
use odeon_model::{Offset, TopicPartition};
use odeon_records::{BatchHeader, RecordsError};

use crate::error::{At, LogError, Result};
use crate::format::checkpoint::{CLEANED_TO, RECOVERY_POINT};
use crate::partition::log::Log;
use crate::partition::retention::drop_snapshots;
use crate::partition::segment::Segment;

mod filter;
mod keys;
mod plan;
mod reading;
mod target;
mod txns;

use filter::{Fate, Filter};
use keys::Keys;
use plan::Closed;
pub use plan::Dirt;
use target::Target;
use txns::Transactions;

/// What one cleaning may use.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CleaningLimits {
    /// Bytes of the table of keys; what does not fit is left to the next cleaning.
    pub keys_bytes: u64,
    /// How full the table may get, from 0 to 1.
    pub load_factor: f64,
    /// Bytes read at once; a larger batch is read whole.
    pub buffer_bytes: usize,
}

/// What a step of a cleaning came to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CleaningStep {
    /// So many bytes were read and written, and there is more to do.
    Went(usize),
    /// The log is clean up to `offsets.end`.
    Done(Cleaned),
    /// The log was shortened, moved or closed meanwhile: what was begun is dropped.
    Overtaken,
}

/// What a cleaning did.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Cleaned {
    /// The offsets whose keys were looked at.
    pub offsets: Range<Offset>,
    /// Bytes of the closed segments before.
    pub bytes_before: u64,
    /// Bytes that are left of them.
    pub bytes_after: u64,
}

/// A closed segment, as it is cleaned.
#[derive(Debug, Clone)]
struct Source {
    segment: Arc<Segment>,
    size: u64,
    /// Where the next segment begins.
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

    /// Whether a closed segment is on disk and the checkpoint does not say so.
    pub(crate) fn is_ahead_of_checkpoint(&self) -> bool {
        let checkpoints = &self.directory().checkpoints;
        let known = checkpoints.get(RECOVERY_POINT, self.partition());
        let news = known.unwrap_or(0) + 1..=self.view().recovery_point();
        let mut closed = self.closed_segments().into_iter();
        closed.any(|segment| news.contains(&segment.end))
    }

    /// What a cleaning would do to the log at `now_ms`. May read the ends of time indexes.
    ///
    /// # Errors
    /// `Io`, `Corrupt`, `Closed`, `Offline`.
    pub fn dirt(&self, now_ms: i64) -> Result<Dirt> {
        self.shared.check_usable()?;
        let (view, config) = (self.view(), self.config());
        // The high watermark first: see `LogView::first_unstable_offset`.
        let replicated = view.high_watermark();
        let decided = view.first_unstable_offset().min(replicated);
        // By the checkpoint: recovery reads nothing again that is cleaned.
        let dir = self.directory();
        let on_disk = dir.checkpoints.get(RECOVERY_POINT, self.partition());
        // Nor what is damaged, until it is repaired.
        let sound = self.damage().unwrap_or(Offset::MAX);
        let bound = decided.min(on_disk.unwrap_or(0)).min(sound);
        let known = dir.checkpoints.get(CLEANED_TO, self.partition());
        let log = view.log_start()..=view.log_end();
        let first_dirty = known
            .filter(|offset| log.contains(offset))
            .unwrap_or(*log.start());
        let has_lag = config.min_compaction_lag_ms > 0 || config.max_compaction_lag_ms < i64::MAX;
        let mut closed = Vec::new();
        for Source { segment, size, end } in self.closed_segments() {
            let mut times = (-1, -1);
            if has_lag && end > first_dirty {
                let newest_ms = segment.newest_ms(now_ms, config.min_compaction_lag_ms, &config)?;
                times = (segment.oldest_ms(now_ms)?, newest_ms);
            }
            closed.push(Closed {
                end,
                size_bytes: size,
                first_ms: times.0,
                last_ms: times.1,
            });
        }
        Ok(plan::judge(&closed, first_dirty, bound, now_ms, &config))
    }
}

/// A log that is being cleaned. Dropped, it leaves the log as far as it got.
#[derive(Debug)]
pub struct Cleaning {
    log: Log,
    clock: SharedClock,
    buffer_bytes: usize,
    /// The log's generation; another one means that segments are not what they were.
    generation: u64,
    first_dirty: Offset,
    sources: Vec<Source>,
    filter: Filter,
    /// The keys are not all known yet.
    is_learning: bool,
    /// The source that is being read, and up to where.
    at: usize,
    position: u64,
    /// The transactions as they were where this source begins.
    before: Transactions,
    /// What is written, once something changes.
    target: Option<Target>,
    done: Cleaned,
}

impl Cleaning {
    /// Begins with the offsets that [`Log::dirt`] found. `secret` keeps keys apart.
    ///
    /// # Errors
    /// `Closed`, `Offline`.
    pub(crate) fn begin(
        log: Log,
        dirty: Range<Offset>,
        limits: CleaningLimits,
        secret: [u8; 16],
        clock: SharedClock,
    ) -> Result<Self> {
        log.shared.check_usable()?;
        let generation = log.shared.generation.load(Ordering::Acquire);
        let mut sources = log.closed_segments();
        sources.retain(|source| source.end <= dirty.end);
        let expected = (dirty.end - dirty.start).unsigned_abs();
        let keys = Keys::new(secret, expected, limits.keys_bytes, limits.load_factor);
        let producers = lock(&log.shared.core).producers.clone();
        let retention_ms = log.config().delete_retention_ms;
        let mut filter = Filter::new(keys, &producers, clock.now_ms(), retention_ms);
        filter.known_to = dirty.start;
        let at = sources.partition_point(|source| source.end <= dirty.start);
        Ok(Self {
            log,
            clock,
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

    /// Whose log it is.
    pub fn partition(&self) -> &TopicPartition {
        self.log.partition()
    }

    /// Goes a little further. Blocks on the disk.
    ///
    /// # Errors
    /// `Corrupt`: the log is damaged, which is noted. `Io`, which takes the directory offline unless it is
    /// full. The cleaning is over then.
    pub fn step(&mut self) -> Result<CleaningStep> {
        let is_steady = self.is_steady();
        let done = match (is_steady, self.is_learning) {
            (false, _) => return Ok(CleaningStep::Overtaken),
            (true, true) => self.learn(),
            (true, false) => self.rewrite(),
        };
        match done {
            // What was removed under it cannot be read.
            Err(_) if !self.is_steady() => Ok(CleaningStep::Overtaken),
            done => self.log.shared.judge(done),
        }
    }

    /// Whether the log still is what it was.
    fn is_steady(&self) -> bool {
        let shared = &self.log.shared;
        let listed = shared.segments();
        let is_there = |source: &Source| listed.iter().any(|s| Arc::ptr_eq(s, &source.segment));
        shared.check_usable().is_ok()
            && shared.generation.load(Ordering::Acquire) == self.generation
            && self.sources.get(self.at).is_none_or(is_there)
    }

    /// Notes the keys of what comes next.
    fn learn(&mut self) -> Result<CleaningStep> {
        let Some(source) = self.sources.get(self.at).cloned() else {
            return self.end_learning(0);
        };
        if self.position == 0 {
            let found = source.segment.find(self.first_dirty)?;
            self.position = found.map_or(source.size, |(position, _)| position);
            self.enter(&source, self.first_dirty)?;
        }
        let mut went = 0;
        for (header, batch) in self.read(&source)? {
            let learnt = self.filter.learn(&header, &batch, self.first_dirty);
            if !learnt.map_err(|error| self.corrupt(&source, &header, &error))? {
                return self.end_learning(went);
            }
            self.position += batch.len() as u64;
            went += batch.len();
        }
        if self.position >= source.size {
            self.filter.known_to = source.end;
            (self.at, self.position) = (self.at + 1, 0);
        }
        Ok(CleaningStep::Went(went))
    }

    fn end_learning(&mut self, went: usize) -> Result<CleaningStep> {
        self.is_learning = false;
        (self.at, self.position) = (0, 0);
        self.filter.txns = Transactions::default();
        let known_to = self.filter.known_to;
        self.sources
            .retain(|source| source.segment.base_offset < known_to);
        self.done.offsets = self.first_dirty..known_to;
        self.done.bytes_before = self.sources.iter().map(|source| source.size).sum();
        self.forget_snapshots()?;
        Ok(CleaningStep::Went(went))
    }

    /// Removes the producers' states within what is cleaned: a transaction that was open there would seem
    /// to be so for ever once its marker is gone. The state at the end of it stays.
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

    /// Decides about what comes next.
    fn rewrite(&mut self) -> Result<CleaningStep> {
        let Some(source) = self.sources.get(self.at).cloned() else {
            return self.finish();
        };
        if self.position == 0 {
            self.before = self.filter.txns.clone();
            self.enter(&source, 0)?;
        }
        let mut went = 0;
        for (header, batch) in self.read(&source)? {
            let judged = self.filter.judge(&header, &batch);
            let (fate, aborted) = judged.map_err(|error| self.corrupt(&source, &header, &error))?;
            went += batch.len();
            self.position += batch.len() as u64;
            if let Some(target) = &mut self.target {
                target.take(&header, batch, fate, aborted)?;
                continue;
            }
            // The mark that an earlier cleaning left at the end would be left again.
            let is_mark = header.record_count == 0 && self.position == source.size;
            if fate != Fate::Stays && !(fate == Fate::Goes && is_mark) {
                self.write_from(&source)?;
                return Ok(CleaningStep::Went(went));
            }
        }
        if let Some(target) = &mut self.target {
            went += target.write()?;
        }
        if self.position >= source.size && !self.leave(source)? {
            return Ok(CleaningStep::Overtaken);
        }
        Ok(CleaningStep::Went(went))
    }

    /// Begins anew with a source, writing what stays of it.
    fn write_from(&mut self, source: &Source) -> Result<()> {
        self.target = Some(Target::create(&self.log, source.segment.base_offset)?);
        self.filter.txns = std::mem::take(&mut self.before);
        self.position = 0;
        Ok(())
    }

    /// Goes on to the next source, into the same target if both fit there. False if overtaken.
    fn leave(&mut self, source: Source) -> Result<bool> {
        let next = self.sources.get(self.at + 1).cloned();
        match self.target.take() {
            None => {
                // A large segment is not written for the sake of a small one.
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
                    let Some((generation, size)) = target.take_place(self)? else {
                        return Ok(false);
                    };
                    self.generation = generation;
                    self.done.bytes_after += size;
                }
            }
        }
        (self.at, self.position) = (self.at + 1, 0);
        Ok(true)
    }

    /// Whether a segment may become one with what comes behind it.
    fn fit(&self, segment: &Segment, next: &Source) -> Result<bool> {
        let config = self.log.config();
        let offsets = segment.index.len()? + next.segment.index.len()?;
        let times = segment.time_index.len()? + next.segment.time_index.len()?;
        Ok(
            segment.size() + next.size <= u64::from(config.segment_bytes)
                && offsets <= config.max_index_entries()
                && times <= config.max_time_entries()
                && next.end - segment.base_offset <= i64::from(i32::MAX),
        )
    }

    fn finish(&mut self) -> Result<CleaningStep> {
        let (dir, known_to) = (self.log.directory(), self.done.offsets.end);
        let mut is_steady = false;
        dir.checkpoints.update(CLEANED_TO, |table| {
            let mut table = table.clone();
            // Whoever cuts or closes the log says so before changing the checkpoint: what is written there
            // later has not been looked at.
            let shared = &self.log.shared;
            is_steady = !shared.closed.load(Ordering::Acquire)
                && shared.generation.load(Ordering::Acquire) == self.generation;
            if is_steady {
                table.insert(self.log.partition().clone(), known_to);
            }
            table
        })?;
        Ok(match is_steady {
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
