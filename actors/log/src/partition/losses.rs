//! What a log knows about records that it lacks.
//!
//! A log is whole unless it has *damage* (corrupt or missing batches before its end) or a *lost tail* (it may end
//! before what it had synced). Both survive a restart. *Lost ranges* record the losses that were accepted.

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use odeon_kernel::locks::lock;
use odeon_model::Offset;

use crate::error::Result;
use crate::file_io::files::remove_if_there;
use crate::format::checkpoint::{self, CONFLICT, LOST_RANGES, LOST_RECORDS};
use crate::format::epoch_cache::EpochCache;
use crate::format::summary::{Gaps, Summary};
use crate::partition::log::Log;
use crate::partition::peer_losses::PeerLoss;
use crate::partition::segment::{Place, layout_checksum};
use crate::partition::shared::Shared;

/// Beyond this number of lost ranges, the lowest ones are merged.
const RANGES_MAX: usize = 100;

/// Changed only under the log's `core` lock. No I/O is done under the locks in here.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    /// If the log has a lost tail, the end that it is known to have had.
    pub(crate) tail: Mutex<Option<Offset>>,
    pub(crate) ranges: Mutex<Vec<Range<Offset>>>,
    pub(crate) conflict: Mutex<Option<Range<Offset>>>,
    pub(crate) peers: Mutex<Vec<PeerLoss>>,
    /// Whether this process has recorded a range that was already in `ranges`.
    pub(crate) has_recurred: AtomicBool,
    pub(crate) gaps: Gaps,
    /// Whether the partition directory may have quarantined files.
    pub(crate) has_quarantine: AtomicBool,
}

impl Log {
    /// Returns the first offset that is known to be corrupt or missing, although the log ends after it. Cleared by
    /// [`LogWriter::truncate_to`](crate::LogWriter::truncate_to) and
    /// [`LogWriter::accept_loss`](crate::LogWriter::accept_loss).
    pub fn damage(&self) -> Option<Offset> {
        self.shared.damage()
    }

    /// Returns whether the log may end before records that it had synced. Cleared by [`Log::mark_repaired`] and
    /// [`LogWriter::accept_loss`](crate::LogWriter::accept_loss).
    pub fn lost_tail(&self) -> bool {
        self.shared.lost_end().is_some()
    }

    /// Returns whether the log has neither damage nor a lost tail.
    pub fn is_whole(&self) -> bool {
        self.damage().is_none() && !self.lost_tail()
    }

    /// Clears the lost tail of a log that has caught up, or that is known to lack nothing. Syncs the log. Blocks.
    ///
    /// # Errors
    /// `Io`, `Closed`, `Offline`.
    pub fn mark_repaired(&self) -> Result<()> {
        if !self.lost_tail() {
            return Ok(());
        }
        self.sync_segments(self.view().log_end())?;
        self.change_losses(|shared| shared.set_lost_end(None))
    }

    /// Returns the recorded losses that retention has not passed. An empty range is a tail of unknown length.
    pub fn lost_ranges(&self) -> Vec<Range<Offset>> {
        self.shared.lost_ranges()
    }

    /// Logs an error and durably adds `offsets` to [`Log::lost_ranges`]. Blocks.
    ///
    /// # Errors
    /// `Io`, `Closed`, `Offline`.
    pub fn record_loss(&self, offsets: Range<Offset>) -> Result<()> {
        self.change_losses(|shared| shared.record_losses(&[offsets]))
    }

    /// Durably forgets [`Log::lost_ranges`]. Blocks.
    ///
    /// # Errors
    /// `Io`, `Closed`, `Offline`.
    pub fn clear_lost_ranges(&self) -> Result<()> {
        self.change_losses(|shared| shared.set_lost_ranges(Vec::new()))
    }

    /// Durably forgets the ranges that were accepted on another replica, unless a loss has recurred here. Blocks.
    ///
    /// # Errors
    /// `Io`, `Closed`, `Offline`.
    pub fn clear_accepted_ranges(&self, accepted: &[Range<Offset>]) -> Result<()> {
        self.change_losses(|shared| {
            let has_recurred = shared.losses.has_recurred.load(Ordering::Relaxed);
            let mut ranges = shared.lost_ranges();
            ranges.retain(|range| has_recurred || !accepted.contains(range));
            shared.set_lost_ranges(ranges)
        })
    }

    /// Returns the committed records that the partition's leader lacked when this log last followed it.
    pub fn conflict(&self) -> Option<Range<Offset>> {
        lock(&self.shared.losses.conflict).clone()
    }

    /// Durably sets [`Log::conflict`]. Blocks only if that changes it.
    ///
    /// # Errors
    /// `Io`, `Closed`, `Offline`.
    pub fn set_conflict(&self, offsets: Option<Range<Offset>>) -> Result<()> {
        if self.conflict() == offsets {
            return Ok(());
        }
        self.change_losses(|shared| {
            let place = shared.place();
            let path = place.folder.join(CONFLICT);
            if let Some(range) = &offsets {
                let write =
                    || checkpoint::write_lines(&place.disk, &path, [render(range)].into_iter());
                shared.dir().with_reserve(write)?;
            } else {
                remove_if_there(&place.disk, &path)?;
                place.sync_folder()?;
            }
            *lock(&shared.losses.conflict) = offsets;
            shared.dir().new_losses().notify();
            Ok(())
        })
    }

    pub(super) fn change_losses(&self, change: impl FnOnce(&Shared) -> Result<()>) -> Result<()> {
        let _core = lock(&self.shared.core);
        self.shared.check_usable()?;
        self.shared.check_io(change(&self.shared))
    }

    /// Describes the log's files for the next start. A value that cannot be determined now makes that start rebuild the
    /// file.
    pub(crate) fn summary(&self) -> Summary {
        let shared = &self.shared;
        let segments = shared.segments();
        let has_producers = !shared.core.try_lock().is_ok_and(|core| core.producers.is_empty());
        let epochs = lock(&shared.stored_epochs).as_ref().map_or(0, EpochCache::checksum);
        let txn_indexes = segments
            .iter()
            .map(|segment| (segment.base_offset, segment.txn_checksum().unwrap_or(1)));
        Summary {
            topic_id: self.topic_id(),
            epochs,
            segments: layout_checksum(&segments),
            has_producers,
            damage: self.damage(),
            txn_indexes: txn_indexes.filter(|(_, checksum)| *checksum != 0).collect(),
            gaps: shared.losses.gaps.clone(),
        }
    }
}

impl Shared {
    pub(crate) fn damage(&self) -> Option<Offset> {
        let from = self.damaged_from.load(Ordering::Acquire);
        (from < self.view.log_end()).then_some(from)
    }

    /// Forgets the damage after its segment was removed or repaired, unless another segment is damaged too.
    pub(crate) fn reset_damage(&self) {
        let segments = self.segments();
        let next = segments.iter().find(|segment| segment.is_damaged());
        self.damaged_from
            .store(next.map_or(Offset::MAX, |next| next.base_offset), Ordering::Release);
    }

    /// Returns the end that the log is known to have had, if it has a lost tail.
    pub(crate) fn lost_end(&self) -> Option<Offset> {
        *lock(&self.losses.tail)
    }

    /// Durably sets or clears the lost tail.
    pub(crate) fn set_lost_end(&self, end: Option<Offset>) -> Result<()> {
        self.dir().checkpoints.update(LOST_RECORDS, |table| {
            let mut table = table.clone();
            table.remove(&self.partition);
            table.extend(end.map(|end| (self.partition.clone(), end)));
            table
        })?;
        *lock(&self.losses.tail) = end;
        Ok(())
    }

    fn lost_ranges(&self) -> Vec<Range<Offset>> {
        let (start, mut ranges) = (self.view.log_start(), lock(&self.losses.ranges).clone());
        ranges.retain(|range| range.start >= start || range.end > start);
        ranges
    }

    pub(crate) fn record_losses(&self, lost: &[Range<Offset>]) -> Result<()> {
        let mut ranges = self.lost_ranges();
        for range in lost {
            tracing::error!(
                partition = %self.partition,
                from = range.start,
                to = (!range.is_empty()).then_some(range.end),
                "data loss: the partition continues without the records that it may have had at these offsets"
            );
            if ranges.contains(range) {
                self.losses.has_recurred.store(true, Ordering::Relaxed);
            }
            ranges.push(range.clone());
        }
        ranges.sort_by_key(|range| (range.start, range.end));
        ranges.dedup();
        while ranges.len() > RANGES_MAX {
            let second = ranges.remove(1);
            ranges[0].end = ranges[0].end.max(second.end);
        }
        self.set_lost_ranges(ranges)
    }

    fn set_lost_ranges(&self, ranges: Vec<Range<Offset>>) -> Result<()> {
        let place = self.place();
        if ranges.is_empty() {
            remove_if_there(&place.disk, &place.folder.join(LOST_RANGES))?;
            place.sync_folder()?;
            self.losses.has_recurred.store(false, Ordering::Relaxed);
        } else {
            self.dir().with_reserve(|| save_lost_ranges(&place, &ranges))?;
        }
        *lock(&self.losses.ranges) = ranges;
        self.dir().new_losses().notify();
        Ok(())
    }
}

fn render(range: &Range<Offset>) -> String {
    format!("{}..{}", range.start, range.end)
}

/// Durably writes the lost ranges to a partition directory, if there are any.
pub(crate) fn save_lost_ranges(place: &Place, ranges: &[Range<Offset>]) -> Result<()> {
    if ranges.is_empty() {
        return Ok(());
    }
    let lines = ranges.iter().map(render);
    checkpoint::write_lines(&place.disk, &place.folder.join(LOST_RANGES), lines)?;
    place.sync_made()
}
