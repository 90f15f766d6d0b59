//! Clusters of three to five nodes from a seed: simulated disks, network and time in one thread,
//! clients that speak Kafka's protocol, faults, and what must hold through all of it.
//!
//! | module | what |
//! |---|---|
//! | `faults` | what goes wrong, and when it is made good |
//! | `load`, `money` | what clients do meanwhile, with records and groups or in transactions |
//! | `entries` | their records |
//! | `known` | what they were promised and saw |
//! | `monitor` | what nodes show of themselves, looked at all the time |
//! | `invariants` | what must hold, one file each |
//! | `reassignment` | a directed scenario for a race that random faults rarely reach |
//! | `counts` | what happened in a run, so that a test can tell that something did |
//!
//! A run: faults under load for a simulated minute, then everything is made good, and within a
//! bounded time every client gets on again, all replicas are in sync, and all that was promised is
//! there. `cargo xtask sim` runs many seeds.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_actors::node::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use odeon_kernel::clock::timeout;
use odeon_kernel::sim::{self, Bug, IgnoredSync, SimClock};
use odeon_kernel::{Clock, Rng, spawn, watch};
use odeon_model::NodeId;
use odeon_tests::cluster::{Bank, History};
use odeon_tests::{ClusterBuilder, TestCluster};

mod counts;
mod entries;
mod faults;
mod invariants;
mod known;
mod load;
mod money;
mod monitor;
mod reassignment;
mod tests;

use counts::Counts;
use known::Known;

/// How long faults come.
const FAULTY: Duration = Duration::from_secs(60);
/// How long a healed cluster may take until everything works.
const HEALING: Duration = Duration::from_secs(90);

/// How long a fault waits for a promise to come.
const PROMISE: Duration = Duration::from_millis(700);
/// Partitions of the topic of committed offsets, and of that of transactions; see [`SETTINGS`].
const OFFSETS_PARTITIONS: i32 = 2;

/// How nodes are set, beside what a seed decides: what takes hours elsewhere happens within seconds.
const SETTINGS: [(&str, &str); 11] = [
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "2"),
    ("transaction.state.log.min.isr", "2"),
    (
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        "1000",
    ),
    ("log.flush.offset.checkpoint.interval.ms", "2000"),
    ("log.cleaner.backoff.ms", "500"),
    ("log.cleaner.min.cleanable.ratio", "0.01"),
    ("group.consumer.min.session.timeout.ms", "6000"),
    ("group.consumer.session.timeout.ms", "6000"),
    ("metadata.log.max.record.bytes.between.snapshots", "20000"),
];

/// A topic that nobody produces to: what its replicas say, they say once.
const QUIET: &str = "quiet";
/// A topic that keeps the newest record of each key. Disks fail it as they do `orders`, by its name.
const LATEST: &str = "orders-latest";

/// How a compacted topic is set, and how one of coordinators, which write more at once: segments are closed
/// soon, and then cleaned.
const COMPACTED: [(&str, &str); 3] = [
    ("cleanup.policy", "compact"),
    ("internal.segment.bytes", "1000"),
    ("index.interval.bytes", "300"),
];
const COORDINATORS: [(&str, &str); 2] = [
    ("cleanup.policy", "compact"),
    ("internal.segment.bytes", "6000"),
];
/// How far clocks go on for tombstones and spent markers to be old: beyond `delete.retention.ms`, a day,
/// and all that clocks are wrong.
const TOMBSTONES_MS: i64 = 48 * 60 * 60 * 1_000;
/// How long cleaners may work once these may go.
const CLEANING: Duration = Duration::from_secs(3);

/// A client at work.
type Working = tokio::task::JoinHandle<()>;

/// What all tasks of a run share. Clones are the same.
#[derive(Clone)]
struct World {
    cluster: TestCluster,
    clock: SimClock,
    rng: Arc<Rng>,
    known: Arc<Mutex<Known>>,
    topics: Arc<Vec<(String, i32)>>,
    /// One of them that is compacted, if any is.
    compacted: &'static str,
    /// The topic of the coordinators at work.
    coordinators: &'static str,
    stopping: Arc<std::sync::atomic::AtomicBool>,
    promises: Arc<watch::Sender<Option<Promise>>>,
    /// Where clients move money, if that is their work.
    bank: Option<Bank>,
}

/// Who last promised something to a client, and where.
type Promise = (NodeId, Place);

/// A partition of a topic.
type Place = (String, i32);

impl World {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap()
    }

    fn is_over(&self) -> bool {
        self.stopping.load(std::sync::atomic::Ordering::SeqCst) || self.known().wrong.is_some()
    }

    /// Lets up to `max_ms` pass.
    async fn pause(&self, max_ms: u64) {
        let pause = Duration::from_micros(self.rng.below(max_ms * 1_000) + 100);
        self.clock.sleep(pause).await;
    }

    /// One of them.
    fn pick<'a, T>(&self, all: &'a [T]) -> Option<&'a T> {
        all.get(self.rng.below(all.len() as u64) as usize)
    }

    /// Somebody was promised something.
    fn promise(&self, by: NodeId, place: &Place) {
        self.promises.send_replace(Some((by, place.clone())));
    }

    /// Waits until somebody is promised something, for a while.
    async fn promised(&self) -> Option<Promise> {
        let mut promises = self.promises.subscribe();
        let next = async {
            let _ = promises.changed().await;
            promises.borrow().clone()
        };
        timeout(&self.clock, PROMISE, next).await.unwrap_or(None)
    }

    /// The epoch in which a node leads a partition, if the newest metadata and the node agree.
    fn leads(&self, id: NodeId, place: &Place) -> Option<i32> {
        let (leader, epoch) = self.cluster.leader_of(&place.0, place.1)?;
        let routes = self
            .cluster
            .with_node(id, |node| node.handle().routing.all());
        let mut routes = routes?.into_iter();
        let acts = routes.any(|route| {
            let view = &route.view;
            *view.topic == *place.0 && view.partition == place.1 && view.leader_epoch == epoch
        });
        (leader == id && acts).then_some(epoch)
    }

    /// Takes a node's power away, and looks whether all is there that it said it had on its disk.
    fn cut_power(&self, id: NodeId, losing_all: bool) {
        let before = invariants::durable::flushed(self, id);
        match losing_all {
            true => self.cluster.power_cut_losing_all(id),
            false => self.cluster.power_cut(id),
        }
        invariants::durable::check(self, id, &before);
    }

    /// All partitions, the quiet one and those of the coordinators at work included.
    fn all_places(&self) -> Vec<Place> {
        let mut places = self.places();
        places.push((QUIET.to_owned(), 0));
        let coordinators = 0..OFFSETS_PARTITIONS;
        places.extend(coordinators.map(|index| (self.coordinators.to_owned(), index)));
        places
    }

    /// Whether a partition's log keeps only the newest record of each key.
    fn is_compacted(&self, place: &Place) -> bool {
        [self.compacted, self.coordinators].contains(&place.0.as_str())
    }

    fn places(&self) -> Vec<Place> {
        let topics = self.topics.iter();
        topics
            .flat_map(|(name, count)| (0..*count).map(move |index| (name.clone(), index)))
            .collect()
    }
}

/// What came of a run.
struct Outcome {
    result: Result<(), String>,
    history: Vec<String>,
    counts: Counts,
}

/// What may be planted, so that the invariants have something to find.
#[derive(Debug, Clone, Copy)]
enum Plant {
    /// A bug of the nodes.
    Bug(Bug),
    /// Disks that do not sync the records of topics: acknowledged is not durable.
    IgnoredSyncs,
}

/// What clients do in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    /// They produce, read, commit offsets and take part in groups of both protocols.
    Records,
    /// They move money in transactions.
    Money,
}

/// Runs a seed; with `record`, everything that happened is kept.
fn run(seed: u64, record: bool, planted: Option<Plant>, work: Work) -> Outcome {
    let _planted = match planted {
        Some(Plant::Bug(bug)) => Some(sim::plant(bug)),
        _ => None,
    };
    let setup = Setup {
        work,
        ignores_syncs: matches!(planted, Some(Plant::IgnoredSyncs)),
        has_journal: seed % 4 != 2,
    };
    let (clock, rng) = (SimClock::default(), Arc::new(Rng::from_seed(seed)));
    let history = History::new(Arc::new(clock.clone()), record);
    let known = Arc::new(Mutex::new(Known::default()));
    let (for_scenario, events) = (history.clone(), counts::Events::new(&history));
    let _subscribed = events.subscribe();
    let scenario = {
        let (clock, rng, known) = (clock.clone(), rng.clone(), known.clone());
        async move {
            let scenario = scenario(clock, rng, known, for_scenario, setup);
            Box::pin(scenario).await
        }
    };
    invariants::panics::watch();
    let mut result = sim::run(&clock, &rng, scenario);
    let mut known = known.lock().unwrap();
    if let Some(wrong) = known.wrong.take().or_else(invariants::panics::seen) {
        result = Err(wrong);
    }
    let mut counts = known.counts;
    counts.runs = 1;
    counts.seconds = clock.monotonic().as_secs();
    events.add_to(&mut counts);
    Outcome {
        result,
        history: history.lines(),
        counts,
    }
}

/// The parts of a run that are not drawn from its random numbers.
#[derive(Debug, Clone, Copy)]
struct Setup {
    work: Work,
    ignores_syncs: bool,
    /// Without the journal, acknowledgements depend on the syncs of segments, which are otherwise rare.
    has_journal: bool,
}

/// A cluster with its topics.
async fn start(
    clock: SimClock,
    rng: Arc<Rng>,
    known: Arc<Mutex<Known>>,
    history: History,
    setup: Setup,
) -> World {
    let nodes = 3 + rng.below(3) as i32;
    let latency_max_ms = [0, 1, 5, 20][rng.below(4) as usize];
    let lag_max_ms = [500, 1_500, 3_000][rng.below(3) as usize];
    let builder = ClusterBuilder::new(nodes)
        .simulated(&clock, &rng)
        .watched(history)
        .latency(Duration::from_millis(latency_max_ms))
        .set("replica.lag.time.max.ms", &lag_max_ms.to_string());
    let builder = SETTINGS
        .iter()
        .fold(builder, |builder, (key, value)| builder.set(key, value));
    let builder = match setup.has_journal {
        true => builder,
        false => builder.set("odeon.log.journal.bytes", "0"),
    };
    let (topics, compacted, coordinators) = match setup.work {
        Work::Records => (vec![("orders", 2), (LATEST, 1)], LATEST, OFFSETS_TOPIC),
        Work::Money => (
            vec![(money::TOPIC, money::ACCOUNTS)],
            [money::TOPIC, ""][rng.below(2) as usize],
            TRANSACTIONS_TOPIC,
        ),
    };
    let cluster = builder.start().await;
    let copies = nodes.min(3) as i16;
    for (name, partitions) in &topics {
        let configs = match *name == compacted {
            true => &COMPACTED[..],
            false => &[],
        };
        cluster
            .create_topic_with(name, *partitions, copies, configs)
            .await;
    }
    cluster.create_topic(QUIET, 1, copies).await;
    cluster
        .create_topic_with(coordinators, OFFSETS_PARTITIONS, copies, &COORDINATORS)
        .await;
    let topics = topics.into_iter();
    let topics = topics.map(|(name, partitions)| (name.to_owned(), partitions));
    World {
        cluster,
        clock,
        rng,
        known,
        topics: Arc::new(topics.collect()),
        compacted,
        coordinators,
        stopping: Arc::default(),
        promises: Arc::new(watch::Sender::new(None)),
        bank: None,
    }
}

/// Lets so much time pass on all clocks that compaction drops tombstones and spent markers. All replicas
/// must have heard of them.
async fn outlive_tombstones(world: &World) {
    for id in world.cluster.ids() {
        let clock = world.cluster.node_clock(id);
        clock.shift_wall_ms(TOMBSTONES_MS);
    }
    world.clock.sleep(CLEANING).await;
}

async fn scenario(
    clock: SimClock,
    rng: Arc<Rng>,
    known: Arc<Mutex<Known>>,
    history: History,
    setup: Setup,
) -> Result<(), String> {
    let work = setup.work;
    let mut world = start(clock, rng, known, history, setup).await;
    if setup.ignores_syncs {
        for id in world.cluster.ids() {
            let records = |path: &std::path::Path| path.to_string_lossy().contains("orders-");
            let disk = world.cluster.disk(id);
            disk.ignore_sync_of(IgnoredSync::Files, Arc::new(records));
        }
    }
    let clients = match work {
        Work::Records => load::start(&world),
        Work::Money => money::start(&mut world).await,
    };
    let monitor = spawn(monitor::run(world.clone()));
    faults::inject(&world, FAULTY).await;
    world.cluster.note(|| "everything is made good".to_owned());
    faults::heal(&world).await?;
    world.known().is_healed = true;
    faults::move_all(&world).await;
    invariants::liveness::check(&world, HEALING).await?;
    if work == Work::Records {
        invariants::groups::check(&world).await?;
    }
    outlive_tombstones(&world).await;
    world
        .stopping
        .store(true, std::sync::atomic::Ordering::SeqCst);
    for client in clients {
        client.await.map_err(|error| error.to_string())?;
    }
    monitor.await.map_err(|error| error.to_string())?;
    if let Some(wrong) = world.known().wrong.clone() {
        return Err(wrong);
    }
    invariants::check(&world).await
}
