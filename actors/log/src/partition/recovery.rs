//! Loads a log from its partition directory.
//!
//! After a clean shutdown, only the end of the active segment is read. Otherwise everything from the segment that
//! holds the recovery point on is verified and [written again](rewriting). Earlier segments are compared with the
//! log's summary, and their batches are verified when they are read.
//!
//! No corrupt or missing file makes loading fail. Derived files are rebuilt, and a log that lacks synced records
//! reports damage or a lost tail.

use std::collections::BTreeSet;
use std::sync::Arc;

use odeon_model::Offset;

use crate::config::LogConfig;
use crate::error::{At, Result, UnlessCorrupt};
use crate::file_io::files::remove_if_there;
use crate::file_io::quarantine::DAMAGED;
use crate::format::checkpoint::{self, CONFLICT, LOST_RANGES, PEER_LOSSES};
use crate::format::epoch_cache::EpochCache;
use crate::format::head::{LOG_HEAD, LogHead};
use crate::format::meta::MetaProperties;
use crate::format::names::{LOG, SNAPSHOT, SWAP, file_name, parse_offset};
use crate::format::producer_state::ProducerStates;
use crate::format::summary::{Gaps, Summary, parse_range};
use crate::partition::last_stable_offset::Undecided;
use crate::partition::losses::Losses;
use crate::partition::peer_losses::PeerLoss;
use crate::partition::segment::{Place, Segment};
use crate::partition::shared::Unsynced;

mod epochs;
mod head;
mod leftovers;
mod producers;
mod remake;
mod replay;
mod rewriting;
mod segments;

use epochs::{EpochRuns, load_epochs};
pub(crate) use head::restore_snapshot;
use leftovers::{offset_of, resolve_leftovers};
pub(crate) use producers::{Rebuilt, producers_at, rebuild_producers};
pub(crate) use remake::remake;
pub(crate) use replay::replay;

/// What the log directory's checkpoints and journal say about a log.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Known<'a> {
    /// Whether the directory was closed cleanly.
    pub(crate) clean: bool,
    pub(crate) recovery_point: Option<Offset>,
    pub(crate) log_start: Option<Offset>,
    pub(crate) high_watermark: Option<Offset>,
    /// With at least this number of unsynced bytes, the log's next writer syncs them. With `None`, loading always does.
    pub(crate) sync_later_bytes: Option<u64>,
    /// Segments after the recovery point may have gaps between them, as Kafka's compaction leaves.
    pub(crate) may_have_gaps: bool,
    /// The end of its last journal entry.
    pub(crate) journaled_end: Option<Offset>,
    pub(crate) summary: Option<&'a Summary>,
    /// The wall-clock time, for the names of quarantined files.
    pub(crate) now_ms: i64,
}

/// What recovery had to do to a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RecoveryReport {
    /// The number of segments that were scanned, from the recovery point on.
    pub scanned_segments: usize,
    /// The number of bytes that were truncated or removed.
    pub cut_bytes: u64,
    /// Records that had been synced are, or may be, missing at the end.
    pub lost_synced: bool,
}

/// The state of a log after loading.
#[derive(Debug, Default)]
pub(crate) struct Recovered {
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) log_start: Offset,
    pub(crate) log_end: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) epochs: EpochCache,
    /// The epochs in the checkpoint file.
    pub(crate) stored_epochs: EpochCache,
    pub(crate) producers: ProducerStates,
    pub(crate) last_snapshot: Option<Offset>,
    pub(crate) undecided: Undecided,
    pub(crate) report: RecoveryReport,
    /// Whether the partition directory may not be durable yet, because the log was never synced.
    pub(crate) made: bool,
    /// The log is known to be on disk up to this offset.
    pub(crate) flushed: Offset,
    /// The files that the next sync must cover.
    pub(crate) unsynced: Unsynced,
    pub(crate) damage: Option<Offset>,
    pub(crate) losses: Losses,
    pub(crate) head: Option<LogHead>,
}

pub(crate) fn load(place: &Place, config: &LogConfig, known: Known<'_>) -> Result<Recovered> {
    let mut names = resolve_leftovers(place)?;
    let head = head::load_head(place, &mut names)?;
    let stored_epochs = load_epochs(place)?;
    let local_start = head.as_ref().map(|head| head.local_start);
    // The records before the local start are in the remote store, even if the checkpoint is older than the head.
    let recovery_point = known.recovery_point.max(local_start).unwrap_or(0);
    let mut loaded = Loading {
        place,
        interval: config.index_interval_bytes,
        names: &names,
        known,
        head,
        recovery_point,
        segments: open_segments(place, &names)?,
        new_epochs: EpochRuns::default(),
        gaps: known.summary.map(|summary| summary.gaps.clone()).unwrap_or_default(),
        damage: None,
        report: RecoveryReport::default(),
        remake_txns_from: None,
        is_compacted: false,
    };
    let clean_end = known.clean.then(|| loaded.clean_end()).transpose()?.flatten();
    let clean = clean_end.is_some();
    loaded.recovery_point = recovery_point.max(clean_end.unwrap_or(0));
    loaded.check_synced(clean)?;
    let mut log_end = clean_end.map_or_else(|| loaded.recover(), Ok)?;
    let (log_start, trusted) = loaded.find_start(&stored_epochs, clean)?;
    if log_start > log_end {
        log_end = log_start;
        loaded.start_at(log_start)?;
    }
    loaded.report.lost_synced |= log_end < loaded.synced_end();
    let epochs = loaded.epochs(&stored_epochs, log_start..log_end)?;
    // After a kill, the batches that were just read may be only in the page cache. They count as flushed only after a
    // sync, and so does a truncation.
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
    // Replay creates no files, so the log may use the journal only after its segments' names have been synced.
    unsynced.inherited_names = !clean;
    let remake_from = loaded.remake_txns_from;
    let has_producers = names.iter().any(|name| name.ends_with(SNAPSHOT))
        || known.summary.is_some_and(|summary| summary.has_producers);
    let rebuilt = match clean && !has_producers && remake_from.is_none() {
        true => Rebuilt::default(),
        false => {
            rebuild_producers(place, &loaded.segments, log_start..log_end, trusted, remake_from)?
        }
    };
    let damaged = loaded.segments.iter().find(|segment| segment.is_damaged());
    let damage = loaded.damage.or(damaged.map(|segment| segment.base_offset));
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
        damage: damage.filter(|damage| *damage < log_end),
        losses: loaded.losses(log_end)?,
        epochs,
        stored_epochs,
        producers: rebuilt.producers,
        last_snapshot: rebuilt.last_snapshot,
        undecided: rebuilt.undecided,
        report: loaded.report,
        segments: loaded.segments,
        head: loaded.head,
    })
}

struct Loading<'a> {
    place: &'a Place,
    interval: u32,
    names: &'a BTreeSet<String>,
    known: Known<'a>,
    head: Option<LogHead>,
    /// The segments are synced up to here.
    recovery_point: Offset,
    segments: Vec<Arc<Segment>>,
    /// The epochs of the batches after the recovery point.
    new_epochs: EpochRuns,
    gaps: Gaps,
    damage: Option<Offset>,
    report: RecoveryReport,
    /// The transaction indexes from this segment on must be rebuilt.
    remake_txns_from: Option<Offset>,
    /// Whether a batch that was read shows signs of compaction.
    is_compacted: bool,
}

impl Loading<'_> {
    /// Returns the offset that the log is known to have reached durably.
    fn synced_end(&self) -> Offset {
        self.recovery_point.max(self.known.journaled_end.unwrap_or(0))
    }

    fn note_damage(&mut self, offset: Offset) {
        self.damage = Some(self.damage.map_or(offset, |earlier| earlier.min(offset)));
    }

    /// Returns the log start, and the offset up to which producer snapshots are valid. Notes missing first segments.
    fn find_start(&mut self, stored: &EpochCache, clean: bool) -> Result<(Offset, Offset)> {
        // Retention saves the epochs before it removes a segment. The checkpoint of the start may lag after a crash.
        let first_epoch = stored.entries().first().map(|epoch| epoch.start_offset);
        let saved = self.known.log_start;
        let is_verified =
            self.known.summary.is_some_and(|summary| summary.epochs == stored.checksum());
        if let Some(head) = &self.head {
            let has_epochs =
                head.epochs.first().is_some_and(|first| first.start_offset <= head.log_start);
            let start = saved.max(first_epoch.filter(|_| is_verified && has_epochs));
            return Ok((start.unwrap_or(0).max(head.log_start), Offset::MAX));
        }
        let head = first_epoch.max(saved).unwrap_or(0);
        let first = self
            .segments
            .first()
            .map_or(head.min(self.synced_end()), |segment| segment.base_offset);
        let is_head_known = first_epoch.is_some() || (clean && saved.is_some());
        // A tiered log may have lost its head file too. A wrong start would then delete its records in the store.
        let folder = self.place.folder.path();
        let may_be_tiered =
            || MetaProperties::is_tiered(&self.place.disk, folder.parent().unwrap_or(&folder));
        if head < first.min(self.synced_end())
            && !self.gaps.allow(head, first)
            && (is_head_known || may_be_tiered()?)
        {
            self.note_damage(head);
            return Ok((head, Offset::MAX));
        }
        // If the checkpoint is lost or outdated, the epochs keep deleted records from returning.
        let mut start = saved.unwrap_or(0).max(first);
        if is_verified
            && start < head
            && let Some(segment) = self.segments.first()
            && let Some((_, batch)) = segment.find(first).unless_corrupt()?.flatten()
            && batch.base_offset < head
            && batch.partition_leader_epoch >= 0
        {
            start = head;
        }
        // First segments that were never durable are gone. A snapshot that covers them would make their producers'
        // retries look like duplicates.
        let durable = head.max(self.recovery_point);
        let is_trusted = clean || first <= durable;
        Ok((start, if is_trusted { Offset::MAX } else { durable }))
    }

    fn losses(&self, log_end: Offset) -> Result<Losses> {
        let read = |name: &str| -> Result<Vec<_>> {
            if !self.names.contains(name) {
                return Ok(Vec::new());
            }
            let path = self.place.folder.join(name);
            let read = checkpoint::read_lines(&self.place.disk, &path, parse_range);
            let mut ranges: Vec<_> = read.unless_corrupt()?.unwrap_or_default();
            if ranges.is_empty() {
                // The file is unreadable, but it exists only after a loss.
                ranges.push(log_end..log_end);
            }
            Ok(ranges)
        };
        let mut ranges = read(LOST_RANGES)?;
        let mut peers: Vec<PeerLoss> = Vec::new();
        if self.names.contains(PEER_LOSSES) {
            let path = self.place.folder.join(PEER_LOSSES);
            let stored = checkpoint::read_lines(&self.place.disk, &path, PeerLoss::parse);
            peers = stored.unless_corrupt()?.unwrap_or_default();
            if peers.is_empty() {
                ranges.push(log_end..log_end);
            }
        }
        let has_quarantine =
            self.report.cut_bytes > 0 || self.names.iter().any(|name| name.ends_with(DAMAGED));
        Ok(Losses {
            tail: self.report.lost_synced.then(|| self.synced_end().max(log_end)).into(),
            ranges: ranges.into(),
            peers: peers.into(),
            has_recurred: false.into(),
            conflict: read(CONFLICT)?.pop().into(),
            gaps: self.gaps.clone(),
            has_quarantine: has_quarantine.into(),
        })
    }

    /// Replaces all segments with an empty one at `offset`.
    fn start_at(&mut self, offset: Offset) -> Result<()> {
        let folder = self.place.folder.path();
        tracing::error!(
            path = %folder.display(),
            offset,
            "the log ends before its start offset; restarting it empty at that offset"
        );
        if self.head.take().is_some() {
            remove_if_there(&self.place.disk, &folder.join(LOG_HEAD))?;
        }
        self.remove_from(0)?;
        self.damage = None;
        self.segments.push(Segment::create(self.place, offset)?);
        self.place.disk.sync_dir(&folder).at("syncing", &folder)
    }
}

fn open_segments(place: &Place, names: &BTreeSet<String>) -> Result<Vec<Arc<Segment>>> {
    let mut segments = Vec::new();
    for name in names {
        if let Some(base_offset) = parse_offset(name, LOG) {
            let segment = Segment::open(place, base_offset, 0);
            let len = segment.log.get()?.len().at("reading the size of", &segment.log.path())?;
            segment.inherit(len);
            segments.push(segment);
        } else if let Some(offset) = offset_of(&format!("{name}{SWAP}"), SWAP)
            && !names.contains(&file_name(offset, LOG))
        {
            // An index without a segment, left by an interrupted creation or removal.
            remove_if_there(&place.disk, &place.folder.join(name))?;
        }
    }
    Ok(segments)
}

// Syncs the recovered data, either before the log is served or concurrently.

impl Loading<'_> {
    /// Whether the log should be served before its sync, which would take seconds. A truncated log is always synced
    /// first, or a power loss could bring the removed bytes back after new records.
    fn may_sync_later(&self, from_bytes: Option<u64>) -> bool {
        let bytes: u64 = self.scanned().map(|segment| segment.size()).sum();
        self.report.cut_bytes == 0 && from_bytes.is_some_and(|from| bytes >= from)
    }

    /// The segments that were read as a whole, newest first.
    fn scanned(&self) -> impl Iterator<Item = &Arc<Segment>> {
        let scanned = self.report.scanned_segments.max(1);
        self.segments.iter().rev().take(scanned)
    }

    /// Returns the files that the next writer must sync.
    fn sync_later(&self) -> Result<Unsynced> {
        let closed = self.scanned().skip(1).cloned();
        let unsynced = Unsynced {
            segments: self.scanned().cloned().collect(),
            sealed: closed.collect(),
            folder: true,
            ..Unsynced::default()
        };
        unsynced.sealed.iter().try_for_each(|one| one.seal(false))?;
        Ok(unsynced)
    }

    /// Makes the recovered data durable. `with_folder` includes the partition directory's own name, for a log that was
    /// never synced.
    fn sync(&self, with_folder: bool) -> Result<()> {
        for (at, segment) in self.scanned().enumerate() {
            if at == 0 {
                segment.log.get()?.sync_data().at("syncing", &segment.log.path())?;
            } else {
                segment.seal(true)?;
            }
        }
        let (disk, folder) = (&self.place.disk, self.place.folder.path());
        disk.sync_dir(&folder).at("syncing", &folder)?;
        match with_folder {
            true => self.place.sync_made(),
            false => Ok(()),
        }
    }
}
