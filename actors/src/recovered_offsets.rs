//! Limits the group offsets from before a recovery to the end that their log had at that recovery.
//!
//! A recovery can lose records that a group has consumed. New records then get their offsets, and the group would skip
//! them. The leader's epochs show where the new records begin, whichever replica survived and however much was written
//! since. The limit applies to each fetch until the group commits again. It is not stored, because a tiered partition
//! can still get its records back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_mesh::{MAX_MESSAGE_BYTES, Mesh};
use odeon_metadata::NO_LEADER;
use odeon_model::{ErrorCode, LeaderEpoch, NodeId, Offset, PartitionId, Uuid};

use crate::group::GroupHandle;
use crate::group::message::{FetchRequest, FetchedTopic};
use crate::node::NodeHandle;
use crate::partition::RoutingTable;

/// The service's name in the mesh.
const SERVICE: &str = "recovered-ends";
/// The most partitions in one call. The leader reads them without yielding.
const PARTITIONS_PER_CALL: usize = 2_000;
const TIMEOUT: Duration = Duration::from_secs(2);

/// A topic's id, a partition's index, and the last leader epoch before a recovery.
type Query = ([u8; 16], PartitionId, LeaderEpoch);

/// Serves the ends of the partitions that this node leads to other nodes.
pub fn serve(mesh: &dyn Mesh, routing: Arc<RoutingTable>) {
    // The mesh outlives the node, and must not keep its logs open.
    let routing = Arc::downgrade(&routing);
    let respond = move |_, queries: Vec<Query>| {
        let ends = routing.upgrade().map(|routing| local_ends(&routing, &queries));
        std::future::ready(ends.ok_or_else(|| "the node has stopped".to_owned()))
    };
    odeon_mesh::serve(mesh, SERVICE, MAX_MESSAGE_BYTES, respond);
}

fn local_ends(routing: &RoutingTable, queries: &[Query]) -> Vec<Option<Offset>> {
    let end_of = |(topic, partition, epoch): &Query| {
        routing.get(Uuid(*topic), *partition).map(|route| route.view.end_of_epoch(*epoch))
    };
    queries.iter().map(end_of).collect()
}

/// Returns no entries if the leader does not respond.
async fn ends(node: &NodeHandle, leader: NodeId, queries: &[Query]) -> Vec<Option<Offset>> {
    if leader == node.node_id || leader == NO_LEADER {
        return local_ends(&node.routing, queries);
    }
    let call = odeon_mesh::call(&*node.mesh, leader, SERVICE, queries, TIMEOUT, MAX_MESSAGE_BYTES);
    call.await.unwrap_or_else(|error| {
        tracing::warn!(%error, leader, "cannot check a group's offsets from before a recovery");
        Vec::new()
    })
}

/// OffsetFetch. A request for all offsets of a group, as tools send it, gets the stored offset of an unavailable
/// partition.
///
/// # Errors
/// Those of the coordinator; `COORDINATOR_LOAD_IN_PROGRESS` while the limit of a requested offset is unknown.
pub async fn fetch(
    node: &NodeHandle,
    coordinator: &GroupHandle,
    request: FetchRequest,
) -> Result<Vec<FetchedTopic>, ErrorCode> {
    let must_know = request.topics.is_some();
    let (mut topics, inherited) = coordinator.fetch_with_inherited(request).await?;
    let mut by_leader = BTreeMap::<NodeId, Vec<_>>::new();
    for offset in inherited {
        by_leader.entry(offset.leader).or_default().push(offset);
    }
    for (leader, offsets) in by_leader {
        for chunk in offsets.chunks(PARTITIONS_PER_CALL) {
            let queries: Vec<Query> =
                chunk.iter().map(|one| (one.topic_id.0, one.partition, one.last_epoch)).collect();
            let found = Box::pin(ends(node, leader, &queries)).await;
            if found.is_empty() && !must_know {
                break;
            }
            let mut found = found.into_iter();
            for offset in chunk {
                let (topic, partition) = offset.position;
                let fetched = &mut topics[topic].partitions[partition];
                match found.next().flatten() {
                    Some(end) if end < fetched.offset => {
                        fetched.offset = end;
                        fetched.leader_epoch = -1;
                    }
                    None if must_know => return Err(ErrorCode::CoordinatorLoadInProgress),
                    _ => {}
                }
            }
        }
    }
    Ok(topics)
}

#[cfg(test)]
mod tests {
    use odeon_kernel::Ambient;
    use odeon_mesh::LocalNetwork;

    use super::*;

    #[tokio::test]
    async fn the_mesh_does_not_keep_the_routing_table_alive() {
        let network = LocalNetwork::new(Ambient::current().clock);
        let mesh = network.node(1);
        let routing = Arc::new(RoutingTable::default());
        serve(&mesh, Arc::clone(&routing));
        assert_eq!(Arc::strong_count(&routing), 1);
    }
}
