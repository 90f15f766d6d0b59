//! What nodes report about themselves to a node that is looking for its cluster.

use std::io;
use std::path::Path;
use std::time::Duration;

use odeon_kernel::disk::SharedDisk;
use serde::{Deserialize, Serialize};

use crate::network::{Peers, answer_as_seeker, ask_presence};
use crate::store;
use crate::types::ReplicaId;

/// How a node relates to a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// A controller without data, which can take part in bootstrapping a cluster.
    NewController {
        /// The voters with which it would bootstrap, in ascending order. Empty until it knows them.
        voters: Vec<i32>,
    },
    /// A broker without data.
    NewBroker,
    /// A node that has data of a cluster but no metadata log. It never bootstraps a cluster.
    LostMetadata,
    /// A node whose metadata log has entries.
    Member {
        /// The id of its cluster.
        cluster_id: String,
        /// The voters and their addresses according to its log. Release 0.1.0-alpha reports none.
        voters: Vec<(i32, String)>,
    },
}

impl Presence {
    /// Reports this presence to other nodes until [`agree`](super::agree) or a quorum takes over. A node that only
    /// announces itself does not count as a voter that has responded, so no cluster is bootstrapped with it.
    pub fn announce(self, peers: &dyn Peers) {
        peers.serve(answer_as_seeker(self));
    }

    /// Requests the presence of `node`. Returns `None` if there is no response within `deadline`.
    pub async fn of(peers: &dyn Peers, node: i32, deadline: Duration) -> Option<Self> {
        ask_presence(peers, node, deadline).await
    }
}

/// Returns the cluster id and the replica that the Raft state in `dir` belongs to, if there is any. Blocks.
///
/// # Errors
/// The state cannot be read or is corrupt.
pub fn owner(disk: &SharedDisk, dir: &Path) -> io::Result<Option<(String, ReplicaId)>> {
    store::owner(disk, dir)
}
