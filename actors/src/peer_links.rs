//! Which of this node's links to other nodes were lost, and when.
//!
//! A lost link is the first sign that a broker has exited. It comes before the metadata shows the failover.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::locks::lock;
use odeon_kernel::{SharedClock, TaskGuard};
use odeon_mesh::{LinkEvent, Mesh, MeshError, handler};
use odeon_model::NodeId;

/// A service that does nothing. An older node responds that it has no such service, which is as good.
const PING: &str = "ping";

/// For each node that has had a link: `None` while it is up, otherwise the monotonic time of its loss.
type Losses = Mutex<BTreeMap<NodeId, Option<Duration>>>;

/// Follows the mesh's link events until it is dropped.
#[derive(Debug)]
pub struct PeerLinks {
    mesh: Arc<dyn Mesh>,
    clock: SharedClock,
    losses: Arc<Losses>,
    _following: TaskGuard<()>,
}

impl PeerLinks {
    /// Starts to follow the links of `mesh`. Must be called on a tokio runtime.
    pub fn start(mesh: Arc<dyn Mesh>, clock: SharedClock) -> Self {
        mesh.register(PING, handler(|_, _| async { Ok(Bytes::new()) }));
        let losses = Arc::<Losses>::default();
        let (mut events, recorded, time) = (mesh.links(), losses.clone(), clock.clone());
        let following = TaskGuard::spawn(async move {
            while let Some(event) = events.recv().await {
                match event {
                    LinkEvent::Up(node, _) => lock(&recorded).insert(node, None),
                    LinkEvent::Down(node, _) => {
                        lock(&recorded).insert(node, Some(time.monotonic()))
                    }
                    LinkEvent::Dead(..) => continue,
                };
            }
        });
        Self { mesh, clock, losses, _following: following }
    }

    /// How long ago the link to `node` was lost. `None` if it is up, or if there never was one.
    pub fn lost_for(&self, node: NodeId) -> Option<Duration> {
        let lost_at = (*lock(&self.losses).get(&node)?)?;
        Some(self.clock.monotonic().saturating_sub(lost_at))
    }

    /// Like [`PeerLinks::lost_for`], but tests a link that seems to be up with a call of at most `timeout`. The
    /// sockets of a process that exits close one by one, so its clients can notice the exit before its peers do.
    pub async fn probe(&self, node: NodeId, timeout: Duration) -> Option<Duration> {
        let is_up = lock(&self.losses).get(&node) == Some(&None);
        if !is_up {
            return self.lost_for(node);
        }
        match self.mesh.call(node, PING, Bytes::new(), timeout).await {
            Err(MeshError::Unreachable(_) | MeshError::LinkLost(_)) => Some(Duration::ZERO),
            _ => None,
        }
    }
}
