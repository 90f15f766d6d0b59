//! The steps of a replica's start: opening its files, configuring the engine and bootstrapping a new cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::RaftError;
use openraft::{Config, SnapshotPolicy};

use super::Quorum;
use crate::config::{Limits, QuorumConfig, StartError, Timers, Voter};
use crate::snapshot::{SnapshotStore, check_covers};
use crate::store::{LogStore, OpenError, StoreOptions};
use crate::types::{Endpoint, ReplicaId};

/// Opens log and snapshots, and checks that they fit together. The future holds nothing of
/// `config`, so that it may move between threads.
pub(super) fn open(
    config: &QuorumConfig,
) -> impl Future<Output = Result<(LogStore, SnapshotStore), StartError>> + Send + use<> {
    let blocking = config.blocking;
    let (disk, dir) = (Arc::clone(&config.disk), config.dir.clone());
    let (cluster_id, own) = (config.cluster_id.clone(), config.replica());
    let options = StoreOptions {
        segment_bytes: config.limits.segment_bytes,
        cache_bytes: config.limits.cache_bytes,
        blocking: config.blocking,
        ..StoreOptions::default()
    };
    let work = move || {
        let mut store = LogStore::open(Arc::clone(&disk), &dir, &cluster_id, own, options)?;
        let snapshots = SnapshotStore::open(disk, &dir)?;
        check_covers(&dir, snapshots.last_log_id(), store.purged())?;
        store.snapshots = Some(snapshots.clone());
        store.space().reserve.fill();
        Ok((store, snapshots))
    };
    async move {
        blocking.run(work).await.map_err(|error| match error {
            OpenError::Io(error) => StartError::Log(error),
            foreign @ OpenError::Foreign { .. } => StartError::Foreign(foreign.to_string()),
        })
    }
}

/// Returns the engine's configuration.
pub(super) fn engine_config(
    cluster_id: &str,
    timers: &Timers,
    limits: &Limits,
) -> Result<Config, StartError> {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let election_max = millis(timers.election_max);
    let config = Config {
        cluster_name: cluster_id.to_owned(),
        heartbeat_interval: millis(timers.heartbeat),
        election_timeout_min: millis(timers.election_min),
        election_timeout_max: election_max,
        enable_pre_vote: Some(true),
        // Off by default in the library: without it a majority that is cut off from part of the
        // voters may never find a leader.
        quorum_loss_probe_interval: Some(election_max.saturating_mul(2)),
        // A restarted leader must win a new term, which fences its previous incarnation.
        enable_leader_restore: Some(false),
        // The leader resends entries that a follower has lost. `RollbackGuard` makes that safe.
        allow_log_reversion: Some(true),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(limits.snapshot_entries.max(1)),
        max_in_snapshot_log_to_keep: limits.kept_entries,
        replication_lag_threshold: limits.snapshot_entries.max(limits.kept_entries).max(1),
        // Per chunk, and for the receiver to install the whole with its last one.
        install_snapshot_timeout: 10_000,
        max_payload_entries: 1_024,
        ..Config::default()
    };
    config.validate().map_err(|error| StartError::Config(error.to_string()))
}

impl Quorum {
    /// Bootstraps the cluster on the first start, and starts the election of a sole voter.
    pub(super) async fn bootstrap(&self, voters: &[Voter]) -> Result<(), StartError> {
        let engine = |error: &dyn fmt::Display| StartError::Engine(error.to_string());
        let raft = &self.shared.parts.raft;
        let own = self.shared.parts.own;
        if !raft.is_initialized().await.map_err(|fatal| engine(&fatal))? {
            let members: BTreeMap<ReplicaId, Endpoint> = voters
                .iter()
                .map(|voter| (voter.replica(), Endpoint(voter.endpoint.clone())))
                .collect();
            if !members.contains_key(&own) {
                // The replica follows as soon as a leader adds it.
                return Ok(());
            }
            match raft.initialize(members).await {
                // An API error means that another voter has bootstrapped the cluster and contacted this one.
                Ok(()) | Err(RaftError::APIError(_)) => {}
                Err(RaftError::Fatal(fatal)) => return Err(engine(&fatal)),
            }
        }
        let alone = {
            let state = raft.with_raft_state(move |state| {
                state.membership_state.effective().voter_ids().eq([own])
            });
            state.await.map_err(|fatal| engine(&fatal))?
        };
        if alone {
            raft.trigger().elect(false).await.map_err(|fatal| engine(&fatal))?;
        }
        Ok(())
    }
}
