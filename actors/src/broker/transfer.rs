//! Prepares preferred elections, so that they lose no record that was acknowledged with `acks=1`.
//!
//! The current leader makes further writes wait for the high watermark, and replies once the ISR has the earlier ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_kernel::clock::timeout;
use odeon_kernel::{Waiter, Watch};
use odeon_mesh::{MAX_MESSAGE_BYTES, Mesh};
use odeon_metadata::MetadataImage;
use odeon_model::{ErrorCode, NodeId, PartitionId, TopicId};

use super::actor::BrokerArguments;
use crate::controller::{ControllerHandle, Election, ElectionResult, Refusal};
use crate::partition::RoutingTable;

const SERVICE: &str = "leader-transfer";
/// How long a leader waits for its followers.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);
const DEADLINE: Duration = Duration::from_secs(3);
const PER_REQUEST: usize = 2_000;

type Key = (TopicId, PartitionId);
type Name = (String, PartitionId);

/// Elects the preferred replicas of some or all partitions, except where the ISR does not catch up with the leader.
///
/// # Errors
/// The controller cannot be reached.
pub async fn elect_preferred(
    controller: &ControllerHandle,
    mesh: &dyn Mesh,
    image: &Watch<MetadataImage>,
    partitions: Option<Vec<Name>>,
) -> Result<Vec<ElectionResult>, Refusal> {
    // An empty request brings this node's metadata up to date with a reordering that another broker has handled.
    controller.elect_leaders(Election::Preferred, Some(Vec::new())).await?;
    let image = image.get();
    let mut names = partitions.unwrap_or_else(|| with_other_leader(&image));
    let (mut keys, mut behind) = (Vec::new(), BTreeSet::new());
    for (name, index) in &names {
        if let Some(topic) = image.topic(name)
            && let Some(one) = topic.partition(*index)
            && let Some(preferred) = one.preferred_leader()
            && one.has_leader()
            && preferred != one.leader
        {
            if one.isr.contains(&preferred) {
                keys.push((topic.id, *index));
            } else {
                // It could join the ISR just before the election, for which the leader would not be prepared.
                behind.insert((name.clone(), *index));
            }
        }
    }
    let name_of = |(id, index): Key| Some((image.topic_by_id(id)?.name.to_string(), index));
    behind.extend(prepare(mesh, &image, &keys).await.into_iter().filter_map(name_of));
    names.retain(|name| !behind.contains(name));
    let mut results = controller.elect_leaders(Election::Preferred, Some(names)).await?;
    results.extend(behind.into_iter().map(|(topic, partition)| {
        ElectionResult {
            topic,
            partition,
            error: ErrorCode::PreferredLeaderNotAvailable,
            message: Some(
                "The preferred replica is not in sync, or the ISR lacks the leader's latest records."
                    .to_owned(),
            ),
        }
    }));
    Ok(results)
}

fn with_other_leader(image: &MetadataImage) -> Vec<Name> {
    let mut names = Vec::new();
    for topic in image.topics() {
        let all = topic.partitions.iter();
        let others = all.filter(|(_, one)| one.preferred_leader() != Some(one.leader));
        names.extend(others.map(|(index, _)| (topic.name.to_string(), *index)));
    }
    names
}

/// Returns the partitions whose ISR is still behind. A leader that does not reply, as in release 0.1.2, is replaced as
/// in a failover.
pub(crate) async fn prepare(mesh: &dyn Mesh, image: &MetadataImage, keys: &[Key]) -> BTreeSet<Key> {
    let mut by_leader: BTreeMap<NodeId, Vec<Key>> = BTreeMap::new();
    for key in keys {
        if let Some(one) = image.partition_by_id(key.0, key.1) {
            by_leader.entry(one.leader).or_default().push(*key);
        }
    }
    let mut calls = Vec::new();
    for (leader, keys) in &by_leader {
        for some in keys.chunks(PER_REQUEST) {
            calls.push(odeon_mesh::call::<_, Vec<Key>>(
                mesh,
                *leader,
                SERVICE,
                some,
                DEADLINE,
                MAX_MESSAGE_BYTES,
            ));
        }
    }
    join_all(calls).await.into_iter().flatten().flatten().collect()
}

pub(super) fn serve(arguments: &BrokerArguments) {
    // The mesh outlives the node, and must not keep its logs open.
    let (routing, clock) = (Arc::downgrade(&arguments.routing), arguments.clock.clone());
    let receive = move |_, keys: Vec<Key>| {
        let (routing, clock) = (routing.upgrade(), clock.clone());
        async move {
            let routing = routing.ok_or("the broker has stopped")?;
            let mut waits = Vec::new();
            for key in &keys {
                waits.push(timeout(&*clock, CATCH_UP_TIME, catch_up(&routing, *key)));
            }
            let results = join_all(waits).await;
            let behind = keys.into_iter().zip(results).filter(|(_, result)| result.is_err());
            Ok::<_, String>(Vec::from_iter(behind.map(|(key, _)| key)))
        }
    };
    odeon_mesh::serve(&*arguments.mesh, SERVICE, MAX_MESSAGE_BYTES, receive);
}

async fn catch_up(routing: &RoutingTable, key: Key) {
    if let Some(route) = routing.get(key.0, key.1)
        && route.leader.begin_transfer().await
    {
        let (view, mut waiter) = (&route.view, Waiter::new());
        let end = view.log_end_offset();
        waiter.register(&view.signal);
        // Below `min.insync.replicas`, the high watermark does not advance.
        while view.high_watermark() < end && !view.is_closed() && !view.is_short() {
            waiter.wait().await;
        }
    }
}
