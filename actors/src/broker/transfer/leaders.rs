//! The hand-over on the leaders' node: it holds their writes, and waits for their ISRs.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::{join, join_all};
use odeon_kernel::clock::timeout;
use odeon_kernel::{SharedClock, Waiter, Watch};
use odeon_mesh::MAX_MESSAGE_BYTES;
use odeon_metadata::{MetadataImage, PartitionImage};
use odeon_model::NodeId;

use super::{BEGIN, BEGIN_WITHOUT_EPOCHS, CANCEL, Key, Leadership};
use crate::broker::BrokerArguments;
use crate::impaired_disks::{self, Impairment};
use crate::partition::{PartitionView, Route, RoutingTable};

/// How long a leader waits for its followers before an election fails.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);
/// How long it waits before a stop continues without them. This is half of the stop's limit.
const STOP_CATCH_UP_TIME: Duration = Duration::from_secs(5);

#[derive(Clone)]
struct Leaders {
    node_id: NodeId,
    /// The mesh outlives the node, and must not keep its logs open.
    routing: Weak<RoutingTable>,
    image: Watch<MetadataImage>,
    clock: SharedClock,
}

pub(in crate::broker) fn serve(arguments: &BrokerArguments) {
    let mesh = &*arguments.mesh;
    let leaders = Leaders::new(arguments);
    odeon_mesh::serve(mesh, BEGIN, MAX_MESSAGE_BYTES, move |_, all: Vec<Leadership>| {
        leaders.clone().begin(all)
    });
    let leaders = Leaders::new(arguments);
    odeon_mesh::serve(mesh, BEGIN_WITHOUT_EPOCHS, MAX_MESSAGE_BYTES, move |_, keys: Vec<Key>| {
        leaders.clone().begin(keys.into_iter().map(|key| (key, 0)).collect())
    });
    let leaders = Leaders::new(arguments);
    odeon_mesh::serve(mesh, CANCEL, MAX_MESSAGE_BYTES, move |_, all: Vec<Leadership>| {
        std::future::ready(leaders.cancel(all))
    });
}

/// Begins the hand-over of every leader on this node, and waits a limited time for the ISRs. The BrokerActor holds the
/// writes of leaders that start later.
pub(in crate::broker) async fn prepare_stop(arguments: &BrokerArguments) {
    let leaders = Leaders::new(arguments);
    let mut keys = BTreeSet::new();
    for Route { view, .. } in arguments.routing.all() {
        keys.insert((view.topic_id, view.partition));
    }
    // A leader between two epochs has no route, but may have records that its ISR lacks.
    for log in arguments.logs.logs() {
        if log.view().high_watermark() < log.view().log_end() {
            keys.insert((log.topic_id(), log.partition().partition));
        }
    }
    let mut waits = Vec::new();
    for key in keys {
        waits.push(leaders.hold(&arguments.routing, (key, 0), STOP_CATCH_UP_TIME));
    }
    let (node, mut images) = (arguments.node_id, arguments.image.clone());
    let recall = images.wait_for(move |image| !lacks_slow_replica(image, node));
    let recall = timeout(&*arguments.clock, STOP_CATCH_UP_TIME, recall);
    let (behind, _) = join(join_all(waits), recall).await;
    let partitions = behind.into_iter().flatten().count();
    if partitions > 0 {
        tracing::warn!(
            partitions,
            "broker stops before its followers have caught up; the latest acks=1 writes may be lost"
        );
    }
}

/// Whether a live replica on a slow disk is outside an ISR that depends on `node`.
fn lacks_slow_replica(image: &MetadataImage, node: NodeId) -> bool {
    let lacks = |one: &PartitionImage| {
        let impairment = |id| impaired_disks::of_replica(image, one, id);
        let mut absent = one.replicas.iter().filter(|id| !one.isr.contains(id));
        one.isr.contains(&node)
            && impairment(node).is_none()
            && absent.any(|id| image.is_active(*id) && impairment(*id) == Some(Impairment::Slow))
    };
    impaired_disks::exist(image)
        && image.topics().any(|topic| topic.partitions.values().any(|one| lacks(one)))
}

impl Leaders {
    fn new(arguments: &BrokerArguments) -> Self {
        Self {
            node_id: arguments.node_id,
            routing: Arc::downgrade(&arguments.routing),
            image: arguments.image.clone(),
            clock: arguments.clock.clone(),
        }
    }

    async fn begin(self, all: Vec<Leadership>) -> Result<Vec<Key>, String> {
        let routing = self.routing.upgrade().ok_or("the broker has stopped")?;
        let mut waits = Vec::new();
        for one in all {
            waits.push(self.hold(&routing, one, CATCH_UP_TIME));
        }
        let routes = join_all(waits).await;
        let mut behind = Vec::new();
        for route in routes.into_iter().flatten() {
            route.leader.cancel_hand_over();
            behind.push((route.view.topic_id, route.view.partition));
        }
        Ok(behind)
    }

    fn cancel(&self, all: Vec<Leadership>) -> Result<(), String> {
        let routing = self.routing.upgrade().ok_or("the broker has stopped")?;
        for (key, epoch) in all {
            if let Some(route) = routing.get(key.0, key.1)
                && route.view.leader_epoch == epoch
            {
                route.leader.cancel_hand_over();
            }
        }
        Ok(())
    }

    /// Holds a partition's writes in the given epoch or a later one. Returns its leader if the ISR is still behind
    /// after `limit`. A leader that cannot start acknowledges nothing, and may be replaced.
    async fn hold(
        &self,
        routing: &RoutingTable,
        one: Leadership,
        limit: Duration,
    ) -> Option<Route> {
        let mut held = None;
        let wait = async {
            while let Some(route) = self.started(routing, one).await {
                route.leader.begin_hand_over();
                held = Some(route.clone());
                catch_up(&route.view).await;
                // Otherwise the epoch has ended, and this node may lead the next one too.
                if !route.view.is_closed() {
                    break;
                }
            }
        };
        let is_late = timeout(&*self.clock, limit, wait).await.is_err();
        held.filter(|_| is_late)
    }

    /// Waits for the leader to start. Returns `None` if this node no longer leads.
    async fn started(&self, routing: &RoutingTable, (key, epoch): Leadership) -> Option<Route> {
        let mut waiter = Waiter::new();
        waiter.register(&routing.added);
        waiter.register(self.image.signal());
        loop {
            let route = routing.get(key.0, key.1);
            if route
                .as_ref()
                .is_some_and(|one| one.view.leader_epoch >= epoch && !one.view.is_closed())
            {
                return route;
            }
            let image = self.image.get();
            let current = image.partition_by_id(key.0, key.1)?;
            if current.leader_epoch >= epoch && current.leader != self.node_id {
                return None;
            }
            waiter.wait().await;
        }
    }
}

async fn catch_up(view: &PartitionView) {
    let end = view.log_end_offset();
    let mut waiter = Waiter::new();
    waiter.register(&view.signal);
    while view.handed_over_to() < end && !view.is_closed() {
        waiter.wait().await;
    }
}
