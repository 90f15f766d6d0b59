//! `cargo xtask counts`: how many instructions a request takes, from socket to socket, as callgrind
//! counts them. They do not depend on how busy the machine is, so they are kept in the repository
//! and compared.
//!
//! Each request path runs twice, with different numbers of requests. The difference excludes the start and the
//! shutdown.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cargo;
use crate::sh::{self, Result};

mod cluster;

/// The tolerated increase, because compilers and processors differ.
const TOLERANCE: f64 = 0.05;
const ROUNDS: [u64; 2] = [100, 600];
const TEST: &str = "counted::repeat_one_request";

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Store the new counts in tests/simulated/counted.txt
    #[arg(long)]
    update: bool,
    /// Instead, count the messages, wake-ups, system calls and flushes of a produce on three nodes. Needs perf and root
    #[arg(long, conflicts_with = "update")]
    cluster: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    if arguments.cluster {
        return cluster::run();
    }
    sh::need("valgrind")?;
    let kept = read(&file())?;
    let program =
        cargo::build("--profile sim --package odeon-simulated --test simulated", "simulated")?;
    let mut counted = BTreeMap::new();
    let (mut dearer, mut cheaper) = (Vec::new(), Vec::new());
    println!("| path | instructions per request | stored | change |\n|---|---|---|---|");
    for (path, before) in &kept {
        let [few, many] = [count(&program, path, ROUNDS[0])?, count(&program, path, ROUNDS[1])?];
        let each = many.saturating_sub(few) / (ROUNDS[1] - ROUNDS[0]);
        let change = each as f64 / (*before).max(1) as f64 - 1.0;
        println!("| {path} | {each} | {before} | {:+.1} % |", change * 100.0);
        if change > TOLERANCE {
            dearer.push(path.as_str());
        } else if change < -TOLERANCE {
            cheaper.push(path.as_str());
        }
        counted.insert(path.clone(), each);
    }
    if arguments.update {
        let mut text = String::new();
        for (path, each) in &counted {
            writeln!(text, "{path} {each}")?;
        }
        return Ok(fs::write(file(), text)?);
    }
    let message = |paths: &[&str], direction: &str| {
        let percent = TOLERANCE * 100.0;
        let paths = paths.join(", ");
        let hint = "`cargo xtask counts --update` stores the new counts";
        format!("more than {percent:.0} % {direction} the stored count: {paths}. {hint}")
    };
    if !cheaper.is_empty() {
        println!("{}", message(&cheaper, "below"));
    }
    match dearer.is_empty() {
        true => Ok(()),
        false => Err(message(&dearer, "above").into()),
    }
}

/// A path and its count on each line.
fn file() -> PathBuf {
    sh::root().join("tests/simulated/counted.txt")
}

fn read(file: &Path) -> Result<BTreeMap<String, u64>> {
    let mut counts = BTreeMap::new();
    for line in fs::read_to_string(file)?.lines() {
        let (path, count) = line.split_once(' ').ok_or("a line is a path and a count")?;
        counts.insert(path.to_owned(), count.parse()?);
    }
    Ok(counts)
}

/// Instructions of a whole run.
fn count(program: &Path, path: &str, rounds: u64) -> Result<u64> {
    let mut valgrind = Command::new("valgrind");
    valgrind.args(["--tool=callgrind", "--callgrind-out-file=/dev/null"]);
    valgrind.arg(program).args(["--exact", TEST, "--ignored", "--test-threads", "1"]);
    valgrind.env("ODEON_PATH", path).env("ODEON_PATH_ROUNDS", rounds.to_string());
    let output = valgrind.output().map_err(|error| format!("valgrind: {error}"))?;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    let collected = said.lines().find_map(|line| line.split_once("Collected :"));
    match collected {
        Some((_, count)) if output.status.success() => Ok(count.trim().parse()?),
        _ => Err(format!("{path}: {}\n{said}", String::from_utf8_lossy(&output.stdout)).into()),
    }
}
