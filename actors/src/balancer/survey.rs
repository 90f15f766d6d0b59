//! Requests a broker's free space and the sizes of its replicas over the mesh, and responds to such requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_log::{Log, LogManager};
use odeon_mesh::{MAX_MESSAGE_BYTES, Mesh, MeshError, decode, encode, handler};
use odeon_model::{NodeId, Offset};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::balancer_moves::Key;
use crate::node::NodeHandle;
use crate::partition::{RoutingTable, losses};

const SERVICE: &str = "balancer.survey";
const TIMEOUT: Duration = Duration::from_secs(3);
/// The replicas in one response, which keeps it below the mesh's limit.
const PAGE: usize = 4_000;
/// A hanging disk blocks at most this many threads.
const MAX_CONCURRENT: usize = 2;

/// What a broker reports, or one page of it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Survey {
    /// The total and the free bytes of each online log directory, by its position in `log.dirs`.
    pub(super) disks: BTreeMap<usize, (u64, u64)>,
    pub(super) replicas: BTreeMap<Key, Replica>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Replica {
    pub(super) disk: usize,
    pub(super) bytes: u64,
    pub(super) end: Offset,
    /// Whether records are corrupt, in conflict with the leader's, or lost without an operator's acceptance.
    pub(super) has_loss: bool,
}

/// The survey of each live broker, or why it is missing.
pub(super) type Surveys = BTreeMap<NodeId, Result<Survey, String>>;

pub(super) fn serve(node: &NodeHandle) {
    // The mesh must not keep the directories of a stopped node locked.
    let parts = (Arc::downgrade(&node.logs), Arc::downgrade(&node.routing));
    let (blocking, permits) = (node.blocking, Arc::new(Semaphore::new(MAX_CONCURRENT)));
    let respond = handler(move |_, request: Bytes| {
        let parts = parts.0.upgrade().zip(parts.1.upgrade());
        let permit = Arc::clone(&permits).try_acquire_owned();
        blocking.run(move || {
            let _permit = permit.map_err(|_| "its disks have not answered the earlier requests")?;
            let (logs, routing) = parts.ok_or("it has stopped")?;
            let after = decode(&request, MAX_MESSAGE_BYTES).map_err(|error| error.to_string())?;
            encode(&page(&logs, &routing, after)?, MAX_MESSAGE_BYTES)
                .map_err(|error| error.to_string())
        })
    });
    node.mesh.register(SERVICE, respond);
}

/// Describes the disks, and the next replicas after a key. Blocks.
fn page(logs: &LogManager, routing: &RoutingTable, after: Option<Key>) -> Result<Survey, String> {
    let mut survey = Survey::default();
    for (index, dir) in logs.directories().enumerate().filter(|(_, dir)| !dir.is_offline()) {
        let (free, total) = logs.space_bytes(dir).ok_or("the free space of a disk is unknown")?;
        survey.disks.insert(index, (total, free));
    }
    if survey.disks.is_empty() {
        return Err("no log directory is online".to_owned());
    }
    let key = |log: &Log| (log.topic_id(), log.partition().partition);
    let mut all = logs.logs();
    all.retain(|log| Some(key(log)) > after);
    all.sort_by_key(key);
    let describe = |log: &Log| {
        let dir = log.directory();
        let replica = Replica {
            disk: logs.directories().position(|one| Arc::ptr_eq(one, &dir))?,
            bytes: log.reader().size_bytes(),
            end: log.view().log_end(),
            has_loss: !losses::of_replica(routing, log).is_empty(),
        };
        Some((key(log), replica))
    };
    survey.replicas.extend(all.iter().filter_map(describe).take(PAGE));
    Ok(survey)
}

/// Requests all pages of a broker's survey.
pub(super) async fn request(mesh: &dyn Mesh, node: NodeId) -> Result<Survey, String> {
    let mut survey = Survey::default();
    loop {
        let after = survey.replicas.keys().next_back();
        let request = encode(&after, MAX_MESSAGE_BYTES).map_err(|error| error.to_string())?;
        let response = mesh.call(node, SERVICE, request, TIMEOUT).await;
        let response = response.map_err(|error| describe(node, &error))?;
        let page: Survey =
            decode(&response, MAX_MESSAGE_BYTES).map_err(|error| error.to_string())?;
        let known = survey.replicas.len();
        survey.disks = page.disks;
        survey.replicas.extend(page.replicas);
        if survey.replicas.len() < known + PAGE {
            return Ok(survey);
        }
    }
}

/// Says why a call to a node's Balancer failed.
pub(super) fn describe(node: NodeId, error: &MeshError) -> String {
    match error {
        MeshError::UnknownService(_) => format!("node {node} is starting or runs an older release"),
        error => format!("node {node} does not report ({error})"),
    }
}

#[cfg(test)]
mod tests {
    use odeon_model::Uuid;

    use super::*;

    #[test]
    fn a_full_page_of_the_largest_values_fits_in_a_message() {
        let replica = Replica { disk: 999, bytes: u64::MAX, end: Offset::MAX, has_loss: true };
        let entry = |index| ((Uuid([0xff; 16]), i32::MAX - index as i32), replica);
        let page = Survey {
            disks: (0..1_000).map(|index| (index, (u64::MAX, u64::MAX))).collect(),
            replicas: (0..PAGE).map(entry).collect(),
        };
        let encoded = encode(&page, MAX_MESSAGE_BYTES).unwrap();
        let decoded: Survey = decode(&encoded, MAX_MESSAGE_BYTES).unwrap();
        assert_eq!(decoded.replicas.len(), PAGE);
    }
}
