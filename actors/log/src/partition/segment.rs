//! A segment: a file of batches with its offset, time and transaction indexes.
//!
//! Readers see only the bytes below the published size. The indexes are derived from the batches, and their last
//! entries may be only in memory until the segment is sealed.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use odeon_kernel::disk::{DiskFile, OpenMode, SharedDisk};
use odeon_kernel::locks::lock;
use odeon_model::Offset;
use odeon_records::BatchHeader;

use crate::error::{At, Result, UnlessCorrupt};
use crate::file_io::files::{FileCache, FileSlot, Folder, empty, keep_modified, overwrite};
use crate::file_io::index::IndexFile;
use crate::format::checkpoint::PARTITION_METADATA;
use crate::format::index_entry::OffsetEntry;
use crate::format::names::{DELETED, INDEX, LOG, SNAPSHOT, TIME_INDEX, TXN_INDEX, file_name};
use crate::format::scan::HeaderWalk;
use crate::format::time_index::TimeEntry;
use crate::format::txn_index::AbortedTxn;
use crate::partition::preallocation::{Claim, Spare};

mod age;
mod integrity;

pub(crate) use integrity::layout_checksum;

/// Where a log's files are and how they are opened.
#[derive(Debug, Clone)]
pub(crate) struct Place {
    pub(crate) disk: SharedDisk,
    pub(crate) cache: Arc<FileCache>,
    pub(crate) folder: Arc<Folder>,
}

impl Place {
    pub(crate) fn slot(&self, name: String) -> Arc<FileSlot> {
        FileSlot::new(&self.folder, name, &self.disk, &self.cache)
    }

    /// Writes a snapshot of the producers' state as of `offset`, unsynced.
    pub(crate) fn save_snapshot(&self, offset: Offset, bytes: &[u8]) -> Result<Arc<dyn DiskFile>> {
        let path = self.folder.join(&file_name(offset, SNAPSHOT));
        let file = self.disk.open(&path, OpenMode::Create).at("creating", &path)?;
        overwrite(&*file, &path, bytes)?;
        Ok(file)
    }

    /// Makes the names in the partition directory durable.
    pub(crate) fn sync_folder(&self) -> Result<()> {
        let folder = self.folder.path();
        self.disk.sync_dir(&folder).at("syncing", &folder)
    }

    /// Makes a new partition directory's name durable, and its `partition.metadata` if it has one.
    pub(crate) fn sync_made(&self) -> Result<()> {
        let folder = self.folder.path();
        let path = folder.join(PARTITION_METADATA);
        match self.disk.open(&path, OpenMode::ReadWrite) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            opened => {
                let file = opened.at("opening", &path)?;
                file.sync_data().at("syncing", &path)?;
            }
        }
        match folder.parent() {
            Some(parent) => self.disk.sync_dir(parent).at("syncing", parent),
            None => Ok(()),
        }
    }
}

/// The largest timestamp of a segment and the last offset of the batch that has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MaxTimestamp {
    pub(crate) timestamp: i64,
    pub(crate) offset: Offset,
}

#[derive(Debug, Clone, Copy)]
struct Times {
    max: MaxTimestamp,
    last_entry: i64,
    /// The first batch's largest timestamp.
    first: Option<i64>,
    bytes_since_entry: u64,
}

/// One segment. The writer appends to the last one, concurrently with readers.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) base_offset: Offset,
    pub(crate) log: Arc<FileSlot>,
    pub(crate) index: IndexFile<OffsetEntry>,
    pub(crate) time_index: IndexFile<TimeEntry>,
    pub(crate) txn_index: IndexFile<AbortedTxn>,
    size: AtomicU64,
    times: Mutex<Option<Times>>,
    age: age::Age,
    integrity: integrity::Integrity,
    /// Whether unused blocks are reserved after its end.
    has_surplus: Mutex<bool>,
}

impl Segment {
    /// Returns the handle of an existing segment of `size` bytes. Does no I/O.
    pub(crate) fn open(place: &Place, base_offset: Offset, size: u64) -> Arc<Self> {
        Self::named(place, base_offset, size, "")
    }

    /// As [`Segment::open`], with the suffix `more` on the file names.
    fn named(place: &Place, base_offset: Offset, size: u64, more: &str) -> Arc<Self> {
        let slot = |suffix| place.slot(file_name(base_offset, suffix) + more);
        Arc::new(Self {
            base_offset,
            log: slot(LOG).with_tail(),
            index: IndexFile::new(slot(INDEX)),
            time_index: IndexFile::new(slot(TIME_INDEX)),
            txn_index: IndexFile::optional(slot(TXN_INDEX)),
            size: AtomicU64::new(size),
            times: Mutex::new(None),
            age: age::Age::default(),
            integrity: integrity::Integrity::default(),
            has_surplus: Mutex::new(false),
        })
    }

    /// The number of bytes that readers may see.
    pub(crate) fn size(&self) -> u64 {
        self.size.load(Ordering::Acquire)
    }

    pub(crate) fn set_size(&self, size: u64) {
        self.size.store(size, Ordering::Release);
    }

    /// Updates the timestamps and the indexes for the batch at `position`.
    pub(crate) fn note(&self, position: u64, header: &BatchHeader, interval: u32) -> Result<()> {
        self.age.note(position, header);
        let mut guard = lock(&self.times);
        let mut times = self.load_times(*guard)?;
        if header.max_timestamp > times.max.timestamp {
            times.max =
                MaxTimestamp { timestamp: header.max_timestamp, offset: header.last_offset() };
        }
        times.first.get_or_insert(header.max_timestamp);
        if times.bytes_since_entry > u64::from(interval) {
            let relative = relative(header.last_offset(), self.base_offset);
            if let (Some(relative_offset), Ok(position)) = (relative, u32::try_from(position)) {
                self.index.push(OffsetEntry { relative_offset, position })?;
                self.push_time(&mut times)?;
                times.bytes_since_entry = 0;
            }
        }
        times.bytes_since_entry += header.size_bytes() as u64;
        *guard = Some(times);
        Ok(())
    }

    fn push_time(&self, times: &mut Times) -> Result<()> {
        if times.max.timestamp > times.last_entry
            && let Some(relative_offset) = relative(times.max.offset, self.base_offset)
        {
            self.time_index.push(TimeEntry { timestamp: times.max.timestamp, relative_offset })?;
            times.last_entry = times.max.timestamp;
        }
        Ok(())
    }

    /// The largest timestamp; -1 for an empty segment.
    pub(crate) fn max_timestamp(&self) -> Result<MaxTimestamp> {
        Ok(self.times()?.max)
    }

    /// The first batch's largest timestamp.
    pub(crate) fn first_timestamp(&self) -> Result<Option<i64>> {
        Ok(self.times()?.first)
    }

    fn times(&self) -> Result<Times> {
        let mut guard = lock(&self.times);
        let times = self.load_times(*guard)?;
        *guard = Some(times);
        Ok(times)
    }

    fn load_times(&self, known: Option<Times>) -> Result<Times> {
        if let Some(times) = known {
            return Ok(times);
        }
        let none = MaxTimestamp { timestamp: -1, offset: self.base_offset };
        let mut times = Times { max: none, last_entry: -1, first: None, bytes_since_entry: 0 };
        if self.size() == 0 {
            return Ok(times);
        }
        let mut is_complete = false;
        if let Some(last) = self.time_entry(|_| true)? {
            times.last_entry = last.timestamp;
            let offset = self.base_offset + i64::from(last.relative_offset);
            times.max = MaxTimestamp { timestamp: last.timestamp, offset };
            // A later timestamp in the last batches shows that the index has lost its end.
            let tail = self.index.last()?.map_or(0, |entry| u64::from(entry.position));
            is_complete = self.raise_max(&mut times.max, tail).unless_corrupt()?.is_some()
                && times.max.timestamp == last.timestamp;
            if !is_complete {
                self.note_wrong_index();
            }
        }
        if !is_complete && self.raise_max(&mut times.max, 0).unless_corrupt()?.is_none() {
            // Unreadable batches must not expire early.
            times.max.timestamp = times.max.timestamp.max(self.modified_ms()?);
        }
        let first = self.walk(&*self.log.get()?, 0).next().unless_corrupt()?.flatten();
        times.first = first.map(|(_, header)| header.max_timestamp);
        Ok(times)
    }

    /// Raises `max` to the largest timestamp of the batches from `position` on.
    fn raise_max(&self, max: &mut MaxTimestamp, position: u64) -> Result<()> {
        let file = self.log.get()?;
        let mut walk = self.walk(&*file, position);
        while let Some((_, header)) = walk.next()? {
            if header.max_timestamp > max.timestamp {
                *max =
                    MaxTimestamp { timestamp: header.max_timestamp, offset: header.last_offset() };
            }
        }
        Ok(())
    }

    /// Iterates over the batch headers from `position` to the published size.
    pub(crate) fn walk<'a>(&self, file: &'a dyn DiskFile, position: u64) -> HeaderWalk<'a> {
        HeaderWalk::new(file, self.log.path(), position, self.size())
    }

    /// Returns the offset after the last batch. Reads the headers from the last index entry on.
    pub(crate) fn read_next_offset(&self) -> Result<Offset> {
        let start = self.index.last()?.map_or(0, |e| u64::from(e.position));
        let file = self.log.get()?;
        let mut walk = self.walk(&*file, start);
        let mut next = self.base_offset;
        while let Some((_, header)) = walk.next()? {
            next = header.next_offset();
        }
        Ok(next)
    }

    /// Checks that the last index entries lie within this segment, which ends at offset `end`. Reads no batches.
    pub(crate) fn check_indexes(&self, end: Offset) -> Result<()> {
        let (size, last) = (self.size(), end.saturating_sub(self.base_offset).saturating_sub(1));
        let fits = |relative: u32| i64::from(relative) <= last;
        self.index.check_end(|e| u64::from(e.position) < size && fits(e.relative_offset))?;
        self.time_index.check_end(|e| e.timestamp >= 0 && fits(e.relative_offset))
    }

    /// As [`Segment::check_indexes`], for the transaction index.
    pub(crate) fn check_txn_index(&self, end: Offset) -> Result<()> {
        let own = self.base_offset..end;
        self.txn_index.check_end(|e| own.contains(&e.last_offset))
    }

    /// Starts to rebuild the offset and time indexes. The caller passes every batch to [`Segment::note`].
    pub(crate) fn begin_reindex(&self) {
        self.index.begin_rebuild();
        self.time_index.begin_rebuild();
        self.set_size(0);
        *lock(&self.times) = None;
    }

    /// Writes the rebuilt indexes of a segment of `size` bytes.
    pub(crate) fn finish_reindex(&self, size: u64) -> Result<()> {
        self.set_size(size);
        self.index.finish_rebuild()?;
        self.time_index.finish_rebuild()
    }

    /// Truncates the segment at the batch boundary `position`, so that it ends at `offset`.
    pub(crate) fn truncate(&self, position: u64, offset: Offset) -> Result<()> {
        let file = self.log.get()?;
        *lock(&self.has_surplus) = false;
        self.set_size(position);
        self.integrity.inherited_bytes.fetch_min(position, Ordering::AcqRel);
        file.set_len(position).at("truncating", &self.log.path())?;
        let end = u32::try_from(offset - self.base_offset).unwrap_or(0);
        self.index.truncate(|e| u64::from(e.position) < position)?;
        self.time_index.truncate(|e| e.relative_offset < end)?;
        self.txn_index.truncate(|e| e.last_offset < offset)?;
        *lock(&self.integrity.txn_checksum) = (0, 0);
        // The time index may no longer have the largest timestamp, so the remaining batches are scanned for it.
        let mut times = Times {
            max: MaxTimestamp { timestamp: -1, offset: self.base_offset },
            last_entry: self.time_index.last()?.map_or(-1, |e| e.timestamp),
            first: self.walk(&*file, 0).next()?.map(|(_, header)| header.max_timestamp),
            bytes_since_entry: 0,
        };
        self.raise_max(&mut times.max, 0)?;
        *lock(&self.times) = Some(times);
        Ok(())
    }

    /// Writes the end of the indexes; `sync` makes them durable.
    pub(crate) fn finish(&self, sync: bool) -> Result<()> {
        let mut guard = lock(&self.times);
        let mut times = self.load_times(*guard)?;
        self.push_time(&mut times)?;
        *guard = Some(times);
        drop(guard);
        self.seal_indexes(sync)
    }

    /// Notes that blocks are reserved after the end, for [`Segment::release_surplus`].
    pub(crate) fn note_surplus(&self) {
        *lock(&self.has_surplus) = true;
    }

    /// Releases the reserved blocks. Can be slow on a busy disk.
    pub(crate) fn release_surplus(&self) -> Result<()> {
        let mut has_surplus = lock(&self.has_surplus);
        if std::mem::take(&mut *has_surplus) {
            let trimmed = self.log.get()?.set_len(self.size());
            trimmed.at("trimming", &self.log.path())?;
        }
        Ok(())
    }

    /// Writes the end of the indexes and releases preallocated blocks; `sync` makes the segment durable.
    pub(crate) fn seal(&self, sync: bool) -> Result<()> {
        let file = self.log.get()?;
        let path = self.log.path();
        keep_modified(&*file, || file.set_len(self.size())).at("trimming", &path)?;
        if sync {
            file.sync_data().at("syncing", &path)?;
        }
        self.finish(sync)
    }

    /// Writes the buffered index entries; `sync` makes them durable.
    pub(crate) fn seal_indexes(&self, sync: bool) -> Result<()> {
        self.index.seal(sync)?;
        self.time_index.seal(sync)?;
        self.txn_index.seal(sync)
    }

    fn slots(&self) -> [(&Arc<FileSlot>, &'static str); 4] {
        [
            (&self.log, LOG),
            (self.index.slot(), INDEX),
            (self.time_index.slot(), TIME_INDEX),
            (self.txn_index.slot(), TXN_INDEX),
        ]
    }

    /// Renames all files to `.deleted`. Readers that hold the segment continue.
    pub(crate) fn mark_deleted(&self) -> Result<()> {
        self.rename(DELETED)
    }

    /// Renames all files to their plain names with the suffix `more`.
    pub(crate) fn rename(&self, more: &str) -> Result<()> {
        for (slot, suffix) in self.slots() {
            slot.rename(file_name(self.base_offset, suffix) + more)?;
        }
        Ok(())
    }

    pub(crate) fn remove(&self) -> Result<()> {
        self.slots().into_iter().try_for_each(|(slot, _)| slot.remove())
    }

    pub(crate) fn close(&self) {
        for (slot, _) in self.slots() {
            slot.close();
        }
    }
}

/// `offset - base` if an index entry can hold it.
pub(crate) fn relative(offset: Offset, base: Offset) -> Option<u32> {
    let relative = u32::try_from(offset.checked_sub(base)?).ok()?;
    (relative <= i32::MAX as u32).then_some(relative)
}

// Creates segments.

impl Segment {
    /// Creates an empty segment. Existing files of its name are emptied.
    pub(crate) fn create(place: &Place, base_offset: Offset) -> Result<Arc<Self>> {
        Ok(Self::create_in(place, base_offset, "", None)?.0)
    }

    /// As [`Segment::create`], with the suffix `more` on each file name. Uses the `spare` file for the batches if
    /// possible, and then returns its claim.
    pub(crate) fn create_in(
        place: &Place,
        base_offset: Offset,
        more: &str,
        spare: Option<Spare>,
    ) -> Result<(Arc<Self>, Option<Claim>)> {
        let segment = Self::named(place, base_offset, 0, more);
        segment.index.create()?;
        segment.time_index.create()?;
        segment.txn_index.create()?;
        // The log file comes last: recovery takes it for a segment, but removes indexes that have none.
        let claim = spare.and_then(|spare| spare.name(&segment.log.path()));
        let made = segment.log.create();
        let emptied = made.and_then(|file| empty(&*file, &segment.log.path()));
        if emptied.is_err() {
            let _ = segment.log.remove();
        }
        emptied.map(|_| (segment, claim))
    }
}
