//! Finds out from `/proc` whether a process has a file open for writing.
//!
//! `/proc` hides other users' descriptors, other containers and other machines, and exists only on Linux.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::IDLE_AFTER;
use super::listing::Stamp;

#[derive(Debug, Default)]
pub(super) struct Writers {
    /// The writable descriptors, by their file's name.
    descriptors: HashMap<OsString, Vec<PathBuf>>,
    valid_until: Duration,
}

impl Writers {
    /// Whether an idle file is open for writing. A listing younger than [`IDLE_AFTER`] has its last writer.
    pub(super) fn have_open(&mut self, path: &Path, stamp: &Stamp, now: Duration) -> bool {
        if now >= self.valid_until {
            (self.descriptors, self.valid_until) = (writable_descriptors(), now + IDLE_AFTER);
        }
        let real = fs::canonicalize(path).ok();
        let links = real.and_then(|real| self.descriptors.get(real.file_name()?));
        let mut files = links.into_iter().flatten().flat_map(fs::metadata);
        files.any(|file| Stamp::of(&file).id() == stamp.id())
    }
}

/// Follows no link, because that would block on an unresponsive mount.
fn writable_descriptors() -> HashMap<OsString, Vec<PathBuf>> {
    let entries = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten();
    let processes = entries("/proc".into()).filter(|it| it.file_type().is_ok_and(|it| it.is_dir()));
    let mut found: HashMap<_, Vec<_>> = HashMap::new();
    for link in processes.flat_map(|process| entries(process.path().join("fd"))) {
        if link.metadata().is_ok_and(|link| !link.permissions().readonly())
            && let Ok(target) = fs::read_link(link.path())
            && let Some(name) = target.file_name().filter(|_| target.is_absolute())
        {
            found.entry(name.to_owned()).or_default().push(link.path());
        }
    }
    found
}
