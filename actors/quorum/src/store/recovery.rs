//! Reads the segments after a stop or a crash. No file is changed before all segments have been validated.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use odeon_kernel::disk::{OpenMode, SharedDisk};

use super::frame;
use super::index::{Index, Location};
use super::writer::Segment;
use crate::types::Entry;

const SUFFIX: &str = ".raft";

pub(super) fn segment_path(dir: &Path, base: u64) -> PathBuf {
    dir.join(format!("{base:020}{SUFFIX}"))
}

pub(super) fn corrupt(path: &Path, what: &str) -> io::Error {
    let text = format!("the Raft log {} is corrupt: {what}", path.display());
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// Whether any log or snapshot file is in `dir`.
pub(super) fn holds_anything(disk: &SharedDisk, dir: &Path) -> io::Result<bool> {
    let names = disk.read_dir(dir)?;
    Ok(names.iter().any(|entry| entry.name.ends_with(SUFFIX) || entry.name.ends_with(".snapshot")))
}

/// Whether `dir` has a snapshot or a valid entry. This is a quick check that does not validate the log.
pub(super) fn holds_entries(disk: &SharedDisk, dir: &Path) -> io::Result<bool> {
    let mut names = disk.read_dir(dir)?.into_iter();
    if names.any(|entry| entry.name.ends_with(".snapshot")) {
        return Ok(true);
    }
    let bases = bases(disk, dir)?;
    match bases.as_slice() {
        [] => Ok(false),
        [base] => {
            let bytes = disk.read(&segment_path(dir, *base))?;
            Ok(frame::decode(&bytes, *base, 0).is_ok())
        }
        _ => Ok(true),
    }
}

/// Bases of the segment files in `dir`, ascending.
fn bases(disk: &SharedDisk, dir: &Path) -> io::Result<Vec<u64>> {
    let mut bases = Vec::new();
    for entry in disk.read_dir(dir)? {
        let Some(digits) = entry.name.strip_suffix(SUFFIX) else {
            continue;
        };
        if digits.len() != 20 || entry.is_dir {
            return Err(corrupt(&dir.join(&entry.name), "invalid segment file name"));
        }
        let base = digits
            .parse()
            .map_err(|_| corrupt(&dir.join(&entry.name), "invalid segment file name"))?;
        bases.push(base);
    }
    bases.sort_unstable();
    Ok(bases)
}

/// The valid part of a segment file.
pub(super) struct Scanned {
    base: u64,
    /// The index of its last entry, if it has any.
    last: Option<u64>,
    len: u64,
    /// The valid bytes at the end of the last segment that are not known to be durable.
    unsynced: Vec<u8>,
    /// What follows the valid part, if anything does.
    torn: Option<&'static str>,
}

/// Reads the entries that are not purged into `index` and passes each to `visit`. Changes no file.
///
/// Fails if anything except the unsynced tail of the last segment is invalid or missing.
pub(super) fn scan(
    disk: &SharedDisk,
    dir: &Path,
    index: &mut Index,
    mut visit: impl FnMut(&Entry),
) -> io::Result<Vec<Scanned>> {
    let bases = bases(disk, dir)?;
    let mut segments = Vec::new();
    for &base in &bases {
        let is_last = Some(&base) == bases.last();
        let path = segment_path(dir, base);
        let bytes = disk.read(&path)?;
        let (mut position, mut durable, mut last, mut torn) = (0_u64, 0_u64, None, None);
        while position < bytes.len() as u64 {
            let (body, len) = match frame::decode(&bytes, base, position) {
                Ok(frame) => frame,
                Err(why) if is_last && !frame::was_durable(&bytes, base, position) => {
                    torn = Some(why);
                    break;
                }
                Err(why) => {
                    let what =
                        format!("found {why} at byte {position}, which had been synced to disk");
                    return Err(corrupt(&path, &what));
                }
            };
            let entry = body.entry.into_entry().map_err(|why| corrupt(&path, &why))?;
            let number = entry.log_id.index;
            if number != last.map_or(base, |last| last + 1) {
                return Err(corrupt(&path, &format!("entry {number} is out of order")));
            }
            if index.purged.is_none_or(|purged| number > purged.index) {
                check_follows(index, &entry).map_err(|why| corrupt(&path, &why))?;
                visit(&entry);
                index.push(entry, Some(Location { base, position, len }))?;
            }
            last = Some(number);
            durable = durable.max(body.synced.min(position));
            position += u64::from(len);
        }
        let from = usize::try_from(durable).map_err(io::Error::other)?;
        let to = usize::try_from(position).map_err(io::Error::other)?;
        let unsynced = bytes.get(from..to).filter(|_| is_last).unwrap_or_default().to_vec();
        segments.push(Scanned { base, last, len: position, unsynced, torn });
    }
    Ok(segments)
}

fn check_follows(index: &Index, entry: &Entry) -> Result<(), String> {
    let (id, expected) = (entry.log_id, index.last().map_or(0, |last| last.index + 1));
    if id.index != expected {
        return Err(format!("expected entry {expected}, but found entry {}", id.index));
    }
    if index.last_held().is_some_and(|last| id.leader_id < last.leader_id) {
        return Err("an entry has a lower term than the one before it".to_owned());
    }
    Ok(())
}

/// Scans the log, and then truncates a torn tail and removes empty and purged segments.
pub(super) fn recover(
    disk: &SharedDisk,
    dir: &Path,
    index: &mut Index,
) -> io::Result<Vec<Segment>> {
    let mut segments = Vec::new();
    for found in scan(disk, dir, index, |_| {})? {
        let Scanned { base, len, .. } = found;
        let path = segment_path(dir, base);
        if let Some(why) = found.torn {
            tracing::warn!(
                path = %path.display(),
                position = len,
                why,
                "truncated an incomplete write at the end of the metadata log"
            );
        }
        let is_needed = |last: &u64| index.purged.is_none_or(|purged| *last > purged.index);
        let Some(last) = found.last.filter(is_needed) else {
            disk.remove_file(&path)?;
            continue;
        };
        let file = disk.open(&path, OpenMode::ReadWrite)?;
        if found.torn.is_some() {
            file.set_len(len)?;
        }
        if !found.unsynced.is_empty() {
            // After a failed sync, these bytes stay readable but reach the disk only if they are written again.
            let position = len - found.unsynced.len() as u64;
            file.write_all_at(&[IoSlice::new(&found.unsynced)], position)?;
            file.sync_data()?;
        }
        index.files.insert(base, file.clone());
        segments.push(Segment { base, last, path, file, len, synced: len });
    }
    disk.sync_dir(dir)?;
    Ok(segments)
}
