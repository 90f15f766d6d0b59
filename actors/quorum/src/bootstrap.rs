//! Lets the configured voters find each other and bootstrap exactly one cluster.
//!
//! The configuration names voters by node id, but a vote belongs to a directory, so the others' directory ids must be
//! learned first. On its first start, every node queries the state of the configured voters in rounds:
//!
//! | the responses of one round | what this node does |
//! |---|---|
//! | one has entries in its log | it joins that cluster, with a vote if its directory has one |
//! | all respond, none has entries, and this is the one with the lowest id | it bootstraps the cluster |
//! | anything else | it queries again |
//!
//! Only one cluster can result. A node permanently stores one cluster id before it takes part, and every bootstrap
//! needs a majority of the same directories to commit anything. If the bootstrapping node crashes before its first
//! entry is durable, no cluster exists, and it or its replacement queries again. If it loses its disk, it returns as
//! another replica. It then bootstraps only if none of the others has an entry, in which case nothing was ever
//! committed.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_kernel::clock::SharedClock;
use odeon_kernel::disk::SharedDisk;
use odeon_kernel::{Blocking, Rng, watch};
use odeon_model::Uuid;
use serde::{Deserialize, Serialize};

use crate::config::{StartError, Voter};
use crate::network::{Peers, Standing, ask, ask_presence, presence_handler, state_handler};
use crate::store;
use crate::types::ReplicaId;

mod decision;
#[cfg(test)]
mod tests;

pub use crate::network::announce_loading;
pub use crate::store::verify;
use decision::{Decision, decide};

/// The timeout for a voter's response.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// The interval between two rounds of queries.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);

/// A node that looks for its cluster.
#[derive(Debug)]
pub struct Applicant {
    /// This node's id.
    pub node_id: i32,
    /// The id of the directory that will hold the log. It must already be stored durably.
    pub directory_id: Uuid,
    /// The cluster that the node's directories belong to, if they were formatted.
    pub cluster_id: Option<String>,
    /// The configured voters and where each is reached. The node is an observer unless it is listed.
    pub voters: Vec<(i32, String)>,
    /// The directory of the quorum's log, which may not exist yet.
    pub dir: PathBuf,
    /// The disk.
    pub disk: SharedDisk,
    /// The clock.
    pub clock: SharedClock,
    /// For the id of a new cluster.
    pub rng: Arc<Rng>,
    /// The transport to the voters.
    pub peers: Arc<dyn Peers>,
    /// Where blocking work goes.
    pub blocking: Blocking,
    /// Receives the voters that have not responded, after each round that decided nothing.
    pub missing: watch::Sender<Vec<i32>>,
}

/// The cluster id and the initial voters for starting a [`Quorum`](crate::Quorum).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Founding {
    /// The cluster's id. It has to be on disk, with the directory's id, before the quorum starts.
    pub cluster_id: String,
    /// The voters, if this node bootstraps the cluster. Empty if it joins one or is already a member.
    pub voters: Vec<Voter>,
}

/// Determines a node's cluster from its log, or by querying the configured voters without a timeout. A sole voter
/// bootstraps its own cluster immediately.
///
/// The node responds to other nodes' queries meanwhile, until a quorum starts on the same peers. Dropping the future
/// leaves only that handler registered.
///
/// # Errors
/// When the node and the others were formatted for different clusters, or the log cannot be read.
pub async fn agree(applicant: Applicant) -> Result<Founding, StartError> {
    let (disk, dir) = (applicant.disk.clone(), applicant.dir.clone());
    let held = move || store::held_by(&disk, &dir);
    if let Some(cluster_id) = applicant.blocking.run(held).await? {
        let voters = Vec::new();
        return Ok(Founding { cluster_id, voters });
    }
    let peers = applicant.peers.clone();
    let outcome = applicant.find_cluster().await;
    if outcome.is_err() {
        peers.retire();
    }
    outcome
}

impl Applicant {
    async fn find_cluster(self) -> Result<Founding, StartError> {
        let own = Standing {
            node_id: self.node_id,
            directory_id: self.directory_id,
            cluster_id: self.cluster_id.clone(),
            founded: false,
            voters: self.voters.iter().map(|(id, _)| *id).collect(),
            endpoints: Vec::new(),
            is_learner: false,
        };
        self.peers.serve(state_handler(own.clone()));
        loop {
            let responses = self.query_voters(&own).await;
            match decide(&own, &responses) {
                Decision::Join(cluster_id) => {
                    let voters = Vec::new();
                    return Ok(Founding { cluster_id, voters });
                }
                Decision::Bootstrap(cluster_id) => {
                    return Ok(self.bootstrap(cluster_id, &responses));
                }
                Decision::Conflict(why) => return Err(StartError::Foreign(why)),
                Decision::Wait(missing) => {
                    self.missing.send_replace(missing);
                }
            }
            self.clock.sleep(ROUND_INTERVAL).await;
        }
    }

    /// Runs one round of queries, and returns the state of each configured voter that responds.
    async fn query_voters(&self, own: &Standing) -> BTreeMap<i32, Standing> {
        let others = own.voters.iter().filter(|id| **id != self.node_id);
        let calls = others.map(|id| async move {
            let response = ask(&*self.peers, *id, REQUEST_TIMEOUT).await;
            // Another node may have a voter's address.
            let response = response.filter(|standing| standing.node_id == *id);
            (*id, response)
        });
        let mut responses: BTreeMap<i32, Standing> = join_all(calls)
            .await
            .into_iter()
            .filter_map(|(id, response)| Some((id, response?)))
            .collect();
        if own.voters.contains(&self.node_id) {
            responses.insert(self.node_id, own.clone());
        }
        responses
    }

    fn bootstrap(
        &self,
        cluster_id: Option<String>,
        responses: &BTreeMap<i32, Standing>,
    ) -> Founding {
        let new = || Uuid::from_random(self.rng.bytes16()).to_string();
        let cluster_id = cluster_id.unwrap_or_else(new);
        let voter = |(id, endpoint): &(i32, String)| {
            let standing = responses.get(id)?;
            Some(Voter {
                node_id: *id,
                directory_id: standing.directory_id,
                endpoint: endpoint.clone(),
            })
        };
        let voters = self.voters.iter().filter_map(voter).collect();
        tracing::info!(cluster_id, ?voters, "bootstrapping a new cluster");
        Founding { cluster_id, voters }
    }
}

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
    /// Reports this presence to other nodes until [`agree`] or a quorum takes over. A node that only
    /// announces itself does not count as a voter that has responded, so no cluster is bootstrapped with it.
    pub fn announce(self, peers: &dyn Peers) {
        peers.serve(presence_handler(self));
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
