//! Rebuilds the producer state from snapshots and batches, and the transaction indexes that follow from it.
//!
//! A snapshot that is corrupt or after the log end is durably removed before the log can grow again.

use std::ops::Range;
use std::sync::Arc;

use odeon_model::Offset;
use odeon_records::check_crc;

use super::head::read_if_there;
use crate::error::{At, Result, later_if_full};
use crate::file_io::files::remove_if_there;
use crate::format::head::{LOG_HEAD, LogHead};
use crate::format::names::{SNAPSHOT, file_name, parse_offset};
use crate::format::producer_snapshot;
use crate::format::producer_state::ProducerStates;
use crate::format::txn_index::TxnStep;
use crate::partition::last_stable_offset::Undecided;
use crate::partition::reader::read_batch;
use crate::partition::segment::{Place, Segment};
use crate::partition::writer::{apply_to_producers, read_control};

/// A producer state and the offset of the newest snapshot on disk.
#[derive(Debug, Default)]
pub(crate) struct Rebuilt {
    pub(crate) producers: ProducerStates,
    pub(crate) last_snapshot: Option<Offset>,
    /// The open transactions, assuming that no marker after the snapshot is below the high watermark.
    pub(crate) undecided: Undecided,
}

/// Returns the producer state at the end of `log`, from the newest valid snapshot and the batches after it. Removes
/// the snapshots after the end or after `trusted`. Rebuilds the transaction indexes of the undamaged segments from
/// `remake_from` on, and syncs all but the last.
pub(crate) fn rebuild_producers(
    place: &Place,
    segments: &[Arc<Segment>],
    log: Range<Offset>,
    trusted: Offset,
    remake_from: Option<Offset>,
) -> Result<Rebuilt> {
    let rebuilt = rebuild(place, segments, log.clone(), trusted, None)?;
    if remake_from.is_some() {
        // This pass starts from an older snapshot, which knows less about the producers after a compaction.
        rebuild(place, segments, log, trusted, remake_from)?;
    }
    Ok(rebuilt)
}

/// Returns the producer state at the batch boundary `offset`. Changes no file.
pub(crate) fn producers_at(
    place: &Place,
    segments: &[Arc<Segment>],
    offset: Offset,
) -> Result<ProducerStates> {
    let segments = &segments[..segments.partition_point(|s| s.base_offset <= offset)];
    let (mut from, mut found) = (offset, None);
    for segment in segments.iter().rev() {
        from = segment.base_offset;
        let bytes = read_if_there(place, &file_name(from, SNAPSHOT))?;
        found = bytes.and_then(|bytes| producer_snapshot::decode(&bytes).ok());
        if found.is_some() {
            break;
        }
    }
    if found.is_none()
        && let Some(head) =
            read_if_there(place, LOG_HEAD)?.and_then(|bytes| LogHead::decode(&bytes))
    {
        (from, found) = (head.local_start, head.producer_states());
    }
    let mut state = Rebuilt { producers: found.unwrap_or_default(), ..Rebuilt::default() };
    // No segment starts after `offset`, so this rebuilds no index and writes no snapshot.
    replay(place, segments, from..offset, &mut state, offset + 1)?;
    Ok(state.producers)
}

fn rebuild(
    place: &Place,
    segments: &[Arc<Segment>],
    log: Range<Offset>,
    trusted: Offset,
    remake_from: Option<Offset>,
) -> Result<Rebuilt> {
    let folder = place.folder.path();
    let entries = place.disk.read_dir(&folder).at("listing", &folder)?;
    let mut offsets: Vec<Offset> =
        entries.iter().filter_map(|entry| parse_offset(&entry.name, SNAPSHOT)).collect();
    offsets.sort_unstable();
    let mut rebuilt = Rebuilt::default();
    // Batches before the log start still count while their segment exists.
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
            // The transactions that were open before this snapshot are needed too.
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
        // A snapshot that reappeared after a power loss would be trusted once the log had grown past it.
        place.disk.sync_dir(&folder).at("syncing", &folder)?;
    }
    let remake_from = remake_from.unwrap_or(Offset::MAX);
    let is_remade = |s: &&Arc<Segment>| s.base_offset >= remake_from && !s.is_damaged();
    let remade: Vec<_> = segments.iter().filter(is_remade).collect();
    remade.iter().for_each(|s| s.begin_txn_rebuild());
    replay(place, segments, from..log.end, &mut rebuilt, remake_from)?;
    let (mut remade, mut changes) = (remade.into_iter().peekable(), false);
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

/// Applies the batches of `log` to the state. Unless it rebuilds transaction indexes, it also writes the missing
/// snapshots at segment starts, which retention relies on.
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
    let first = segments.partition_point(|s| s.base_offset <= log.start).saturating_sub(1);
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
        let is_remade = segment.base_offset >= remake_from && !segment.is_damaged();
        segment.visit_headers(log.start, |position, header| {
            if header.last_offset() >= log.end {
                return Ok(());
            }
            let mut control = None;
            if header.is_control() {
                let batch = read_batch(segment, position, header)?;
                check_crc(&batch).map_err(|error| segment.corrupt(position, error))?;
                control = read_control(&batch);
            }
            let Some(step) = apply_to_producers(&mut state.producers, header, control.as_ref())
            else {
                return Ok(());
            };
            state.undecided.apply(step);
            match step {
                TxnStep::Ended { aborted: Some(aborted), .. } if is_remade => {
                    segment.txn_index.push(aborted)
                }
                _ => Ok(()),
            }
        })?;
    }
    Ok(())
}
