//! Makes the files of a tiered log agree with its head, which is written before the segments change.

use std::collections::BTreeSet;

use super::leftovers::resolve_leftovers;
use crate::error::{At, Result};
use crate::file_io::files::remove_if_there;
use crate::format::head::{LOG_HEAD, LogHead};
use crate::format::names::{LOG, SNAPSHOT, file_name, parse_offset};
use crate::partition::segment::{Place, Segment};

/// Returns the log's head, if it has an intact one. The first segment then starts at its local start. If that
/// segment is missing, an empty one stands in, so that the later checks report the records that it had synced.
pub(super) fn load_head(place: &Place, names: &mut BTreeSet<String>) -> Result<Option<LogHead>> {
    if !names.contains(LOG_HEAD) {
        return Ok(None);
    }
    let Some(head) = read_if_there(place, LOG_HEAD)?.and_then(|bytes| LogHead::decode(&bytes))
    else {
        let path = place.folder.join(LOG_HEAD);
        tracing::warn!(path = %path.display(), "the head file of a tiered log is corrupt; removing it");
        remove_if_there(&place.disk, &path)?;
        return Ok(None);
    };
    let bases = names.iter().filter_map(|name| parse_offset(name, LOG));
    if bases.clone().next() != Some(head.local_start) {
        // The rename of the head file may not be durable yet.
        let folder = place.folder.path();
        place.disk.sync_dir_now(&folder).at("syncing", &folder)?;
        for base in bases.filter(|base| *base < head.local_start) {
            Segment::open(place, base, 0).remove()?;
        }
        if !names.contains(&file_name(head.local_start, LOG)) {
            Segment::create(place, head.local_start)?;
        }
        place.sync_folder()?;
    }
    restore_snapshot(place, &head)?;
    *names = resolve_leftovers(place)?;
    Ok(Some(head))
}

/// Writes the head's producers as an ordinary snapshot. It needs no sync, because every start repeats this.
pub(crate) fn restore_snapshot(place: &Place, head: &LogHead) -> Result<()> {
    let found = read_if_there(place, &file_name(head.local_start, SNAPSHOT))?;
    if !head.producers.is_empty() && found.as_ref() != Some(&head.producers) {
        place.save_snapshot(head.local_start, &head.producers)?;
    }
    Ok(())
}

/// Reads a file of the partition directory, unless it is missing.
pub(super) fn read_if_there(place: &Place, name: &str) -> Result<Option<Vec<u8>>> {
    let path = place.folder.join(name);
    match place.disk.read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).at("reading", &path),
    }
}
