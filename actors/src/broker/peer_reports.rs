//! Keeps a replica's conflict, and the acceptance of a loss, on the other replicas while its broker is down.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use odeon_log::{Log, LogError, PeerLoss};
use odeon_mesh::MAX_MESSAGE_BYTES;
use odeon_metadata::MetadataImage;
use odeon_model::{LossKind, NodeId, Offset, PartitionId, RecordLoss, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::actor::BrokerArguments;
use crate::partition::{RoutingTable, losses};

const SERVICE: &str = "peer-reports";
const DEADLINE: Duration = Duration::from_secs(3);

type Conflict = Option<Range<Offset>>;

/// The response is the receiver's conflict.
#[derive(Debug, Serialize, Deserialize)]
struct Request {
    topic_id: TopicId,
    partition: PartitionId,
    conflict: Conflict,
    accepted: Vec<Range<Offset>>,
}

/// Returns a replica's losses, and the conflicts of the replicas whose brokers are down.
pub fn list(image: &MetadataImage, routing: &RoutingTable, log: &Log) -> Vec<RecordLoss> {
    let mut all = losses::of_replica(routing, log);
    for one in log.peer_losses() {
        if !one.is_accepted && !image.is_active(one.node) {
            all.push(RecordLoss::new(log.partition().clone(), LossKind::Conflict, one.offsets));
        }
    }
    all
}

/// Accepts what [`list`] returns, also for the brokers that are down. Blocks.
///
/// # Errors
/// The log directory cannot be written.
pub fn accept(image: &MetadataImage, routing: &RoutingTable, log: &Log) -> Result<(), LogError> {
    let lost = log.lost_ranges();
    log.change_peer_losses(|peers| {
        peers.retain(|one| one.is_accepted || image.is_active(one.node));
        for node in replicas(image, log).into_iter().filter(|id| !image.is_active(*id)) {
            peers.retain(|one| one.node != node || !lost.contains(&one.offsets));
            peers.extend(lost.iter().cloned().map(|offsets| PeerLoss {
                node,
                is_accepted: true,
                offsets,
            }));
        }
    })?;
    losses::accept(routing, log)
}

fn replicas(image: &MetadataImage, log: &Log) -> Vec<NodeId> {
    let partition = image.partition_by_id(log.topic_id(), log.partition().partition);
    partition.map_or_else(Vec::new, |one| one.replicas.clone())
}

/// The losses that were accepted in a broker's absence, or else its conflict.
pub(super) fn stored(log: &Log, node: NodeId, is_accepted: bool) -> Vec<Range<Offset>> {
    let mut all = log.peer_losses();
    all.retain(|one| one.node == node && one.is_accepted == is_accepted);
    all.into_iter().map(|one| one.offsets).collect()
}

/// Stores a broker's conflict, and forgets the acceptances that it has `received`. Blocks if that changes anything.
fn store(
    log: &Log,
    node: NodeId,
    conflict: Conflict,
    received: &[Range<Offset>],
) -> Result<(), LogError> {
    if received.is_empty() && stored(log, node, false).pop() == conflict {
        return Ok(());
    }
    log.change_peer_losses(|peers| {
        peers.retain(|one| one.node != node || one.is_accepted && !received.contains(&one.offsets));
        peers.extend(conflict.map(|offsets| PeerLoss { node, is_accepted: false, offsets }));
    })
}

/// Updates the reports once. The caller repeats this while the log has a conflict or reports of other replicas.
pub(super) async fn exchange(arguments: &BrokerArguments, image: &MetadataImage, log: &Log) {
    let replicas = replicas(image, log);
    if !replicas.contains(&arguments.node_id) {
        return;
    }
    let mut nodes = BTreeSet::from_iter(log.peer_losses().into_iter().map(|one| one.node));
    if log.conflict().is_some() {
        nodes.extend(replicas.iter().filter(|id| **id != arguments.node_id));
    }
    for node in nodes {
        let (log, mut accepted) = (log.clone(), stored(log, node, true));
        let (conflict, lost) = if image.is_active(node) {
            let request = Request {
                topic_id: log.topic_id(),
                partition: log.partition().partition,
                conflict: log.conflict(),
                accepted: accepted.clone(),
            };
            let mesh = &*arguments.mesh;
            match odeon_mesh::call::<_, Conflict>(
                mesh,
                node,
                SERVICE,
                &request,
                DEADLINE,
                MAX_MESSAGE_BYTES,
            )
            .await
            {
                Ok(conflict) => (conflict, None),
                Err(_) => continue,
            }
        } else if replicas.contains(&node) {
            continue;
        } else {
            // The replica was replaced. Its broker may still return with its reports, unless it is unregistered.
            accepted.retain(|_| image.broker(node).is_none());
            (None, stored(&log, node, false).pop())
        };
        let save = move || {
            lost.map_or(Ok(()), |offsets| log.record_loss(offsets))?;
            store(&log, node, conflict, &accepted)
        };
        if let Err(error) = arguments.blocking.run(save).await {
            tracing::debug!(node, %error, "failed to store another replica's report; it will be retried");
        }
    }
}

pub(super) fn serve(arguments: &BrokerArguments) {
    // The mesh outlives the node, and must not keep its log directories locked.
    let logs = Arc::downgrade(&arguments.logs);
    let (image, blocking) = (arguments.image.clone(), arguments.blocking);
    let receive = move |from: NodeId, request: Request| {
        let (logs, image) = (logs.upgrade(), image.get());
        async move {
            let topic = image.topic_by_id(request.topic_id).ok_or("the topic is unknown")?;
            let name = TopicPartition::new(topic.name.clone(), request.partition);
            let log = logs.ok_or("the broker has stopped")?.get(&name);
            let Some(log) = log.filter(|log| log.topic_id() == request.topic_id) else {
                return Ok::<Conflict, String>(None);
            };
            let apply = move || {
                if !request.accepted.is_empty() {
                    log.clear_accepted_ranges(&request.accepted)?;
                }
                store(&log, from, request.conflict, &[]).map(|()| log.conflict())
            };
            blocking.run(apply).await.map_err(|error| error.to_string())
        }
    };
    odeon_mesh::serve(&*arguments.mesh, SERVICE, MAX_MESSAGE_BYTES, receive);
}
