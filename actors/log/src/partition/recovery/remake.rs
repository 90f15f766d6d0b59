//! Converts an adopted partition directory, whose batches have already been verified.

use odeon_model::Offset;

use super::leftovers::resolve_leftovers;
use super::{load_epochs, open_segments, rebuild_producers};
use crate::error::{At, Result};
use crate::format::checkpoint::LEADER_EPOCHS;
use crate::format::scan::scan;
use crate::partition::segment::Place;

/// Rebuilds all indexes, truncates a torn tail, completes the epochs from the batches, and syncs everything. Returns
/// the log end.
pub(crate) fn remake(
    place: &Place,
    interval: u32,
    progress: &mut dyn FnMut(u64),
) -> Result<Offset> {
    let names = resolve_leftovers(place)?;
    let mut end = 0;
    let mut epochs = load_epochs(place)?;
    let segments = open_segments(place, &names)?;
    for segment in &segments {
        let (file, path) = (segment.log.get()?, segment.log.path());
        let offsets = segment.base_offset..=segment.base_offset.saturating_add(i64::from(i32::MAX));
        segment.begin_reindex();
        let found = scan(&*file, &path, 0, offsets, |position, header, batch| {
            let epoch = header.partition_leader_epoch;
            if epochs.latest().is_none_or(|latest| latest.epoch < epoch) {
                epochs.assign(epoch, header.base_offset);
            }
            progress(batch.len() as u64);
            segment.note(position, header, interval)
        })?;
        segment.finish_reindex(found.valid_bytes)?;
        segment.seal(true)?;
        segment.close();
        end = found.next_offset;
    }
    let start = segments.first().map_or(0, |first| first.base_offset);
    rebuild_producers(place, &segments, start..end, Offset::MAX, Some(start))?;
    for segment in &segments {
        segment.txn_index.seal(true)?;
        segment.close();
    }
    let path = place.folder.join(LEADER_EPOCHS);
    let text = epochs.render();
    place.disk.write_atomic(&path, text.as_bytes()).at("writing", &path)?;
    Ok(end)
}
