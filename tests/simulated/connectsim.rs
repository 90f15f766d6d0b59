//! Connect workers on a simulated cluster: failover, zombies and reconfiguration from a seed.
//!
//! `cargo xtask sim --suite connect` runs many seeds.
//!
//! A seed kills and freezes workers, cuts them off from the control topic, isolates brokers or cuts their power, and
//! changes task counts. Two injected bugs test the checks: reading positions before fencing, and committing unflushed
//! offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{
    Client, ConfigChange, ConsumerConfig, Isolation, NewTopic, Start, TopicPartition,
};
use odeon_connect::Request;
use odeon_kernel::sim::{self, Bug, SimClock, plant};
use odeon_kernel::{Rng, SharedClock};
use odeon_tests::cluster::{ClusterBuilder, TestCluster};
use serde_json::{Value, json};

mod connectors;
mod polling;
mod process;

use connectors::{INPUTS, TOPIC, World};
use process::Process;

use crate::client_machine::{Mode, observer};
use crate::seeds;

/// How long anything may take once all faults have ended.
const RECOVERY: Duration = Duration::from_secs(120);

struct Simulation {
    cluster: TestCluster,
    clock: SharedClock,
    rng: Arc<Rng>,
    world: Arc<World>,
    workers: Vec<Process>,
    started: usize,
    client: Client,
}

fn simulate<T: Send + 'static, F: Future<Output = T> + Send>(
    seed: u64,
    scenario: impl FnOnce(Simulation) -> F + Send + 'static,
) -> T {
    let (clock, rng) = (SimClock::new(1_800_000_000_000), Arc::new(Rng::from_seed(seed)));
    let builder = ClusterBuilder::new(3).simulated(&clock, &rng).latency(Duration::from_millis(2));
    let builder = builder.set("default.replication.factor", "3").set("min.insync.replicas", "2");
    let shared_rng = Arc::clone(&rng);
    sim::run(&clock, &rng, async move {
        let cluster = builder.start().await;
        let client = Client::with_config(observer(&cluster)).await.unwrap();
        let topic = NewTopic { partitions: Some(INPUTS as i32), ..NewTopic::named(TOPIC) };
        client.admin().create_topics(&[topic], false).await.unwrap();
        let mut simulation = Simulation {
            clock: cluster.clock(),
            world: Arc::new(World::new(cluster.clock(), Arc::clone(&shared_rng))),
            rng: shared_rng,
            workers: Vec::new(),
            started: 0,
            cluster,
            client,
        };
        for _ in 0..3 {
            simulation.start_worker().await;
            simulation.workers.last().unwrap().worker.joined().await;
        }
        simulation.configure(2, 2).await;
        simulation.until_all_run().await;
        Box::pin(scenario(simulation)).await
    })
}

impl Simulation {
    async fn start_worker(&mut self) {
        self.started += 1;
        let name = format!("w{}", self.started);
        let plugins = |mode| connectors::plugins(&self.world, &name, mode);
        self.workers.push(Process::start(&name, &self.cluster, plugins).await);
    }

    async fn sleep_ms(&self, at_least: u64, at_most: u64) {
        self.clock
            .sleep(Duration::from_millis(at_least + self.rng.below(at_most - at_least + 1)))
            .await;
    }

    /// Sends a request to a worker that is up. It may fail while the cluster has faults.
    async fn request(&self, method: &str, path: &str, body: Value) -> Value {
        let up = self.workers.iter().find(|one| one.mode() == Mode::Up).unwrap();
        up.worker.request(Request::new(method, path).json(&body)).await.body
    }

    async fn configure(&self, source_tasks: u64, sink_tasks: u64) {
        let source = json!({"connector.class": "Numbers", "tasks.max": source_tasks});
        let sink = json!({"connector.class": "Store", "tasks.max": sink_tasks, "topics": TOPIC, "odeon.flush.interval.ms": 300});
        self.request("PUT", "/connectors/numbers/config", source).await;
        self.request("PUT", "/connectors/store/config", sink).await;
    }

    /// Waits until every task runs on a worker that is up. Returns the worker of each.
    async fn until_all_run(&self) -> BTreeMap<String, String> {
        let deadline = self.clock.monotonic() + RECOVERY;
        loop {
            let all = self.request("GET", "/connectors?expand=status", Value::Null).await;
            let tasks = |name: &'static str| {
                all[name]["status"]["tasks"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .map(move |task| (name, task))
            };
            let is_up = |name: &Value| {
                self.workers.iter().any(|one| one.name == *name && one.mode() == Mode::Up)
            };
            let runs = |name| {
                tasks(name).count() > 0
                    && tasks(name)
                        .all(|(_, task)| task["state"] == "RUNNING" && is_up(&task["worker_id"]))
            };
            if runs("numbers") && runs("store") {
                let placed = |(name, task): (&str, &Value)| {
                    (
                        format!("{name}-{}", task["id"]),
                        task["worker_id"].as_str().unwrap().to_owned(),
                    )
                };
                return tasks("numbers").chain(tasks("store")).map(placed).collect();
            }
            assert!(self.clock.monotonic() < deadline, "the tasks do not run: {all}");
            self.sleep_ms(50, 50).await;
        }
    }

    async fn until_sink_has_members(&self, count: usize, limit: Duration) {
        let (admin, deadline) = (self.client.admin(), self.clock.monotonic() + limit);
        loop {
            let group = Box::pin(admin.describe_group("connect-store")).await;
            if group.as_ref().is_ok_and(|group| group.members.len() == count) {
                return;
            }
            assert!(self.clock.monotonic() < deadline, "expected {count} members: {group:?}");
            self.sleep_ms(100, 100).await;
        }
    }

    /// Changes the mirror state of the control topic, as a failback does.
    async fn set_control_state(&self, state: &str) {
        let changes = [("state", state), ("source", "primary/AAAAAAAAAAAAAAAAAAAAAQ")]
            .map(|(key, value)| ConfigChange::Set(format!("odeon.mirror.{key}"), value.to_owned()));
        let admin = self.client.admin();
        Box::pin(admin.alter_topic_configs("odeon-connect-sim", &changes)).await.unwrap();
    }

    /// One partition's records: each one's number, and the worker that wrote it.
    async fn read(&self, input: u64, isolation: Isolation) -> Vec<(u64, String)> {
        let partition = TopicPartition::new(TOPIC, input as i32);
        let mut consumer =
            self.client.consumer(ConsumerConfig { isolation, ..ConsumerConfig::default() });
        consumer.assign([(partition.clone(), Start::At(0))]);
        let (end, mut records) = (consumer.end_offsets().await.unwrap()[&partition], Vec::new());
        while consumer.position(&partition) < Some(end) {
            for record in consumer.poll(Duration::from_millis(100)).await.unwrap() {
                records.push(connectors::parse(str::from_utf8(&record.value.unwrap()).unwrap()));
            }
        }
        records
    }

    /// Ends the input, and checks that the topic has each number once and in order, and that the sink has them all.
    async fn check(&self) -> Result<(), String> {
        let (total, deadline) = (self.world.end_input(), self.clock.monotonic() + RECOVERY);
        self.until_all_run().await;
        for input in 0..INPUTS {
            loop {
                let numbers: Vec<_> = self
                    .read(input, Isolation::ReadCommitted)
                    .await
                    .into_iter()
                    .map(|one| one.0)
                    .collect();
                if let Some((number, at)) =
                    numbers.iter().zip(0..).find(|(number, at)| **number != *at)
                {
                    return Err(format!("input {input} has number {number} in place {at}"));
                }
                if numbers.len() as u64 == total {
                    break;
                }
                assert!(
                    self.clock.monotonic() < deadline,
                    "input {input} stopped at {} of {total}",
                    numbers.len()
                );
                self.sleep_ms(500, 500).await;
            }
        }
        while self.request("GET", "/odeon/connectors/store", Value::Null).await["lag"] != 0 {
            assert!(self.clock.monotonic() < deadline, "the sink does not catch up");
            self.sleep_ms(500, 500).await;
        }
        match INPUTS * total - self.world.stored() {
            0 => Ok(()),
            lost => Err(format!("the sink lost {lost} records")),
        }
    }

    /// One random fault, which has ended when this returns.
    async fn fault(&mut self) {
        let victim = self.rng.below(self.workers.len() as u64) as usize;
        match self.rng.below(9) {
            0 | 1 => {
                self.workers.remove(victim).kill();
                self.sleep_ms(0, 2_000).await;
                self.start_worker().await;
            }
            2 => {
                self.workers.remove(victim).worker.stop().await;
                self.start_worker().await;
            }
            kind @ (3..=5) => {
                self.workers[victim].set(if kind == 3 {
                    Mode::Frozen
                } else {
                    Mode::CutOffFromControl
                });
                self.sleep_ms(500, 2_500).await;
                if self.rng.below(3) == 0 {
                    self.configure(1 + self.rng.below(3), 2).await;
                    self.sleep_ms(0, 7_000).await;
                }
                self.workers[victim].set(Mode::Up);
            }
            6 => {
                let node = 1 + self.rng.below(3) as i32;
                self.cluster.power_cut(node);
                self.sleep_ms(200, 2_000).await;
                self.cluster.restart(node).await;
            }
            7 => {
                // The node stays reachable for clients, as a deposed leader, while a task starts elsewhere.
                self.cluster.isolate(1 + self.rng.below(3) as i32);
                self.sleep_ms(0, 6_000).await;
                self.workers.remove(victim).kill();
                self.start_worker().await;
                self.sleep_ms(2_000, 6_000).await;
                self.cluster.heal();
            }
            _ => self.configure(1 + self.rng.below(3), 1 + self.rng.below(3)).await,
        }
        self.sleep_ms(0, 1_500).await;
    }
}

/// Runs a seed. Returns the outcome, and when and where each task opened.
fn run_seed(seed: u64) -> (Result<(), String>, Vec<connectors::Opened>) {
    simulate(seed, async |mut simulation| {
        for _ in 0..6 {
            simulation.fault().await;
        }
        (simulation.check().await, simulation.world.opened())
    })
}

#[test]
fn no_seed_loses_or_repeats_a_record() {
    seeds::run_all(seeds::selected(1..2), |seed| {
        println!("seed {seed}");
        assert_eq!(run_seed(seed).0, Ok(()), "seed {seed}");
    });
    // Only `cargo xtask sim` runs the scenarios in which the searches find their bugs.
    seeds::run_all(seeds::selected(0..0), |seed| {
        assert_eq!((run_zombie(seed), run_sink_kills(seed)), (Ok(()), Ok(())), "seed {seed}");
    });
}

#[test]
#[ignore = "slow: cargo xtask slow-tests"]
fn the_same_seed_gives_the_same_history() {
    let (first, second) = (run_seed(0), run_seed(0));
    assert_eq!(first.0, Ok(()));
    assert!(first.1.len() > 4, "no task ever moved");
    assert_eq!(first, second);
}

/// The worker of a source task loses the control topic, and keeps committing while its successor starts.
fn run_zombie(seed: u64) -> Result<(), String> {
    simulate(seed, async |simulation| {
        for _ in 0..3 {
            let name = simulation.until_all_run().await.remove("numbers-0").unwrap();
            let zombie = simulation.workers.iter().find(|one| one.name == name).unwrap();
            zombie.set(Mode::CutOffFromControl);
            simulation.until_all_run().await;
            zombie.set(Mode::Up);
            simulation.sleep_ms(300, 600).await;
        }
        simulation.check().await
    })
}

/// The worker of a sink task is killed while the sink has records that it has not flushed.
fn run_sink_kills(seed: u64) -> Result<(), String> {
    simulate(seed, async |mut simulation| {
        for _ in 0..3 {
            let name = simulation.until_all_run().await.remove("store-0").unwrap();
            simulation.sleep_ms(1_500, 2_500).await;
            let victim = simulation.workers.iter().position(|worker| worker.name == name).unwrap();
            simulation.workers.remove(victim).kill();
            simulation.start_worker().await;
        }
        simulation.check().await
    })
}

/// Checks that the first seed that fails with `bug` shows the symptom, and passes without the bug.
#[track_caller]
fn find(bug: Bug, symptom: &str, run: fn(u64) -> Result<(), String>) {
    let planted = plant(bug);
    let (seed, found) = seeds::to_search()
        .find_map(|seed| Some((seed, run(seed).err()?)))
        .expect("no seed finds the bug");
    println!("{bug:?}, seed {seed}: {found}");
    assert!(found.contains(symptom), "{found}");
    drop(planted);
    assert_eq!(run(seed), Ok(()));
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_source_that_reads_its_positions_before_fencing_is_found() {
    find(Bug::PositionsBeforeFencing, "has number", run_zombie);
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn a_sink_that_commits_unflushed_offsets_is_found() {
    find(Bug::CommitUnflushed, "the sink lost", run_sink_kills);
}

#[test]
fn a_killed_workers_tasks_move_within_two_seconds_and_the_others_do_not_restart() {
    simulate(1, async |mut simulation| {
        let (before, opened) = (simulation.until_all_run().await, simulation.world.opened().len());
        let victim = simulation.workers.remove(0);
        let (lost, killed_at) = (
            before.iter().filter(|(_, worker)| **worker == victim.name),
            simulation.clock.monotonic(),
        );
        let lost: BTreeSet<_> = lost.map(|(task, _)| task.clone()).collect();
        victim.kill();
        simulation.until_all_run().await;
        assert_eq!(simulation.check().await, Ok(()));
        let reopened = simulation.world.opened().split_off(opened);
        assert_eq!(reopened.iter().map(|one| one.task.clone()).collect::<BTreeSet<_>>(), lost);
        assert!(
            !lost.is_empty()
                && reopened.iter().all(|one| one.at < killed_at + Duration::from_secs(2)),
            "{reopened:?}"
        );
    });
}

#[test]
fn a_frozen_worker_writes_nothing_after_its_successor() {
    for seed in 0..2 {
        simulate(seed, async |simulation| {
            let zombie = simulation.until_all_run().await.remove("numbers-0").unwrap();
            let frozen = simulation.workers.iter().find(|one| one.name == zombie).unwrap();
            simulation.sleep_ms(500, 1_000).await;
            frozen.set(Mode::Frozen);
            let successor = simulation.until_all_run().await.remove("numbers-0").unwrap();
            simulation.sleep_ms(500, 500).await;
            frozen.set(Mode::Up);
            assert_eq!(simulation.check().await, Ok(()));
            // Rebalancing may give the task back later, which opens it again.
            let has_returned = simulation
                .world
                .opened()
                .iter()
                .filter(|one| one.task == "numbers-0" && one.worker == zombie)
                .count()
                > 1;
            let mut writers: Vec<_> = simulation
                .read(0, Isolation::ReadUncommitted)
                .await
                .into_iter()
                .map(|one| one.1)
                .collect();
            writers.dedup();
            assert_eq!(
                writers[..writers.len() - usize::from(has_returned && writers.len() == 3)],
                [zombie, successor]
            );
        });
    }
}

#[test]
fn sinks_leave_their_group_when_the_control_topic_becomes_a_copy_and_lose_nothing() {
    simulate(1, async |simulation| {
        simulation.until_sink_has_members(2, RECOVERY).await;
        // After its first fetch, a new sink writes to the control topic.
        simulation.sleep_ms(4_000, 4_000).await;
        simulation.set_control_state("copying").await;
        // Their sessions last 45 s.
        simulation.until_sink_has_members(0, Duration::from_secs(5)).await;
        simulation.set_control_state("sealed").await;
        simulation.set_control_state("promoted").await;
        assert_eq!(simulation.check().await, Ok(()));
    });
}
