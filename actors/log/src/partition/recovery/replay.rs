//! Writes a log's journal entries to its segments again, before recovery reads them.
//!
//! An entry has the bytes that were at its position, so replay can be interrupted and repeated. It sets the file's
//! modification time, so records without a timestamp get their full retention. If earlier bytes are lost, it leaves a
//! hole, which recovery reports as damage.

use std::io::{self, IoSlice};

use odeon_kernel::disk::OpenMode;
use odeon_model::Offset;

use crate::error::{At, Result};
use crate::format::journal::Entry;
use crate::format::names::{LOG, file_name};
use crate::partition::segment::Place;

/// Writes and syncs the entries after `recovery_point`. They belong to the log in `place` and are in order.
pub(crate) fn replay(place: &Place, entries: &[Entry], recovery_point: Offset) -> Result<()> {
    let needed = entries.partition_point(|entry| entry.end_offset <= recovery_point);
    for entries in entries[needed..].chunk_by(|a, b| a.segment == b.segment) {
        let path = place.folder.join(&file_name(entries[0].segment, LOG));
        let file = match place.disk.open(&path, OpenMode::ReadWrite) {
            // The segment's name was durable, so retention has deleted it, or recovery will find it missing.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            opened => opened.at("opening", &path)?,
        };
        let end_of = |entry: &Entry| u64::from(entry.position) + entry.batches.len() as u64;
        for run in entries.chunk_by(|a, b| end_of(a) == u64::from(b.position)) {
            let position = u64::from(run[0].position);
            let slices: Vec<_> = run.iter().map(|one| IoSlice::new(&one.batches)).collect();
            file.write_all_at(&slices, position).at("replaying the journal to", &path)?;
        }
        file.sync_data().at("syncing", &path)?;
    }
    Ok(())
}
