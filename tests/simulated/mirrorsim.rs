//! The processes of a mirror between two simulated clusters. The random faults are in `clustersim::mirror`.

use std::sync::Arc;
use std::time::Duration;

use odeon_client::{Client, ClientConfig};
use odeon_kernel::{TaskGuard, watch};
use odeon_metadata::ConfigResource;
use odeon_mirror::failover::Failover;
use odeon_mirror::promote::{Part, promote};
use odeon_mirror::{Mirror, MirrorConfig, MirrorError, Target};
use odeon_model::mirror::{self, MirrorState};
use odeon_protocol::ApiKey;
use odeon_tests::{ClusterBuilder, TestCluster};

use crate::client_machine::{Machine, Mode};

mod comparison;
mod scenarios;

/// How long anything may take once all faults have ended.
pub const RECOVERY: Duration = Duration::from_secs(90);
/// The delay before a command is repeated, and between two checks of a condition.
const RETRY: Duration = Duration::from_millis(200);
const ATTEMPTS: usize = 50;

/// Returns a cluster's builder. Fewer heartbeats make a run cheaper, and the harness's records have old timestamps.
pub fn builder(nodes: i32) -> ClusterBuilder {
    ClusterBuilder::new(nodes)
        .set("default.replication.factor", &nodes.to_string())
        .set("min.insync.replicas", &(nodes / 2 + 1).to_string())
        .set("offsets.topic.num.partitions", "1")
        .set("transaction.state.log.num.partitions", "1")
        .set("auto.create.topics.enable", "false")
        .set("log.retention.ms", "-1")
        .set("replica.lag.time.max.ms", "2000")
        .set("controller.quorum.election.timeout.ms", "600")
        .set("broker.heartbeat.interval.ms", "500")
}

#[derive(Clone)]
pub struct Pair {
    pub source: TestCluster,
    pub target: TestCluster,
}

/// The command that hands the copies to applications.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandOver {
    Promote,
    Failover,
}

/// A copier or a command. Dropping it kills it, and [`Mode::CutOffFromControl`] holds back only its writes.
pub struct Process {
    mode: watch::Sender<Mode>,
    pub task: TaskGuard<()>,
}

impl Process {
    pub fn set(&self, mode: Mode) {
        self.mode.send_replace(mode);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.set(Mode::Dead);
    }
}

impl Pair {
    pub fn copier(&self, config: MirrorConfig) -> Process {
        self.spawn("copier", async move |clients| {
            let mirror = loop {
                match clients.mirror(config.clone()).await {
                    Err(MirrorError::Client(_)) => clients.target.clock.sleep(RETRY).await,
                    mirror => break mirror.unwrap(),
                }
            };
            let mut running = mirror.run().await.unwrap();
            panic!("the copier ended: {:?}", running.supervisor.ended().await);
        })
    }

    /// Starts a command, and repeats it until it succeeds.
    pub fn start(&self, command: HandOver) -> Process {
        let target = self.target.clone();
        self.spawn("command", async move |clients| {
            for attempt in 1.. {
                let Err(error) = Box::pin(clients.execute(command)).await else {
                    return;
                };
                target.note(|| format!("{command:?} fails: {error}"));
                assert!(attempt < ATTEMPTS, "{command:?} keeps failing: {error}");
                clients.target.clock.sleep(RETRY).await;
            }
        })
    }

    /// Runs a command to its end.
    pub async fn hand_over(&self, command: HandOver) {
        let ended = self.start(command).task.join().await;
        ended.expect("the command succeeds");
    }

    pub fn spawn<F>(&self, name: &str, work: impl FnOnce(Clients) -> F) -> Process
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (mode, modes) = watch::channel(Mode::Up);
        let config = |cluster| {
            let machine = Machine {
                is_control: |_, api| {
                    use ApiKey::{IncrementalAlterConfigs, OffsetCommit, Produce};
                    matches!(api, Produce | OffsetCommit | IncrementalAlterConfigs)
                },
                ..Machine::new(name, cluster, modes.clone())
            };
            ClientConfig {
                clock: Arc::new(machine.clone()),
                request_timeout: Duration::from_secs(5),
                ..machine.client_config()
            }
        };
        let clients = Clients { source: config(&self.source), target: config(&self.target) };
        let task = TaskGuard::spawn(Box::pin(work(clients)));
        Process { mode, task }
    }

    /// The state of a topic or group in the target's newest metadata.
    pub fn state(&self, resource: &ConfigResource) -> Option<MirrorState> {
        let images = self.target.ids().filter_map(|id| self.target.image(id));
        let newest = images.max_by_key(|image| image.position().index)?;
        MirrorState::parse(newest.config_value(resource, mirror::STATE)?)
    }

    pub async fn sleep(&self, duration: Duration) {
        self.target.clock().sleep(duration).await;
    }

    pub async fn until<F: Future<Output = bool>>(&self, what: &str, holds: impl Fn() -> F) {
        let clock = self.target.clock();
        let deadline = clock.monotonic() + RECOVERY;
        while !holds().await {
            assert!(clock.monotonic() < deadline, "timed out until {what}");
            clock.sleep(RETRY).await;
        }
    }
}

/// How a process reaches both clusters.
pub struct Clients {
    source: ClientConfig,
    target: ClientConfig,
}

impl Clients {
    pub async fn mirror(&self, config: MirrorConfig) -> Result<Mirror, MirrorError> {
        let source = Client::with_config(self.source.clone()).await?;
        let target = Client::with_config(self.target.clone()).await?;
        Mirror::new(source, target, config).await
    }

    async fn execute(&self, command: HandOver) -> Result<(), MirrorError> {
        let (config, all) = (MirrorConfig::default(), Part::default());
        if command == HandOver::Failover {
            let target = Target::new(Client::with_config(self.target.clone()).await?).await?;
            let plan = Failover::plan(&target, &config, &all).await?;
            return plan.execute(&target).await.map(drop);
        }
        let result = promote(&self.mirror(config).await?, &all, true).await?;
        let obstacles = || MirrorError::Rejected(result.obstacles.join("; "));
        result.sealed.map(drop).ok_or_else(obstacles)
    }
}
