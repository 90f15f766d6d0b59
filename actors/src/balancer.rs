//! Balancer: carries out operators' goals, rebuilds lost replicas, fills new brokers and relieves full disks.
//!
//! - **Supervised by** `Roles`, on every node; permanent. It acts only on the node of the active controller.
//! - **Owns** when each broker was last up, the moves that are planned but not started, and its published status.
//! - **Receives** no messages. In each round it reads the metadata image, and surveys the brokers' disks over the mesh.
//! - **Changes** partitions only through the controller, as reassignments. `state` makes the decisions without I/O.
//! - **A restart** or a failover discards the plan. Goals and moves in progress are in the metadata, and continue.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_mesh::{MAX_MESSAGE_BYTES, decode, encode, handler};
use odeon_model::BalancerStatus;
use serde::{Deserialize, Serialize};

use crate::node::NodeHandle;
use crate::restrictions::Restrictions;

mod actor;
mod cluster;
mod periodic_election;
mod plan;
mod settings;
mod state;
mod survey;
#[cfg(test)]
mod tests;

pub use actor::Balancer;
use settings::Settings;

const STATUS_SERVICE: &str = "balancer.status";
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// What a client gets when it requests the Balancer's status.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The status of the active Balancer, or one that says why there is none.
    #[serde(flatten)]
    pub status: BalancerStatus,
    /// The brokers that plans must avoid. A broker of 0.1.2 reports none.
    #[serde(default)]
    pub restrictions: Restrictions,
}

/// Lets other nodes request this node's disks and the status of its Balancer.
pub fn serve(node: &NodeHandle) {
    survey::serve(node);
    let status = Arc::clone(&node.balancer);
    let respond = handler(move |_, _| {
        let encoded = encode(&*status.get(), MAX_MESSAGE_BYTES);
        std::future::ready(encoded.map_err(|error| error.to_string()))
    });
    node.mesh.register(STATUS_SERVICE, respond);
}

/// Requests the status from the active controller's node. Cancel safe.
pub async fn report(node: &NodeHandle) -> Report {
    let status = request_status(node).await.unwrap_or_else(|reason| {
        let summary = format!("The Balancer is not running: {reason}.");
        Settings::read(node).status(summary)
    });
    let restrictions = Restrictions::of(&node.image.get(), &node.properties);
    Report { status, restrictions }
}

async fn request_status(node: &NodeHandle) -> Result<BalancerStatus, String> {
    let leader = node.quorum.role().borrow().leader;
    let leader = leader.ok_or("there is no active controller")?;
    let response = node.mesh.call(leader, STATUS_SERVICE, Bytes::new(), STATUS_TIMEOUT);
    let response = response.await.map_err(|error| survey::describe(leader, &error))?;
    let status: BalancerStatus =
        decode(&response, MAX_MESSAGE_BYTES).map_err(|error| error.to_string())?;
    if status.mode.is_empty() {
        return Err(format!("it is starting on node {leader}"));
    }
    Ok(status)
}
