//! Uses a segment without trusting its files.
//!
//! Index files have no checksums, so an entry counts only if it matches the batch that it names. Otherwise the lookup
//! starts at the first batch, and the indexes are rebuilt after the next clean shutdown.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use crc_fast::crc32_iscsi as crc32c;
use odeon_kernel::disk::SharedDisk;
use odeon_kernel::locks::lock;
use odeon_model::Offset;
use odeon_records::{BatchHeader, check_crc};

use super::Segment;
use crate::error::{LogError, Result, UnlessCorrupt};
use crate::file_io::quarantine;
use crate::format::index_entry::Entry;
use crate::format::salvage::{Intact, Salvage};
use crate::format::scan::HeaderWalk;
use crate::format::time_index::TimeEntry;
use crate::partition::reader::read_batch;

/// What is known about the state of a segment's files.
#[derive(Debug, Default)]
pub(super) struct Integrity {
    /// The number of bytes that an earlier process wrote. Reads verify them.
    pub(super) inherited_bytes: AtomicU64,
    is_damaged: AtomicBool,
    has_wrong_index: AtomicBool,
    /// The number of entries in the transaction index, and their checksum.
    pub(super) txn_checksum: Mutex<(u64, u32)>,
}

/// Returns the checksum of the offsets and sizes of all segments but the active one.
pub(crate) fn layout_checksum(segments: &[Arc<Segment>]) -> u32 {
    let fields =
        |pair: &[Arc<Segment>]| [pair[0].base_offset, pair[0].size() as i64, pair[1].base_offset];
    let bytes: Vec<u8> = segments.windows(2).flat_map(fields).flat_map(i64::to_be_bytes).collect();
    crc32c(&bytes)
}

impl Segment {
    /// Sets the size of a segment that an earlier process wrote.
    pub(crate) fn inherit(&self, size: u64) {
        self.set_size(size);
        self.integrity.inherited_bytes.store(size, Ordering::Release);
    }

    pub(crate) fn is_inherited(&self, position: u64) -> bool {
        position < self.integrity.inherited_bytes.load(Ordering::Acquire)
    }

    /// Returns whether recovery found corrupt or missing batches here. The transaction index may then be incomplete.
    pub(crate) fn is_damaged(&self) -> bool {
        self.integrity.is_damaged.load(Ordering::Acquire)
    }

    pub(crate) fn set_damaged(&self, is_damaged: bool) {
        self.integrity.is_damaged.store(is_damaged, Ordering::Release);
    }

    pub(crate) fn corrupt(&self, position: u64, detail: impl std::fmt::Display) -> LogError {
        LogError::Corrupt { path: self.log.path(), detail: format!("at byte {position}: {detail}") }
    }

    /// Returns the position and header of the first batch that contains `offset` or a later one.
    pub(crate) fn find(&self, offset: Offset) -> Result<Option<(u64, BatchHeader)>> {
        let target = offset.saturating_sub(self.base_offset);
        let entry = self.index.last_where(|entry| i64::from(entry.relative_offset) <= target)?;
        let file = self.log.get()?;
        let mut walk = self.walk(&*file, entry.map_or(0, |entry| u64::from(entry.position)));
        let mut current = None;
        if let Some(entry) = entry {
            let last_offset = self.base_offset + i64::from(entry.relative_offset);
            let matches = |(_, header): &(u64, BatchHeader)| {
                header.last_offset() == last_offset && last_offset <= offset
            };
            current = walk.next().unless_corrupt()?.flatten().filter(matches);
            if current.is_none() {
                self.note_wrong_index();
                walk = self.walk(&*file, 0);
            }
        }
        if current.is_none() {
            current = walk.next()?;
        }
        let mut previous: Option<(u64, BatchHeader)> = None;
        while let Some((position, header)) = current {
            if header.base_offset
                < previous.map_or(self.base_offset, |(_, header)| header.next_offset())
            {
                return Err(self.corrupt(position, "the batch overlaps the previous one"));
            }
            if header.last_offset() >= offset {
                break;
            }
            (previous, current) = (current, walk.next()?);
        }
        // A corrupt length or record count must not pass as a gap that compaction left.
        if let Some((position, header)) = previous
            && self.is_inherited(position)
            && current.is_none_or(|(_, header)| header.base_offset > offset)
        {
            check_crc(&read_batch(self, position, &header)?)
                .map_err(|error| self.corrupt(position, error))?;
        }
        Ok(current)
    }

    /// Returns the offset after the last batch before `position`. Reads all headers up to there.
    pub(crate) fn offset_before(&self, position: u64) -> Result<Offset> {
        let (file, mut offset) = (self.log.get()?, self.base_offset);
        let mut walk = HeaderWalk::new(&*file, self.log.path(), 0, position);
        while let Some((_, header)) = walk.next()? {
            offset = header.next_offset();
        }
        Ok(offset)
    }

    /// Returns the last entry of the time index for which `holds` is true, unless it contradicts its batch.
    pub(crate) fn time_entry(
        &self,
        holds: impl Fn(&TimeEntry) -> bool,
    ) -> Result<Option<TimeEntry>> {
        let entry = self.time_index.last_where(&holds)?;
        let Some(inherited) = entry.filter(|_| self.is_inherited(0)) else {
            return Ok(entry);
        };
        let expected =
            (self.base_offset + i64::from(inherited.relative_offset), inherited.timestamp);
        let batch = self.find(expected.0).unless_corrupt()?.flatten();
        if batch.is_some_and(|(_, header)| (header.last_offset(), header.max_timestamp) == expected)
        {
            return Ok(entry.filter(holds));
        }
        self.note_wrong_index();
        Ok(None)
    }

    pub(super) fn note_wrong_index(&self) {
        if self.is_inherited(0) && !self.integrity.has_wrong_index.swap(true, Ordering::AcqRel) {
            tracing::warn!(
                path = %self.log.path().display(),
                "an index does not match its segment; lookups are slower until a restart rebuilds it"
            );
        }
    }

    /// Makes the next start rebuild the indexes if one was found to be wrong. The log must be closed.
    pub(crate) fn remove_wrong_index(&self) -> Result<()> {
        match self.integrity.has_wrong_index.load(Ordering::Acquire) {
            true => self.index.slot().remove(),
            false => Ok(()),
        }
    }

    /// Empties the transaction index in memory, for the caller to fill again.
    pub(crate) fn begin_txn_rebuild(&self) {
        self.txn_index.begin_rebuild();
        *lock(&self.integrity.txn_checksum) = (0, 0);
    }

    /// Returns the checksum of the transaction index, or 0 if it is empty. Reads the index only if it has changed.
    pub(crate) fn txn_checksum(&self) -> Result<u32> {
        let mut known = lock(&self.integrity.txn_checksum);
        if known.0 != self.txn_index.len()? {
            let (mut count, mut crc, mut bytes) = (0, 0_u32, Vec::new());
            self.txn_index.scan(
                false,
                |_| false,
                |txn| {
                    bytes.clear();
                    bytes.extend(crc.to_be_bytes());
                    txn.encode(&mut bytes);
                    (count, crc) = (count + 1, crc32c(&bytes));
                    false
                },
            )?;
            *known = (count, crc);
        }
        Ok(known.1)
    }

    /// Reads the whole file and visits its intact batches, which end at `end` or before. See [`Salvage`].
    pub(crate) fn scan_intact(
        &self,
        end: Offset,
        synced_end: Offset,
        visit: impl FnMut(u64, &BatchHeader, &[u8]) -> Result<()>,
    ) -> Result<Intact> {
        let (file, path) = (self.log.get()?, self.log.path());
        let offsets = self.base_offset..end.min(self.base_offset.saturating_add(1 << 31));
        Salvage { file: &*file, path: &path, offsets, synced_end }.scan(visit)
    }

    /// Visits the headers of the batches from `offset` on. Skips corrupt batches that it notices, and then marks the
    /// segment as damaged.
    pub(crate) fn visit_headers(
        &self,
        mut offset: Offset,
        mut visit: impl FnMut(u64, &BatchHeader) -> Result<()>,
    ) -> Result<()> {
        let mut walk_headers = || {
            let start = self.find(offset)?.map_or(self.size(), |(position, _)| position);
            let file = self.log.get()?;
            let mut walk = self.walk(&*file, start);
            while let Some((position, header)) = walk.next()? {
                visit(position, &header)?;
                offset = header.next_offset();
            }
            Ok::<_, LogError>(())
        };
        if self.is_damaged() || walk_headers().unless_corrupt()?.is_none() {
            self.set_damaged(true);
            self.scan_intact(Offset::MAX, Offset::MAX, |position, header, _| {
                match header.last_offset() >= offset {
                    true => visit(position, header),
                    false => Ok(()),
                }
            })?;
        }
        Ok(())
    }

    /// Removes the segment, but keeps its batches in [`quarantine`].
    pub(crate) fn quarantine(&self, disk: &SharedDisk, now_ms: i64) -> Result<()> {
        if self.size() == 0 {
            return self.remove();
        }
        self.rename(&quarantine::new_name(disk, &self.log.path(), now_ms).0)?;
        self.slots().into_iter().skip(1).try_for_each(|(index, _)| index.remove())
    }
}
