//! Checks a log's segments and finds its end.
//!
//! Only a torn write after the synced end is discarded. Corrupt or missing batches before intact ones are reported as
//! damage, and all files stay. Whatever else leaves the log is quarantined.

use odeon_model::Offset;

use super::Loading;
use super::rewriting::TailRewriter;
use crate::error::{At, Result, UnlessCorrupt};
use crate::file_io::quarantine;
use crate::format::names::{INDEX, SNAPSHOT, TIME_INDEX, TXN_INDEX, file_name};
use crate::format::salvage::{Intact, Tail};
use crate::partition::segment::{Segment, layout_checksum};

impl Loading<'_> {
    /// Returns the log end after a clean shutdown, or `None` if the active segment contradicts one.
    pub(super) fn clean_end(&mut self) -> Result<Option<Offset>> {
        let Some(active) = self.segments.last().cloned() else {
            return Ok(Some(0));
        };
        let end = match self.needs_scan(&active, Offset::MAX) {
            true => None,
            false => active.read_next_offset().unless_corrupt()?,
        };
        if let Some(end) = end
            && self.known.recovery_point.is_none_or(|point| point == end)
            && active.check_indexes(end).unless_corrupt()?.is_some()
        {
            self.check_txn_index(&active, end)?;
            return Ok(Some(end));
        }
        tracing::warn!(
            path = %active.log.path().display(),
            "log is inconsistent despite a clean shutdown; recovering it"
        );
        Ok(None)
    }

    /// Checks the closed segments up to the recovery point. Reads a whole segment only if there is a reason to.
    pub(super) fn check_synced(&mut self, clean: bool) -> Result<()> {
        let summary = self.known.summary.filter(|summary| summary.damage.is_none());
        let is_unchanged =
            summary.is_some_and(|summary| summary.segments == layout_checksum(&self.segments));
        for pair in self.segments.clone().windows(2) {
            let (segment, next) = (&pair[0], pair[1].base_offset);
            if next > self.recovery_point {
                break;
            }
            // It may have been active when the recovery point was saved. Its indexes were not synced then.
            let was_active = !clean && next == self.recovery_point;
            let is_sound = !was_active
                && !self.needs_scan(segment, next)
                && (clean || segment.check_indexes(next).unless_corrupt()?.is_some())
                && (is_unchanged || self.reaches(segment, next)?);
            if is_sound {
                self.check_txn_index(segment, next)?;
                continue;
            }
            if was_active && self.names.iter().any(|name| name.ends_with(SNAPSHOT)) {
                self.remake_txns(segment);
            }
            let found = self.scan(segment, next)?;
            let may_have_gap = self.known.summary.is_none() && self.head.is_none();
            self.join(segment, &found, next, may_have_gap)?;
            segment.seal(true)?;
        }
        Ok(())
    }

    /// Reads the segments from the one that holds the recovery point on. Returns the log end.
    pub(super) fn recover(&mut self) -> Result<Offset> {
        let segments = self.segments.clone();
        let first = segments.partition_point(|segment| segment.base_offset <= self.recovery_point);
        for (at, segment) in segments.iter().enumerate().skip(first.saturating_sub(1)) {
            let next = segments.get(at + 1);
            // An empty segment may be left from a roll that failed.
            let bound = next.filter(|next| next.size() > 0);
            let found = self.scan(segment, bound.map_or(Offset::MAX, |next| next.base_offset))?;
            self.report.scanned_segments += 1;
            let end = found.next_offset;
            let is_kafkas =
                self.known.may_have_gaps && self.known.summary.is_none() && self.is_compacted;
            if let Some(next) = next
                && self.join(segment, &found, next.base_offset, is_kafkas)?
            {
                continue;
            }
            // After a clean shutdown, the recovery point tells whether the corrupt bytes were records.
            let is_end_known = self.known.clean && self.known.recovery_point == Some(end);
            self.report.lost_synced |= found.tail == Tail::Corrupt && !is_end_known;
            self.cut_tail(segment, &found)?;
            self.remove_from(at + 1)?;
            return Ok(end);
        }
        Ok(0)
    }

    fn has(&self, segment: &Segment, suffix: &str) -> bool {
        self.names.contains(&file_name(segment.base_offset, suffix))
    }

    fn needs_scan(&self, segment: &Segment, end: Offset) -> bool {
        let damage = self.known.summary.and_then(|summary| summary.damage);
        damage.is_some_and(|damage| (segment.base_offset..end).contains(&damage))
            || !self.has(segment, INDEX)
            || !self.has(segment, TIME_INDEX)
    }

    fn reaches(&self, segment: &Segment, next: Offset) -> Result<bool> {
        let end = segment.read_next_offset().unless_corrupt()?;
        Ok(end.is_some_and(|end| end >= segment.base_offset && self.gaps.allow(end, next)))
    }

    fn check_txn_index(&mut self, segment: &Segment, end: Offset) -> Result<()> {
        let expected = self
            .known
            .summary
            .map(|summary| summary.txn_indexes.get(&segment.base_offset).copied().unwrap_or(0));
        let checksum = match self.has(segment, TXN_INDEX) {
            true => segment
                .check_txn_index(end)
                .and_then(|()| segment.txn_checksum())
                .unless_corrupt()?,
            false => Some(0),
        };
        if checksum.is_none() || (expected.is_some() && expected != checksum) {
            self.remake_txns(segment);
        }
        Ok(())
    }

    fn remake_txns(&mut self, segment: &Segment) {
        let from = self.remake_txns_from.unwrap_or(Offset::MAX);
        self.remake_txns_from = Some(from.min(segment.base_offset));
    }

    /// Reads a segment that ends at `end` or before, and rebuilds its offset and time indexes.
    fn scan(&mut self, segment: &Segment, end: Offset) -> Result<Intact> {
        let size = segment.size();
        let mut has_txns = self.has(segment, TXN_INDEX);
        let mut next = segment.base_offset;
        let mut tail = TailRewriter::new(segment, self.recovery_point);
        segment.begin_reindex();
        let found = segment.scan_intact(end, self.synced_end(), |position, header, batch| {
            let count = i64::from(header.last_offset_delta) + 1;
            self.is_compacted |=
                header.base_offset != next || i64::from(header.record_count) != count;
            next = header.next_offset();
            has_txns |= header.is_control();
            if next > self.recovery_point {
                self.new_epochs.note(header);
            }
            segment.note(position, header, self.interval)?;
            tail.visit(position, header, batch)
        })?;
        tail.flush()?;
        segment.finish_reindex(size)?;
        if has_txns {
            self.remake_txns(segment);
        }
        if let Some(hole) = found.holes.first() {
            segment.set_damaged(true);
            self.note_damage(hole.start);
        }
        Ok(found)
    }

    /// Returns whether the log continues after `segment` with the one at `next`, and notes any damage between them.
    fn join(
        &mut self,
        segment: &Segment,
        found: &Intact,
        next: Offset,
        may_have_gap: bool,
    ) -> Result<bool> {
        let end = found.next_offset;
        if self.gaps.allow(end, next) && (end == next || found.tail == Tail::None) {
            self.cut_tail(segment, found)?;
        } else if end < next && may_have_gap && found.tail == Tail::None {
            // Kafka's compaction leaves gaps, and there is no summary yet that would show this one to be new.
            self.gaps.push(end..next);
        } else if end < next && (end < self.synced_end() || found.tail == Tail::Corrupt) {
            segment.set_damaged(true);
            self.note_damage(end);
        } else {
            // A power loss can keep a later segment and lose the unsynced end of this one, and a failed roll can leave
            // an empty segment. The log ends here in both cases.
            return Ok(false);
        }
        Ok(true)
    }

    /// Removes the bytes after the last intact batch.
    fn cut_tail(&mut self, segment: &Segment, found: &Intact) -> Result<()> {
        let (path, size) = (segment.log.path(), found.end_position);
        match found.tail {
            Tail::None => return Ok(()),
            Tail::Torn => {}
            Tail::Corrupt => {
                quarantine::copy_tail(&self.place.disk, &path, size, self.known.now_ms)?
            }
        }
        tracing::warn!(
            path = %path.display(),
            end = found.next_offset,
            tail = ?found.tail,
            "truncated the log at an incomplete or corrupt batch"
        );
        self.report.cut_bytes += segment.size() - size;
        segment.inherit(size);
        segment.log.get()?.set_len(size).at("truncating", &path)
    }

    /// Takes the segments from index `first` on out of the log.
    pub(super) fn remove_from(&mut self, first: usize) -> Result<()> {
        let removed = self.segments.split_off(first);
        for segment in &removed {
            self.report.cut_bytes += segment.size();
            segment.quarantine(&self.place.disk, self.known.now_ms)?;
        }
        match removed.is_empty() {
            true => Ok(()),
            // Even if they were empty, because a clean start would trust one that came back.
            false => self.place.sync_folder(),
        }
    }
}
