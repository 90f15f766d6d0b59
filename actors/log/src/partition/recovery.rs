//! Loading a log from its folder, after a clean stop and after any other.
//!
//! After a clean stop nothing is read but the end of the last segment. After any other, everything
//! from the segment that holds the recovery point on is read and checked; the log ends before the
//! first batch that is not right, and what lies behind is gone for good. Segments below the recovery
//! point are known to be on disk and are trusted. What lies after it is written again: see `rewriting`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use odeon_model::Offset;

use crate::config::LogConfig;
use crate::error::{At, LogError, Result};
use crate::file_io::files::remove_if_there;
use crate::format::epoch_cache::EpochCache;
use crate::format::names::{
    INDEX, LOG, SNAPSHOT, SWAP, TIME_INDEX, TXN_INDEX, file_name, parse_offset,
};
use crate::format::producer_state::ProducerStates;
use crate::format::scan::scan;
use crate::partition::last_stable_offset::Undecided;
use crate::partition::segment::{Place, Segment, relative};
use crate::partition::shared::Unsynced;

mod epochs;
mod producers;
mod remake;
mod replay;
mod rewriting;
mod syncing;
mod tidy;

use epochs::{load_epochs, note_epoch};
pub(crate) use producers::{Rebuilt, rebuild_producers};
pub(crate) use remake::remake;
pub(crate) use replay::replay;
use rewriting::TailRewriter;
use tidy::{offset_of, tidy};

/// What is known of a log from outside its folder.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Known {
    /// The directory was closed properly.
    pub(crate) clean: bool,
    pub(crate) recovery_point: Option<Offset>,
    pub(crate) log_start: Option<Offset>,
    pub(crate) high_watermark: Option<Offset>,
    /// From so many bytes on that may not be on disk, their sync is left to whoever writes the log next;
    /// `None` if they must be on disk when the log is loaded.
    pub(crate) sync_later_bytes: Option<u64>,
    /// Segments may begin behind gaps: those of Apache Kafka do where it compacted.
    pub(crate) may_have_gaps: bool,
}

/// What recovery had to do to a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RecoveryReport {
    /// Segments that were read as a whole.
    pub scanned_segments: usize,
    /// Bytes that were cut off or removed.
    pub cut_bytes: u64,
    /// The log ends before its recovery point: records that had been synced are missing.
    pub lost_synced: bool,
}

/// A log's content, ready to be used.
#[derive(Debug, Default)]
pub(crate) struct Recovered {
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) log_start: Offset,
    pub(crate) log_end: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) epochs: EpochCache,
    /// What their file says; without one there are none.
    pub(crate) stored_epochs: EpochCache,
    pub(crate) producers: ProducerStates,
    pub(crate) last_snapshot: Option<Offset>,
    pub(crate) undecided: Undecided,
    pub(crate) report: RecoveryReport,
    /// The folder may not be durable yet: nothing of the log was ever synced.
    pub(crate) made: bool,
    /// Up to where the log is on disk for certain.
    pub(crate) flushed: Offset,
    /// What may not be.
    pub(crate) unsynced: Unsynced,
}

/// Loads the log in `place`.
pub(crate) fn load(place: &Place, config: &LogConfig, known: Known) -> Result<Recovered> {
    let names = tidy(place)?;
    let segments = open_segments(place, &names)?;
    let (epochs, epochs_found) = load_epochs(place)?;
    let stored_epochs = epochs.clone();
    let mut loaded = Loading {
        place,
        interval: config.index_interval_bytes,
        names: &names,
        segments,
        epochs,
        report: RecoveryReport::default(),
        remake_txns_from: None,
        may_have_gaps: known.may_have_gaps,
    };
    let recovery_point = known.recovery_point.unwrap_or(0);
    let mut clean = known.clean;
    let mut log_end = match clean.then(|| loaded.clean_end()).transpose()? {
        Some(Some(end)) => end.max(recovery_point),
        _ => {
            clean = false;
            loaded.recover(recovery_point)?
        }
    };
    let first = loaded
        .segments
        .first()
        .map_or(0, |segment| segment.base_offset);
    // A head that nobody removed on purpose was never durable: then no snapshot may say that what
    // was in it is in the log, or its producers' retries would be taken for duplicates.
    let head = stored_epochs
        .entries()
        .first()
        .map_or(0, |epoch| epoch.start_offset);
    let head = head.max(recovery_point).max(known.log_start.unwrap_or(0));
    let trusted = if clean || first <= head {
        Offset::MAX
    } else {
        head
    };
    let log_start = known.log_start.unwrap_or(0).max(first);
    if log_start > log_end || (loaded.segments.is_empty() && recovery_point > log_end) {
        // Offsets are never reused, whatever happened to the files.
        log_end = log_start.max(recovery_point);
        loaded.start_at(log_end)?;
    }
    let log_start = if loaded.segments.is_empty() {
        log_start
    } else {
        log_start.min(log_end)
    };
    if !epochs_found {
        loaded.walk_epochs()?;
    }
    loaded.epochs.truncate_end(log_end);
    loaded.epochs.truncate_start(log_start);
    let mut sync = !clean && (loaded.report.cut_bytes > 0 || log_end != recovery_point);
    let mut unsynced = Unsynced::default();
    if !clean {
        loaded.rewrite_small_files(recovery_point, log_end)?;
    }
    if sync && loaded.may_sync_later(known.sync_later_bytes) {
        unsynced = loaded.sync_later()?;
        sync = false;
    } else if sync {
        loaded.sync(recovery_point == 0)?;
    }
    unsynced.inherited_names = !clean;
    let rebuild = |remake_from| {
        let log = log_start..log_end;
        rebuild_producers(place, &loaded.segments, log, trusted, remake_from)
    };
    let remake_from = loaded.remake_txns_from;
    let has_producers = names.iter().any(|name| name.ends_with(SNAPSHOT));
    let rebuilt = match clean && !has_producers && remake_from.is_none() {
        true => Rebuilt::default(),
        false => rebuild(None)?,
    };
    if remake_from.is_some() {
        // By an older snapshot, which knows less of the producers where compaction has been.
        rebuild(remake_from)?;
    }
    Ok(Recovered {
        made: recovery_point == 0 && !sync,
        flushed: match unsynced.is_empty() {
            true => log_end,
            false => recovery_point.max(log_start).min(log_end),
        },
        unsynced,
        log_start,
        log_end,
        high_watermark: known.high_watermark.unwrap_or(log_start),
        epochs: loaded.epochs,
        stored_epochs,
        producers: rebuilt.producers,
        last_snapshot: rebuilt.last_snapshot,
        undecided: rebuilt.undecided,
        report: loaded.report,
        segments: loaded.segments,
    })
}

struct Loading<'a> {
    place: &'a Place,
    interval: u32,
    names: &'a BTreeSet<String>,
    segments: Vec<Arc<Segment>>,
    epochs: EpochCache,
    report: RecoveryReport,
    /// The transaction indexes from this segment on are not as they should be.
    remake_txns_from: Option<Offset>,
    may_have_gaps: bool,
}

impl Loading<'_> {
    /// The log end after a clean stop; `None` if the files do not look like one.
    fn clean_end(&mut self) -> Result<Option<Offset>> {
        for segment in &self.segments.clone() {
            if !self.has_indexes(segment) {
                self.rebuild(segment)?;
            }
        }
        let Some(active) = self.segments.last() else {
            return Ok(Some(0));
        };
        let end = active.read_next_offset().and_then(|end| {
            active.check_indexes(end)?;
            self.check_txn_index(active, end).map(|()| end)
        });
        match end {
            Ok(end) => Ok(Some(end)),
            Err(LogError::Corrupt { path, detail }) => {
                tracing::warn!(
                    path = %path.display(),
                    detail,
                    "log is inconsistent despite a clean shutdown; recovering it"
                );
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    fn has_indexes(&self, segment: &Segment) -> bool {
        let has = |suffix| self.names.contains(&file_name(segment.base_offset, suffix));
        has(INDEX) && has(TIME_INDEX)
    }

    fn has_txn_index(&self, segment: &Segment) -> bool {
        let name = file_name(segment.base_offset, TXN_INDEX);
        self.names.contains(&name)
    }

    fn check_txn_index(&self, segment: &Segment, end: Offset) -> Result<()> {
        match self.has_txn_index(segment) {
            true => segment.check_txn_index(end),
            false => Ok(()),
        }
    }

    /// What a segment's transaction index says follows from what was open before it as well.
    fn remake_txns(&mut self, segment: &Segment) {
        let from = self.remake_txns_from.unwrap_or(Offset::MAX);
        self.remake_txns_from = Some(from.min(segment.base_offset));
    }

    /// Checks everything behind the recovery point; returns the log end.
    fn recover(&mut self, recovery_point: Offset) -> Result<Offset> {
        let bases: Vec<Offset> = self.segments.iter().map(|s| s.base_offset).collect();
        let mut end = 0;
        let mut keep = self.segments.len();
        let mut compacted = false;
        for (at, segment) in self.segments.clone().iter().enumerate() {
            let next_base = bases.get(at + 1).copied();
            if let Some(next) = next_base.filter(|next| *next <= recovery_point) {
                self.trust(segment, next)?;
                if next == recovery_point {
                    self.rewrite_indexes(segment)?;
                }
                end = next;
                continue;
            }
            let base = segment.base_offset;
            let fits = at == 0 || base == end || (compacted && self.is_gap(end..base));
            if !fits {
                let path = segment.log.path();
                tracing::error!(
                    path = %path.display(),
                    end,
                    "segment does not continue the previous one; truncating the log before it"
                );
                keep = at;
                break;
            }
            let before = self.file_len(segment)?;
            let mut has_txns = self.has_txn_index(segment);
            let epochs = &mut self.epochs;
            let mut next = segment.base_offset;
            let mut tail = TailRewriter::new(segment, recovery_point);
            let found = segment.recover(self.interval, |header, batch| {
                let count = i64::from(header.last_offset_delta) + 1;
                compacted |= header.base_offset != next || i64::from(header.record_count) != count;
                next = header.next_offset();
                has_txns |= header.is_control();
                note_epoch(epochs, header);
                tail.visit(header, batch)
            })?;
            tail.flush()?;
            if has_txns {
                self.remake_txns(segment);
            }
            self.report.scanned_segments += 1;
            end = found.next_offset;
            if let Some(fault) = found.fault {
                self.report.cut_bytes += before - found.valid_bytes;
                let path = segment.log.path();
                tracing::warn!(
                    path = %path.display(),
                    end,
                    fault,
                    "truncated the log at an incomplete or corrupt batch"
                );
                keep = at + 1;
                break;
            }
        }
        let lost = self.segments.split_off(keep);
        for segment in &lost {
            self.report.cut_bytes += self.file_len(segment)?;
            segment.remove()?;
        }
        if !lost.is_empty() {
            // For good, even if they were empty: a clean start would believe one that came back.
            let folder = self.place.folder.path();
            self.place.disk.sync_dir(&folder).at("syncing", &folder)?;
        }
        if end < recovery_point {
            self.report.lost_synced = true;
            let folder = self.place.folder.path();
            tracing::error!(
                path = %folder.display(),
                end,
                recovery_point,
                "data loss: the log ends before its recovery point, so records that were synced to \
                 disk are missing"
            );
        }
        Ok(end)
    }

    /// Whether compaction may have left this between two segments. Our own begin behind no gap but one that is
    /// too wide for a segment: any other means that the first of them lost its end.
    fn is_gap(&self, between: Range<Offset>) -> bool {
        let is_too_wide = relative(between.end, between.start).is_none();
        !between.is_empty() && (self.may_have_gaps || is_too_wide)
    }

    fn file_len(&self, segment: &Segment) -> Result<u64> {
        segment
            .log
            .get()?
            .len()
            .at("reading the size of", &segment.log.path())
    }

    /// A segment below the recovery point: only its indexes may need help.
    fn trust(&mut self, segment: &Segment, end: Offset) -> Result<()> {
        let is_sound = |checked| match checked {
            Ok(()) => Ok(true),
            Err(LogError::Corrupt { .. }) => Ok(false),
            Err(error) => Err(error),
        };
        if !self.has_indexes(segment) || !is_sound(segment.check_indexes(end))? {
            return self.rebuild(segment);
        }
        if !is_sound(self.check_txn_index(segment, end))? {
            self.remake_txns(segment);
        }
        Ok(())
    }

    /// Makes the indexes of a segment anew. Its batches are durable, so a bad one among them is not a
    /// torn tail but damage, and nothing is cut.
    fn rebuild(&mut self, segment: &Segment) -> Result<()> {
        let (file, path) = (segment.log.get()?, segment.log.path());
        let all = segment.base_offset..=segment.base_offset.saturating_add(i64::from(i32::MAX));
        let found = scan(&*file, &path, 0, all, |_, _, _| Ok(()))?;
        if let Some(detail) = found.fault {
            let detail = format!("at byte {}: {detail}", found.valid_bytes);
            return Err(LogError::Corrupt { path, detail });
        }
        tracing::info!(path = %path.display(), "rebuilding the indexes of a segment");
        let mut has_txns = self.has_txn_index(segment);
        segment.recover(self.interval, |header, _| {
            has_txns |= header.is_control();
            Ok(())
        })?;
        if has_txns {
            self.remake_txns(segment);
        }
        segment.seal(true)
    }

    /// Replaces everything by an empty segment.
    fn start_at(&mut self, offset: Offset) -> Result<()> {
        let folder = self.place.folder.path();
        tracing::error!(
            path = %folder.display(),
            offset,
            "the log ends before its start offset; restarting it empty at that offset"
        );
        for lost in self.segments.drain(..) {
            lost.remove()?;
        }
        self.segments.push(Segment::create(self.place, offset)?);
        self.place.disk.sync_dir(&folder).at("syncing", &folder)
    }
}

fn open_segments(place: &Place, names: &BTreeSet<String>) -> Result<Vec<Arc<Segment>>> {
    let mut segments = Vec::new();
    for name in names {
        if let Some(base_offset) = parse_offset(name, LOG) {
            let segment = Segment::open(place, base_offset, 0);
            let len = segment
                .log
                .get()?
                .len()
                .at("reading the size of", &segment.log.path())?;
            segment.set_size(len);
            segments.push(segment);
        } else if let Some(offset) = offset_of(&format!("{name}{SWAP}"), SWAP)
            && !names.contains(&file_name(offset, LOG))
        {
            remove_if_there(&place.disk, &place.folder.join(name))?;
        }
    }
    Ok(segments)
}
