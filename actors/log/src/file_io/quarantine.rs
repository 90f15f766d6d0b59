//! Keeps the files that recovery or a repair takes out of use, because they may hold the last copy of a record.
//!
//! Such a file is named `NAME.MILLISECONDS.damaged`. Nothing reads it. It is removed after [`KEEP_MS`], or earlier if
//! its disk is low on space.

use std::io::IoSlice;
use std::path::{Path, PathBuf};

use odeon_kernel::disk::{OpenMode, SharedDisk};

use crate::error::{At, Result};
use crate::file_io::files::remove_if_there;

pub(crate) const DAMAGED: &str = ".damaged";
/// Seven days.
pub(crate) const KEEP_MS: i64 = 7 * 24 * 60 * 60 * 1000;
const COPY_BYTES: usize = 1 << 20;

/// Returns an unused suffix for the file at `path`, and the path with that suffix.
pub(crate) fn new_name(disk: &SharedDisk, path: &Path, mut now_ms: i64) -> (String, PathBuf) {
    loop {
        let suffix = format!(".{now_ms}{DAMAGED}");
        let mut name = path.as_os_str().to_owned();
        name.push(&suffix);
        let kept = PathBuf::from(name);
        if !disk.exists(&kept) {
            tracing::warn!(path = %kept.display(), "keeping removed log data in this file for seven days");
            return (suffix, kept);
        }
        now_ms += 1;
    }
}

/// Keeps a copy of a file's bytes from `position` on. Its name is durable with the next sync of the directory.
pub(crate) fn copy_tail(disk: &SharedDisk, path: &Path, position: u64, now_ms: i64) -> Result<()> {
    let source = disk.open(path, OpenMode::Read).at("opening", path)?;
    let len = source.len().at("reading the size of", path)?;
    if position >= len {
        return Ok(());
    }
    let (_, kept) = new_name(disk, path, now_ms);
    let copy = || {
        let target = disk.open(&kept, OpenMode::CreateNew)?;
        let mut buffer = vec![0; COPY_BYTES];
        for start in (position..len).step_by(COPY_BYTES) {
            let read = source.read_at(&mut buffer, start)?;
            target.write_all_at(&[IoSlice::new(&buffer[..read])], start - position)?;
        }
        target.sync_data()
    };
    copy().at("writing", &kept).or_else(|error| remove_if_there(disk, &kept).and(Err(error)))
}

/// Removes the files of `folder` that were kept before `before_ms`. Returns whether any are left.
pub(crate) fn expire(disk: &SharedDisk, folder: &Path, before_ms: i64) -> Result<bool> {
    let kept_ms = |name: &str| name.strip_suffix(DAMAGED)?.rsplit_once('.')?.1.parse::<i64>().ok();
    let mut has_more = false;
    for entry in disk.read_dir(folder).at("listing", folder)? {
        match kept_ms(&entry.name) {
            Some(kept_ms) if kept_ms < before_ms => {
                let path = folder.join(&entry.name);
                tracing::warn!(path = %path.display(), "removing a file of damaged log data");
                remove_if_there(disk, &path)?;
            }
            other => has_more |= other.is_some(),
        }
    }
    Ok(has_more)
}
