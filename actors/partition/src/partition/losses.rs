//! Lists the lost and unreadable records of this node's replicas, and lets an operator accept them.

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use odeon_kernel::locks::lock;
use odeon_log::{Log, LogError};
use odeon_model::{LossKind, Offset, RecordLoss};

use super::RoutingTable;

/// A loss that waits for an operator's decision. It lasts for one leader epoch.
#[derive(Debug, Default)]
pub(crate) struct PendingLoss {
    conflict: Mutex<Option<Range<Offset>>>,
    is_accepted: AtomicBool,
}

impl PendingLoss {
    /// The committed records that the follower keeps although its leader lacks them.
    pub(crate) fn conflict(&self) -> Option<Range<Offset>> {
        lock(&self.conflict).clone()
    }

    pub(super) fn set_conflict(&self, offsets: Option<Range<Offset>>) {
        *lock(&self.conflict) = offsets;
    }

    /// Whether an operator has accepted the loss. An acceptance counts once.
    pub(super) fn take_acceptance(&self) -> bool {
        self.is_accepted.swap(false, Ordering::AcqRel)
    }
}

/// Returns a replica's losses. Does no I/O.
pub fn of_replica(routing: &RoutingTable, log: &Log) -> Vec<RecordLoss> {
    let view = routing.view(log.topic_id(), log.partition().partition);
    let conflict = view.and_then(|view| view.loss.conflict());
    let loss = |kind| move |offsets| RecordLoss::new(log.partition().clone(), kind, offsets);
    let lost = log.lost_ranges().into_iter().map(loss(LossKind::Lost));
    lost.chain(log.damage().map(|from| from..from).map(loss(LossKind::Corrupt)))
        .chain(conflict.map(loss(LossKind::Conflict)))
        .collect()
}

/// Clears a replica's recorded losses, and permits it to discard the records that block it. It does so in the
/// background and records that as a new loss. Blocks.
///
/// # Errors
/// The log directory cannot be written.
pub fn accept(routing: &RoutingTable, log: &Log) -> Result<(), LogError> {
    log.clear_lost_ranges()?;
    let (topic_id, partition) = (log.topic_id(), log.partition().partition);
    if let Some(route) = routing.get(topic_id, partition) {
        route.view.loss.is_accepted.store(log.damage().is_some(), Ordering::Release);
        route.leader.check_isr();
    } else if let Some(view) = routing.view(topic_id, partition) {
        view.loss.is_accepted.store(view.loss.conflict().is_some(), Ordering::Release);
    }
    Ok(())
}
