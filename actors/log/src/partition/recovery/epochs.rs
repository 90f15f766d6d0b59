//! Loads the leader epochs of a log: from their checkpoint up to the recovery point, and from the batches after it.
//!
//! The file is trusted if it matches the log's summary, or else the batches on both sides of each epoch's start.

use std::ops::Range;

use odeon_model::{LeaderEpoch, Offset};
use odeon_records::BatchHeader;

use super::Loading;
use crate::error::{Result, UnlessCorrupt};
use crate::format::checkpoint::{self, LEADER_EPOCHS};
use crate::format::epoch_cache::EpochCache;
use crate::partition::segment::Place;

/// The epochs that consecutive batches have.
#[derive(Debug, Default)]
pub(super) struct EpochRuns(Vec<Run>);

#[derive(Debug)]
struct Run {
    epoch: LeaderEpoch,
    start_offset: Offset,
    is_one_batch: bool,
}

impl EpochRuns {
    pub(super) fn note(&mut self, header: &BatchHeader) {
        let epoch = header.partition_leader_epoch;
        match self.0.last_mut() {
            _ if epoch == -1 => {}
            Some(last) if last.epoch == epoch => last.is_one_batch = false,
            _ => self.0.push(Run { epoch, start_offset: header.base_offset, is_one_batch: true }),
        }
    }

    /// Appends the runs to `epochs`. Returns the offset of the first batch whose epoch is out of order, which its CRC
    /// does not show.
    pub(super) fn apply(&self, epochs: &mut EpochCache) -> Option<Offset> {
        let mut damage = None;
        for (at, run) in self.0.iter().enumerate() {
            let latest = epochs.latest().map_or(0, |latest| latest.epoch);
            let falls_back = |next: &Run| (latest..run.epoch).contains(&next.epoch);
            if run.epoch < latest
                || (run.is_one_batch && self.0.get(at + 1).is_some_and(falls_back))
            {
                damage.get_or_insert(run.start_offset);
            } else {
                epochs.assign(run.epoch, run.start_offset);
            }
        }
        damage
    }
}

impl Loading<'_> {
    /// Returns the epochs of the offsets in `log`, given those in the file.
    pub(super) fn epochs(&mut self, stored: &EpochCache, log: Range<Offset>) -> Result<EpochCache> {
        let synced = log.start..self.recovery_point.min(log.end);
        let head = self.head.as_ref();
        let mut epochs =
            head.map_or_else(|| stored.clone(), |head| head.epochs_with(stored.entries()));
        epochs.truncate_end(synced.end);
        let mut runs = EpochRuns::default();
        let is_unchanged =
            self.known.summary.is_some_and(|summary| summary.epochs == stored.checksum());
        if !is_unchanged && !self.match_batches(&epochs, &synced)? {
            tracing::warn!(
                path = %self.place.folder.join(LEADER_EPOCHS).display(),
                "leader epoch checkpoint is missing or does not match the log; rebuilding it"
            );
            epochs = head.map(|head| head.epochs_with(&[])).unwrap_or_default();
            for segment in &self.segments {
                segment.visit_headers(0, |_, header| {
                    runs.note(header);
                    Ok(())
                })?;
            }
            if let Some(first) = runs.0.first_mut()
                && head.is_none()
                && self.segments[0].base_offset > log.start
            {
                // The next start must still see that the first segments are missing.
                first.start_offset = log.start;
            }
        } else {
            runs = std::mem::take(&mut self.new_epochs);
        }
        if let Some(offset) = runs.apply(&mut epochs) {
            self.note_damage(offset);
        }
        // A scan does not show a wrong epoch before the recovery point, which an earlier read may have found.
        if let Some(damage) = self.known.summary.and_then(|summary| summary.damage)
            && log.contains(&damage)
            && !self.match_batches(&epochs, &(damage..damage + 1))?
        {
            self.note_damage(damage);
        }
        epochs.truncate_end(log.end);
        epochs.truncate_start(log.start);
        Ok(epochs)
    }

    fn match_batches(&self, epochs: &EpochCache, synced: &Range<Offset>) -> Result<bool> {
        let starts = epochs.entries().iter().map(|entry| entry.start_offset);
        let probes = starts.chain([synced.start, synced.end]).flat_map(|start| [start - 1, start]);
        for offset in probes.filter(|offset| synced.contains(offset)) {
            let after = self.segments.partition_point(|segment| segment.base_offset <= offset);
            if let Some(segment) = self.segments[..after].last()
                && let Some((_, header)) = segment.find(offset).unless_corrupt()?.flatten()
                && header.base_offset < synced.end
                && ![-1, epochs.epoch_at(offset.max(header.base_offset)).unwrap_or(-1)]
                    .contains(&header.partition_leader_epoch)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Reads the checkpoint. A missing or malformed one has no epochs.
pub(super) fn load_epochs(place: &Place) -> Result<EpochCache> {
    let text = checkpoint::read_text(&place.disk, &place.folder.join(LEADER_EPOCHS));
    let text = text.unless_corrupt()?.flatten();
    Ok(text.and_then(|text| EpochCache::parse(&text).ok()).unwrap_or_default())
}
