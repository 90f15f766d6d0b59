//! Checks that a replica's files are intact and consistent with each other. Nothing here writes.

use std::io;
use std::path::Path;

use odeon_kernel::disk::SharedDisk;
use openraft::EntryPayload;

use super::index::Index;
use super::recovery::{self, corrupt};
use super::{end_mark, read_state};
use crate::snapshot;

/// Verifies the metadata log in `dir`. Returns the node ids of its voters, or `None` if it has no entries. Blocks.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] if durable data is corrupt or missing. Other kinds are failures to read.
pub fn verify(disk: &SharedDisk, dir: &Path) -> io::Result<Option<Vec<i32>>> {
    let synced = end_mark::read(disk, dir)?;
    let Some(state) = read_state(disk, dir)? else {
        return Ok(None);
    };
    let mut index = Index::new(0);
    index.purged = state.purged.map(Into::into);
    let snapshot = snapshot::verify(disk, dir, index.purged)?.map(|(meta, _)| meta);
    let covered = snapshot.as_ref().and_then(|meta| meta.last_log_id);
    let mut members = snapshot.map(|meta| meta.last_membership.membership().clone());
    recovery::scan(disk, dir, &mut index, |entry| {
        if let EntryPayload::Membership(membership) = &entry.payload
            && Some(entry.log_id) > covered
        {
            members = Some(membership.clone());
        }
    })?;
    if let Some(synced) = synced.filter(|synced| Some(*synced) > index.last()) {
        let what = format!(
            "{} records that entry {} had been synced to disk, but the valid entries end before it; \
             deleting that file accepts the loss",
            end_mark::FILE_NAME,
            synced.index
        );
        return Err(corrupt(dir, &what));
    }
    // A term is stored before its first entry.
    let term = state.vote.map_or(0, |vote| vote.term);
    if index.last().is_some_and(|last| last.leader_id.term > term) {
        return Err(corrupt(dir, "raft-state is older than the entries"));
    }
    Ok(members.map(|members| members.voter_ids().map(|voter| voter.node_id).collect()))
}
