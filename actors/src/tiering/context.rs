//! What tiered storage uses of its node.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::{Blocking, SharedClock, Stalls, Watch};
use odeon_metadata::MetadataImage;
use odeon_model::config::{ConfigMap, TopicConfig};
use odeon_model::{NodeId, Uuid};
use odeon_quorum::Quorum;

use crate::controller::ControllerHandle;
use crate::failback_wait::FailbackWait;
use crate::group::GroupRouter;
use crate::partition::RoutingTable;
use crate::settings;

/// The handles of the actors and requests of tiered storage.
#[derive(Clone)]
pub struct TieringContext {
    pub(crate) node_id: NodeId,
    pub(crate) cluster_id: Arc<str>,
    pub(crate) incarnation_id: Uuid,
    pub(crate) properties: Arc<ConfigMap>,
    pub(crate) clock: SharedClock,
    pub(crate) blocking: Blocking,
    pub(crate) image: Watch<MetadataImage>,
    pub(crate) routing: Arc<RoutingTable>,
    pub(crate) controller: ControllerHandle,
    pub(crate) groups: Arc<GroupRouter>,
    pub(crate) quorum: Quorum,
    pub(crate) stalls: Stalls,
    pub(crate) failback: FailbackWait,
}

#[rustfmt::skip]
odeon_kernel::thread_safe!(TieringContext {
    node_id, cluster_id, incarnation_id, properties, clock, blocking, image, routing, controller, groups, quorum,
    stalls, failback,
});

/// Omits the properties, which include passwords.
impl std::fmt::Debug for TieringContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TieringContext").finish_non_exhaustive()
    }
}

impl TieringContext {
    pub(super) fn broker_number(&self, name: &str) -> Option<i64> {
        let text =
            settings::broker_setting(&self.image.get(), self.node_id, &self.properties, name);
        text?.parse().ok()
    }

    /// Returns a broker setting in milliseconds that has a default.
    pub(super) fn duration(&self, name: &str) -> Duration {
        let ms = self.broker_number(name).expect("the key has a default");
        Duration::from_millis(ms.unsigned_abs())
    }

    pub(super) fn topic_config(&self, topic: &str) -> TopicConfig {
        let image = self.image.get();
        let config = settings::topic_config(&image, self.node_id, &self.properties, topic);
        self.failback.restrict(&image, topic, config)
    }
}
