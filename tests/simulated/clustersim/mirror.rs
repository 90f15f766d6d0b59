//! Two copiers mirror a cluster under load and faults, until an interrupted and repeated `promote` or `failover`.
//!
//! | Module | Contents |
//! |---|---|
//! | `load` | the applications |
//! | `checks` | the committed batches of both clusters, and the rules that they must follow |
//! | `standby` | a suite of its own, with retention, compaction and an operator at the source |
//! | `failback` | a suite of its own, for the way back from a standby |
//!
//! A run reports its first panic.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{join, join4};
use odeon_kernel::locks::lock;
use odeon_kernel::sim::SimClock;
use odeon_kernel::{Clock, Rng, TaskGuard, spawn};
use odeon_metadata::ConfigResource;
use odeon_mirror::MirrorConfig;
use odeon_model::NodeId;
use odeon_model::mirror::{ERROR, MirrorState};
use odeon_tests::TestCluster;
use odeon_tests::cluster::History;
use odeon_tests::damage::Backup;

use super::Counts;
use crate::client_machine::Mode;
use crate::mirrorsim::{HandOver, Pair, Process, RECOVERY, builder};

mod checks;
pub mod failback;
mod load;
pub mod standby;

use checks::Ledger;

/// A partition of a topic.
type Place = (&'static str, i32);

const SCHEMAS: Place = ("_schemas", 0);
/// The records of a plain producer, each with the id of its schema.
const ORDERS: Place = ("orders", 0);
/// The records that a transaction writes for each order. An application writes to the second at the target, too.
const PAYMENTS: [Place; 2] = [("payments", 0), ("payments", 1)];
/// The transactions' positions in [`ORDERS`] are in this topic, and in [`GROUP`].
const POSITIONS: Place = ("connect-offsets", 0);
const PLACES: [Place; 5] = [SCHEMAS, ORDERS, PAYMENTS[0], PAYMENTS[1], POSITIONS];
const GROUP: &str = "billing";

/// How long faults begin. It covers two rounds of positions.
const FAULTY: Duration = Duration::from_secs(6);

#[derive(Clone)]
struct World {
    pair: Pair,
    clock: SimClock,
    rng: Arc<Rng>,
    ledger: Arc<Mutex<Ledger>>,
}

/// Runs one seed.
pub async fn run(clock: SimClock, rng: Arc<Rng>, history: History) -> Counts {
    // Three nodes cost several times as much as one.
    let sizes = [[1, 3], [1, 3], [3, 1], [3, 3], [1, 1]][rng.below(5) as usize];
    history.note(|| format!("the source and the target have {sizes:?} nodes"));
    let [source, target] = sizes.map(|nodes| {
        let builder = builder(nodes).simulated(&clock, &rng);
        let builder = builder.latency(Duration::from_millis(rng.below(5)));
        Box::pin(builder.watched(history.clone()).start())
    });
    let (source, target) = join(source, target).await;
    for (topic, partitions) in [(ORDERS.0, 1), (PAYMENTS[0].0, 2), (POSITIONS.0, 1)] {
        source.create_topic(topic, partitions, -1).await;
    }
    let world = World { pair: Pair { source, target }, clock, rng, ledger: Arc::default() };
    tokio::select! {
        biased;
        () = world.monitor() => {}
        () = world.clock.sleep(3 * RECOVERY) => panic!("the run does not end"),
        () = Box::pin(world.scenario()) => {}
    }
    world.ledger().counts
}

impl World {
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        lock(&self.ledger)
    }

    fn one_in(&self, count: u64) -> bool {
        self.rng.below(count) == 0
    }

    /// Sleeps for a random time of up to `max_ms`.
    async fn pause(&self, max_ms: u64) {
        let pause = Duration::from_micros(self.rng.below(max_ms * 1_000));
        self.clock.sleep(pause).await;
    }

    fn note(&self, what: &str) {
        self.pair.target.note(|| what.to_owned());
    }

    async fn scenario(&self) {
        let (source, target) = (&self.pair.source, &self.pair.target);
        let applications = self.start_applications();
        let mut early = TaskGuard::spawn(Box::pin(self.clone().write_early()));
        self.pause(1_000).await;
        let end = self.clock.monotonic() + FAULTY;
        let ((), (), first, second) = join4(
            self.break_nodes(source, end),
            self.break_nodes(target, end),
            self.break_copier(end),
            self.break_copier(end),
        )
        .await;
        let is_copied = || async { self.ledger().position > 0 };
        self.pair.until("a position is copied", is_copied).await;

        let command = [HandOver::Promote, HandOver::Failover][self.rng.below(2) as usize];
        self.pause(1_000).await;
        first.set([Mode::Frozen, Mode::CutOffFromControl][self.rng.below(2) as usize]);
        if command == HandOver::Promote {
            second.set([Mode::Up, Mode::Frozen][self.rng.below(2) as usize]);
            self.pause(1_000).await;
            self.stop_applications(applications).await;
        } else {
            self.lose_source(applications).await;
        }
        let end = self.clock.monotonic() + Duration::from_secs(self.rng.below(3));
        let interrupted = self.interrupt(command);
        let ((), interrupted) = join(self.break_nodes(target, end), interrupted).await;
        self.pair.hand_over(command).await;
        self.note("the copies are handed over");
        early.join().await.expect("the early writes succeed");

        // Whatever was paused continues, and finds a record that it must not copy.
        if command == HandOver::Promote {
            source.topic(ORDERS.0).produce(0, "too late").await;
        }
        let paused = [first, second].into_iter().chain(interrupted);
        let paused = Vec::from_iter(paused.inspect(|process| process.set(Mode::Up)));
        self.clock.sleep(Duration::from_secs(1)).await;
        self.check(command).await;
        drop(paused);
    }

    /// Kills and isolates leaders, one at a time. The cluster has healed when this returns.
    async fn break_nodes(&self, cluster: &TestCluster, end: Duration) {
        while self.clock.monotonic() < end {
            self.pause(2_000).await;
            let (topic, index) = PLACES[self.rng.below(7).saturating_sub(2) as usize];
            let leader = cluster.leader_of(topic, index).map(|(id, _)| id);
            let victim: NodeId = leader.filter(|id| *id > 0).unwrap_or(1);
            let nodes = cluster.ids().count() as NodeId;
            let kind = self.rng.below(if nodes > 1 { 5 } else { 2 });
            self.note(&format!("fault {kind} of node {victim} of {nodes}"));
            self.observe();
            match kind {
                0 => cluster.kill(victim),
                1 => cluster.power_cut(victim),
                2 => cluster.cut(victim, victim % nodes + 1),
                _ => cluster.isolate(victim),
            }
            self.ledger().counts.faults += 1;
            self.pause(3_000).await;
            cluster.heal();
            if !cluster.is_on(victim) {
                self.ledger().counts.restarts += 1;
                cluster.restart(victim).await;
            }
        }
    }

    /// Runs a copier, and kills and pauses it. Returns the one that runs at the end.
    async fn break_copier(&self, end: Duration) -> Process {
        self.pause(500).await;
        let mut copier = self.pair.copier(MirrorConfig::default());
        while self.clock.monotonic() < end {
            self.pause(3_000).await;
            let mode =
                [Mode::Dead, Mode::Frozen, Mode::CutOffFromControl][self.rng.below(3) as usize];
            self.note(&format!("a copier is {mode:?}"));
            self.ledger().counts.worker_faults += 1;
            copier.set(mode);
            self.pause(1_500).await;
            match mode {
                Mode::Dead => copier = self.pair.copier(MirrorConfig::default()),
                _ => copier.set(Mode::Up),
            }
        }
        copier
    }

    /// Kills the source. One node may first return from a backup, and give the copied offsets to other records.
    async fn lose_source(&self, applications: Vec<TaskGuard<()>>) {
        let source = &self.pair.source;
        let mut backup = None;
        if source.ids().count() == 1 && self.one_in(2) {
            backup = Some(Backup::take(source.disk(1), Path::new("/data")).unwrap());
            self.until_copies_pass_the_source().await;
        }
        self.note("the source is lost");
        self.observe();
        self.ledger().is_source_lost = true;
        source.ids().for_each(|id| source.kill(id));
        drop(applications);
        let Some(backup) = backup else { return };
        self.ledger().counts.copies += 1;
        backup.put_back(source.disk(1)).unwrap();
        spawn(source.clone().boot(1)).await.unwrap().unwrap();
        let orders = source.topic(ORDERS.0);
        for _ in 0..self.rng.below(10) {
            orders.produce(0, "another history").await;
        }
        let is_stopped = || async {
            let mut images = self.pair.target.ids().filter_map(|id| self.pair.target.image(id));
            let topic = ConfigResource::topic(ORDERS.0);
            images.any(|image| image.config_value(&topic, ERROR).is_some())
        };
        self.pair.until("the topic is stopped", is_stopped).await;
        source.kill(1);
    }

    /// Starts the command, and kills or freezes it soon after one of its changes of a state. Returns a frozen one.
    async fn interrupt(&self, command: HandOver) -> Option<Process> {
        let resources = [ConfigResource::group(GROUP), ConfigResource::topic(ORDERS.0)];
        let resource = &resources[self.rng.below(2) as usize];
        let is_late = self.one_in(3);
        let process = self.pair.start(command);
        while !process.task.is_finished() {
            match self.pair.state(resource) {
                Some(MirrorState::Promoted) => break,
                Some(MirrorState::Sealed) if !is_late => break,
                _ => self.clock.sleep(Duration::from_millis(5)).await,
            }
        }
        self.pause(if is_late { 3 } else { 60 }).await;
        let mode = [Mode::Dead, Mode::Frozen][self.rng.below(2) as usize];
        self.note(&format!("{command:?} is {mode:?}"));
        self.ledger().counts.gave_up += u64::from(!process.task.is_finished());
        process.set(mode);
        Some(process).filter(|_| mode == Mode::Frozen)
    }
}
