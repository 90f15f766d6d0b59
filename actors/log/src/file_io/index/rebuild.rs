//! Making an index anew from its segment.

use std::io::IoSlice;

use odeon_kernel::locks::{read, write};

use super::{Entry, IndexFile, State};
use crate::error::{At, Result};
use crate::file_io::files::empty;

impl<E: Entry> IndexFile<E> {
    /// Starts anew in memory; the file keeps its content until [`IndexFile::finish_rebuild`].
    pub(crate) fn begin_rebuild(&self) {
        *write(&self.state) = State {
            stored: Some(0),
            pending: Vec::new(),
            rebuilding: true,
            dirty: true,
        };
    }

    /// Makes the file hold what was pushed since [`IndexFile::begin_rebuild`], without writing if it
    /// does already: after a kill most indexes are as they should be.
    pub(crate) fn finish_rebuild(&self) -> Result<()> {
        if read(&self.state).pending.is_empty() && self.is_absent() {
            write(&self.state).rebuilding = false;
            return Ok(());
        }
        let (file, path) = (self.slot.create()?, self.slot.path());
        let mut state = write(&self.state);
        let mut bytes = Vec::with_capacity(state.pending.len() * E::SIZE);
        state
            .pending
            .iter()
            .for_each(|entry| entry.encode(&mut bytes));
        let len = file.len().at("reading the size of", &path)?;
        let mut old = vec![
            0;
            if len == bytes.len() as u64 {
                bytes.len()
            } else {
                0
            }
        ];
        let read = file.read_at(&mut old, 0).at("reading", &path)?;
        if len != bytes.len() as u64 || read != old.len() || old != bytes {
            empty(&*file, &path)?;
            file.write_all_at(&[IoSlice::new(&bytes)], 0)
                .at("writing", &path)?;
        }
        let stored = Some(state.pending.len() as u64);
        *state = State {
            stored,
            pending: Vec::new(),
            rebuilding: false,
            // Even one that was right already may be right in the cache only.
            dirty: true,
        };
        Ok(())
    }
}
