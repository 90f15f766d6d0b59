//! Starts and stops replicas and fetchers, and opens their logs.
//!
//! Starting a replica that already runs in the same epoch does not restart it. A leader gets its route only after it
//! has started, and loses it before it is stopped.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::StallKind;
use odeon_kernel::locks::lock;
use odeon_kernel::supervisor::ChildSpec;
use odeon_log::Log;
use odeon_metadata::{NO_LEADER, PartitionImage, directory};
use odeon_model::config::TopicConfig;
use odeon_model::{LeaderEpoch, NodeId, Uuid};

use super::{Action, BrokerState, DesiredState, ReplicaError};
use crate::broker::logs::open;
use crate::broker::reconcile::Which;
use crate::broker::transfer::may_have_resigned;
use crate::limits::{REPLICAS, runnable_replicas};
use crate::partition::follower::{self, FollowerArguments};
use crate::partition::leader::{self, LeaderArguments};
use crate::partition::newest::Settings;
use crate::partition::replication::fetcher::{self, FetcherArguments, FetcherHandle};
use crate::partition::{Followed, PartitionView, Route};
use crate::settings::log_config;

static STARTING: StallKind = StallKind {
    symptom: "cannot start a replica, which serves nothing",
    remedy: "Repair the cause, and the node retries by itself; an offline log directory also needs a restart. \
             Or reassign the partition to other nodes.",
};

/// A replica's log and its topic's settings.
struct Opened {
    log: Log,
    config: Arc<TopicConfig>,
}

impl BrokerState {
    pub(super) async fn lead(
        &self,
        desired: &DesiredState<'_>,
        which: &Which,
        partition: &Arc<PartitionImage>,
    ) -> Result<(), ReplicaError> {
        let arguments = &self.arguments;
        let (topic_id, leader_epoch) = (which.topic_id, partition.leader_epoch);
        if let Some(route) = arguments.routing.get(topic_id, which.partition)
            && route.view.leader_epoch == leader_epoch
        {
            // The BrokerActor has restarted, and the leader is still running.
            route.leader.set_replicas(partition.clone());
            let coordinators = &arguments.coordinators;
            if coordinators.misses(&which.topic, which.partition) {
                coordinators.lead(&route, &self.summaries).await;
            }
            return Ok(());
        }
        let Opened { log, config } = self.open(desired, which).await?;
        let archived = self.manifests.get(arguments, which, partition, &log)?;
        arguments.coordinators.configure(&which.topic, &config);
        let view = self.view(which, leader_epoch, &log, &config);
        let lag_max_ms = arguments.config.replication.lag_time_max_ms;
        let (spec, leader) = leader::child(LeaderArguments {
            stalls: arguments.stalls.clone(),
            log,
            archived,
            leader_epoch,
            leases: arguments.leases.clone(),
            node_id: arguments.node_id,
            partition: partition.clone(),
            view: view.clone(),
            changer: arguments.changer.clone(),
            handle: None,
            restarts: Arc::default(),
            hand_over: leader::HandOver::default(),
            rejected: arguments.routing.rejected().clone(),
            lag_max: Duration::from_millis(u64::try_from(lag_max_ms).unwrap_or(0)),
            config,
            producer_id_expiration_ms: desired.producer_id_expiration_ms,
            settings: Settings::default(),
            summaries: self.summaries.clone(),
            batcher: arguments.routing.batcher().clone(),
            blocking: arguments.blocking,
            clock: arguments.clock.clone(),
        });
        self.start(which, spec).await?;
        let route = Route { leader, view };
        {
            // With this lock, a stop either finds the route, or holds its writes from the first one.
            let is_stopping = arguments.stopping.borrow();
            if *is_stopping || may_have_resigned(arguments, (topic_id, which.partition)) {
                route.leader.begin_hand_over();
            }
            arguments.routing.insert(route.clone());
        }
        arguments.coordinators.lead(&route, &self.summaries).await;
        Ok(())
    }

    pub(super) async fn follow(
        &self,
        desired: &DesiredState<'_>,
        which: &Which,
        partition: &PartitionImage,
    ) -> Result<(), ReplicaError> {
        let arguments = &self.arguments;
        let (topic_id, leader_epoch) = (which.topic_id, partition.leader_epoch);
        let known = arguments.routing.follower(topic_id, which.partition);
        if known.is_some_and(|known| known.leader_epoch == leader_epoch) {
            return Ok(());
        }
        let Opened { log, config } = self.open(desired, which).await?;
        let view = self.view(which, leader_epoch, &log, &config);
        let (spec, follower) = follower::child(FollowerArguments {
            logs: Arc::downgrade(&arguments.logs),
            node_id: arguments.node_id,
            image: arguments.image.clone(),
            key: (topic_id, which.partition),
            log,
            leader_epoch,
            leases: arguments.leases.clone(),
            fetcher: self.fetcher(partition.leader)?,
            stalls: arguments.stalls.clone(),
            handle: None,
            view: view.clone(),
            config,
            producer_id_expiration_ms: desired.producer_id_expiration_ms,
            settings: Settings::default(),
            summaries: self.summaries.clone(),
            batcher: arguments.routing.batcher().clone(),
            blocking: arguments.blocking,
            clock: arguments.clock.clone(),
        });
        let leader = partition.leader;
        let followed = Followed { follower, view, leader, leader_epoch };
        arguments.routing.follow(topic_id, which.partition, followed);
        self.start(which, spec).await.inspect_err(|_| {
            arguments.routing.unfollow(topic_id, which.partition);
        })
    }

    /// Starts the missing fetchers for the leaders of the `Follow` actions.
    pub(super) async fn start_fetchers(&self, actions: &[Action]) {
        let sources = actions.iter().filter_map(|action| match action {
            Action::Follow(_, partition) => Some(partition.leader),
            _ => None,
        });
        let sources: BTreeSet<NodeId> = sources.filter(|source| *source != NO_LEADER).collect();
        for source in sources {
            if self.arguments.fetchers.get(source).is_none()
                && let Err(error) = self.start_fetcher(source).await
            {
                tracing::error!(source, %error, "failed to start a replica fetcher");
            }
        }
    }

    fn fetcher(&self, source: NodeId) -> Result<Option<FetcherHandle>, ReplicaError> {
        let fetcher = self.arguments.fetchers.get(source);
        match source == NO_LEADER || fetcher.is_some() {
            true => Ok(fetcher),
            false => Err(ReplicaError::NoFetcher(source)),
        }
    }

    async fn start_fetcher(&self, source: NodeId) -> Result<(), ReplicaError> {
        let arguments = &self.arguments;
        let (spec, handle) = fetcher::child(FetcherArguments {
            node_id: arguments.node_id,
            source,
            mesh: arguments.mesh.clone(),
            routing: arguments.routing.clone(),
            image: arguments.image.clone(),
            quota: arguments.quotas.follower.clone(),
            clock: arguments.clock.clone(),
            rng: arguments.rng.clone(),
            stalls: arguments.stalls.clone(),
        });
        arguments.replicas.add_child(spec).await?;
        arguments.fetchers.insert(source, handle);
        Ok(())
    }

    /// Whether the replica is eligible to lead, but its directory may have failed before its log was loaded. A new,
    /// empty log in another directory would be mistaken for the complete one.
    pub(super) fn is_replica_offline(&self, which: &Which, partition: &PartitionImage) -> bool {
        let (node, logs) = (self.arguments.node_id, &self.arguments.logs);
        // The metadata may not have the directory yet. A partition that is also in its first epoch counts as new.
        let is_new = |home: &Uuid| *home == directory::UNASSIGNED && partition.leader_epoch == 0;
        let home = partition.directory(node);
        let Some(home) = home.filter(|home| !is_new(home)) else {
            return false;
        };
        let (failed, working): (Vec<_>, Vec<_>) =
            logs.directories().partition(|dir| dir.is_offline());
        // A directory that could not be opened has no id, so it may be any missing one.
        let may_be_home = |id: Uuid| id == home || id.is_zero() || home == directory::UNASSIGNED;
        failed.iter().any(|dir| may_be_home(dir.id()))
            && working.iter().all(|dir| dir.id() != home)
            && logs.get(&which.name()).is_none()
            && [&partition.isr, &partition.elr, &partition.last_known_elr]
                .iter()
                .any(|trusted| trusted.contains(&node))
    }

    /// Whether a replica must wait until others are deleted. Internal topics and running replicas never wait.
    pub(super) fn lacks_memory_for(&self, desired: &DesiredState<'_>, which: &Which) -> bool {
        let arguments = &self.arguments;
        let mut running = arguments.routing.replica_count() as u64;
        // A replica can move away only while its leader runs, so such leaders may exceed the number by an eighth.
        let partition = desired.image.partition_by_id(which.topic_id, which.partition);
        if partition.is_some_and(|one| one.leader == arguments.node_id && one.is_reassigning()) {
            running -= running / 9;
        }
        running >= runnable_replicas(0)
            && running >= REPLICAS.max_here(desired.image, arguments.node_id, &arguments.properties)
            && odeon_model::is_user_topic(&which.topic)
            && arguments.routing.view(which.topic_id, which.partition).is_none()
    }

    /// Stops the replica's actor, if any, and opens its log.
    async fn open(
        &self,
        desired: &DesiredState<'_>,
        which: &Which,
    ) -> Result<Opened, ReplicaError> {
        self.stop(which).await;
        let arguments = &self.arguments;
        let config = desired.config(&which.topic, which.topic_id);
        let settings = log_config(&config, desired.producer_id_expiration_ms);
        let (logs, name, topic_id) = (arguments.logs.clone(), which.name(), which.topic_id);
        let known = logs.get(&name).filter(|log| log.topic_id() == topic_id);
        if let Some(log) = known {
            // This does no I/O, so it need not wait for the blocking pool.
            log.set_config(settings);
            return Ok(Opened { log, config });
        }
        let summaries = self.summaries.clone();
        let open = move || open(&logs, &name, topic_id, settings, &summaries);
        let log = arguments.blocking.run(open).await?;
        Ok(Opened { log, config })
    }

    fn view(
        &self,
        which: &Which,
        leader_epoch: LeaderEpoch,
        log: &Log,
        config: &TopicConfig,
    ) -> Arc<PartitionView> {
        let (topic, topic_id) = (which.topic.clone(), which.topic_id);
        let (partition, reader) = (which.partition, log.reader());
        let (routing, image) = (&self.arguments.routing, self.arguments.image.get());
        let traffic = routing.traffic().register(topic_id, &topic, &image);
        let view =
            PartitionView::new(topic, topic_id, partition, leader_epoch, reader, config, traffic);
        view.throttle(self.arguments.node_id, config);
        Arc::new(view)
    }

    async fn start(&self, which: &Which, spec: ChildSpec) -> Result<(), ReplicaError> {
        let replicas = &self.arguments.replicas;
        if let Err(error) = replicas.add_child(spec).await {
            let _ = replicas.remove_child(&which.name().to_string()).await;
            return Err(error.into());
        }
        Ok(())
    }

    /// Stops the leader or the follower of a partition, if there is one.
    pub(super) async fn stop(&self, which: &Which) {
        let arguments = &self.arguments;
        let (topic_id, partition) = (which.topic_id, which.partition);
        let known = arguments.routing.follower(topic_id, partition);
        let followed = arguments.routing.unfollow(topic_id, partition);
        let led = arguments.routing.get(topic_id, partition).is_some();
        if !followed && !led {
            return;
        }
        if led {
            arguments.coordinators.resign(&which.topic, partition).await;
        }
        arguments.routing.remove(topic_id, partition);
        let name = which.name().to_string();
        let _ = arguments.replicas.remove_child(&name).await;
        // A follower that has failed did not unregister, and the fetcher would fetch for it indefinitely.
        if let Some(followed) = known
            && let Some(fetcher) = arguments.fetchers.get(followed.leader)
        {
            fetcher.unfollow((topic_id, partition), followed.leader_epoch);
        }
    }

    /// Logs that a replica failed to start, and reports it if that lasts.
    pub(super) fn note_failed_start(&self, which: &Which, role: &str, error: &ReplicaError) {
        let partition = which.name();
        tracing::error!(%partition, %error, "failed to become {role} of a partition");
        let mut failing = lock(&self.failing);
        let stall = failing.entry(partition.clone());
        stall.or_insert_with(|| self.arguments.stalls.track(&STARTING)).fail(partition, error);
    }

    /// Lets reassignments remove the leaders that cannot start.
    pub(super) fn hand_off_failed_leaders(&self) {
        for action in &self.retries {
            if let Action::Lead(which, partition) = action {
                self.arguments.changer.hand_off(which.topic_id, which.partition, partition);
            }
        }
    }

    /// Ends the stalls of the replicas that are no longer retried.
    pub(super) fn forget_failed_starts(&self) {
        let mut failing = lock(&self.failing);
        let mut earlier = std::mem::take(&mut *failing);
        for action in &self.retries {
            if let Action::Lead(which, _) | Action::Follow(which, _) = action {
                failing.extend(earlier.remove_entry(&which.name()));
            }
        }
    }
}
