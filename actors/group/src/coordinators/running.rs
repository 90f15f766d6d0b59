//! The coordinators of one kind that run on this node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dashmap::DashMap;
use odeon_kernel::supervisor::{ChildSpec, SupervisorHandle};
use odeon_model::PartitionId;

use super::leader_log::LeaderLog;
use crate::partition::Route;

/// The coordinators of one kind, by their partition of the internal topic. Only the broker actor changes the set.
#[derive(Debug)]
pub(crate) struct Running<H> {
    kind: &'static str,
    handles: DashMap<PartitionId, H>,
    supervisor: SupervisorHandle,
    max_batch_bytes: Arc<AtomicUsize>,
}

impl<H: Clone> Running<H> {
    /// Creates an empty set, whose coordinators will be children of `supervisor`.
    pub(crate) fn new(
        kind: &'static str,
        supervisor: SupervisorHandle,
        max_batch_bytes: usize,
    ) -> Self {
        let max_batch_bytes = Arc::new(max_batch_bytes.into());
        Self { kind, handles: DashMap::new(), supervisor, max_batch_bytes }
    }

    /// The log of a partition that is led here.
    pub(crate) fn log(&self, route: Route) -> Arc<LeaderLog> {
        Arc::new(LeaderLog { route, max_batch_bytes: self.max_batch_bytes.clone() })
    }

    /// Applies a changed `max.message.bytes` of the internal topic. The other settings are static, as in Kafka.
    pub(crate) fn set_max_batch_bytes(&self, bytes: i32) {
        self.max_batch_bytes.store(usize::try_from(bytes).unwrap_or(0), Ordering::Relaxed);
    }

    pub(crate) fn get(&self, partition: PartitionId) -> Option<H> {
        self.handles.get(&partition).map(|one| one.value().clone())
    }

    /// Returns all coordinators, ordered by partition.
    pub(crate) fn all(&self) -> Vec<(PartitionId, H)> {
        let entries = self.handles.iter();
        let mut all: Vec<_> = entries.map(|entry| (*entry.key(), entry.value().clone())).collect();
        all.sort_by_key(|(partition, _)| *partition);
        all
    }

    /// Removes the handles of coordinators that stopped with their supervisor.
    pub(crate) async fn remove_stopped(&self) {
        let living = self.supervisor.which_children(usize::MAX).await;
        let living = living.map(|(children, _)| children).unwrap_or_default();
        for (partition, _) in self.all() {
            let name = child_name(self.kind, partition);
            if !living.iter().any(|child| *child.name == *name) {
                self.handles.remove(&partition);
            }
        }
    }

    /// Starts the coordinator of a partition in place of an older epoch's.
    pub(crate) async fn start(&self, partition: PartitionId, (spec, handle): (ChildSpec, H)) {
        self.stop(partition).await;
        match self.supervisor.add_child(spec).await {
            Ok(_) => {
                self.handles.insert(partition, handle);
            }
            Err(error) => {
                tracing::error!(kind = self.kind, partition, %error, "failed to start a coordinator");
            }
        }
    }

    /// Stops the coordinator of a partition, if there is one.
    pub(crate) async fn stop(&self, partition: PartitionId) {
        if self.handles.remove(&partition).is_some() {
            let name = child_name(self.kind, partition);
            let _ = self.supervisor.remove_child(&name).await;
        }
    }
}

/// The name of a partition's coordinator among all coordinators of the broker.
pub(super) fn child_name(kind: &str, partition: PartitionId) -> String {
    format!("{kind}-{partition}")
}
