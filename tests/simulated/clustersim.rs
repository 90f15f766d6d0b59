//! Simulates clusters from a seed, with disks, network and time in one thread. In the swarm suite, the seed chooses
//! the configuration and the operator's actions as well as the faults. `cargo xtask sim` runs many seeds.
//!
//! | Module | Contents |
//! |---|---|
//! | `setup`, `topics` | the parameters that a seed selects |
//! | `rounds` | the course of a run |
//! | `world` | the state that its tasks share |
//! | `operator`, `commands` | random actions through the real command line |
//! | `faults` | injecting and ending faults |
//! | `load`, `money`, `queues` | the clients: records and groups, transactions, and a share group |
//! | `entries`, `known` | their records, and which of them were acknowledged or read |
//! | `monitor`, `invariants` | continuous checks, and one invariant in each file |
//! | `counts`, `features` | the number of events of each kind, and the features that have met |
//! | `bugs` | known bugs that the simulation must find |
//! | `reassignment`, `balancer`, `maintenance`, `copies`, `impaired_disks` | directed scenarios |
//! | `tiering` | directed scenarios, and a suite with several clusters on one store |
//! | `mirror` | a suite with two clusters, and a mirror between them |

use std::path::Path;
use std::sync::Arc;

use odeon_actors::node::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use odeon_kernel::sim::{self, Bug, IgnoredSync, SimClock};
use odeon_kernel::{Clock, Rng, spawn};
use odeon_tests::cluster::History;

mod balancer;
mod bugs;
pub mod commands;
mod copies;
mod counts;
mod entries;
mod faults;
mod features;
mod goals;
mod health;
mod impaired_disks;
mod invariants;
mod known;
mod load;
mod maintenance;
mod mirror;
mod money;
mod monitor;
mod operator;
mod queues;
mod random;
mod reassignment;
mod rounds;
mod setup;
mod tests;
mod tiering;
mod topics;
mod world;

use counts::Counts;
use setup::Setup;
use world::World;

/// The number of partitions of `__consumer_offsets` and `__transaction_state`.
const OFFSETS_PARTITIONS: i32 = 2;

/// A client's task.
type Working = tokio::task::JoinHandle<()>;

/// A partition of a topic.
type Place = (String, i32);

/// A family of runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Suite {
    /// One cluster with random features, actions and faults.
    Swarm,
    /// Clusters with a tiered topic are rolled back, cloned, recovered and restored, all on one store.
    Copies,
    /// Copiers mirror one cluster into another, which then takes over.
    Mirror,
    /// A mirror follows a source whose topics change, through long outages of its copier.
    Standby,
    /// A standby takes over, and `failback` is killed at every step of the way back.
    Failback,
}

/// The result of a run.
#[derive(Default)]
struct Outcome {
    failure: Option<String>,
    /// The configuration, the commands and the faults.
    summary: String,
    history: Vec<String>,
    counts: Counts,
    features: features::Features,
}

/// A defect that the invariants must find.
#[derive(Debug, Clone, Copy)]
enum Plant {
    /// A bug of the nodes.
    Bug(Bug),
    /// Disks that do not sync the records of topics.
    IgnoredSyncs,
}

/// Runs a seed. Only the swarm uses `setup`. With `record`, the outcome contains its history.
fn run(seed: u64, suite: Suite, setup: Setup, planted: Option<Plant>, record: bool) -> Outcome {
    let _injected = match planted {
        Some(Plant::Bug(bug)) => Some(sim::plant(bug)),
        _ => None,
    };
    let (clock, rng) = (SimClock::default(), Arc::new(Rng::from_seed(seed)));
    let history = History::new(Arc::new(clock.clone()), record);
    let events = counts::Events::new(&history);
    let _subscribed = events.subscribe();
    invariants::panics::watch();
    let parts = (clock.clone(), rng.clone(), history.clone());
    let mut outcome = sim::run(&clock, &rng, async move {
        let (clock, rng, history) = parts;
        let task = match suite {
            Suite::Swarm => {
                return swarm(World::new(setup, &clock, &rng, &history), planted).await;
            }
            Suite::Failback => return Box::pin(mirror::failback::run(clock, rng, history)).await,
            Suite::Copies => spawn(Box::pin(tiering::copies::run(clock, rng, history))),
            Suite::Standby => spawn(Box::pin(mirror::standby::run(clock, rng, history))),
            Suite::Mirror => spawn(Box::pin(mirror::run(clock, rng, history))),
        };
        let result = task.await;
        Outcome {
            failure: result.as_ref().err().map(ToString::to_string),
            counts: result.unwrap_or_default(),
            ..Outcome::default()
        }
    });
    outcome.failure = invariants::panics::seen().or(outcome.failure);
    outcome.history = history.lines();
    outcome.counts.runs = 1;
    outcome.counts.seconds = clock.monotonic().as_secs();
    events.add_to(&mut outcome.counts);
    outcome
}

async fn swarm(world: World, planted: Option<Plant>) -> Outcome {
    if matches!(planted, Some(Plant::IgnoredSyncs)) {
        for id in world.cluster.ids() {
            let records = |path: &Path| path.to_string_lossy().contains("orders-");
            world.cluster.disk(id).ignore_sync_of(IgnoredSync::Files, Arc::new(records));
        }
    }
    let failure = rounds::supervise(world.clone()).await.err();
    let (known, intent) = (world.known(), world.operator.intent());
    Outcome {
        failure,
        summary: format!("  {:?}\n  {}", world.setup, intent.log.join("\n  ")),
        history: Vec::new(),
        counts: known.counts,
        features: features::of(&world.setup, &intent.done, &known.faults),
    }
}
