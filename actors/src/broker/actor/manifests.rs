//! Loads the manifest for a new leader whose log may lack tiered records.
//!
//! Such a leader starts only after it has compared its log with the store, or it could reuse offsets that the
//! store has. The loads run in the background, so a store that is down delays no other partition.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use odeon_kernel::TaskGuard;
use odeon_kernel::budget::ByteBudget;
use odeon_kernel::locks::lock;
use odeon_kernel::supervisor::Backoff;
use odeon_log::Log;
use odeon_metadata::{LeaderRecoveryState, PartitionImage};
use odeon_model::{LeaderEpoch, PartitionId, TopicId, Uuid};
use ractor::ActorRef;

use super::{Action, BrokerArguments, BrokerMsg, ReplicaError, Which};
use crate::controller::{EPOCH_GAP, writer_of};
use crate::partition::Archived;
use crate::tiering::StartingLeader;

const CONCURRENT_LOADS: u64 = 8;
const DEFAULT_RETENTION_CHECK_MS: i64 = 300_000;
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// The loads of the leaders that have not started yet.
#[derive(Debug)]
pub(super) struct Manifests {
    broker: ActorRef<BrokerMsg>,
    slots: ByteBudget,
    loads: Mutex<BTreeMap<(TopicId, PartitionId), Load>>,
}

#[derive(Debug)]
struct Load {
    writer: (Uuid, LeaderEpoch),
    result: Arc<OnceLock<Option<Arc<Archived>>>>,
    _task: TaskGuard<()>,
}

impl Manifests {
    pub(super) fn new(broker: ActorRef<BrokerMsg>) -> Self {
        Self { broker, slots: ByteBudget::new(CONCURRENT_LOADS), loads: Mutex::default() }
    }

    /// Returns the state in the store, if this leader needs it.
    ///
    /// # Errors
    /// `AwaitsManifest` until it is loaded. The broker actor is then woken.
    pub(super) fn get(
        &self,
        arguments: &BrokerArguments,
        which: &Which,
        partition: &PartitionImage,
        log: &Log,
    ) -> Result<Option<Arc<Archived>>, ReplicaError> {
        let Some(tiering) = log.config().tiering else {
            return Ok(None);
        };
        let last_epoch = log.reader().epoch_at(log.view().log_end() - 1);
        let writer = writer_of(&arguments.image.get(), tiering.owner);
        let leader = StartingLeader {
            topic_id: which.topic_id,
            log: log.clone(),
            blocking: arguments.blocking,
            owner: tiering.owner,
            writer,
            leader_epoch: partition.leader_epoch,
            keeps_expired: arguments.config.logs.retention_check_interval_ms
                > DEFAULT_RETENTION_CHECK_MS,
            is_replicated: partition.is_replicated(),
            may_have_lost: may_lack_records(log, partition)
                || (writer.is_none() && log.view().log_end() == 0),
            // The store may have records of epochs that the backup had not reached.
            predates_recovery: partition.leader_epoch - last_epoch.unwrap_or(0).max(0)
                > EPOCH_GAP / 2,
        };
        if !leader.may_have_lost && !leader.predates_recovery {
            return Ok(None);
        }
        let (key, writer) =
            ((which.topic_id, which.partition), (tiering.owner, partition.leader_epoch));
        let mut loads = lock(&self.loads);
        if let Some(load) = loads.get(&key).filter(|load| load.writer == writer) {
            return load.result.get().cloned().ok_or(ReplicaError::AwaitsManifest);
        }
        let storage = arguments.tiering.clone().ok_or(ReplicaError::NoStore)?;
        let (clock, slots, broker) =
            (arguments.clock.clone(), self.slots.clone(), self.broker.clone());
        let result = Arc::new(OnceLock::new());
        let (loaded, name) = (result.clone(), which.name());
        let _task = TaskGuard::spawn(async move {
            let backoff = Backoff::new(FIRST_BACKOFF, MAX_BACKOFF);
            let waiting = storage.start_waiting(key.0, key.1);
            let mut attempt = 0u32;
            let archived = loop {
                attempt = attempt.saturating_add(1);
                let delay = backoff.delay(attempt);
                let slot = slots.acquire(1).await;
                let prepared = Box::pin(storage.prepare(&leader)).await;
                match prepared.inspect_err(|error| waiting.note(error)) {
                    Ok(archived) => break archived,
                    // The store is still being checked right after a start.
                    Err(error) if delay < MAX_BACKOFF / 10 => {
                        tracing::debug!(partition = %name, %error, "failed to load a manifest; retrying");
                    }
                    Err(error) => tracing::error!(
                        partition = %name,
                        %error,
                        "partition is unavailable: its leader must first compare its log with remote storage"
                    ),
                }
                drop(slot);
                clock.sleep(delay).await;
            };
            let _ = loaded.set(archived.map(Arc::new));
            let _ = broker.cast(BrokerMsg::Reconcile);
        });
        loads.insert(key, Load { writer, result, _task });
        Err(ReplicaError::AwaitsManifest)
    }

    /// Cancels the loads for which none of the `pending` actions waits.
    pub(super) fn retain(&self, pending: &[Action]) {
        let mut loads = lock(&self.loads);
        let kept = pending.iter().filter_map(|action| match action {
            Action::Lead(which, _) => loads.remove_entry(&(which.topic_id, which.partition)),
            _ => None,
        });
        let kept = kept.collect();
        *loads = kept;
    }
}

/// Each condition holds until the recovery is durable, so a crash or a change of leader repeats it.
fn may_lack_records(log: &Log, partition: &PartitionImage) -> bool {
    let (view, reader) = (log.view(), log.reader());
    let is_unclean = partition.leader_recovery_state == LeaderRecoveryState::Recovering
        && reader.epoch_at(view.log_end() - 1) < partition.unclean_epoch;
    let lacks_marker = || {
        let producers = reader.producers();
        let mut open = producers.iter().filter_map(|(_, entry)| entry.current_txn_first_offset);
        view.local_start() > view.log_start() && open.any(|first| first < view.local_start())
    };
    is_unclean
        || (!log.is_whole() && partition.isr.len() == 1)
        || (view.log_end() == 0 && partition.leader_epoch > 0)
        || lacks_marker()
}
