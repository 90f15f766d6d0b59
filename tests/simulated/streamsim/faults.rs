//! Random faults of instances and brokers, and known bugs that they must expose.

use std::time::Duration;

use odeon_client::TypedRequest;
use odeon_protocol::messages::{FetchRequest, TxnOffsetCommitRequest};
use odeon_streams::{Config, Error, Phase};

use super::{Process, SECOND, Simulation, Site, simulate, word_count};
use crate::client_machine::Mode;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Workload {
    WordCount,
    /// Its callers run in the background.
    Bank,
    Orders,
}

pub(super) struct Run {
    pub(super) simulation: Simulation,
    workload: Workload,
    processes: Vec<Process>,
    config: Config,
}

impl Run {
    pub(super) async fn new(
        simulation: Simulation,
        workload: Workload,
        instances: usize,
        tamper: fn(&mut TypedRequest),
    ) -> Self {
        let rng = &simulation.rng;
        let config = Config::default()
            .standbys(rng.below(2) as usize)
            .acceptable_lag([5, 10_000][rng.below(2) as usize])
            .cache(rng.below(2) == 0)
            .session_timeout(2 * SECOND)
            .checkpoint_interval(SECOND)
            .maintenance_interval(3 * SECOND)
            .memory_bytes(1 << 20);
        let mut run = Self { simulation, workload, processes: Vec::new(), config };
        for number in 0..instances {
            let mut site = run.simulation.site(&format!("i{number}"));
            site.tamper = tamper;
            run.start(site).await;
        }
        run.work(1_500, 1_500).await;
        run
    }

    async fn start(&mut self, site: Site) {
        loop {
            let started = match self.workload {
                Workload::WordCount => site.start(&word_count(), self.config.clone()).await,
                Workload::Bank => super::bank::start_host(&site, self.config.clone()).await,
                Workload::Orders => super::orders::start_host(&site, self.config.clone()).await,
            };
            match started {
                Ok(process) => return self.processes.push(process),
                Err(Error::Client(error)) if error.is_retriable() => self.work(500, 500).await,
                Err(error) => panic!("an instance did not start: {error}"),
            }
        }
    }

    /// Sends input for a random time.
    pub(super) async fn work(&mut self, least_ms: u64, most_ms: u64) {
        let simulation = &mut self.simulation;
        let end = simulation.clock.monotonic()
            + Duration::from_millis(least_ms + simulation.rng.below(most_ms - least_ms + 1));
        while let Some(left) =
            end.checked_sub(simulation.clock.monotonic()).filter(|left| !left.is_zero())
        {
            if self.workload == Workload::WordCount {
                simulation.send_lines(3).await;
            }
            simulation.clock.sleep(left.min(Duration::from_millis(150))).await;
        }
    }

    /// One fault, which has ended when this returns.
    pub(super) async fn fault(&mut self, kind: u64) {
        let (rng, cluster) = (self.simulation.rng.clone(), self.simulation.cluster.clone());
        let (victim, node) =
            (rng.below(self.processes.len() as u64) as usize, 1 + rng.below(3) as i32);
        match kind {
            0..=2 => {
                let mut site = self.processes.remove(victim).kill();
                match kind {
                    0 => {}
                    1 => site.disk.power_cut(rng.next_u64()),
                    _ => site.disk = self.simulation.site("new").disk,
                }
                let longest_ms = [300, 4_000][rng.below(2) as usize];
                self.work(0, longest_ms).await;
                self.start(site).await;
            }
            3 => {
                let process = self.processes.remove(victim);
                process.application.stop().await.unwrap();
                self.work(0, 1_500).await;
                self.start(process.site).await;
            }
            4 | 5 => {
                self.processes[victim].set(if kind == 4 {
                    Mode::Frozen
                } else {
                    Mode::CutOffFromControl
                });
                self.work(3_000, 4_000).await;
                self.processes[victim].set(Mode::Up);
            }
            6 => {
                cluster.power_cut(node);
                self.work(200, 3_000).await;
                cluster.restart(node).await;
            }
            _ => {
                cluster.isolate(node);
                self.work(500, 4_000).await;
                cluster.heal();
            }
        }
        self.work(0, 800).await;
    }

    /// Checks the results, and that the instances' stores have them too. Returns a summary of the history.
    async fn check(&self) -> Result<Vec<(u64, u64, u64)>, String> {
        let outcome = self.simulation.check().await;
        for process in &self.processes {
            for task in process.application.status().tasks.values() {
                if let Some(Error::Torn(reason)) = &task.error {
                    return Err(format!("wrong result in a restored store: {reason}"));
                }
            }
        }
        outcome?;
        let running =
            || self.processes.iter().map(|process| process.tasks_in(Phase::Running)).sum::<usize>();
        self.simulation.until("all tasks run", || async { running() == 4 }).await;
        for (word, count) in self.simulation.expected_counts() {
            let has_count = || async {
                let mut found = Vec::new();
                for process in &self.processes {
                    let store =
                        process.application.key_value_store::<String, i64>("counts").unwrap();
                    found.extend(store.get(word.clone()).await.unwrap().here());
                }
                found == [Some(count)]
            };
            self.simulation.until("one store has the count", has_count).await;
        }
        let statuses = self.processes.iter().map(|process| process.application.status());
        Ok(statuses.map(|status| (status.rebalances, status.commits, status.processed())).collect())
    }
}

fn run_seed(
    seed: u64,
    faults: usize,
    tamper: fn(&mut TypedRequest),
) -> Result<Vec<(u64, u64, u64)>, String> {
    simulate(3, seed, async move |simulation| {
        let mut run = Run::new(simulation, Workload::WordCount, 3, tamper).await;
        for _ in 0..faults {
            run.fault(run.simulation.rng.below(8)).await;
        }
        run.check().await
    })
}

/// The number of faults in each run, and the seeds.
pub(super) fn seeds(default_faults: usize) -> (usize, std::ops::Range<u64>) {
    let Ok(seeds) = std::env::var("ODEON_STREAMS_SEEDS") else {
        return (default_faults, 0..1);
    };
    let (first, end) = seeds.split_once("..").expect("FIRST..END");
    (6, first.parse().unwrap()..end.parse().unwrap())
}

#[test]
fn no_seed_loses_or_repeats_a_result() {
    let (faults, seeds) = seeds(3);
    for seed in seeds {
        println!("seed {seed}");
        assert_eq!(run_seed(seed, faults, |_| {}).map(drop), Ok(()), "seed {seed}");
    }
}

#[test]
#[ignore = "slow: cargo xtask slow-tests"]
fn the_same_seed_gives_the_same_history() {
    assert_eq!(run_seed(1, 4, |_| {}).unwrap(), run_seed(1, 4, |_| {}).unwrap());
}

/// An instance loses its group and continues to work while the other one takes its tasks.
fn run_zombie(tamper: fn(&mut TypedRequest)) -> Result<(), String> {
    simulate(1, 0, async move |simulation| {
        let mut run = Run::new(simulation, Workload::WordCount, 2, tamper).await;
        run.simulation.until_running(&run.processes[0], 2).await;
        run.fault(5).await;
        run.check().await.map(drop)
    })
}

#[test]
fn a_zombie_commits_nothing() {
    assert_eq!(run_zombie(|_| {}), Ok(()));
}

#[test]
fn a_commit_without_the_group_generation_is_found() {
    let outcome = run_zombie(|request| {
        if let Some(commit) = request.body.downcast_mut::<TxnOffsetCommitRequest>() {
            (commit.generation_id_or_member_epoch, commit.group_instance_id) = (-1, None);
            commit.member_id.clear();
        }
    });
    assert!(outcome.as_ref().is_err_and(|error| error.starts_with("wrong result")), "{outcome:?}");
}

#[test]
#[ignore = "slow without optimization: cargo xtask sim --bugs"]
fn reading_aborted_records_is_found() {
    let read_uncommitted = |request: &mut TypedRequest| {
        if let Some(fetch) = request.body.downcast_mut::<FetchRequest>() {
            fetch.isolation_level = 0;
        }
    };
    let (seed, found) = crate::seeds::to_search()
        .find_map(|seed| Some((seed, run_seed(seed, 6, read_uncommitted).err()?)))
        .expect("no seed finds the bug");
    println!("seed {seed} fails with {found}");
    assert!(found.starts_with("wrong result"), "{found}");
}
