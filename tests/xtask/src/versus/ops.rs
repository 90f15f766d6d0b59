//! A broker's operational costs: start-up, recovery and many partitions.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use super::Bench;
use super::gate;
use super::load;
use super::stats::{Spread, resident_mb, short};
use crate::nodes::{Make, Nodes};
use crate::sh::{self, Result};

/// The time until memory is released and the JIT compiler is idle.
pub(super) const IDLE: Duration = Duration::from_secs(8);
const PARTITIONS: u32 = 5_000;

/// Each measure, its unit, and the target for Odeon's median. Kafka's figure is only reported.
const MEASURES: [(&str, &str, Option<f64>); 9] = [
    ("first start to first acknowledgement", "ms", Some(100.0)),
    ("restart to first acknowledgement", "ms", Some(100.0)),
    ("memory, idle", "MB", Some(20.0)),
    ("kill -9 with 2 GB, restart to first acknowledgement", "ms", Some(1000.0)),
    ("5,000 partitions, a record acknowledged in each", "ms", Some(3000.0)),
    ("5,000 partitions, disk", "MB", Some(100.0)),
    ("5,000 partitions, memory", "MB", None),
    ("5,000 partitions, clean stop", "ms", None),
    ("5,000 partitions, restart to a record in each", "ms", Some(3000.0)),
];

/// The estimated duration, in minutes.
pub(super) fn minutes(pairs: usize, shows_kafka: bool) -> f64 {
    2.0 * f64::from(shows_kafka) + 0.4 * rounds(pairs) as f64
}

/// The number of rounds for Odeon. Kafka's figures are only reported, and each of its rounds is slow.
fn rounds(pairs: usize) -> usize {
    pairs.min(3)
}

/// Measures, prints a table, and returns the number of missed targets.
pub(crate) fn measure(bench: &Bench, shows_kafka: bool) -> Result<usize> {
    let [kafka, odeon] = bench.makes();
    let runs = |make: &Make, count: usize| -> Result<Vec<[f64; 9]>> {
        let rounds = (1..=count).map(|round| {
            let name = make.name();
            let what = format_args!("{name}: starts, recovery, partitions, {round} of {count}");
            bench.progress.say(what);
            one_round(bench, make)
        });
        rounds.collect()
    };
    let kafkas = runs(&kafka, usize::from(shows_kafka))?;
    let ours = runs(&odeon, rounds(bench.pairs))?;
    println!("| | Odeon | Apache Kafka | ratio |\n|---|---|---|---|");
    let mut missed = 0;
    let mut verdicts = Vec::new();
    for (at, (name, unit, limit)) in MEASURES.iter().enumerate() {
        let of = |runs: &[[f64; 9]]| Spread::of(runs.iter().map(|run| run[at]));
        let Some(odeon) = of(&ours) else {
            continue;
        };
        let beside = of(&kafkas).map_or("- | -".to_owned(), |kafka| {
            let ratio = short(odeon.median / kafka.median);
            format!("{} | **{ratio}**", short(kafka.median))
        });
        println!("| {name}, {unit} | {odeon} | {beside} |");
        if let Some(limit) = limit {
            let holds = odeon.median <= *limit;
            missed += usize::from(!holds);
            verdicts.push(gate::verdict(holds, name, unit, odeon.median, "at most", *limit));
        }
    }
    verdicts.iter().for_each(|verdict| println!("{verdict}"));
    Ok(missed)
}

/// In the order of `MEASURES`.
fn one_round(bench: &Bench, make: &Make) -> Result<[f64; 9]> {
    let nodes = Nodes::prepare(&bench.home, make, 1)?;
    let fresh_ms = start(bench, &nodes, "first", 1)?;
    sleep(IDLE);
    let idle_mb = resident_mb(&nodes.pids());
    stop(&nodes)?;
    let again_ms = start(bench, &nodes, "first", 1)?;

    load::create(bench, &nodes, make, "large", 1)?;
    sh::run(client(bench, &nodes, "large").args(["-fill-mb=2000", "-fill-bytes=1024"]))?;
    nodes.stop("KILL")?;
    let recovered_ms = start(bench, &nodes, "large", 1)?;
    nodes.stop("KILL")?;

    // These use a separate directory, because an fsync would wait for the rest of the 2 GB.
    drop(nodes);
    let nodes = Nodes::start(&bench.home, make, 1)?;

    let began = Instant::now();
    load::create(bench, &nodes, make, "many", PARTITIONS)?;
    first(bench, &nodes, "many", PARTITIONS)?;
    let created_ms = millis(began.elapsed());
    let disk_mb = used_mb(&nodes.folders("many")?)?;
    let many_mb = resident_mb(&nodes.pids());
    let stop_ms = stop(&nodes)?;
    let many_ms = start(bench, &nodes, "many", PARTITIONS)?;
    Ok([fresh_ms, again_ms, idle_mb, recovered_ms, created_ms, disk_mb, many_mb, stop_ms, many_ms])
}

/// Milliseconds from the start of the process to an acknowledgement in each of the topic's partitions.
pub(super) fn start(bench: &Bench, nodes: &Nodes, topic: &str, partitions: u32) -> Result<f64> {
    let unix = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64();
    nodes.spawn(1)?;
    let ended = first(bench, nodes, topic, partitions)?;
    nodes.wait_ready()?;
    Ok((ended - unix) * 1e3)
}

/// Writes a record to each partition, and returns the time of the last acknowledgement in Unix seconds.
pub(super) fn first(bench: &Bench, nodes: &Nodes, topic: &str, partitions: u32) -> Result<f64> {
    let mut first = client(bench, nodes, topic);
    first.arg("-first").arg(format!("-partitions={partitions}"));
    Ok(serde_json::from_slice(&sh::output(&mut first)?)?)
}

fn client(bench: &Bench, nodes: &Nodes, topic: &str) -> Command {
    let mut command = Command::new(&bench.service);
    command.args(["-bootstrap", &nodes.addresses, "-topic", topic]);
    command
}

/// Stops the nodes with `SIGTERM`, and returns the milliseconds that it took.
pub(super) fn stop(nodes: &Nodes) -> Result<f64> {
    let began = Instant::now();
    nodes.stop("TERM")?;
    Ok(millis(began.elapsed()))
}

/// The disk space that directories and their files occupy, in 10^6 bytes.
fn used_mb(folders: &[PathBuf]) -> Result<f64> {
    let mut blocks = 0;
    for folder in folders {
        blocks += folder.metadata()?.blocks();
        for file in fs::read_dir(folder)? {
            blocks += file?.metadata()?.blocks();
        }
    }
    Ok(blocks as f64 * 512.0 / 1e6)
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
