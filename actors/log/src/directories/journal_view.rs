//! Shows the segments of a killed node as its next start would find them after replaying the journal. Nothing is
//! written, so the directory can be a backup or a snapshot.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use odeon_kernel::disk::{DirEntry, DirLock, Disk, DiskFile, OpenMode, SharedDisk, SpaceReserve};
use odeon_model::TopicPartition;

use crate::error::{Result, UnlessCorrupt};
use crate::file_io::journal::Journal;
use crate::format::checkpoint::{self, RECOVERY_POINT};
use crate::format::journal::{Entry, FENCES};
use crate::format::meta::{CLEAN_SHUTDOWN, MetaProperties, has_journal};
use crate::format::names::{LOG, parse_dir_name, parse_offset};

/// The entries of a log directory's journal that its segments may lack.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct JournalView {
    entries: BTreeMap<TopicPartition, Vec<Entry>>,
    is_damaged: bool,
}

impl JournalView {
    /// Reads the journal of the log directory `root`. The view is empty if there is none. Blocks.
    ///
    /// # Errors
    /// `Corrupt` if a file of the journal is too large or of a later format; `Io`.
    pub fn read(disk: &SharedDisk, root: &Path) -> Result<Self> {
        // The file may be one of Kafka's that Odeon cannot parse.
        let is_expected = matches!(MetaProperties::names_journal(disk, root), Ok(true));
        if !is_expected && !has_journal(disk, root) && !disk.exists(&root.join(FENCES)) {
            return Ok(Self::default());
        }
        let reserve = Arc::new(SpaceReserve::new(disk.clone(), root.to_owned()));
        let journal = Journal::new(disk.clone(), root.to_owned(), reserve);
        let mut entries = journal.read(disk.exists(&root.join(CLEAN_SHUTDOWN)))?;
        // Compaction may have rewritten the segments below a recovery point.
        let points = checkpoint::read_offsets(disk, &root.join(RECOVERY_POINT)).unless_corrupt()?;
        for (partition, point) in points.into_iter().flatten() {
            if let Some(entries) = entries.get_mut(&partition) {
                entries.retain(|entry| entry.end_offset > point);
            }
        }
        Ok(Self { entries, is_damaged: journal.is_damaged() })
    }

    /// Whether committed entries may be missing, so that any log of the directory may lack its newest records.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged
    }

    /// Returns a read-only disk for the files in the partition directory `folder`, whose segments include the journal.
    ///
    /// # Errors
    /// `Io`.
    pub fn overlay(&self, disk: &SharedDisk, folder: &Path) -> Result<SharedDisk> {
        Ok(Arc::new(OverlayDisk { disk: disk.clone(), entries: self.entries_of(disk, folder)? }))
    }

    /// Returns a partition directory's entries in order. A stray has none: it was synced when it was set aside.
    pub(crate) fn entries_of(&self, disk: &SharedDisk, folder: &Path) -> Result<Vec<Entry>> {
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        let found = parse_dir_name(&name).and_then(|partition| self.entries.get(&partition));
        let Some(mut entries) = found.cloned() else {
            return Ok(Vec::new());
        };
        if let Some(id) = checkpoint::read_topic_id(disk, folder).unless_corrupt()?.flatten() {
            entries.retain(|entry| entry.topic_id == id || entry.topic_id.is_zero());
        }
        Ok(entries)
    }

    /// Frees the memory of all other partitions' entries, which are slices of the same files.
    pub(crate) fn keep_only(&mut self, partition: &TopicPartition) {
        self.entries.retain(|other, _| other == partition);
        for entry in self.entries.values_mut().flatten() {
            entry.batches = Bytes::copy_from_slice(&entry.batches);
        }
    }
}

fn read_only<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

#[derive(Debug)]
struct OverlayDisk {
    disk: SharedDisk,
    entries: Vec<Entry>,
}

impl Disk for OverlayDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        if mode != OpenMode::Read {
            return read_only();
        }
        let file = self.disk.open(path, mode)?;
        let segment = parse_offset(&path.file_name().unwrap_or_default().to_string_lossy(), LOG);
        let entries = self.entries.iter().filter(|entry| Some(entry.segment) == segment);
        let writes: Vec<_> =
            entries.map(|entry| (u64::from(entry.position), entry.batches.clone())).collect();
        match writes.iter().map(|(position, bytes)| position + bytes.len() as u64).max() {
            Some(end) => Ok(Arc::new(OverlayFile { len: file.len()?.max(end), file, writes })),
            None => Ok(file),
        }
    }
    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.read_dir(path)
    }
    fn exists(&self, path: &Path) -> bool {
        self.disk.exists(path)
    }
    fn space_bytes(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.disk.space_bytes(path)
    }
    fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        read_only()
    }
    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        read_only()
    }
    fn remove_file(&self, _: &Path) -> io::Result<()> {
        read_only()
    }
    fn remove_dir_all(&self, _: &Path) -> io::Result<()> {
        read_only()
    }
    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        read_only()
    }
    fn lock(&self, _: &Path) -> io::Result<Box<dyn DirLock>> {
        read_only()
    }
}

#[derive(Debug)]
struct OverlayFile {
    file: Arc<dyn DiskFile>,
    /// The journal's bytes with their positions in the segment.
    writes: Vec<(u64, Bytes)>,
    len: u64,
}

impl DiskFile for OverlayFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let count = self.len.saturating_sub(offset).min(buf.len() as u64);
        let buf = &mut buf[..count as usize];
        let stored = self.file.read_at(buf, offset)?;
        buf[stored..].fill(0);
        for (position, bytes) in &self.writes {
            let start = offset.max(*position);
            let end = (offset + count).min(position + bytes.len() as u64);
            if start < end {
                let from = |base: u64| (start - base) as usize..(end - base) as usize;
                buf[from(offset)].copy_from_slice(&bytes[from(*position)]);
            }
        }
        Ok(buf.len())
    }
    fn len(&self) -> io::Result<u64> {
        Ok(self.len)
    }
    fn modified_ms(&self) -> io::Result<i64> {
        self.file.modified_ms()
    }
    fn write_all_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
        read_only()
    }
    fn sync_data(&self) -> io::Result<()> {
        read_only()
    }
    fn set_len(&self, _: u64) -> io::Result<()> {
        read_only()
    }
    fn allocate(&self, _: u64, _: u64) -> io::Result<()> {
        read_only()
    }
}
