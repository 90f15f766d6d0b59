//! Runs the seeds of each suite, and checks that they are deterministic and exercise what they should.

use std::collections::BTreeMap;
use std::time::Instant;

use super::counts::Counts;
use super::{Outcome, Setup, Suite, features, run};
use crate::seeds::{self, number};

/// The seeds of this run: the first few, or as many as `cargo xtask sim` asks for.
fn seeds_of(suite: Suite) -> std::ops::Range<u64> {
    let count = match suite {
        Suite::Copies | Suite::Mirror | Suite::Standby => 3,
        Suite::Failback => 1,
        Suite::Swarm => 6,
    };
    seeds::selected(0..count)
}

/// Writes the history to a file, if one was recorded.
fn write_history(suite: Suite, seed: u64, history: &[String]) {
    if !history.is_empty() {
        let file = format!("{}/cluster-{suite:?}-{seed}.txt", env!("CARGO_TARGET_TMPDIR"));
        #[expect(clippy::disallowed_methods, reason = "a real file")]
        std::fs::write(&file, history.join("\n")).unwrap();
        println!("the history is in {file}");
    }
}

/// Runs a seed, and prints its result.
pub(super) fn run_seed(seed: u64, suite: Suite, setup: Setup) -> Outcome {
    #[expect(clippy::disallowed_methods, reason = "the time that a person sees")]
    let since = Instant::now();
    let outcome = run(seed, suite, setup, None, number("ODEON_SIM_HISTORY", 0) > 0);
    write_history(suite, seed, &outcome.history);
    let time = format!("{} simulated s in {:.1?}", outcome.counts.seconds, since.elapsed());
    match &outcome.failure {
        Some(failure) => println!("seed {seed} fails ({time}): {failure}\n{}", outcome.summary),
        None => println!("seed {seed} passes ({time})"),
    }
    outcome
}

/// Checks that each seed did enough work, and that every kind of event occurs in any hundred seeds.
fn check_counts(outcomes: &BTreeMap<u64, Outcome>, suite: Suite) {
    for (seed, outcome) in outcomes {
        let counts = &outcome.counts;
        let is_enough = match suite {
            Suite::Swarm | Suite::Copies => counts.acknowledged >= 5 && counts.read > 0,
            Suite::Standby | Suite::Failback => counts.acknowledged > 0 && counts.read > 0,
            Suite::Mirror => counts.commits > 0 && counts.read > 0 && counts.faults > 0,
        };
        assert!(is_enough, "too little happened in seed {seed}: {counts:?}");
    }
    let all: Vec<Counts> = outcomes.values().map(|outcome| outcome.counts).collect();
    for hundred in all.windows(100) {
        let counts = sum(hundred);
        assert!(!counts.lacks_something(suite), "{counts:?}");
    }
}

fn sum(all: &[Counts]) -> Counts {
    all.iter().fold(Counts::default(), |mut sum, counts| {
        sum += *counts;
        sum
    })
}

#[test]
fn suite_swarm_keeps_data_and_availability_in_any_configuration() {
    check_all(Suite::Swarm);
}

#[test]
fn suite_copies_serves_each_cluster_only_its_own_history() {
    check_all(Suite::Copies);
}

#[test]
fn suite_mirror_hands_over_exact_copies() {
    check_all(Suite::Mirror);
}

#[test]
fn suite_standby_has_what_its_source_retains() {
    check_all(Suite::Standby);
}

#[test]
fn suite_failback_keeps_every_record_although_it_is_killed_at_every_step() {
    check_all(Suite::Failback);
}

fn check_all(suite: Suite) {
    let outcomes = seeds::run_all(seeds_of(suite), |seed| run_seed(seed, suite, Setup::new(seed)));
    let all: Vec<Counts> = outcomes.values().map(|outcome| outcome.counts).collect();
    println!("{:?}", sum(&all));
    if suite == Suite::Swarm && outcomes.len() >= 20 {
        let runs = Vec::from_iter(outcomes.values().map(|outcome| &outcome.features));
        println!("{}", features::report(&runs));
    }
    let wrong = outcomes.iter().filter(|(_, o)| o.failure.is_some());
    let wrong: Vec<u64> = wrong.map(|(seed, _)| *seed).collect();
    assert!(
        wrong.is_empty(),
        "seeds {wrong:?} of {suite:?} fail; replay one with cargo xtask sim --suite {} --seeds 1 --from {}",
        format!("{suite:?}").to_lowercase(),
        wrong[0]
    );
    check_counts(&outcomes, suite);
}

#[test]
#[ignore = "slow: cargo xtask slow-tests"]
fn the_same_seed_gives_the_same_history_of_a_whole_cluster() {
    let seed = number("ODEON_SIM_FROM", 7);
    // Which events the log's macros pass on depends on the process's other threads.
    let done = |history: Vec<String>| -> Vec<String> {
        let is_log = |line: &String| line.trim_start_matches(char::is_numeric).starts_with(" log ");
        history.into_iter().filter(|line| !is_log(line)).collect()
    };
    let one = done(run(seed, Suite::Swarm, Setup::new(seed), None, true).history);
    let other = done(run(seed, Suite::Swarm, Setup::new(seed), None, true).history);
    assert!(one.len() > 1_000, "{}", one.len());
    let lines = one.len().max(other.len());
    if let Some(at) = (0..lines).find(|at| one.get(*at) != other.get(*at)) {
        let from = at.saturating_sub(5);
        let show =
            |lines: &[String]| lines[from.min(lines.len())..lines.len().min(at + 3)].join("\n  ");
        let (one, other) = (show(&one), show(&other));
        panic!("seed {seed} gives two histories, from line {at}:\n  {one}\nand\n  {other}");
    }
}
