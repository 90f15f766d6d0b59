//! `cargo xtask sim`: simulates many clusters, or checks that the simulations find known bugs.

use std::process::Command;

use crate::sh::{self, Result};

/// What to simulate.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Arguments {
    /// The number of seeds. A single seed also writes its history to a file
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// Run only this suite [default: all]
    #[arg(long, value_parser = ["records", "money", "queues", "storage", "tiering"], conflicts_with = "bugs")]
    suite: Option<String>,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// The number of seeds that run concurrently [default: the number of cores]
    #[arg(long)]
    jobs: Option<usize>,
    /// Instead, inject known bugs and check that each is found
    #[arg(long)]
    bugs: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let jobs = arguments.jobs.unwrap_or(cores).max(1);
    match arguments.bugs {
        true => sh::run_tests(
            test("_found")
                .arg("--include-ignored")
                .args(["--test-threads", &jobs.to_string()]),
        ),
        false => {
            let suite = arguments.suite.as_deref().unwrap_or_default();
            let mut cargo = test(&format!("clustersim::tests::suite_{suite}"));
            cargo
                .env("ODEON_SIM_SEEDS", arguments.seeds.to_string())
                .env("ODEON_SIM_FROM", arguments.from.to_string())
                .env("ODEON_SIM_JOBS", jobs.to_string())
                .env(
                    "ODEON_SIM_HISTORY",
                    u8::from(arguments.seeds == 1).to_string(),
                );
            sh::run_tests(&mut cargo)
        }
    }
}

pub(crate) fn test(name: &str) -> Command {
    let mut cargo = program();
    cargo.args([name, "--", "--nocapture"]);
    cargo
}

/// Builds and runs the simulations' program: optimized, and with the debug assertions that planted bugs
/// need.
pub(crate) fn program() -> Command {
    let mut cargo = Command::new("cargo");
    cargo.args(["test", "--quiet", "--profile", "sim"]).args([
        "--package",
        "odeon-tests",
        "--test",
        "simulated",
    ]);
    cargo.current_dir(sh::root());
    cargo
}
