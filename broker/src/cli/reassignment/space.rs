//! Rejects a plan of an operator that cannot fit on its targets.

use std::time::Duration;

use indicatif::HumanBytes;
use odeon_client::Admin;
use odeon_model::TopicPartition;

use super::Move;
use crate::cli::Failure;

/// Fails if a node would gain more bytes than it has free, even after the replicas that leave it are deleted. A node
/// that does not report its space passes, and pauses a copy that does not fit.
pub(in crate::cli) async fn check(
    admin: &Admin,
    moves: &[Move],
    limit: Duration,
) -> Result<(), Failure> {
    let new = || moves.iter().filter(|one| !one.is_started()).flat_map(Move::added);
    if new().next().is_none() {
        return Ok(());
    }
    let partitions = Vec::from_iter(moves.iter().map(|one| one.partition.clone()));
    let nodes = admin.log_dirs(Some(&partitions), limit).await?;
    let size = |partition: &TopicPartition| {
        let dirs = nodes.values().flatten().flatten();
        dirs.filter_map(|dir| dir.replica_sizes.get(partition).copied()).max()
    };
    for (node, dirs) in nodes.iter().filter(|(node, _)| new().any(|id| id == **node)) {
        let Ok(dirs) = dirs else { continue };
        let online = dirs.iter().filter(|dir| dir.error.is_none());
        let free =
            online.map(|dir| dir.usable_bytes.unwrap_or(u64::MAX)).fold(0, u64::saturating_add);
        let held: u64 = dirs.iter().flat_map(|dir| dir.replica_sizes.values()).sum();
        let planned = moves.iter().filter(|one| one.to.contains(node));
        let needed =
            planned.filter_map(|one| size(&one.partition)).sum::<u64>().saturating_sub(held);
        if needed > free {
            let (needed, free) = (HumanBytes(needed), HumanBytes(free));
            let failure = Failure::new(format!(
                "the plan adds {needed} to node {node}, which has {free} free"
            ));
            return Err(
                failure.hint("Choose another node, or free disk space. Nothing was changed.")
            );
        }
    }
    Ok(())
}
