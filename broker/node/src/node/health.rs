//! Why a node cannot work, for `/health` and for the log.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_actors::broker::BrokerStatus;
use odeon_gateway::Listening;
use odeon_kernel::locks::lock;
use odeon_kernel::{SharedClock, TaskGuard, Watch};
use odeon_mesh::Mesh;
use odeon_metadata::MetadataImage;
use odeon_quorum::{Quorum, Timers};

use super::NodeError;
use super::disk_watchdog::{HungDirs, ProbedDirs};
use super::probes::{linked_nodes, links};

pub(super) mod joining;
mod rejection;

/// How long a problem lasts before it is logged. Starts and elections are usually faster.
const FIRST_REPORT: Duration = Duration::from_secs(2);
/// The interval between two log lines about a problem: if its reason has changed, and if it has not.
const REPORT_INTERVAL: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(30));
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A start that is faster than this goes without a temporary console.
const CONSOLE_DELAY: Duration = Duration::from_millis(100);

/// Decides when a lasting problem is logged. Pure.
#[derive(Debug, Default)]
struct Reports {
    since: Option<Duration>,
    last: Option<(Duration, String)>,
}

impl Reports {
    fn is_due(&mut self, reason: &str, now: Duration) -> bool {
        let since = *self.since.get_or_insert(now);
        let due = match &self.last {
            None => since + FIRST_REPORT,
            Some((at, last)) if last != reason => *at + REPORT_INTERVAL.0,
            Some((at, _)) => *at + REPORT_INTERVAL.1,
        };
        if now >= due {
            self.last = Some((now, reason.to_owned()));
        }
        now >= due
    }

    fn report(&mut self, reason: &str, now: Duration) {
        if self.is_due(reason, now) {
            tracing::warn!("this node is not ready: {reason}");
        }
    }
}

/// What a node is doing before its supervision tree runs. Clones share the state.
#[derive(Debug, Clone)]
pub(super) struct Startup {
    clock: SharedClock,
    state: Arc<Mutex<(String, Reports)>>,
}

impl Startup {
    pub(super) fn new(clock: &SharedClock) -> Self {
        let state = ("starting".to_owned(), Reports::default());
        Self { clock: clock.clone(), state: Arc::new(Mutex::new(state)) }
    }

    /// Notes work that the node does by itself.
    pub(super) fn working(&self, step: &str) {
        *lock(&self.state) = (step.to_owned(), Reports::default());
    }

    /// Notes that the node waits for others, and logs it periodically. To be called repeatedly.
    pub(super) fn waiting(&self, reason: String) {
        let mut state = lock(&self.state);
        state.1.report(&reason, self.clock.monotonic());
        state.0 = reason;
    }

    /// Responds with 503 on the console's socket until the result is stopped or dropped.
    pub(super) fn serve(&self, console: &Listening) -> StartingConsole {
        let (socket, Self { clock, state }) = (console.socket(), self.clone());
        let (stop, mut stopping) = tokio::sync::oneshot::channel();
        let task = TaskGuard::spawn(async move {
            tokio::select! {
                biased;
                _ = &mut stopping => return,
                () = clock.sleep(CONSOLE_DELAY) => {}
            }
            let reason = Arc::new(move || lock(&state).0.clone());
            match odeon_console::serve_while_starting(&socket, reason).await {
                Ok(server) => {
                    let _ = stopping.await;
                    server.stop().await;
                }
                Err(error) => {
                    tracing::warn!(%error, "the console will not respond until the node has started")
                }
            }
        });
        StartingConsole { stop, task }
    }
}

/// The server that responds on the console's socket while the node starts.
#[derive(Debug)]
pub(super) struct StartingConsole {
    stop: tokio::sync::oneshot::Sender<()>,
    task: TaskGuard<()>,
}

impl StartingConsole {
    /// Returns once the server has stopped. Until then it could accept a connection that is meant for the real console.
    pub(super) async fn stop(mut self) {
        let _ = self.stop.send(());
        self.task.join().await;
    }
}

/// The health of a node whose quorum runs.
#[derive(Debug)]
pub(super) struct Health {
    quorum: Quorum,
    mesh: Arc<dyn Mesh>,
    clock: SharedClock,
    /// How long the quorum may be without a leader before it counts as lost: the time for an election.
    grace: Duration,
    /// Whether the start is complete. Its last steps follow the broker's unfencing.
    is_started: AtomicBool,
    /// When this node last led the quorum.
    led_at: Mutex<Option<Duration>>,
    /// The addresses at which no node was found, and why.
    unreachable: Mutex<BTreeMap<String, String>>,
    /// A voter's address and the cluster there, while every address of another voter leads to another cluster.
    other_cluster: Mutex<Option<(String, String)>>,
    pub(super) hung_dirs: HungDirs,
    pub(super) probed_dirs: ProbedDirs,
}

impl Health {
    pub(super) fn new(
        quorum: &Quorum,
        mesh: &Arc<dyn Mesh>,
        clock: &SharedClock,
        timers: &Timers,
    ) -> Self {
        Self {
            quorum: quorum.clone(),
            mesh: mesh.clone(),
            clock: clock.clone(),
            grace: timers.election_max * 2,
            is_started: AtomicBool::new(false),
            led_at: Mutex::default(),
            unreachable: Mutex::default(),
            other_cluster: Mutex::default(),
            hung_dirs: HungDirs::new(Default::default()),
            probed_dirs: ProbedDirs::new(Default::default()),
        }
    }

    pub(super) fn set_started(&self) {
        self.is_started.store(true, Ordering::Release);
    }

    pub(super) fn set_unreachable(&self, problems: BTreeMap<String, String>) {
        *lock(&self.unreachable) = problems;
    }

    pub(super) fn set_other_cluster(&self, found: Option<(String, String)>) {
        *lock(&self.other_cluster) = found;
    }

    /// Whether this node has recently led the quorum or heard from its leader.
    pub(super) fn has_leader(&self) -> bool {
        let now = self.clock.monotonic();
        let mut led_at = lock(&self.led_at);
        let leads = self.quorum.role().borrow().ready;
        if leads && reaches_majority(&self.quorum, &*self.mesh) {
            *led_at = Some(now);
        }
        let heard_at = self.quorum.leader_last_heard().map(|(_, at)| at);
        heard_at.max(*led_at).is_some_and(|at| now.saturating_sub(at) <= self.grace)
    }

    /// Returns why the node does not serve, or `None` if it does.
    pub(super) fn problem(&self, status: &BrokerStatus) -> Option<String> {
        if let Some(dir) = self.hung_dirs.borrow().first() {
            return Some(format!("the disk of {} does not complete writes", dir.display()));
        }
        if !self.has_leader() {
            return Some(self.quorum_problem());
        }
        if status.unfenced {
            // A leader that has lost its majority still sends heartbeats to the rest. A broker notices that by its
            // session, a controller only by its links.
            let is_cut_off =
                status.broker_epoch < 0 && !reaches_majority(&self.quorum, &*self.mesh);
            if is_cut_off {
                return Some(self.quorum_problem());
            }
            let is_starting = !self.is_started.load(Ordering::Acquire);
            return is_starting.then(|| "completing the start".to_owned());
        }
        Some(if !reaches_majority(&self.quorum, &*self.mesh) {
            self.quorum_problem()
        } else if status.may_stop {
            "the node is shutting down".to_owned()
        } else if let Some(rejection) = &status.rejection {
            rejection::describe(rejection)
        } else if status.broker_epoch < 0 {
            "waiting for the controller to accept this broker's registration".to_owned()
        } else {
            "this broker is fenced until it has caught up with the metadata log and reaches the controller".to_owned()
        })
    }

    /// Returns the error that ends a start because waiting cannot help. A rejected broker keeps running, up to the
    /// registration timeout, while other nodes need its vote.
    pub(super) fn fatal(&self, status: &BrokerStatus, image: &MetadataImage) -> Option<NodeError> {
        let Some(rejection) = &status.rejection else {
            return self.other_cluster(image.cluster_id());
        };
        let (own, links) = (self.mesh.node_id(), links(&*self.mesh));
        let must_end = rejection::is_permanent(rejection)
            && !rejection::is_vote_needed(own, &self.voters(), image, &links);
        must_end.then(|| NodeError::Unsupported(rejection::describe(rejection)))
    }

    /// Returns the error that ends a start after `limit`.
    pub(super) fn timed_out(&self, status: &BrokerStatus, limit: Duration) -> NodeError {
        match &status.rejection {
            // Not an error of the configuration, after which a service manager would not bring the voter back.
            Some(rejection) if rejection::is_permanent(rejection) => {
                NodeError::Failed(rejection::describe(rejection))
            }
            _ => {
                if let Some(reason) = self.problem(status) {
                    tracing::error!("this node stops because it is not ready: {reason}");
                }
                NodeError::NotReady(limit)
            }
        }
    }

    /// Returns an error if this node lacks a quorum, and another cluster has every address where it could find one.
    fn other_cluster(&self, own: &str) -> Option<NodeError> {
        let (address, other) = lock(&self.other_cluster).clone()?;
        let is_lost = !self.has_leader() && !reaches_majority(&self.quorum, &*self.mesh);
        is_lost.then(|| {
            NodeError::Failed(format!(
                "this node's data belongs to cluster {own}, but the voter at {address} belongs to cluster {other}. \
                 Correct --data (log.dirs), or the addresses in --cluster (controller.quorum.voters or \
                 controller.quorum.bootstrap.servers)"
            ))
        })
    }

    fn voters(&self) -> Vec<i32> {
        let voters = self.quorum.status().voters;
        voters.iter().map(|one| one.node_id).collect()
    }

    fn quorum_problem(&self) -> String {
        let voters = self.voters();
        let mut linked = linked_nodes(&*self.mesh);
        linked.insert(self.mesh.node_id());
        let missing: Vec<_> = voters.iter().filter(|id| !linked.contains(id)).collect();
        let mut text = match voters.len() {
            0 => "waiting for the leader of the metadata quorum to add this node".to_owned(),
            count => format!(
                "the metadata quorum has no leader: it needs {} of the voters {voters:?}",
                count / 2 + 1
            ),
        };
        if !missing.is_empty() {
            text.push_str(&format!(", and this node cannot reach {missing:?}"));
        }
        for (address, problem) in lock(&self.unreachable).iter() {
            text.push_str(&format!("; {address}: {problem}"));
        }
        text
    }

    /// Logs a lasting problem periodically, and its end.
    pub(super) async fn report(self: Arc<Self>, status: Watch<BrokerStatus>) {
        let mut reports = Reports::default();
        loop {
            self.clock.sleep(CHECK_INTERVAL).await;
            match self.problem(&status.get()) {
                Some(reason) => reports.report(&reason, self.clock.monotonic()),
                None if std::mem::take(&mut reports).last.is_some() => {
                    tracing::info!("this node is in contact with the controller and serves");
                }
                None => {}
            }
        }
    }
}

/// Whether this node and those that it has links to are a majority of the voters.
pub(super) fn reaches_majority(quorum: &Quorum, mesh: &dyn Mesh) -> bool {
    let (voters, linked) = (quorum.status().voters, linked_nodes(mesh));
    let reached =
        voters.iter().filter(|one| one.node_id == mesh.node_id() || linked.contains(&one.node_id));
    reached.count() * 2 > voters.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_problem_is_logged_periodically_and_sooner_when_it_changes() {
        let mut reports = Reports::default();
        let reason = |second| if second < 64 { "a" } else { "b" };
        let logged =
            (0..100).filter(|second| reports.is_due(reason(*second), Duration::from_secs(*second)));
        assert_eq!(logged.collect::<Vec<_>>(), [2, 32, 62, 67, 97]);
    }
}
