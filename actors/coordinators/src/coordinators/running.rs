//! The coordinators of one kind that run on this node.

use std::fmt::Debug;
use std::sync::RwLock;

use dashmap::DashMap;
use odeon_kernel::locks;
use odeon_kernel::supervisor::{ChildSpec, SupervisorHandle};
use odeon_model::PartitionId;

/// A handle to a coordinator.
pub(crate) trait Coordinator: Clone + Debug {
    /// The settings of this kind of coordinator.
    type Config: Clone + Debug;

    /// Sends changed settings to the coordinator.
    fn configure(&self, config: Self::Config);

    /// The largest batch that the log of the internal topic takes, in bytes.
    fn max_batch_bytes(config: &mut Self::Config) -> &mut usize;
}

/// The coordinators of one kind, by their partition of the internal topic. Only the broker actor changes the set.
#[derive(Debug)]
pub(crate) struct Running<H: Coordinator> {
    kind: &'static str,
    handles: DashMap<PartitionId, H>,
    supervisor: SupervisorHandle,
    config: RwLock<H::Config>,
}

impl<H: Coordinator> Running<H> {
    /// Creates an empty set, whose coordinators will be children of `supervisor`.
    pub(crate) fn new(kind: &'static str, supervisor: SupervisorHandle, config: H::Config) -> Self {
        Self { kind, handles: DashMap::new(), supervisor, config: RwLock::new(config) }
    }

    /// The coordinators' current settings.
    pub(crate) fn config(&self) -> H::Config {
        locks::read(&self.config).clone()
    }

    /// Applies a changed `max.message.bytes` of the internal topic. The other settings are static, as in Kafka.
    pub(crate) fn set_max_batch_bytes(&self, bytes: i32) {
        let bytes = usize::try_from(bytes).unwrap_or(0);
        let config = {
            let mut config = locks::write(&self.config);
            if std::mem::replace(H::max_batch_bytes(&mut config), bytes) == bytes {
                return;
            }
            config.clone()
        };
        for (_, coordinator) in self.all() {
            coordinator.configure(config.clone());
        }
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
