//! `cargo xtask sim`: simulates many clusters, or checks that the simulations find known bugs.

use std::process::Command;

use crate::cargo;
use crate::sh::{self, Result};

const SUITES: [&str; 7] =
    ["swarm", "copies", "mirror", "standby", "failback", "connect", "registry"];

/// Part of the name of every search for a known bug.
const SEARCHES: &str = "_found";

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
    #[arg(long, value_name = "FILTER", num_args = 0.., default_missing_value = SEARCHES, conflicts_with = "suite")]
    bugs: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let jobs = arguments.jobs.unwrap_or(cores).max(1);
    let mut tests = match arguments.suite.as_deref() {
        _ if !arguments.bugs.is_empty() => {
            test(&format!("--include-ignored --test-threads={jobs} {}", arguments.bugs.join(" ")))
        }
        None => test("clustersim::tests::suite_ connectsim::no_seed registrysim::no_seed"),
        Some(suite @ ("connect" | "registry")) => test(&format!("{suite}sim::no_seed")),
        Some(suite) => test(&format!("clustersim::tests::suite_{suite}")),
    };
    let (from, seeds) = (arguments.from, arguments.seeds);
    tests
        .env("ODEON_SIM_SEEDS", seeds.to_string())
        .env("ODEON_SIM_FROM", from.to_string())
        .env("ODEON_SIM_JOBS", jobs.to_string())
        .env("ODEON_SIM_HISTORY", u8::from(seeds == 1).to_string());
    sh::run_tests(&mut tests)
}

/// Runs simulations in the `sim` profile, which is optimized and has the debug assertions that injected bugs need.
pub(crate) fn test(options: &str) -> Command {
    let package = cargo::select("sim", "--package odeon-simulated");
    cargo::command(&format!("test --quiet {package} --test simulated -- --nocapture {options}"))
}

#[test]
fn every_ignored_simulation_names_its_command_and_every_search_is_selected() {
    let mut grep = Command::new("grep");
    grep.args(["-rh", "-A1", "--include=*.rs", r"#\[ignore"]);
    let found = sh::output(grep.arg(sh::root().join("tests/simulated"))).unwrap();
    for test in String::from_utf8(found).unwrap().split("\n--\n") {
        let (reason, function) = test.split_once('\n').unwrap();
        assert!(reason.contains("cargo xtask "), "no command runs this test:\n{test}");
        assert_eq!(reason.contains("sim --bugs"), function.contains(SEARCHES), "{test}");
    }
}
