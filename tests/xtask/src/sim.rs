//! `cargo xtask sim`: simulates many clusters, or checks that the simulations find known bugs.

use std::process::Command;

use crate::cargo;
use crate::sh::{self, Result};

const SUITES: [&str; 7] =
    ["swarm", "copies", "mirror", "standby", "failback", "connect", "registry"];

/// What to simulate.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Arguments {
    /// The number of seeds. A single seed also writes its history to a file
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// Run only this suite [default: all]
    #[arg(long, value_parser = SUITES)]
    suite: Option<String>,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// The number of seeds that run concurrently [default: the number of cores]
    #[arg(long)]
    jobs: Option<usize>,
    /// Instead, inject known bugs and check that each is found. Filters select tests by name [default: all]
    #[arg(long, value_name = "FILTER", num_args = 0.., default_missing_value = "_found", conflicts_with = "suite")]
    bugs: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let jobs = arguments.jobs.unwrap_or(cores).max(1);
    if !arguments.bugs.is_empty() {
        let options = format!("--include-ignored --test-threads={jobs}");
        return sh::run_tests(test(&options).args(&arguments.bugs));
    }
    let mut tests = match arguments.suite.as_deref() {
        None => test("clustersim::tests::suite_ connectsim::no_seed registrysim::no_seed"),
        Some(suite @ ("connect" | "registry")) => test(&format!("{suite}sim::no_seed")),
        Some(suite) => test(&format!("clustersim::tests::suite_{suite}")),
    };
    let (from, seeds) = (arguments.from, arguments.seeds);
    let range = format!("{from}..{}", from + seeds);
    tests
        .env("ODEON_CONNECT_SEEDS", &range)
        .env("ODEON_REGISTRY_SEEDS", &range)
        .env("ODEON_SIM_SEEDS", seeds.to_string())
        .env("ODEON_SIM_FROM", from.to_string())
        .env("ODEON_SIM_JOBS", jobs.to_string())
        .env("ODEON_SIM_HISTORY", u8::from(seeds == 1).to_string());
    sh::run_tests(&mut tests)
}

/// Runs simulations in the `sim` profile, which is optimized and has the debug assertions that injected bugs need.
pub(crate) fn test(options: &str) -> Command {
    let package = cargo::select("sim", "--package odeon-tests");
    cargo::command(&format!("test --quiet {package} --test simulated -- --nocapture {options}"))
}
