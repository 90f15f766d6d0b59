//! The producers' state from snapshots and batches, and what follows from it: the transaction indexes.

use std::ops::Range;
use std::sync::Arc;

use odeon_model::Offset;

use crate::error::{At, Result, later_if_full};
use crate::file_io::files::remove_if_there;
use crate::format::names::{SNAPSHOT, file_name, parse_offset};
use crate::format::producer_snapshot;
use crate::format::producer_state::ProducerStates;
use crate::format::txn_index::TxnStep;
use crate::partition::last_stable_offset::Undecided;
use crate::partition::one_batch::read_batch;
use crate::partition::segment::{Place, Segment};
use crate::partition::writer::{apply_to_producers, read_control};

/// A producer state and the offset of the newest snapshot on disk.
#[derive(Debug, Default)]
pub(crate) struct Rebuilt {
    pub(crate) producers: ProducerStates,
    pub(crate) last_snapshot: Option<Offset>,
    /// As if no marker behind the snapshot lay below the high watermark.
    pub(crate) undecided: Undecided,
}

/// The producer state at the end of `log`: the newest sound snapshot and the batches behind it.
/// Snapshots of offsets that do not exist any more, or beyond `trusted`, are removed. The transaction
/// indexes of the segments from `remake_from` on are made anew, and durable but for the last.
pub(crate) fn rebuild_producers(
    place: &Place,
    segments: &[Arc<Segment>],
    log: Range<Offset>,
    trusted: Offset,
    remake_from: Option<Offset>,
) -> Result<Rebuilt> {
    let folder = place.folder.path();
    let entries = place.disk.read_dir(&folder).at("listing", &folder)?;
    let mut offsets: Vec<Offset> = entries
        .iter()
        .filter_map(|entry| parse_offset(&entry.name, SNAPSHOT))
        .collect();
    offsets.sort_unstable();
    let mut rebuilt = Rebuilt::default();
    // Not from the log start: the batches before it are not served any more, but as long as they
    // are there, they say what their producers did after the newest snapshot.
    let held = segments.first().map_or(log.start, |s| s.base_offset);
    let (mut from, mut removed) = (held.min(log.start), false);
    while let Some(offset) = offsets.pop() {
        let path = folder.join(file_name(offset, SNAPSHOT));
        if offset > trusted.min(log.end) {
            remove_if_there(&place.disk, &path)?;
            removed = true;
            continue;
        }
        if remake_from.is_some_and(|from| offset > from) {
            // What was open before it is needed as well.
            continue;
        }
        let bytes = place.disk.read(&path).at("reading", &path)?;
        match producer_snapshot::decode(&bytes) {
            Ok(producers) => {
                rebuilt = Rebuilt {
                    undecided: Undecided::new(producers.open_offsets()),
                    producers,
                    last_snapshot: Some(offset),
                };
                from = from.max(offset);
                break;
            }
            Err(why) => {
                tracing::warn!(path = %path.display(), why, "ignoring an unusable producer snapshot");
                remove_if_there(&place.disk, &path)?;
                removed = true;
            }
        }
    }
    if removed {
        // One that came back later, when the log has grown past it, would be believed.
        place.disk.sync_dir(&folder).at("syncing", &folder)?;
    }
    let remake_from = remake_from.unwrap_or(Offset::MAX);
    let remade = segments.iter().filter(|s| s.base_offset >= remake_from);
    remade.clone().for_each(|s| s.txn_index.begin_rebuild());
    replay(place, segments, from..log.end, &mut rebuilt, remake_from)?;
    let (mut remade, mut changes) = (remade.peekable(), false);
    while let Some(segment) = remade.next() {
        segment.txn_index.finish_rebuild()?;
        if remade.peek().is_some() {
            segment.txn_index.seal(true)?;
            changes |= segment.txn_index.len()? > 0;
        }
    }
    if changes {
        place.disk.sync_dir(&folder).at("syncing", &folder)?;
    }
    Ok(rebuilt)
}

/// Takes the batches of `log` into the state, and writes the snapshots that are missing where
/// segments begin: when retention removes what lies before, they are the only memory. Not while
/// transaction indexes are made anew, for which older snapshots are taken.
fn replay(
    place: &Place,
    segments: &[Arc<Segment>],
    log: Range<Offset>,
    state: &mut Rebuilt,
    remake_from: Offset,
) -> Result<()> {
    if log.is_empty() {
        return Ok(());
    }
    let first = segments
        .partition_point(|s| s.base_offset <= log.start)
        .saturating_sub(1);
    for segment in segments.iter().skip(first) {
        let is_newest = remake_from == Offset::MAX;
        if is_newest && segment.base_offset > log.start && !state.producers.is_empty() {
            let bytes = producer_snapshot::encode(&state.producers);
            // Retention writes a snapshot itself if this one is missing or incomplete.
            let saved = place.save_snapshot(segment.base_offset, &bytes);
            if later_if_full(saved.map(Some))?.is_some() {
                state.last_snapshot = Some(segment.base_offset);
            }
        }
        let Some((position, _)) = segment.find(log.start)? else {
            continue;
        };
        let file = segment.log.get()?;
        let mut walk = segment.walk(&*file, position);
        while let Some((position, header)) = walk.next()? {
            if header.last_offset() >= log.end {
                return Ok(());
            }
            let control = if header.is_control() {
                read_control(&read_batch(segment, position, &header)?)
            } else {
                None
            };
            let step = apply_to_producers(&mut state.producers, &header, control.as_ref());
            let Some(step) = step else { continue };
            state.undecided.apply(step);
            if let TxnStep::Ended {
                aborted: Some(aborted),
                ..
            } = step
                && segment.base_offset >= remake_from
            {
                segment.txn_index.push(aborted)?;
            }
        }
    }
    Ok(())
}
