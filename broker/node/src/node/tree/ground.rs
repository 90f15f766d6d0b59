//! What everything leans on: storage, moves between directories, the mesh, the quorum.

use std::sync::Arc;
use std::time::Duration;

use odeon_actors::cleaner::{Cleaner, CleanerArguments};
use odeon_actors::mover::{Mover, MoverArguments};
use odeon_actors::quorum_guard;
use odeon_actors::quota::{BrokerQuota, ReplicationQuotas};
use odeon_actors::storage::{Storage, StorageArguments};
use odeon_kernel::Slot;
use odeon_kernel::supervisor::{
    Backoff, ChildSpec, Restart, Supervisor, SupervisorHandle, SupervisorOptions,
};

use super::TreeArguments;
use crate::node::mesh::MeshGuard;

pub(super) fn ground(
    parts: &TreeArguments,
    quotas: &ReplicationQuotas,
    options: SupervisorOptions,
    handle: &SupervisorHandle,
) -> ChildSpec {
    let millis = |setting: i64| Duration::from_millis(u64::try_from(setting).unwrap_or(1));
    let storage = StorageArguments {
        logs: parts.logs.clone(),
        routing: parts.routing.clone(),
        retention_interval: millis(parts.config.logs.retention_check_interval_ms),
        checkpoint_interval: millis(parts.config.logs.flush_offset_checkpoint_interval_ms),
        scrub_bytes: usize::try_from(parts.config.logs.scrub_bytes_per_second).unwrap_or(0),
        scrub_progress: parts.scrub_progress.clone(),
        blocking: parts.blocking,
        clock: parts.clock.clone(),
    };
    let mover = MoverArguments {
        logs: parts.logs.clone(),
        quota: quotas.directories.clone(),
        stalls: parts.stalls.clone(),
        blocking: parts.blocking,
        clock: parts.clock.clone(),
    };
    let cleaner = cleaner_arguments(parts);
    let quorum = parts.quorum.clone();
    let clock = parts.clock.clone();
    let mesh = parts.cluster.clone().map(|mesh| MeshGuard {
        mesh,
        config: parts.config.clone(),
        image: parts.image.clone(),
        quorum: parts.quorum.clone(),
    });
    Supervisor::child(handle, options, Restart::Permanent, move || {
        let (storage, mover, quorum) = (storage.clone(), mover.clone(), quorum.clone());
        let cleaner = cleaner.clone().map(|arguments| {
            let slot = Slot::new(clock.clone());
            ChildSpec::actor("Cleaner", Restart::Permanent, &slot, move || {
                (Cleaner, arguments.clone())
            })
        });
        let mesh = mesh.clone().map(|guard| ChildSpec::task("Mesh", move || guard.clone().run()));
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
        let storage =
            ChildSpec::actor("Storage", Restart::Permanent, &Slot::new(clock.clone()), move || {
                (Storage, storage.clone())
            });
        let mover =
            ChildSpec::actor("Mover", Restart::Permanent, &Slot::new(clock.clone()), move || {
                (Mover, mover.clone())
            });
        let quorum = ChildSpec::task("Quorum", move || quorum_guard::run(quorum.clone()));
        // Failures of storage and the quorum are permanent. Without a backoff, their restarts soon stop the node.
        let others = [storage, mover.backoff(backoff), quorum];
        let cleaner = cleaner.map(|cleaner| cleaner.backoff(backoff));
        mesh.into_iter().chain(others).chain(cleaner).collect()
    })
}

/// Returns the log cleaner's arguments, if this node runs one.
fn cleaner_arguments(parts: &TreeArguments) -> Option<CleanerArguments> {
    let (node_id, properties) = (parts.config.node_id, parts.config.properties.clone());
    let quota = BrokerQuota::new(
        "log.cleaner.io.max.bytes.per.second",
        node_id,
        parts.image.clone(),
        properties.clone(),
        parts.clock.clone(),
    );
    parts.config.logs.cleaner_enable.then(|| CleanerArguments {
        logs: parts.logs.clone(),
        quota: Arc::new(quota),
        stalls: parts.stalls.clone(),
        node_id,
        image: parts.image.clone(),
        properties,
        blocking: parts.blocking,
        clock: parts.clock.clone(),
    })
}
