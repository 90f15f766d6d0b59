//! The public handle of a replica. It starts the Raft engine and the replica's tasks, and stops them together.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use odeon_kernel::clock::{SharedClock, timeout};
use odeon_kernel::{Blocking, locks, spawn, watch};
use openraft::errors::RaftError;
use openraft::{Config, SnapshotPolicy};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;

use crate::Raft;
use crate::config::{Limits, QuorumConfig, StartError, Timers, Voter, check};
use crate::machine::Machine;
use crate::members::{MemberError, Members, MembershipTask};
use crate::network::{Answer, Network, Peers, Question, Server};
use crate::propose::{self, Inbox, ProposeError, Proposed, Proposer};
use crate::role::{CaughtUp, LeaderContact, Observer, QuorumRole, QuorumStatus};
use crate::rollback::{RollbackGuard, Surveyor};
use crate::snapshot::{SnapshotStore, check_covers};
use crate::store::{LogStore, OpenError, StoreOptions};
use crate::types::{Endpoint, ReplicaId};

mod deprecated;
mod succession;

pub use deprecated::ReadError;

/// The error of a request to a replica that has stopped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the quorum has stopped")]
pub struct Stopped;

/// A replica of the quorum. Clones share it. It runs until [`Quorum::shutdown`], or until [`Quorum::failed`] reports a
/// failure.
#[derive(Clone)]
pub struct Quorum {
    shared: Arc<Shared>,
}

odeon_kernel::thread_safe!(Quorum { shared });

/// The components of a replica.
pub(crate) struct Parts {
    pub(crate) raft: Raft,
    pub(crate) own: ReplicaId,
    cluster_id: Arc<str>,
    pub(crate) clock: SharedClock,
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) guard: Arc<RollbackGuard>,
    pub(crate) failed: watch::Sender<Option<String>>,
    peers: Arc<dyn Peers>,
    contacts: Vec<i32>,
    endpoint: String,
    joins: bool,
    store: LogStore,
    snapshots: SnapshotStore,
    blocking: Blocking,
}

struct Shared {
    parts: Parts,
    inbox: Inbox,
    members: Members,
    role: watch::Receiver<QuorumRole>,
    failed: watch::Receiver<Option<String>>,
    stopping: watch::Sender<bool>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl fmt::Debug for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Quorum")
            .field("replica", &self.shared.parts.own)
            .field("role", &*self.shared.role.borrow())
            .finish_non_exhaustive()
    }
}

/// How long a resigning leader waits for its successor's election.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

impl Quorum {
    /// Opens the log and starts the replica. The first start bootstraps the cluster with the configured voters; after
    /// that, the log defines the voters. A sole voter starts an election immediately.
    ///
    /// The state machine is restored from the newest snapshot before this returns. Later entries are applied once a
    /// leader commits (see [`QuorumRole::ready`]).
    ///
    /// Call it on the runtime that shall run the engine, which must have one worker thread. Not cancel safe.
    ///
    /// # Errors
    /// The configuration is invalid, or the log belongs to another replica, cannot be read, or has lost durable data.
    // The body of an `async fn` is compiled in the crate that awaits it. Boxing keeps the Raft engine here.
    #[inline(never)]
    pub fn start(config: QuorumConfig) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::start_engine(config))
    }

    #[cfg(test)]
    pub(crate) fn raft(&self) -> &Raft {
        &self.shared.parts.raft
    }

    async fn start_engine(config: QuorumConfig) -> Result<Self, StartError> {
        check(&config)?;
        // A replication task checks that its term is current and then reads the commit index. If the engine ran in
        // between, a later term's index could make a follower apply an entry that was overwritten.
        if tokio::runtime::Handle::current().metrics().num_workers() > 1 {
            return Err(StartError::Config("its runtime must have one worker thread".into()));
        }
        let own = config.replica();
        let cluster_id: Arc<str> = config.cluster_id.as_str().into();
        let (store, snapshots) = open(&config).await?;
        let snapshot_due = Arc::new(Notify::new());
        let machine = Machine::new(
            config.state_machine,
            snapshots.clone(),
            store.space().clone(),
            config.blocking,
            config.limits.snapshot_bytes,
            Arc::clone(&snapshot_due),
        );
        let engine = engine_config(&cluster_id, &config.timers, &config.limits)?;
        let network = Network {
            clock: config.clock.clone(),
            cluster_id: cluster_id.clone(),
            own,
            peers: Arc::clone(&config.peers),
            conflicts: Arc::default(),
        };
        let raft = Raft::build(own, Arc::new(engine), network.clone(), store.clone(), machine)
            .await
            .map_err(|fatal| StartError::Engine(fatal.to_string()))?;
        let max_snapshot_bytes = config.limits.max_snapshot_bytes;
        // A configured voter without entries has lost its log, and must request its vote again.
        let lost_log = store.is_empty() && config.contacts.contains(&own.node_id);
        let parts = Parts {
            raft: raft.clone(),
            own,
            cluster_id: cluster_id.clone(),
            clock: config.clock,
            leader_contact: Arc::default(),
            failed: watch::Sender::new(None),
            guard: Arc::new(RollbackGuard::new(raft.clone(), store.clone())),
            peers: config.peers.clone(),
            contacts: config.contacts,
            endpoint: config.endpoint,
            joins: config.auto_join || lost_log,
            store,
            snapshots,
            blocking: config.blocking,
        };
        let quorum = Self::spawn(parts, network, &config.timers, &config.limits, snapshot_due);
        let members = quorum.shared.members.clone();
        let parts = &quorum.shared.parts;
        let server = Server::new(parts, cluster_id, max_snapshot_bytes, members);
        config.peers.serve(server.handler());
        raft.run();
        if let Err(error) = quorum.bootstrap(&config.voters).await {
            quorum.shutdown().await;
            return Err(error);
        }
        Ok(quorum)
    }

    fn spawn(
        parts: Parts,
        network: Network,
        timers: &Timers,
        limits: &Limits,
        snapshot_due: Arc<Notify>,
    ) -> Self {
        let Parts { raft, own, clock, .. } = &parts;
        let (role_sender, role) = watch::channel(QuorumRole::default());
        let (caught_up_sender, caught_up) = watch::channel(CaughtUp::new());
        let (failed_sender, failed) = (parts.failed.clone(), parts.failed.subscribe());
        let (stopping, _) = watch::channel(false);
        let observer = Observer {
            raft: raft.clone(),
            metrics: raft.metrics(),
            own: *own,
            clock: Arc::clone(clock),
            role: role_sender,
            caught_up: caught_up_sender,
            failed: failed_sender.clone(),
            majority_timeout: timers.election_max * 2,
            stopping: stopping.subscribe(),
        };
        let (inbox, pump) = propose::inbox(
            raft.clone(),
            *own,
            Arc::clone(clock),
            timers.propose,
            limits.queued_proposals,
            limits.queued_bytes,
        );
        let members = Members::new(
            raft.clone(),
            *own,
            parts.cluster_id.clone(),
            (clock.clone(), parts.peers.clone()),
            parts.contacts.clone(),
            (role.clone(), caught_up),
        );
        let membership_task = MembershipTask {
            members: members.clone(),
            endpoint: parts.endpoint.clone(),
            joins: parts.joins,
            is_known: false,
            history_checked: false,
            stored_term: parts.store.last().map_or(0, |last| last.leader_id.term),
            failed: failed_sender,
            addresses: BTreeMap::new(),
            responded_at: BTreeMap::new(),
        };
        let surveyor = Surveyor {
            guard: parts.guard.clone(),
            network,
            leader_contact: parts.leader_contact.clone(),
            clock: clock.clone(),
            timers: *timers,
        };
        let snapshotter = take_snapshots(raft.clone(), snapshot_due, stopping.subscribe());
        let tasks = vec![
            spawn(observer.run()),
            spawn(pump.run(stopping.subscribe())),
            spawn(snapshotter),
            spawn(surveyor.run(stopping.subscribe())),
            spawn(membership_task.run(stopping.subscribe())),
        ];
        let shared =
            Shared { parts, inbox, members, role, failed, stopping, tasks: Mutex::new(tasks) };
        Self { shared: Arc::new(shared) }
    }

    /// Proposes an entry that was decided in `expected_term`; returns its index once it is
    /// committed and applied on this node.
    ///
    /// Dropping the future does not cancel the proposal.
    ///
    /// # Errors
    /// See [`ProposeError`]; only [`ProposeError::Unknown`] leaves open whether it was applied.
    pub async fn propose(&self, expected_term: u64, entry: Bytes) -> Proposed {
        let (sender, receiver) = oneshot::channel();
        self.proposer(expected_term).propose(entry, move |outcome| {
            // The proposer's caller may have gone.
            let _ = sender.send(outcome);
        });
        receiver.await.unwrap_or(Err(ProposeError::Unknown))
    }

    /// Returns a non-blocking proposer for `term`. Its entries report through callbacks, keep their order, and fail
    /// together.
    pub fn proposer(&self, term: u64) -> Proposer {
        Proposer::new(term, self.shared.inbox.clone())
    }

    /// Watches the leadership. A leader may act only while its role is [`ready`](QuorumRole::ready), and only in that
    /// term.
    pub fn role(&self) -> watch::Receiver<QuorumRole> {
        self.shared.role.clone()
    }

    /// The leader that this replica followed last, and the time of its last message on the quorum's monotonic clock.
    /// `None` if it has never followed one.
    pub fn leader_last_heard(&self) -> Option<(i32, Duration)> {
        self.shared.parts.leader_contact.last()
    }

    /// Watches why the replica failed; `None` while it runs. After a failure the node must stop, because its log or
    /// its state machine cannot be trusted.
    pub fn failed(&self) -> watch::Receiver<Option<String>> {
        self.shared.failed.clone()
    }

    /// Returns whether this replica's log is waiting for disk space.
    pub fn is_out_of_space(&self) -> bool {
        self.shared.parts.store.space().is_waiting()
    }

    /// Returns the progress of the replicas. Only the leader knows that of other nodes.
    pub fn status(&self) -> QuorumStatus {
        self.shared.members.status()
    }

    /// Starts a snapshot regardless of the limits, without waiting for it.
    ///
    /// # Errors
    /// The replica has stopped.
    pub async fn take_snapshot(&self) -> Result<(), Stopped> {
        self.shared.parts.raft.trigger().snapshot().await.map_err(|_| Stopped)
    }

    /// Stops the replica: a leader resigns, pending proposals fail, and all writes are synced. Not cancel safe.
    pub async fn shutdown(&self) {
        let shared = &self.shared;
        shared.parts.store.space().stop_waiting();
        self.resign().await;
        shared.stopping.send_replace(true);
        shared.parts.peers.retire();
        if let Err(error) = shared.parts.raft.shutdown().await {
            tracing::warn!(%error, "the Raft engine did not shut down cleanly");
        }
        let tasks = std::mem::take(&mut *locks::lock(&shared.tasks));
        for task in tasks {
            // Each of them ends on its own once the engine has.
            let _ = task.await;
        }
        if let Err(error) = shared.parts.store.drain().await {
            tracing::warn!(%error, "the metadata log did not close cleanly");
        }
        let snapshots = shared.parts.snapshots.clone();
        shared.parts.blocking.run(move || snapshots.close()).await;
    }

    /// Bootstraps the cluster on the first start, and starts the election of a sole voter.
    async fn bootstrap(&self, voters: &[Voter]) -> Result<(), StartError> {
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

    /// Requests the progress of all replicas from the leader.
    ///
    /// # Errors
    /// [`MemberError::NoLeader`].
    pub async fn describe(&self) -> Result<QuorumStatus, MemberError> {
        match self.shared.members.ask(Question::Describe).await {
            Answer::Status(status) => Ok(status),
            Answer::No(error) => Err(error),
            Answer::Done => Err(MemberError::NoLeader { leader: None }),
        }
    }

    /// Reports that `node` was found at `address`, which then takes precedence over the address in the log.
    pub fn add_contact(&self, node: i32, address: &str) {
        self.shared.members.add_contact(node, address);
    }

    /// Makes a learner that has caught up a voter. It can be called on any node.
    ///
    /// # Errors
    /// See [`MemberError`].
    pub async fn add_voter(&self, replica: ReplicaId) -> Result<(), MemberError> {
        self.change(Question::AddVoter { replica }).await
    }

    /// Removes a voter, which continues as an observer. It can be called on any node.
    ///
    /// # Errors
    /// See [`MemberError`]. The last voter cannot be removed.
    pub async fn remove_voter(&self, replica: ReplicaId) -> Result<(), MemberError> {
        self.change(Question::RemoveVoter { replica }).await
    }

    async fn change(&self, question: Question) -> Result<(), MemberError> {
        match self.shared.members.ask(question).await {
            Answer::No(error) => Err(error),
            Answer::Done | Answer::Status(_) => Ok(()),
        }
    }

    /// Starts a leadership transfer to another voter, so that a planned stop costs no election timeout. Returns
    /// immediately; [`Quorum::role`] shows the outcome.
    ///
    /// # Errors
    /// The replica has stopped.
    pub async fn transfer_leader(&self, to: ReplicaId) -> Result<(), Stopped> {
        self.shared.parts.raft.trigger().transfer_leader(to).await.map_err(|_| Stopped)
    }

    /// If this node leads, transfers the leadership to the voter with the longest log, and waits up to a second for its
    /// election. Cancel safe.
    pub async fn resign(&self) {
        let own = self.shared.parts.own;
        if !self.shared.role.borrow().ready {
            return;
        }
        let status = self.status();
        let others = status
            .voters
            .iter()
            .filter(|voter| (voter.node_id, voter.directory_id) != (own.node_id, own.directory_id));
        let Some(heir) = others.max_by_key(|voter| voter.log_end_offset) else {
            return;
        };
        let heir = ReplicaId { node_id: heir.node_id, directory_id: heir.directory_id };
        if self.transfer_leader(heir).await.is_err() {
            return;
        }
        let mut role = self.role();
        let taken = role.wait_for(|role| !role.ready && role.leader.is_some());
        let clock = &self.shared.parts.clock;
        if timeout(&**clock, TRANSFER_TIMEOUT, taken).await.is_err() {
            tracing::warn!(%heir, "failed to hand over leadership of the metadata quorum");
        }
    }
}

async fn take_snapshots(
    raft: Raft,
    snapshot_due: Arc<Notify>,
    mut stopping: watch::Receiver<bool>,
) {
    loop {
        tokio::select! {
            biased;
            _ = stopping.wait_for(|stopping| *stopping) => return,
            () = snapshot_due.notified() => {}
        }
        if raft.trigger().snapshot().await.is_err() {
            return;
        }
    }
}

/// Opens the log and the snapshots, and checks that they are consistent. The future does not borrow `config`, so that
/// it can move between threads.
fn open(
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
        // The log is opened first, because that syncs the directory. A snapshot that was renamed just before a crash is
        // then durable before older ones are removed.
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
fn engine_config(cluster_id: &str, timers: &Timers, limits: &Limits) -> Result<Config, StartError> {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let election_max = millis(timers.election_max);
    let config = Config {
        cluster_name: cluster_id.to_owned(),
        heartbeat_interval: millis(timers.heartbeat),
        election_timeout_min: millis(timers.election_min),
        election_timeout_max: election_max,
        enable_pre_vote: Some(true),
        // The library disables this by default. Without it, a majority that is partitioned from some of the voters may
        // never elect a leader.
        quorum_loss_probe_interval: Some(election_max.saturating_mul(2)),
        // A restarted leader must win a new term, which fences its previous incarnation.
        enable_leader_restore: Some(false),
        // The leader resends entries that a follower has lost. `RollbackGuard` makes that safe.
        allow_log_reversion: Some(true),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(limits.snapshot_entries.max(1)),
        max_in_snapshot_log_to_keep: limits.kept_entries,
        replication_lag_threshold: limits.snapshot_entries.max(limits.kept_entries).max(1),
        // Applies to each chunk. The last chunk's time includes installing the snapshot.
        install_snapshot_timeout: 10_000,
        max_payload_entries: 1_024,
        ..Config::default()
    };
    config.validate().map_err(|error| StartError::Config(error.to_string()))
}
