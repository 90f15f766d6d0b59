//! A sparse index of a segment: fixed-size entries in ascending order.
//!
//! Files are written at their exact size. Apache Kafka's files may end in zeros, which are not
//! counted. New entries stay in memory and are written in groups; nothing relies on them before
//! the segment is synced, because recovery rebuilds the index from the segment.

use std::io::IoSlice;
use std::sync::{Arc, RwLock, RwLockReadGuard};

use odeon_kernel::disk::DiskFile;
use odeon_kernel::locks::{read, write};

use crate::error::{At, LogError, Result, later_if_full};
use crate::file_io::files::{FileSlot, empty, overwrite};
use crate::format::index_entry::Entry;

/// The number of entries that are buffered before they are written.
const GROUP: usize = 256;
/// The number of entries in one read of a scan, or in the last read of a binary search.
const BLOCK: u64 = 256;

/// A sync job may flush at any time, which moves entries from `pending` to `stored`. Read both under one lock.
#[derive(Debug)]
struct State<E> {
    /// The number of entries in the file; `None` until they are counted.
    stored: Option<u64>,
    /// The later entries, which are only in memory.
    pending: Vec<E>,
    /// Whether a rebuild is in progress, during which the file is not written.
    rebuilding: bool,
    /// Whether the file has unsynced changes.
    dirty: bool,
}

/// One index file.
#[derive(Debug)]
pub(crate) struct IndexFile<E> {
    slot: Arc<FileSlot>,
    state: RwLock<State<E>>,
    /// Whether the file is created only with the first entry.
    is_optional: bool,
}

impl<E: Entry> IndexFile<E> {
    /// An index whose file exists already, or will be created by [`IndexFile::create`].
    pub(crate) fn new(slot: Arc<FileSlot>) -> Self {
        Self {
            slot,
            state: RwLock::new(State {
                stored: None,
                pending: Vec::new(),
                rebuilding: false,
                dirty: false,
            }),
            is_optional: false,
        }
    }

    /// An index that has no file before its first entry.
    pub(crate) fn optional(slot: Arc<FileSlot>) -> Self {
        Self { is_optional: true, ..Self::new(slot) }
    }

    /// Whether there is no file, and none is needed.
    fn is_absent(&self) -> bool {
        self.is_optional && !self.slot.exists()
    }

    pub(crate) fn slot(&self) -> &Arc<FileSlot> {
        &self.slot
    }

    /// Creates the file, or empties one that is there.
    pub(crate) fn create(&self) -> Result<()> {
        let mut state = write(&self.state);
        let mut dirty = false;
        if !self.is_absent() {
            let file = self.slot.create()?;
            dirty = empty(&*file, &self.slot.path())?;
        }
        *state = State { stored: Some(0), pending: Vec::new(), rebuilding: false, dirty };
        Ok(())
    }

    /// The number of entries, on disk and in memory.
    pub(crate) fn len(&self) -> Result<u64> {
        let (stored, state) = self.counted()?;
        Ok(stored + state.pending.len() as u64)
    }

    /// The last entry.
    pub(crate) fn last(&self) -> Result<Option<E>> {
        let (stored, state) = self.counted()?;
        if stored == 0 || !state.pending.is_empty() {
            return Ok(state.pending.last().copied());
        }
        drop(state);
        self.read_one(&*self.slot.get()?, stored - 1).map(Some)
    }

    /// Adds an entry; the caller keeps the order.
    pub(crate) fn push(&self, entry: E) -> Result<()> {
        self.stored()?;
        let full = {
            let mut state = write(&self.state);
            state.pending.push(entry);
            state.pending.len() >= GROUP && !state.rebuilding
        };
        match full {
            // On a full disk, the entries stay in memory and are written with the next ones.
            true => later_if_full(self.flush()),
            false => Ok(()),
        }
    }

    /// Writes what is in memory to the file, without syncing it.
    pub(crate) fn flush(&self) -> Result<()> {
        if read(&self.state).pending.is_empty() {
            return Ok(());
        }
        self.stored()?;
        let file = match self.is_optional {
            true => self.slot.create()?,
            false => self.slot.get()?,
        };
        let mut state = write(&self.state);
        let stored = state.stored.unwrap_or(0);
        let mut bytes = Vec::with_capacity(state.pending.len() * E::SIZE);
        for entry in &state.pending {
            entry.encode(&mut bytes);
        }
        file.write_all_at(&[IoSlice::new(&bytes)], stored * E::SIZE as u64)
            .at("writing", &self.slot.path())?;
        state.stored = Some(stored + state.pending.len() as u64);
        state.pending.clear();
        state.dirty = true;
        Ok(())
    }

    /// Writes the pending entries and truncates the file to its exact size. With `sync`, also syncs any changes.
    pub(crate) fn seal(&self, sync: bool) -> Result<()> {
        self.flush()?;
        // A sealed index rarely gets more entries.
        write(&self.state).pending.shrink_to_fit();
        if self.stored()? == 0 && self.is_absent() {
            return Ok(());
        }
        let (file, path) = (self.slot.get()?, self.slot.path());
        {
            let mut state = write(&self.state);
            let len = state.stored.unwrap_or(0) * E::SIZE as u64;
            if file.len().at("reading the size of", &path)? != len {
                file.set_len(len).at("trimming", &path)?;
                state.dirty = true;
            }
        }
        // The flag is cleared first, so that a write during the sync sets it again.
        if sync && std::mem::take(&mut write(&self.state).dirty) {
            let synced = file.sync_data().at("syncing", &path);
            if synced.is_err() {
                write(&self.state).dirty = true;
            }
            return synced;
        }
        Ok(())
    }

    /// The last entry for which `holds` is true; it must be true for a prefix of the entries.
    pub(crate) fn last_where(&self, holds: impl Fn(&E) -> bool) -> Result<Option<E>> {
        let count = self.count_where(&holds)?;
        if count == 0 { Ok(None) } else { self.get(count - 1) }
    }

    /// Drops all entries after the prefix for which `keep` is true.
    pub(crate) fn truncate(&self, keep: impl Fn(&E) -> bool) -> Result<()> {
        let count = self.count_where(&keep)?;
        {
            let mut state = write(&self.state);
            let stored = state.stored.unwrap_or(0);
            let in_memory = usize::try_from(count.saturating_sub(stored)).unwrap_or(usize::MAX);
            state.pending.truncate(in_memory);
            state.stored = Some(stored.min(count));
        }
        // Lookups use the state in memory, so on a full disk the file can be written later.
        later_if_full(self.seal(false))
    }

    /// Visits the entries after the prefix for which `is_before` is true, until `visit` returns true. Returns whether
    /// it did. With `in_memory`, returns `None` unless the file is known to be empty.
    pub(crate) fn scan(
        &self,
        in_memory: bool,
        is_before: impl Fn(&E) -> bool,
        mut visit: impl FnMut(&E) -> bool,
    ) -> Result<Option<bool>> {
        if in_memory && read(&self.state).stored != Some(0) {
            return Ok(None);
        }
        let mut at = self.count_where(is_before)?;
        loop {
            let entries = self.block_at(at)?;
            if entries.is_empty() {
                return Ok(Some(false));
            }
            at += entries.len() as u64;
            if entries.iter().any(&mut visit) {
                return Ok(Some(true));
            }
        }
    }

    /// Returns the next entries from index `at` on, or none at the end.
    fn block_at(&self, at: u64) -> Result<Vec<E>> {
        let (stored, state) = self.counted()?;
        if let Some(at) = at.checked_sub(stored) {
            let at = usize::try_from(at).unwrap_or(usize::MAX);
            return Ok(state.pending.get(at..).unwrap_or_default().to_vec());
        }
        drop(state);
        self.read_block(&*self.slot.get()?, at, stored.min(at + BLOCK))
    }

    /// Checks that the file consists of whole entries, and that the last one satisfies `makes_sense`.
    pub(crate) fn check_end(&self, makes_sense: impl Fn(&E) -> bool) -> Result<()> {
        if self.is_absent() {
            return Ok(());
        }
        let (file, path) = (self.slot.get()?, self.slot.path());
        let len = file.len().at("reading the size of", &path)?;
        let corrupt = |detail: String| LogError::Corrupt { path: path.clone(), detail };
        if len % E::SIZE as u64 != 0 {
            return Err(corrupt(format!("{len} bytes are not a whole number of entries")));
        }
        match self.last()? {
            Some(last) if !makes_sense(&last) => {
                Err(corrupt(format!("the last entry is invalid: {last:?}")))
            }
            _ => Ok(()),
        }
    }

    fn get(&self, index: u64) -> Result<Option<E>> {
        let (stored, state) = self.counted()?;
        if let Some(at) = index.checked_sub(stored) {
            let at = usize::try_from(at).unwrap_or(usize::MAX);
            return Ok(state.pending.get(at).copied());
        }
        drop(state);
        self.read_one(&*self.slot.get()?, index).map(Some)
    }

    /// How many entries, from the first on, satisfy `holds`.
    fn count_where(&self, holds: impl Fn(&E) -> bool) -> Result<u64> {
        let (stored, state) = self.counted()?;
        if state.pending.first().is_some_and(&holds) {
            return Ok(stored + state.pending.partition_point(&holds) as u64);
        }
        drop(state);
        if stored == 0 {
            return Ok(0);
        }
        let file = self.slot.get()?;
        let (mut low, mut high) = (0, stored);
        while high - low > BLOCK {
            let middle = low + (high - low) / 2;
            if holds(&self.read_one(&*file, middle)?) { low = middle + 1 } else { high = middle }
        }
        let entries = self.read_block(&*file, low, high)?;
        Ok(low + entries.partition_point(holds) as u64)
    }

    /// Returns the number of entries in the file, and the lock under which that number holds.
    fn counted(&self) -> Result<(u64, RwLockReadGuard<'_, State<E>>)> {
        loop {
            let state = read(&self.state);
            if let Some(stored) = state.stored {
                return Ok((stored, state));
            }
            drop(state);
            self.stored()?;
        }
    }

    fn stored(&self) -> Result<u64> {
        if let Some(stored) = read(&self.state).stored {
            return Ok(stored);
        }
        if self.is_absent() {
            return Ok(*write(&self.state).stored.get_or_insert(0));
        }
        let file = self.slot.get()?;
        let len = file.len().at("reading the size of", &self.slot.path())?;
        // A preallocated tail is all zeros, and entries are not: a binary search finds the border.
        let (mut low, mut high) = (0, len / E::SIZE as u64);
        if high > 0 && !self.read_one(&*file, high - 1)?.is_padding() {
            low = high;
        }
        while low < high {
            let middle = low + (high - low) / 2;
            if self.read_one(&*file, middle)?.is_padding() {
                high = middle
            } else {
                low = middle + 1
            }
        }
        Ok(*write(&self.state).stored.get_or_insert(low))
    }

    fn read_one(&self, file: &dyn DiskFile, index: u64) -> Result<E> {
        let mut bytes = [0; 40];
        let bytes = bytes.get_mut(..E::SIZE).unwrap_or_default();
        let read = file.read_at(bytes, index * E::SIZE as u64).at("reading", &self.slot.path())?;
        if read < E::SIZE { Err(self.short()) } else { Ok(E::decode(bytes)) }
    }

    fn read_block(&self, file: &dyn DiskFile, from: u64, to: u64) -> Result<Vec<E>> {
        let wanted = usize::try_from(to - from).unwrap_or(0) * E::SIZE;
        let mut bytes = vec![0; wanted];
        let read =
            file.read_at(&mut bytes, from * E::SIZE as u64).at("reading", &self.slot.path())?;
        if read < wanted {
            return Err(self.short());
        }
        Ok(bytes.chunks_exact(E::SIZE).map(E::decode).collect())
    }

    fn short(&self) -> LogError {
        LogError::Corrupt {
            path: self.slot.path(),
            detail: "the file is shorter than expected".to_owned(),
        }
    }
}

// Rebuilds an index from its segment.

impl<E: Entry> IndexFile<E> {
    /// Starts an empty index in memory. The file keeps its content until [`IndexFile::finish_rebuild`].
    pub(crate) fn begin_rebuild(&self) {
        *write(&self.state) =
            State { stored: Some(0), pending: Vec::new(), rebuilding: true, dirty: true };
    }

    /// Makes the file hold what was pushed since [`IndexFile::begin_rebuild`]. The file is written even if it
    /// reads back correctly, because its pages may be left over from a failed fsync. On a full disk, the entries
    /// stay in memory until the next flush.
    pub(crate) fn finish_rebuild(&self) -> Result<()> {
        if read(&self.state).pending.is_empty() && self.is_absent() {
            write(&self.state).rebuilding = false;
            return Ok(());
        }
        let (file, path) = (self.slot.create()?, self.slot.path());
        let mut state = write(&self.state);
        let mut bytes = Vec::with_capacity(state.pending.len() * E::SIZE);
        state.pending.iter().for_each(|entry| entry.encode(&mut bytes));
        match overwrite(&*file, &path, &bytes) {
            Ok(()) => {
                state.stored = Some(state.pending.len() as u64);
                state.pending = Vec::new();
            }
            Err(error) if error.is_out_of_room() => drop(empty(&*file, &path)?),
            Err(error) => return Err(error),
        }
        state.rebuilding = false;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
