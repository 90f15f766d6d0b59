//! `cargo xtask crash`, `chaos`, `damage`, `bank`, `copy`, `steady` and `powercut`: the crash suites, with larger
//! numbers.

use std::process::Command;

use crate::cargo;
use crate::connectors::install::{self, Server};
use crate::sh::{self, Result};

/// Runs every crash test that needs librdkafka, at its default size.
pub(crate) fn quick() -> Result<()> {
    sh::run_tests(with_python("crash::kills").args([
        "crash::chaos",
        "crash::rolling",
        "crash::steady",
    ]))
}

/// The tests that install a Python client are ignored by `cargo test`.
fn with_python(name: &str) -> Command {
    let mut cargo = suite(name);
    cargo.arg("--ignored");
    cargo
}

/// Runs `kills` SIGKILLs under load.
pub(crate) fn kills(kills: u32, seed: u64) -> Result<()> {
    let mut cargo = with_python("crash::kills::sigkill");
    cargo.env("ODEON_CRASH_KILLS", kills.to_string()).env("ODEON_CRASH_SEED", seed.to_string());
    sh::run_tests(&mut cargo)
}

/// Injects `rounds` faults into a cluster under load. The suite reports those that it lacks the rights for.
pub(crate) fn chaos(rounds: u32, seed: u64, secure: bool) -> Result<()> {
    let mut cargo = with_python("crash::chaos");
    cargo
        .env("ODEON_CHAOS_ALL", "1")
        .env("ODEON_CHAOS_SECURE", u8::from(secure).to_string())
        .env("ODEON_CHAOS_ROUNDS", rounds.to_string())
        .env("ODEON_CHAOS_SEED", seed.to_string());
    sh::run_tests(&mut cargo)
}

/// Damages the files of one node of a cluster, `rounds` times.
pub(crate) fn damage(rounds: u32, seed: u64) -> Result<()> {
    sh::need("kcat")?;
    let mut cargo = suite("crash::damage");
    cargo.env("ODEON_DAMAGE_ROUNDS", rounds.to_string()).env("ODEON_DAMAGE_SEED", seed.to_string());
    sh::run_tests(cargo.arg("--ignored"))
}

/// Kills nodes with tiered storage and MinIO `kills` times, and restores the topic into a new cluster.
pub(crate) fn restore(kills: u32, seed: u64) -> Result<()> {
    let servers = install::directory()?;
    Server::Minio.install(&servers)?;
    sh::need("curl")?;
    let mut cargo = with_python("crash::restore");
    cargo
        .env("ODEON_SERVERS_DIR", servers)
        .env("ODEON_RESTORE_KILLS", kills.to_string())
        .env("ODEON_RESTORE_SEED", seed.to_string());
    sh::run_tests(&mut cargo)
}

/// Loses a node of five under load, adds one and fills a disk, with the Balancer on.
pub(crate) fn balancer() -> Result<()> {
    sh::run_tests(&mut with_python("crash::balancer"))
}

/// Moves money in transactions while nodes fail, `rounds` times.
pub(crate) fn bank(rounds: u32) -> Result<()> {
    let mut cargo = suite("transactions::bank");
    sh::run_tests(cargo.env("ODEON_BANK_ROUNDS", rounds.to_string()))
}

/// Kills the process of a singleton actor `kills` times, and pauses one.
pub(crate) fn singleton(kills: u32) -> Result<()> {
    let mut cargo = suite("node_actors::processes");
    cargo.args(["--ignored", "--test-threads=1"]);
    sh::run_tests(cargo.env("ODEON_SINGLETON_KILLS", kills.to_string()))
}

/// Copies a topic in transactions while nodes fail, `rounds` times.
pub(crate) fn copy(rounds: u32, seed: u64) -> Result<()> {
    let mut cargo = suite("crash::copy");
    cargo.env("ODEON_COPY_ROUNDS", rounds.to_string()).env("ODEON_COPY_SEED", seed.to_string());
    sh::run_tests(&mut cargo)
}

/// Puts a cluster under full load for `minutes`, optionally while disks block.
pub(crate) fn steady(minutes: u64, blocked_disk: bool) -> Result<()> {
    let mut cargo = with_python("crash::steady");
    cargo
        .env("ODEON_STEADY_SECONDS", (60 * minutes).to_string())
        .env("ODEON_STEADY_BLOCKS", u8::from(blocked_disk).to_string());
    sh::run_tests(&mut cargo)
}

/// Runs `seeds` simulated power losses each for logs, the journal, checkpoints, the Raft log and a whole node.
pub(crate) fn power(seeds: u64) -> Result<()> {
    for mut cargo in [cargo::test("--lib", "power"), suite("crash::power"), suite("sim::tests")] {
        cargo.arg("--include-ignored");
        sh::run_tests(cargo.env("ODEON_POWER_SEEDS", seeds.to_string()))?;
    }
    Ok(())
}

/// Creates each kind of thing without end on nodes with a memory limit, two nodes at a time.
pub(crate) fn limits() -> Result<()> {
    sh::run_tests(suite("limits::").args(["--ignored", "--test-threads=2"]))
}

/// Sends the largest request of every API, and checks that the simulations repeat from their seeds.
pub(crate) fn slow_tests() -> Result<()> {
    sh::run_tests(suite("largest_request").arg("--ignored"))?;
    sh::run_tests(cargo::test("--test simulated", "the_same_seed").arg("--ignored"))
}

/// Runs the tests of `tests/suites` whose names contain `name`.
pub(crate) fn suite(name: &str) -> Command {
    cargo::test("--test suites", name)
}
