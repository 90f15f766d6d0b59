//! What share partitions use of their node.

use std::sync::Arc;

use odeon_kernel::{Blocking, SharedClock, Stalls, Watch};
use odeon_mesh::Mesh;
use odeon_metadata::MetadataImage;
use odeon_model::NodeId;
use odeon_model::config::{ConfigMap, TopicConfig};

use crate::controller::ControllerHandle;
use crate::group::GroupRouter;
use crate::partition::RoutingTable;
use crate::settings;
use crate::tiering::RemoteStorage;

/// The handles of the share partitions and their dead letter writer.
#[derive(Clone)]
pub struct ShareContext {
    pub(crate) node_id: NodeId,
    pub(crate) properties: Arc<ConfigMap>,
    pub(crate) clock: SharedClock,
    pub(crate) blocking: Blocking,
    pub(crate) image: Watch<MetadataImage>,
    pub(crate) routing: Arc<RoutingTable>,
    pub(crate) controller: ControllerHandle,
    pub(crate) groups: Arc<GroupRouter>,
    pub(crate) mesh: Arc<dyn Mesh>,
    pub(crate) tiering: Option<RemoteStorage>,
    pub(crate) stalls: Stalls,
}

#[rustfmt::skip]
odeon_kernel::thread_safe!(ShareContext {
    node_id, properties, clock, blocking, image, routing, controller, groups, mesh, tiering, stalls,
});

/// Omits the properties, which include passwords.
impl std::fmt::Debug for ShareContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ShareContext").finish_non_exhaustive()
    }
}

impl ShareContext {
    pub(super) fn broker_text(&self, name: &str) -> Option<String> {
        settings::broker_setting(&self.image.get(), self.node_id, &self.properties, name)
    }

    pub(super) fn topic_config(&self, topic: &str) -> TopicConfig {
        settings::topic_config(&self.image.get(), self.node_id, &self.properties, topic)
    }
}
