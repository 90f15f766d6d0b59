//! Waiting until an administrative change that was written to a partition would survive a power loss.

use std::time::Duration;

use odeon_actors::coordinators::coordinator_for;
use odeon_actors::node::OFFSETS_TOPIC;
use odeon_kernel::clock::timeout;
use odeon_model::{ErrorCode, PartitionId, Uuid};

use super::lookup;
use crate::context::RequestContext;

/// How long the replicas may take to sync.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until the committed records of a partition that this node leads are on disk on all in-sync replicas. Only
/// a `page-cache` topic has anything to wait for.
///
/// # Errors
/// `UNKNOWN_TOPIC_OR_PARTITION`, `NOT_LEADER_OR_FOLLOWER`, `REQUEST_TIMED_OUT`.
pub(super) async fn partition(
    context: &RequestContext,
    topic: &str,
    partition: PartitionId,
) -> Result<(), ErrorCode> {
    let node = context.node();
    let topic = lookup::topic(&node.image.get(), topic, Uuid::ZERO)?;
    let route = lookup::route(context, &topic, partition)?;
    let synced = timeout(&*node.clock, SYNC_TIMEOUT, route.leader.sync_committed()).await;
    synced.unwrap_or(Err(ErrorCode::RequestTimedOut))
}

/// Like [`partition`], for the partition of `__consumer_offsets` that holds a group.
///
/// # Errors
/// `COORDINATOR_NOT_AVAILABLE`.
pub(super) async fn group(context: &RequestContext, group_id: &str) -> Result<(), ErrorCode> {
    let image = context.node().image.get();
    let topic = image.topic(OFFSETS_TOPIC).ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let index = coordinator_for(group_id, topic.partition_count());
    let synced = partition(context, OFFSETS_TOPIC, index).await;
    synced.map_err(|_| ErrorCode::CoordinatorNotAvailable)
}
