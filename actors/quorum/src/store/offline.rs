//! Reads and creates a replica's files without the Raft engine, for disaster recovery. All functions block, and the
//! caller must keep nodes out of the directory.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use bytes::Bytes;
use odeon_kernel::disk::SharedDisk;
use openraft::EntryPayload;

use super::hard_state::HardState;
use super::index::Index;
use super::{read_state, recovery};
use crate::config::Voter;
use crate::snapshot::{self, SnapshotStore};
use crate::types::{Endpoint, Membership, MembershipAt, SnapshotMeta, Vote, log_id};

/// What a replica has stored. Its last entries may not have been committed.
#[derive(Debug, Default)]
pub struct Contents {
    /// The newest snapshot of the state machine.
    pub snapshot: Option<Bytes>,
    /// The proposals after the snapshot that the state machine would apply.
    pub entries: Vec<Bytes>,
    /// The term and the index of the last entry.
    pub last: Option<(u64, u64)>,
}

/// Reads the log in `dir` without changing it.
///
/// # Errors
/// The log is corrupt or cannot be read.
pub fn read(disk: &SharedDisk, dir: &Path) -> io::Result<Contents> {
    let mut index = Index::new(0);
    index.purged = read_state(disk, dir)?.and_then(|state| state.purged).map(Into::into);
    let (meta, snapshot) = snapshot::verify(disk, dir, index.purged)?.unzip();
    let covered = meta.and_then(|meta| meta.last_log_id);
    let mut entries = Vec::new();
    recovery::scan(disk, dir, &mut index, |entry| {
        if let EntryPayload::Normal(proposal) = &entry.payload
            && Some(entry.log_id) > covered
            && proposal.expected_term == entry.log_id.leader_id.term
        {
            entries.push(proposal.entry.clone());
        }
    })?;
    let last = index.last().max(covered).map(|id| (id.leader_id.term, id.index));
    Ok(Contents { snapshot, entries, last })
}

/// Durably creates a log that consists of `snapshot` in the empty directory `dir`.
///
/// With the term and the index of a `last` entry, `own` is the only voter. Without them, the replica belongs to the
/// cluster but has no entry, so it waits for a leader and never bootstraps.
///
/// # Errors
/// A file cannot be written.
pub fn create(
    disk: &SharedDisk,
    dir: &Path,
    cluster_id: &str,
    own: &Voter,
    last: Option<(u64, u64)>,
    snapshot: &[u8],
) -> io::Result<()> {
    let (replica, last_log_id) = (own.replica(), last.map(|(term, index)| log_id(term, index)));
    let state = HardState {
        cluster_id: cluster_id.to_owned(),
        replica,
        vote: last.map(|(term, _)| Vote::new(term, replica).into()),
        purged: last_log_id.map(Into::into),
    };
    state.write(disk, dir)?;
    let nodes = BTreeMap::from([(replica, Endpoint(own.endpoint.clone()))]);
    let members = match last {
        Some(_) => {
            Membership::new(vec![BTreeSet::from([replica])], nodes).map_err(io::Error::other)?
        }
        None => Membership::default(),
    };
    let meta =
        SnapshotMeta { last_log_id, last_membership: MembershipAt::new(last_log_id, members) };
    SnapshotStore::open(disk.clone(), dir)?.save(&meta, snapshot)
}
