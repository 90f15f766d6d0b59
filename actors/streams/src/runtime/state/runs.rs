//! Sorted runs: the scratch file of a restore that does not fit in memory.
//!
//! Writing each memoryful of random keys into the B-tree would rewrite most of its pages each time. The runs are
//! written one after the other instead, and merged into the tree in one pass. A row is its key and its value, each
//! after a length of 4 bytes; the length `u32::MAX` is a deletion. The file does not outlive its process.

use std::collections::{BTreeMap, btree_map};
use std::io::{self, BufReader, IoSlice, Read};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use crc32fast::Hasher;
use odeon_kernel::{DiskFile, OpenMode, SharedDisk};

use super::changes::{Changes, SmallBytes};
use crate::StoreId;

/// After this many runs the restore writes a checkpoint, from which it can resume.
const MAX_RUNS: usize = 32;
const BUFFER_BYTES: usize = 32 << 10;
const DELETION: u32 = u32::MAX;

#[derive(Debug)]
pub(super) struct Runs {
    disk: SharedDisk,
    path: PathBuf,
    file: Option<Arc<dyn DiskFile>>,
    length: u64,
    /// Where each store's rows are in each run, and their checksum, oldest run first.
    runs: Vec<BTreeMap<StoreId, (Range<u64>, u32)>>,
}

impl Runs {
    pub(super) fn new(disk: SharedDisk, path: PathBuf) -> Self {
        Self { disk, path, file: None, length: 0, runs: Vec::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.runs.len() >= MAX_RUNS
    }

    pub(super) fn clear(&mut self) -> io::Result<()> {
        (self.file, self.length) = (None, 0);
        self.runs.clear();
        if self.disk.exists(&self.path) { self.disk.remove_file(&self.path) } else { Ok(()) }
    }

    pub(super) fn append(&mut self, stores: &BTreeMap<StoreId, Changes>) -> io::Result<()> {
        let file = match &self.file {
            Some(file) => Arc::clone(file),
            None => Arc::clone(self.file.insert(self.disk.open(&self.path, OpenMode::Create)?)),
        };
        let (mut run, mut buffer) = (BTreeMap::new(), Vec::new());
        for (store, changes) in stores {
            let (start, mut hasher) = (self.length, Hasher::new());
            for (index, (key, value)) in changes.iter().enumerate() {
                for field in [Some(&**key), value.as_deref()] {
                    buffer.extend(field.map_or(DELETION, |field| field.len() as u32).to_be_bytes());
                    buffer.extend_from_slice(field.unwrap_or_default());
                }
                if buffer.len() >= 8 * BUFFER_BYTES || index + 1 == changes.len() {
                    file.write_all_at(&[IoSlice::new(&buffer)], self.length)?;
                    self.length += buffer.len() as u64;
                    hasher.update(&buffer);
                    buffer.clear();
                }
            }
            run.insert(*store, (start..self.length, hasher.finalize()));
        }
        self.runs.push(run);
        Ok(())
    }

    /// Returns a store's rows in all runs and in `newest`, in ascending order and each key once.
    pub(super) fn merge<'a>(
        &'a self,
        store: StoreId,
        newest: Option<&'a Changes>,
    ) -> io::Result<Merge<'a>> {
        let mut sources = Vec::from_iter(newest.map(|changes| Source::Memory(changes.iter())));
        let ranges = self.runs.iter().rev().filter_map(|run| run.get(&store));
        for ((range, checksum), file) in
            ranges.filter_map(|range| Some((range.clone(), self.file.as_deref()?)))
        {
            let left = range.end - range.start;
            sources.push(Source::File(
                BufReader::with_capacity(
                    BUFFER_BYTES,
                    Section { file, range, checksum, hasher: Hasher::new() },
                ),
                left,
            ));
        }
        let mut merge = Merge { cursors: Vec::new(), order: Vec::new() };
        for source in sources {
            merge.cursors.push(Cursor {
                source,
                key: Vec::new(),
                value: Vec::new(),
                is_deletion: false,
            });
            merge.refill(merge.cursors.len() - 1)?;
        }
        Ok(merge)
    }
}

struct Section<'a> {
    file: &'a dyn DiskFile,
    range: Range<u64>,
    /// Checked at the end of the range, which is before the merged rows are committed.
    checksum: u32,
    hasher: Hasher,
}

impl Read for Section<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = (self.range.end - self.range.start).min(buffer.len() as u64) as usize;
        let read = self.file.read_at(&mut buffer[..length], self.range.start)?;
        self.range.start += read as u64;
        self.hasher.update(&buffer[..read]);
        if self.range.is_empty() && self.hasher.clone().finalize() != self.checksum {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "a sorted run does not match its checksum",
            ));
        }
        Ok(read)
    }
}

enum Source<'a> {
    Memory(btree_map::Iter<'a, SmallBytes, Option<SmallBytes>>),
    /// With the bytes that are left.
    File(BufReader<Section<'a>>, u64),
}

struct Cursor<'a> {
    source: Source<'a>,
    key: Vec<u8>,
    value: Vec<u8>,
    is_deletion: bool,
}

impl Cursor<'_> {
    /// Loads the next row, and returns whether there was one.
    fn advance(&mut self) -> io::Result<bool> {
        match &mut self.source {
            Source::Memory(rows) => {
                let Some((key, value)) = rows.next() else {
                    return Ok(false);
                };
                key[..].clone_into(&mut self.key);
                value.as_deref().unwrap_or_default().clone_into(&mut self.value);
                self.is_deletion = value.is_none();
            }
            Source::File(_, 0) => return Ok(false),
            Source::File(reader, left) => {
                for field in [&mut self.key, &mut self.value] {
                    let mut length = [0; 4];
                    reader.read_exact(&mut length)?;
                    self.is_deletion = u32::from_be_bytes(length) == DELETION;
                    let length = if self.is_deletion { 0 } else { u32::from_be_bytes(length) };
                    *left = left
                        .checked_sub(4 + u64::from(length))
                        .ok_or(io::ErrorKind::InvalidData)?;
                    field.resize(length as usize, 0);
                    reader.read_exact(field)?;
                }
            }
        }
        Ok(true)
    }
}

/// A merge of sorted rows.
pub(super) struct Merge<'a> {
    /// Newest first.
    cursors: Vec<Cursor<'a>>,
    /// The cursors that have a row, by descending key and age, so that the last one has the current row.
    order: Vec<usize>,
}

impl Merge<'_> {
    /// The current key and its newest value. `None` at the end.
    pub(super) fn current(&self) -> Option<(&[u8], Option<&[u8]>)> {
        let cursor = &self.cursors[*self.order.last()?];
        Some((&cursor.key, (!cursor.is_deletion).then_some(&cursor.value)))
    }

    /// Moves to the next key.
    pub(super) fn advance(&mut self) -> io::Result<()> {
        let Some(newest) = self.order.pop() else {
            return Ok(());
        };
        while let Some(older) =
            self.order.pop_if(|next| self.cursors[*next].key == self.cursors[newest].key)
        {
            self.refill(older)?;
        }
        self.refill(newest)
    }

    fn refill(&mut self, index: usize) -> io::Result<()> {
        if self.cursors[index].advance()? {
            let rank = |index: usize| (&self.cursors[index].key, index);
            let at = self.order.partition_point(|other| rank(*other) > rank(index));
            self.order.insert(at, index);
        }
        Ok(())
    }
}
