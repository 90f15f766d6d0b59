//! Which replica a consumer should read from (KIP-392).

use odeon_actors::partition::PartitionView;
use odeon_metadata::MetadataImage;
use odeon_model::NodeId;

use crate::context::RequestContext;

/// Whether clients are sent to the replica in their rack: `replica.selector.class`.
pub(super) fn selects_by_rack(context: &RequestContext) -> bool {
    let class = &context.node().config.replication.replica_selector_class;
    let class = class.as_deref();
    class.is_some_and(|class| class.ends_with("RackAwareReplicaSelector"))
}

/// The in-sync replica in the client's rack that it should read from, -1 for the leader itself. All
/// of them hold what readers may see.
pub(super) fn nearer(
    context: &RequestContext,
    image: &MetadataImage,
    view: &PartitionView,
    rack: &str,
) -> NodeId {
    let own = context.node().node_id;
    let Some(partition) = image.partition_by_id(view.topic_id, view.partition) else {
        return -1;
    };
    let is_near = |id: &NodeId| {
        image
            .broker(*id)
            .is_some_and(|broker| broker.is_active() && broker.rack.as_deref() == Some(rack))
    };
    if partition.leader != own || is_near(&own) {
        return -1;
    }
    partition.isr.iter().copied().find(is_near).unwrap_or(-1)
}
