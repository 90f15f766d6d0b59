//! Makes a log whole without a peer, by giving up the records that it lacks.
//!
//! A damaged segment is replaced by a copy of its intact batches, with the renames that compaction uses. An empty
//! batch marks the end of a segment or log whose last records are lost, so readers pass the gap and no offset is
//! reused. Each loss is recorded before its evidence is removed.

use std::collections::HashMap;
use std::io::IoSlice;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use odeon_kernel::locks::read;
use odeon_model::{LeaderEpoch, Offset};
use odeon_records::{
    BatchBuilder, BatchHeader, ControlRecord, HEADER_BYTES, PreparedBatch, RecordsError,
    control_batch,
};

use crate::error::{At, LogError, Result};
use crate::format::names::SWAP;
use crate::format::txn_index::AbortedTxn;
use crate::partition::segment::Segment;
use crate::partition::shared::Core;
use crate::partition::writer::{LogWriter, Origin};

impl LogWriter {
    /// Makes the log whole, and adds what it lacks to [`Log::lost_ranges`](crate::Log::lost_ranges). All intact
    /// batches are served afterwards. The log end moves forward if later offsets are known to have been used. Drops
    /// staged batches. Blocks.
    ///
    /// # Errors
    /// `Fenced`, `Closed`, `Offline`; `Io`, also if there is no space for the copy of a segment.
    pub fn accept_loss(&mut self) -> Result<()> {
        if let Some(damage) = self.shared.damage() {
            let mut core = self.core()?;
            self.shared.check_io(self.remove_damage(&mut core, damage))?;
        }
        let Some(lost_end) = self.shared.lost_end() else {
            return Ok(());
        };
        self.discard_staged()?;
        let (log, end) = (self.log(), self.shared.view.log_end());
        log.record_loss(end..lost_end.max(end))?;
        if lost_end > end {
            self.begin_epoch()?;
            let mark = self.prepare(end_mark(lost_end, self.lease.leader_epoch))?;
            self.stage(mark, Origin::Replica)?;
            self.write()?;
        }
        log.mark_repaired()
    }

    pub(super) fn prepare(
        &self,
        batch: Result<PreparedBatch, RecordsError>,
    ) -> Result<PreparedBatch> {
        batch.map_err(|error| LogError::Corrupt {
            path: self.log().folder(),
            detail: error.to_string(),
        })
    }

    fn remove_damage(&self, core: &mut Core, damage: Offset) -> Result<()> {
        let shared = &*self.shared;
        let (start, log_end) = (shared.view.local_start(), shared.view.log_end());
        shared.unstage(core);
        shared.leave_journal(core)?;
        if shared.segments().first().is_some_and(|first| first.base_offset > start) {
            let head = Segment::create(&shared.place(), start)?;
            head.set_damaged(true);
            shared.change_segments(|segments| segments.insert(0, head));
        }
        let segments = shared.segments();
        let mut first_changed = None;
        for (at, old) in segments.iter().enumerate() {
            let end = segments.get(at + 1).map_or(log_end, |next| next.base_offset);
            let holds_damage = (old.base_offset..end).contains(&damage)
                || shared.losses.gaps.allow(damage, old.base_offset);
            if !holds_damage && !old.is_damaged() {
                continue;
            }
            first_changed.get_or_insert(old.base_offset);
            let (new, _) = Segment::create_in(&shared.place(), old.base_offset, ".tmp", None)?;
            let copied =
                self.copy_intact(old, &new, end).and_then(|lost| shared.record_losses(&lost));
            copied.or_else(|error| new.remove().and(Err(error)))?;
            shared.bump_generation();
            let replaced = self.replace(old, new, at);
            shared.bump_generation();
            replaced.inspect_err(|error| {
                shared.dir().fail(&format!("cannot replace a damaged segment: {error}"))
            })?;
        }
        // The sync in flight and the unsynced work stay, because acknowledgements may be waiting for them.
        core.reserve.release_active();
        self.sync_now(core.all_unsynced())?;
        shared.bump_generation();
        let rebuilt = self.rebuild_state(core, first_changed);
        shared.bump_generation();
        let lost_to = self.log().lost_ranges().last().map(|range| range.end);
        if let Some(first_offset) =
            core.producers.open_offsets().min().filter(|first| Some(*first) < lost_to)
        {
            tracing::error!(
                partition = %shared.partition,
                first_offset,
                "an open transaction may have lost its marker; if the last stable offset stays at this offset, \
                 end it with `kafka-transactions.sh abort`"
            );
        }
        rebuilt.map(|()| shared.reset_damage())
    }

    /// Copies the intact batches of a segment that should reach `end`. Returns the offsets that are lost.
    fn copy_intact(&self, old: &Segment, new: &Segment, end: Offset) -> Result<Vec<Range<Offset>>> {
        let shared = &*self.shared;
        let (file, path) = (new.log.get()?, new.log.path());
        let append = |header: &BatchHeader, body: &[u8]| -> Result<()> {
            // The CRC does not cover the leader epoch, so a wrong one can be corrected.
            let epoch = read(&shared.epochs).epoch_at(header.last_offset());
            let header = BatchHeader { partition_leader_epoch: epoch.unwrap_or(-1), ..*header };
            let (position, head) = (new.size(), header.to_bytes());
            file.write_all_at(&[IoSlice::new(&head), IoSlice::new(body)], position)
                .at("writing", &path)?;
            new.note(position, &header, shared.config().index_interval_bytes)?;
            new.set_size(position + header.size_bytes() as u64);
            Ok(())
        };
        let mut aborted = Vec::new();
        old.txn_index.scan(
            false,
            |_| false,
            |txn| {
                aborted.push(*txn);
                false
            },
        )?;
        // Without its marker, an aborted transaction would commit with the producer's next one.
        let restore_markers =
            |mut gap: Range<Offset>, epochs: &HashMap<i64, i16>| -> Result<Offset> {
                let first = aborted.partition_point(|txn| txn.last_offset < gap.start);
                for txn in &aborted[first..] {
                    if !gap.contains(&txn.last_offset) {
                        break;
                    }
                    let marker = self.prepare(abort_marker(
                        txn,
                        epochs.get(&txn.producer_id).copied().unwrap_or(0),
                    ))?;
                    append(marker.header(), marker.body())?;
                    gap.start = txn.last_offset + 1;
                }
                Ok(gap.start)
            };
        let (mut next, mut producer_epochs) = (old.base_offset, HashMap::new());
        let found = old.scan_intact(end, Offset::MAX, |_, header, batch| {
            restore_markers(next..header.base_offset, &producer_epochs)?;
            next = header.next_offset();
            if header.is_transactional() {
                producer_epochs.insert(header.producer_id, header.producer_epoch);
            }
            append(header, &batch[HEADER_BYTES..])
        })?;
        let mut lost = found.holes;
        if !shared.losses.gaps.allow(next, end) {
            lost.push(next..end);
            if restore_markers(next..end, &producer_epochs)? < end {
                let mark =
                    self.prepare(end_mark(end.min(old.base_offset.saturating_add(1 << 31)), -1))?;
                append(mark.header(), mark.body())?;
            }
        }
        lost.retain(|range| !range.is_empty());
        aborted.iter().try_for_each(|txn| new.txn_index.push(*txn))?;
        new.seal(true)?;
        Ok(lost)
    }

    fn replace(&self, old: &Segment, new: Arc<Segment>, at: usize) -> Result<()> {
        let (shared, place) = (&*self.shared, self.shared.place());
        new.rename(SWAP)?;
        place.sync_folder()?;
        old.quarantine(&place.disk, shared.clock.now_ms())?;
        shared.losses.has_quarantine.store(true, Ordering::Release);
        place.sync_folder()?;
        new.rename("")?;
        shared.change_segments(|segments| segments[at] = new);
        place.sync_folder()
    }
}

/// Builds a batch without records that ends at `end`.
pub(super) fn end_mark(end: Offset, epoch: LeaderEpoch) -> Result<PreparedBatch, RecordsError> {
    let builder = BatchBuilder::new().base_offset(end - 1).leader_epoch(epoch);
    PreparedBatch::from_trusted(builder.last_offset_delta(0).build()?.into())
}

fn abort_marker(txn: &AbortedTxn, producer_epoch: i16) -> Result<PreparedBatch, RecordsError> {
    let abort = ControlRecord::Abort { coordinator_epoch: -1 };
    let mut marker = control_batch(abort, txn.producer_id, producer_epoch, -1)?;
    marker.set_base_offset(txn.last_offset);
    Ok(marker)
}
