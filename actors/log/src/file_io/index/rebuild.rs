//! Making an index anew from its segment.

use odeon_kernel::locks::{read, write};

use super::{Entry, IndexFile, State};
use crate::error::Result;
use crate::file_io::files::{empty, overwrite};

impl<E: Entry> IndexFile<E> {
    /// Starts anew in memory; the file keeps its content until [`IndexFile::finish_rebuild`].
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
