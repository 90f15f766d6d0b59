//! One whole node on a simulated disk and clock, in one thread. Clients speak Kafka's protocol over in-memory streams.
//! The power is cut at a disk operation that the seed chooses, and everything that was acknowledged must survive.
//!
//! | Module | Job |
//! |---|---|
//! | `client`, `ask` | Send real frames, and record them in the history |
//! | `load`, `group` | The clients' workload |
//! | `end` | Chooses the disk operation at which the node crashes |
//! | `known`, `check` | The model of acknowledged state, and its comparison with the node |
//! | `history` | All events, for comparing two runs |
//!
//! `cargo xtask powercut` runs these tests with many seeds.

// A history goes to a real file.
#![allow(clippy::disallowed_methods)]

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odeon_kernel::sim::{self, IgnoredSync, Pace, PathFilter, SimClock, SimDisk};
use odeon_kernel::{Blocking, Clock, Rng, Seams, spawn};
use odeon_node::{Node, NodeOptions};
use odeon_tests::{node::simulated_options, panics};

mod ask;
mod check;
mod client;
mod end;
mod group;
mod history;
mod known;
mod load;
mod records;
mod tests;

use client::{Client, Done, Stop};
use end::End;
use history::{History, digest_of};
use known::{Counts, Known, PartitionKey};

/// How often log starts and recovery points go to disk.
const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(800);

/// A known bug that a test injects to show that the checks find it.
#[derive(Clone)]
enum Bug {
    /// A sync that does nothing, from the second incarnation on.
    Sync(IgnoredSync, PathFilter),
    /// A client whose steps depend on the order of a hash map.
    HashOrder,
}

/// The clients' shared state, and the disk and the clock that outlive the node. Clones share all of it.
#[derive(Clone)]
struct World {
    clock: SimClock,
    disk: SimDisk,
    rng: Arc<Rng>,
    known: Arc<Mutex<Known>>,
    history: History,
    hash_order: bool,
}

/// How an incarnation of the node ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    PowerCut,
    Kill,
    /// A clean shutdown, followed by power loss.
    Stop,
}

fn options() -> NodeOptions {
    simulated_options(&[
        ("log.dirs", "/one,/two"),
        ("offsets.topic.replication.factor", "1"),
        ("offsets.topic.num.partitions", "2"),
        ("group.initial.rebalance.delay.ms", "100"),
        ("log.retention.check.interval.ms", "300"),
        ("log.flush.offset.checkpoint.interval.ms", "800"),
        ("log.flush.start.offset.checkpoint.interval.ms", "800"),
        ("metadata.log.max.record.bytes.between.snapshots", "1500"),
    ])
}

impl World {
    fn new(seed: u64, bug: Option<&Bug>) -> Self {
        let clock = SimClock::default();
        let disk = SimDisk::new(Arc::new(clock.clone()));
        let hash_order = matches!(bug, Some(Bug::HashOrder));
        Self {
            disk,
            rng: Arc::new(Rng::from_seed(seed)),
            known: Arc::default(),
            history: History::new(clock.clone()),
            clock,
            hash_order,
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap()
    }

    /// Sleeps for a random time below `max_us`.
    async fn pause(&self, max_us: u64) {
        let pause = Duration::from_micros(self.rng.below(max_us));
        self.clock.sleep(pause).await;
    }

    /// A random partition of an existing topic.
    fn any_partition(&self) -> Option<PartitionKey> {
        let existing = self.known().existing();
        let places = existing
            .into_iter()
            .flat_map(|(name, count)| (0..count).map(move |index| (name.clone(), index)));
        let mut places: Vec<PartitionKey> = if self.hash_order {
            let shuffled: std::collections::HashSet<PartitionKey> = places.collect();
            shuffled.into_iter().collect()
        } else {
            places.collect()
        };
        if places.is_empty() {
            return None;
        }
        Some(places.swap_remove(self.rng.below(places.len() as u64) as usize))
    }

    /// Starts the node on the surviving data, checks that data, and runs the clients.
    async fn run_node(self, end: End, duration: Duration) -> Done<()> {
        let seams = Seams {
            disk: Arc::new(self.disk.clone()),
            clock: Arc::new(self.clock.clone()),
            rng: self.rng.clone(),
            blocking: Blocking::Delayed(Pace::default()),
            system: Some(tokio::runtime::Handle::current()),
        };
        let node = Box::pin(Node::start_on(seams, options())).await;
        let node = match node {
            Ok(node) => node,
            Err(_) if end.is_reached() => return Err(Stop::Gone),
            Err(error) => return client::wrong(format!("the node does not start: {error}")),
        };
        let connect = |name| Client::connect(&node, name, &end, &self.history);
        check::check(&self, connect("checker")).await?;
        let until = self.clock.monotonic() + duration;
        let mut tasks = Vec::new();
        macro_rules! start {
            ($task:path, $name:literal $(, $argument:expr)*) => {{
                let (world, client) = (self.clone(), connect($name));
                tasks.push(spawn(async move {
                    $task(&world, client, $($argument,)* until).await
                }));
            }};
        }
        start!(load::administer, "admin");
        start!(load::produce, "producer-1", "producer-1");
        start!(load::produce, "producer-2", "producer-2");
        start!(load::consume, "consumer");
        start!(group::member, "member-0", 0);
        start!(group::member, "member-1", 1);
        for task in tasks {
            task.await.expect("a client does not panic")?;
        }
        let clean = Box::pin(node.stop()).await;
        if clean != 2 && !end.is_reached() {
            return client::wrong(format!("only {clean} directories are clean after a stop"));
        }
        Ok(())
    }

    /// Runs one incarnation of the node.
    fn run_incarnation(&self, ending: Ending) -> Result<(), String> {
        let operations = match (ending, self.rng.below(4)) {
            (Ending::Stop, _) => u64::MAX,
            (_, 0) => self.rng.below(300),
            _ => 200 + self.rng.below(1_500),
        };
        let end = End::at(operations);
        let killed = (ending == Ending::Kill).then(|| self.disk.clone());
        self.disk.set_hook(end.hook(self.history.clone(), killed));
        let duration = Duration::from_millis(500 + self.rng.below(2_500));
        self.history.note(format!("begins to live until {ending:?} at {operations}"));
        let (world, node_end) = (self.clone(), end.clone());
        let outcome = sim::run(&self.clock, &self.rng, async move {
            tokio::select! {
                biased;
                () = node_end.wait() => Err(Stop::Gone),
                outcome = Box::pin(world.run_node(node_end.clone(), duration)) => outcome,
            }
        });
        self.disk.clear_faults();
        let stopped = outcome.is_ok();
        self.known().counts.operations += end.operations();
        self.end_node(ending);
        match outcome {
            Err(Stop::Wrong(what)) => return Err(what),
            Err(Stop::Gone) if !end.is_reached() => {
                return Err("the node closed a connection".to_owned());
            }
            Ok(()) | Err(Stop::Gone) => {}
        }
        let interval = if stopped { Duration::ZERO } else { CHECKPOINT_INTERVAL * 2 };
        self.known().mark_starts_durable(self.clock.monotonic(), interval);
        let left = digest_of(&self.disk, Path::new("/"));
        self.history.note(format!("leaves {left:x}"));
        Ok(())
    }

    fn end_node(&self, ending: Ending) {
        self.known().counts.incarnations += 1;
        match ending {
            Ending::Kill => self.disk.kill_process(),
            Ending::PowerCut | Ending::Stop => {
                self.known().counts.power_cuts += 1;
                self.disk.power_cut(self.rng.next_u64());
            }
        }
    }
}

/// The result of a run.
struct Outcome {
    result: Result<(), String>,
    history: Vec<String>,
    counts: Counts,
}

/// Runs five incarnations of a node. The last one stops cleanly, so that its checks always complete.
fn run(seed: u64, bug: Option<Bug>) -> Outcome {
    let world = World::new(seed, bug.as_ref());
    let mut result = Ok(());
    panics::watch();
    for incarnation in 0..5 {
        if let (1, Some(Bug::Sync(what, of))) = (incarnation, &bug) {
            world.disk.ignore_sync_of(*what, of.clone());
        }
        let ending = match world.rng.below(8) {
            _ if incarnation == 4 => Ending::Stop,
            0 => Ending::Stop,
            1 => Ending::Kill,
            _ => Ending::PowerCut,
        };
        result = world.run_incarnation(ending);
        if result.is_err() {
            break;
        }
    }
    let counts = Counts { runs: 1, ..world.known().counts };
    Outcome { result: panics::seen().map_or(result, Err), history: world.history.lines(), counts }
}
