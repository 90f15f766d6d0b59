//! Keeps librdkafka from pausing for one or two seconds when a leader's process exits.
//!
//! librdkafka requests metadata once when it loses a connection, and after that only from a timer that fires every
//! second. Two kinds of response make it wait for that timer:
//!
//! 1. One that still names the dead leader. The failover takes some milliseconds, so the response is held until it
//!    is complete.
//! 2. One that names the new leader and omits the dead broker. Since version 2.10, librdkafka then discards that
//!    broker, and with it the leader of each partition that it has not moved away yet (`rd_kafka_broker_fail`). So
//!    the dead broker stays in the list of brokers for a few seconds, although it leads nothing.
//!
//! Other clients retry after a short backoff, and get the same responses as from Kafka.
//!
//! A response is held for at most a second after the link was lost, and later requests on its connection wait with it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use odeon_kernel::clock::timeout;
use odeon_metadata::{MetadataImage, PartitionImage};
use odeon_model::NodeId;
use odeon_protocol::messages::MetadataRequest;

use crate::context::RequestContext;

/// How long a leader's node has to show that it is alive. A slower one is assumed to be.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);
/// Responses are held until this long after the loss of a link. The client's own timer is no slower.
const MAX_HOLD: Duration = Duration::from_secs(1);
/// How long after the loss of its link a fenced broker is still listed.
const LISTED_FOR: Duration = Duration::from_secs(5);

/// Whether the client calls itself librdkafka or one of its bindings (KIP-511).
pub(super) fn is_librdkafka(context: &RequestContext) -> bool {
    let software = context.peer.software.get();
    software
        .is_some_and(|(name, _)| name.contains("rdkafka") || name.starts_with("confluent-kafka"))
}

/// Waits while a requested partition is led by a node whose link was just lost. Cancel safe.
pub(super) async fn until_failed_over(context: &RequestContext, request: &MetadataRequest) {
    let (node, links) = (context.node(), &context.gateway.peer_links);
    let mut image = node.image.clone();
    let leaders: BTreeSet<NodeId> =
        partitions(&image.get(), request).map(|partition| partition.leader).collect();
    let probes = leaders.into_iter().map(|leader| async move {
        let lost_for = links.probe(leader, PROBE_TIMEOUT).await?;
        Some((leader, MAX_HOLD.checked_sub(lost_for)?))
    });
    let lost = join_all(probes).await.into_iter().flatten();
    let (lost, holds): (Vec<NodeId>, Vec<Duration>) = lost.unzip();
    let Some(hold) = holds.into_iter().max() else {
        return;
    };
    let failed_over = image.wait_for(|image| {
        partitions(image, request).all(|partition| !lost.contains(&partition.leader))
    });
    let _ = timeout(&*node.clock, hold, failed_over).await;
}

/// The replicas of the requested partitions that were fenced after a recent loss of their link.
pub(super) fn still_listed(
    context: &RequestContext,
    image: &MetadataImage,
    request: &MetadataRequest,
) -> BTreeSet<NodeId> {
    let links = &context.gateway.peer_links;
    let fenced = image.brokers().filter(|broker| broker.fenced);
    fenced
        .map(|broker| broker.id)
        .filter(|id| links.lost_for(*id).is_some_and(|time| time < LISTED_FOR))
        .filter(|id| partitions(image, request).any(|partition| partition.replicas.contains(id)))
        .collect()
}

/// The partitions of the topics that a request names, each topic once. Producers and consumers name theirs.
fn partitions<'a>(
    image: &'a MetadataImage,
    request: &'a MetadataRequest,
) -> impl Iterator<Item = &'a Arc<PartitionImage>> {
    let mut seen = BTreeSet::new();
    let named = request.topics.iter().flatten();
    named
        .filter_map(|topic| match &topic.name {
            Some(name) => image.topic(name),
            None => image.topic_by_id(topic.topic_id),
        })
        .filter(move |topic| seen.insert(topic.id))
        .flat_map(|topic| topic.partitions.values())
}
