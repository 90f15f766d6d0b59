//! Keeps the most recently used files open, so that they can be finished after they are deleted or compressed.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use super::listing::Stamp;
use crate::access::Access;

/// The task shares the process's file descriptors with the broker.
const MAX_OPEN_FILES: usize = 64;

#[derive(Debug)]
pub(super) struct Handles {
    access: Arc<Access>,
    /// By device and inode, the most recently used first.
    open: VecDeque<((u64, u64), Arc<File>)>,
}

impl Handles {
    pub(super) fn new(access: Arc<Access>) -> Self {
        let open = VecDeque::new();
        Self { access, open }
    }

    /// Returns the file with this stamp's inode, if it is open.
    pub(super) fn get(&mut self, stamp: &Stamp) -> Option<Arc<File>> {
        let index = self.open.iter().position(|(id, _)| *id == stamp.id())?;
        let (id, file) = self.open.remove(index)?;
        self.open.push_front((id, Arc::clone(&file)));
        Some(file)
    }

    /// Returns the file with this stamp's inode, or `None` if it is neither open nor at `path` any more.
    pub(super) fn open(&mut self, path: &Path, stamp: &Stamp) -> io::Result<Option<Arc<File>>> {
        if let Some(file) = self.get(stamp) {
            return Ok(Some(file));
        }
        let file = match self.access.open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            file => Arc::new(file?),
        };
        if !Stamp::of(&file.metadata()?).is_same_file(stamp) {
            return Ok(None);
        }
        self.open.truncate(MAX_OPEN_FILES - 1);
        self.open.push_front((stamp.id(), Arc::clone(&file)));
        Ok(Some(file))
    }

    /// Closes the files whose device and inode are not wanted.
    pub(super) fn retain(&mut self, is_wanted: impl Fn((u64, u64)) -> bool) {
        self.open.retain(|(id, _)| is_wanted(*id));
    }
}
