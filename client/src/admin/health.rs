//! Collects the state of brokers, disks, partitions, tiered storage and the metadata quorum for a health check.
//! Changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use odeon_model::{BalancerStatus, ErrorCode, NodeId, TopicPartition};
use odeon_protocol::RawTaggedField;
use odeon_protocol::messages::DescribeLogDirsRequest;

use super::{Admin, LogDirs, QuorumState, RegisteredBroker};
use crate::error::check;
use crate::retry::to_the_end;
use crate::{ClientError, Cluster};

mod actors;
mod balancer;
mod full_disks;
mod mirror;
mod node_problems;
mod problems;
mod redundancy;

use balancer::Report;
use problems::Observations;

/// How well a cluster works, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HealthStatus {
    /// No problem was found.
    Healthy,
    /// All partitions can be read and written, but the cluster tolerates fewer failures than it should.
    Degraded,
    /// Some partitions cannot be read or written, or metadata cannot be changed.
    Unavailable,
}

impl HealthStatus {
    /// Returns `healthy`, `degraded` or `unavailable`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
        }
    }
}

/// The kind of a [`HealthProblem`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProblemKind {
    /// The metadata quorum has no leader.
    NoController,
    /// Partitions have no leader.
    OfflinePartitions,
    /// Partitions have fewer in-sync replicas than `min.insync.replicas`.
    UnderMinIsr,
    /// Brokers are fenced or not registered.
    NodeDown,
    /// A broker that is not fenced does not respond.
    NodeUnreachable,
    /// Partitions have replicas that are out of sync, apart from those that a reassignment is adding.
    UnderReplicated,
    /// Voters do not keep up with the leader of the metadata quorum.
    VoterBehind,
    /// A log directory has failed.
    LogDirOffline,
    /// A log directory has less than 5 % of free space. The cluster is unavailable if that stops writes.
    DiskAlmostFull,
    /// Committed records were lost, or may have been, and no operator has accepted that yet.
    DataLoss,
    /// Replicas are corrupt and have not been repaired yet.
    CorruptReplica,
    /// Followers have committed records that their leaders lack.
    ReplicaConflict,
    /// Uploads to tiered storage have failed for 15 seconds, or a broker's check of the store fails.
    UploadStalled,
    /// Records in tiered storage have been unreadable for 15 seconds.
    HistoryUnreadable,
    /// Partitions upload nothing until `odeon topic restore --take-over` is run: the cluster is recovered, another one
    /// owns their objects, or the store has records that their logs lack.
    NeedsTakeOver,
    /// Leaders cannot start until they have compared their logs with tiered storage, which they cannot reach.
    AwaitingStore,
    /// An actor that a service has added to its embedded node keeps failing to start, does not finish starting, or is
    /// no longer restarted. Or a torn state has stopped tasks of Streams or of durable actors, or the hosts of durable
    /// actors have left a command unhandled for a minute.
    ActorFailing,
    /// An operation that a node retries without end, such as writing dead letters, has failed for 30 seconds.
    Stalled,
    /// The Balancer has paused, or cannot reach a goal, rebuild a replica, relieve a disk or finish a move.
    BalancerBlocked,
    /// A node has used 80 % of a limit on replicas, groups or anything else that clients create.
    NearLimit,
    /// A mirror into the cluster has stopped a topic, has no running copier, or has had a problem for a minute.
    MirrorStalled,
    /// Partitions are in fewer racks than the live brokers allow, as after a repair while a rack was down. It is only
    /// a hint while the Balancer is off.
    RackSpread,
}

impl ProblemKind {
    /// All kinds.
    pub const ALL: &[Self] = &[
        Self::NoController,
        Self::OfflinePartitions,
        Self::UnderMinIsr,
        Self::NodeDown,
        Self::NodeUnreachable,
        Self::UnderReplicated,
        Self::VoterBehind,
        Self::LogDirOffline,
        Self::DiskAlmostFull,
        Self::DataLoss,
        Self::CorruptReplica,
        Self::ReplicaConflict,
        Self::UploadStalled,
        Self::HistoryUnreadable,
        Self::NeedsTakeOver,
        Self::AwaitingStore,
        Self::ActorFailing,
        Self::Stalled,
        Self::BalancerBlocked,
        Self::NearLimit,
        Self::MirrorStalled,
        Self::RackSpread,
    ];

    /// Returns a stable name in snake case, such as `under_replicated`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoController => "no_controller",
            Self::OfflinePartitions => "offline_partitions",
            Self::UnderMinIsr => "under_min_isr",
            Self::NodeDown => "node_down",
            Self::NodeUnreachable => "node_unreachable",
            Self::UnderReplicated => "under_replicated",
            Self::VoterBehind => "voter_behind",
            Self::LogDirOffline => "log_dir_offline",
            Self::DiskAlmostFull => "disk_almost_full",
            Self::DataLoss => "data_loss",
            Self::CorruptReplica => "corrupt_replica",
            Self::ReplicaConflict => "replica_conflict",
            Self::UploadStalled => "upload_stalled",
            Self::HistoryUnreadable => "history_unreadable",
            Self::NeedsTakeOver => "needs_take_over",
            Self::AwaitingStore => "awaiting_store",
            Self::ActorFailing => "actor_failing",
            Self::Stalled => "stalled",
            Self::BalancerBlocked => "balancer_blocked",
            Self::NearLimit => "near_limit",
            Self::MirrorStalled => "mirror_stalled",
            Self::RackSpread => "rack_spread",
        }
    }

    const fn severity(self) -> HealthStatus {
        match self {
            Self::NoController
            | Self::OfflinePartitions
            | Self::UnderMinIsr
            | Self::HistoryUnreadable
            | Self::AwaitingStore => HealthStatus::Unavailable,
            _ => HealthStatus::Degraded,
        }
    }
}

/// One thing that is wrong with a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HealthProblem {
    /// The kind of problem.
    pub kind: ProblemKind,
    /// The status that the problem causes.
    pub severity: HealthStatus,
    /// A few sentences on what is wrong and what follows from it. They may contain names of topics and directories.
    pub message: String,
    /// The nodes concerned.
    pub nodes: Vec<NodeId>,
    /// The partitions concerned, with those of internal topics last.
    pub partitions: Vec<TopicPartition>,
}

/// The result of [`Admin::health`].
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// let health = client.admin().health(std::time::Duration::from_secs(5)).await?;
/// println!("the cluster is {}", health.status().name());
/// for problem in &health.problems {
///     println!("{}", problem.message);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ClusterHealth {
    /// The problems, worst first.
    pub problems: Vec<HealthProblem>,
    /// The errors of checks that the caller is not authorized for. The cluster may have more problems than were found.
    pub skipped: Vec<ClientError>,
    /// The metadata of all topics that the caller may describe.
    pub cluster: Arc<Cluster>,
    /// The registered brokers.
    pub brokers: Vec<RegisteredBroker>,
    /// The metadata quorum, if it could be described.
    pub quorum: Option<QuorumState>,
    /// The log directories of the live brokers, without the sizes of replicas.
    pub log_dirs: LogDirs,
    /// Suggestions that do not affect the status, such as to enable the Balancer.
    pub hints: Vec<String>,
    /// The Balancer's state, if the cluster has one.
    #[doc(hidden)]
    pub balancer: Option<BalancerStatus>,
}

impl ClusterHealth {
    /// Returns the severity of the worst problem.
    pub fn status(&self) -> HealthStatus {
        let worst = self.problems.iter().map(|problem| problem.severity).max();
        worst.unwrap_or(HealthStatus::Healthy)
    }
}

impl Admin {
    /// Checks the brokers, their log directories, tiered storage, embedded and durable actors, mirrors, the metadata
    /// quorum and all partitions. A broker or a quorum that does not respond within `limit` counts as a problem.
    ///
    /// # Errors
    /// No broker responds.
    pub async fn health(&self, limit: Duration) -> Result<ClusterHealth, ClientError> {
        let cluster = self.cluster().await?;
        let brokers = Box::pin(self.brokers()).await?;
        let topics = cluster.topics();
        let live = cluster.brokers.keys().copied().collect();
        let (mut log_dirs, mut store_problems) = Box::pin(self.storage_of(live, limit)).await;
        let mut skipped = Vec::new();

        let mut under_replicated = Vec::new();
        for topic in &topics {
            let mut partitions = topic.partitions.iter();
            if partitions.any(|one| one.isr.len() < one.replicas.len()) {
                under_replicated.push(&*topic.name);
            }
        }
        let min_isr = self.min_isr(&under_replicated, &mut skipped);
        let min_isr = Box::pin(min_isr).await?;

        let responsive = log_dirs.iter().filter(|(_, dirs)| dirs.is_ok());
        let responsive = responsive.map(|(node, _)| *node).collect();
        let report: Option<Report> = Box::pin(self.balancer_from(responsive, limit)).await?;
        // Kafka, which has no Balancer, has no headroom either.
        if report.is_some() {
            let full = Box::pin(self.replicas_on_full_disks(&mut log_dirs, limit)).await;
            store_problems.extend(full_disks::unwritable(&topics, &full));
        }
        let mirror_problems = Box::pin(self.mirror_problems(&cluster, limit, &mut skipped)).await;
        let (actor_problems, mut hints) = Box::pin(self.actor_problems(&cluster, limit)).await;

        // These requests come last, because they block the connection while there is no controller.
        let what = || "the metadata quorum".to_owned();
        let quorum = self.within(limit, what, self.quorum_with_fetch_times());
        let (quorum, last_fetch_ms, has_controller) = match Box::pin(quorum).await {
            Ok((quorum, last_fetch_ms)) => {
                let has_controller = quorum.leader >= 0;
                (Some(quorum), last_fetch_ms, has_controller)
            }
            // A cluster with ZooKeeper has no quorum to describe.
            Err(ClientError::Unsupported { .. }) => (None, BTreeMap::new(), true),
            Err(error) if is_unauthorized(&error) => {
                skipped.push(error);
                (None, BTreeMap::new(), true)
            }
            // The queried broker is unreachable, so the state of the quorum is unknown.
            Err(error) if error.is_unheard() => return Err(error),
            Err(_) => (None, BTreeMap::new(), false),
        };
        let mut adding = BTreeMap::new();
        if has_controller && !under_replicated.is_empty() {
            let what = || "the list of reassignments".to_owned();
            let listed = Box::pin(self.within(limit, what, self.list_reassignments())).await;
            // Without the list, a replica that is being added counts as out of sync.
            for one in listed.unwrap_or_default() {
                adding.insert(one.partition, one.adding);
            }
        }
        let errors = log_dirs.values().filter_map(|dirs| dirs.as_ref().err());
        skipped.extend(errors.filter(|one| is_unauthorized(one)).take(1).cloned());

        let observations = Observations {
            topics: &topics,
            brokers: &brokers,
            has_controller,
            quorum: quorum.as_ref(),
            last_fetch_ms,
            log_dirs: &log_dirs,
            min_isr,
            adding,
            store_problems,
        };
        let mut problems = observations.problems();
        if let Some(report) = &report {
            problems.extend(balancer::problems(&report.status));
            match observations.rack_spread(report) {
                // The operator places the replicas, so this may be intended and must not stop rolling restarts.
                Some(problem) if report.status.mode == "off" => hints.push(problem.message),
                problem => problems.extend(problem),
            }
            hints.extend(observations.out_of_service(report));
            hints.extend(observations.unreplicated_internal_topics(report));
            hints.extend(observations.hints(report));
        }
        problems.extend(mirror_problems.into_iter().chain(actor_problems));
        Ok(ClusterHealth {
            problems,
            hints,
            balancer: report.map(|report| report.status),
            skipped,
            cluster,
            brokers,
            quorum,
            log_dirs,
        })
    }

    /// Returns the log directories and the nodes' own problems. A broker that reports only one of the two counts
    /// as not responding.
    async fn storage_of(
        &self,
        brokers: Vec<NodeId>,
        limit: Duration,
    ) -> (LogDirs, Vec<HealthProblem>) {
        let log_dirs = Box::pin(self.log_dirs_of(brokers.clone(), Some(&[]), limit));
        let failures = Box::pin(self.node_problems(brokers, None, limit));
        let (mut log_dirs, failures) = join(log_dirs, failures).await;
        for (node, dirs) in &mut log_dirs {
            if let (Ok(_), Some(Err(error))) = (&dirs, failures.get(node)) {
                *dirs = Err(error.clone());
            }
        }
        (log_dirs, node_problems::problems(&failures))
    }

    /// Sends a DescribeLogDirs request with only a tagged field, and returns the response's field with the same tag.
    async fn describe_tagged(
        &self,
        broker: NodeId,
        field: RawTaggedField,
        what: &str,
        limit: Duration,
    ) -> Result<Option<RawTaggedField>, ClientError> {
        let tag = field.tag;
        let request =
            DescribeLogDirsRequest { topics: Some(Vec::new()), unknown_tagged_fields: vec![field] };
        let client = self.client.clone();
        let call = async move {
            let connection = client.broker(broker).await?;
            // Earlier versions have no tagged fields.
            if connection.version_up_to::<DescribeLogDirsRequest>(i16::MAX)? < 2 {
                return Ok(Default::default());
            }
            connection.call(&request).await
        };
        let response = self.within(limit, || what.to_owned(), to_the_end(Box::pin(call))).await?;
        check(|| format!("describe {what}"), response.error_code, None)?;
        Ok(response.unknown_tagged_fields.into_iter().find(|field| field.tag == tag))
    }

    async fn min_isr(
        &self,
        topics: &[&str],
        skipped: &mut Vec<ClientError>,
    ) -> Result<BTreeMap<String, usize>, ClientError> {
        let mut min_isr: BTreeMap<String, usize> = BTreeMap::new();
        for (topic, entries) in self.topics_configs(topics, &["min.insync.replicas"]).await? {
            match entries {
                Ok(entries) => {
                    let value = entries.first().and_then(|one| one.value.as_ref());
                    min_isr
                        .extend(value.and_then(|text| Some((topic, text.parse::<usize>().ok()?))));
                }
                Err(error) if is_unauthorized(&error) && skipped.is_empty() => skipped.push(error),
                // The topic may have been deleted since it was listed.
                Err(error)
                    if is_unauthorized(&error)
                        || error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(min_isr)
    }
}

fn is_unauthorized(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::ClusterAuthorizationFailed | ErrorCode::TopicAuthorizationFailed)
    )
}
