//! Compares odeon-client, librdkafka and the Java client under the same loads on one Odeon node.
//!
//! All consumers read records that librdkafka produced. Java's JIT compiler is warmed up before measuring.

use std::process::{Command, Stdio};
use std::thread::{self, sleep};
use std::time::Duration;

use super::Bench;
use super::gate::verdict;
use super::load::{self, Figures};
use super::memory::warm_step;
use super::stats::{Spread, short};
use crate::nodes::{Make, Nodes};
use crate::sh::{self, Result};

/// The clients in table order, with Odeon's first.
const CLIENTS: [&str; 3] = ["Odeon", "librdkafka", "Java"];

/// A load, and the targets for Odeon's client relative to librdkafka.
struct Row {
    name: &'static str,
    /// The subcommand of the load programs.
    load: &'static str,
    size_bytes: u32,
    /// The number of records to consume.
    records: u64,
    targets: &'static [(Metric, Target)],
}

#[derive(Debug, Clone, Copy)]
enum Target {
    AtLeast(f64),
    AtMost(f64),
}

use Target::{AtLeast, AtMost};

const FASTER: &[(Metric, Target)] = &[(Metric::Rate, AtLeast(1.0)), (Metric::Cpu, AtMost(0.7))];

const ROWS: [Row; 5] = [
    Row { name: "produce, 100 B", load: "produce", size_bytes: 100, records: 0, targets: FASTER },
    Row { name: "produce, 1 KiB", load: "produce", size_bytes: 1024, records: 0, targets: FASTER },
    Row {
        name: "consume, 100 B",
        load: "consume",
        size_bytes: 100,
        records: 6_000_000,
        targets: FASTER,
    },
    Row {
        name: "consume, 1 KiB",
        load: "consume",
        size_bytes: 1024,
        records: 1_500_000,
        targets: FASTER,
    },
    Row {
        name: "end to end, 100 B at 1,000/s",
        load: "latency",
        size_bytes: 100,
        records: 0,
        targets: &[(Metric::P99, AtMost(1.0))],
    },
];

/// A figure of a client's run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Metric {
    Rate,
    Cpu,
    P50,
    P99,
    Memory,
}

impl Metric {
    const ALL: [Self; 5] = [Self::Rate, Self::Cpu, Self::P50, Self::P99, Self::Memory];

    fn name(self) -> &'static str {
        match self {
            Self::Rate => "MB/s",
            Self::Cpu => "client CPU-s per GB",
            Self::P50 => "p50, ms",
            Self::P99 => "p99, ms",
            Self::Memory => "client memory at most, MB",
        }
    }

    /// The metric's value, if it applies to the row's load.
    fn of(self, row: &Row, figures: &Figures) -> Option<f64> {
        let is_paced = row.load == "latency";
        match self {
            Self::Rate => (!is_paced).then(|| figures.size_bytes as f64 / 1e6 / figures.seconds),
            Self::Cpu => Some(figures.client_cpu_s / (figures.size_bytes as f64 / 1e9)),
            Self::P50 => figures.p50_ms.filter(|_| is_paced),
            Self::P99 => figures.p99_ms.filter(|_| is_paced),
            Self::Memory => Some(figures.client_peak_mb),
        }
    }
}

/// The warm-up and measurement durations, in seconds.
const LATENCY_S: [&str; 2] = ["2", "8"];

/// The estimated duration, in minutes.
pub(super) fn minutes(rounds: usize) -> f64 {
    1.0 + rounds as f64 * 1.7
}

/// Measures the rows with `part` in their name, prints the results, and returns the number of missed targets.
pub(super) fn measure(bench: &Bench, part: &str) -> Result<usize> {
    let make = Make::Odeon(bench.odeon.clone());
    let nodes = Nodes::start(&bench.home, &make, 1)?;
    let (mut table, mut results) = (Vec::new(), Vec::new());
    for row in ROWS.iter().filter(|row| row.name.contains(part)) {
        bench.progress.say(row.name);
        let rounds = measure_row(bench, &nodes, &make, row)?;
        for metric in Metric::ALL {
            if let Some(line) = line(row, metric, &rounds) {
                eprintln!("{line}");
                table.push(line);
            }
        }
        results.extend(row.targets.iter().filter_map(|(metric, target)| {
            let ratio = ratio(row, *metric, &rounds, 1)?.median;
            let (holds, relation, bound) = match *target {
                AtLeast(bound) => (ratio >= bound, "at least", bound),
                AtMost(bound) => (ratio <= bound, "at most", bound),
            };
            let metric = format!("{} over librdkafka's", metric.name());
            Some((holds, verdict(holds, row.name, &metric, ratio, relation, bound)))
        }));
    }
    drop(nodes);
    if GONE.contains(part) {
        let kept = gone(bench, &make)?;
        let holds = kept <= BUFFER_MB;
        let what = "kept, MB";
        results.push((holds, verdict(holds, GONE, what, kept, "at most", BUFFER_MB)));
    }
    println!("| | {} |", CLIENTS.join(" | "));
    println!("|---|---|---|---|\n{}", table.join("\n"));
    results.iter().for_each(|(_, said)| println!("{said}"));
    Ok(results.iter().filter(|(holds, _)| !holds).count())
}

/// Returns each client's figures for each round.
fn measure_row(bench: &Bench, nodes: &Nodes, make: &Make, row: &Row) -> Result<Vec<[Figures; 3]>> {
    let topic = row.name.replace([' ', ',', '/'], "-");
    let is_read = row.records > 0;
    if is_read {
        load::create(bench, nodes, make, &topic, 1)?;
        let mut fill = load::command(bench, nodes, "produce", &topic);
        fill.args(["--seconds", "60", "--records", &row.records.to_string()]);
        load::figures(fill.args(["--size-bytes", &row.size_bytes.to_string()]))?;
    }
    let mut rounds = Vec::new();
    for round in 0..bench.pairs {
        let mut figures = [const { None }; 3];
        // The order rotates, so that the after-effects of a run affect all clients equally.
        for step in 0..CLIENTS.len() {
            let client = (round + step) % CLIENTS.len();
            if !is_read {
                load::create(bench, nodes, make, &topic, 1)?;
            }
            let mut command = command(bench, nodes, client, row.load, &topic);
            if !is_read {
                command.args(["--size-bytes", &row.size_bytes.to_string()]);
            }
            match row.load {
                "produce" => command.args(["--seconds", &bench.seconds.to_string()]),
                "latency" => command.args(["--warm", LATENCY_S[0], "--seconds", LATENCY_S[1]]),
                _ => &mut command,
            };
            if row.load == "produce" {
                warm_step(&bench.home)?;
            }
            figures[client] = Some(load::figures(&mut command)?);
            if !is_read {
                load::topic(bench, nodes, &["delete", &topic])?;
            }
        }
        rounds.push(figures.map(|one| one.expect("each had its turn")));
    }
    if is_read {
        load::topic(bench, nodes, &["delete", &topic])?;
    }
    Ok(rounds)
}

/// The command that runs a load with one client. The caller adds more arguments.
fn command(bench: &Bench, nodes: &Nodes, client: usize, load: &str, topic: &str) -> Command {
    match CLIENTS[client] {
        "Java" => {
            let log4j = sh::root().join("tests/compat/lib/log4j2-tools.xml");
            let mut java = Command::new("java");
            java.args(["-Xmx512m", "-cp"]).arg(bench.jars.join("*"));
            java.arg(format!("-Dlog4j2.configurationFile={}", log4j.display()));
            java.arg(sh::root().join("tests/bench/Clients.java"));
            java.args([load, "--bootstrap", &nodes.addresses, "--topic", topic]);
            java.stdin(Stdio::null());
            java
        }
        name => {
            let mut command = load::command(bench, nodes, load, topic);
            let client = if name == "Odeon" { "odeon" } else { "rdkafka" };
            command.args(["--client", client]);
            command
        }
    }
}

/// The ratio of Odeon's client to another client, per round.
fn ratio(row: &Row, metric: Metric, rounds: &[[Figures; 3]], other: usize) -> Option<Spread> {
    let ratios = rounds.iter().map(|round| {
        let (ours, theirs) = (metric.of(row, &round[0])?, metric.of(row, &round[other])?);
        (theirs > 0.0).then_some(ours / theirs)
    });
    Spread::of(ratios.collect::<Option<Vec<f64>>>()?)
}

fn line(row: &Row, metric: Metric, rounds: &[[Figures; 3]]) -> Option<String> {
    let mut cells = vec![format!("{}: {}", row.name, metric.name())];
    for client in 0..CLIENTS.len() {
        let values = rounds.iter().map(|round| metric.of(row, &round[client]));
        let spread = Spread::of(values.collect::<Option<Vec<f64>>>()?)?;
        let ratio = ratio(row, metric, rounds, client).filter(|_| client > 0);
        let ratio = ratio.map(|ratio| format!("; ours over it: **{ratio}**"));
        cells.push(format!("{spread}{}", ratio.unwrap_or_default()));
    }
    Some(format!("| {} |", cells.join(" | ")))
}

const GONE: &str = "the broker is gone";
/// The default of `ProducerConfig::buffer_bytes`, in 10^6 bytes.
const BUFFER_MB: f64 = 33.6;
/// How long the broker runs (Java needs half of it to start), and the total duration of the load.
const THERE: Duration = Duration::from_secs(8);
const GONE_S: &str = "14";

/// Kills the broker under each client's producer, prints the MB that each buffered, and returns Odeon's figure.
fn gone(bench: &Bench, make: &Make) -> Result<f64> {
    let mut ours = 0.0;
    for (client, name) in CLIENTS.iter().enumerate() {
        let nodes = Nodes::start(&bench.home, make, 1)?;
        load::create(bench, &nodes, make, "gone", 1)?;
        let mut command = command(bench, &nodes, client, "gone", "gone");
        command.args(["--size-bytes", "1024", "--seconds", GONE_S]);
        let load =
            thread::spawn(move || load::figures(&mut command).map_err(|error| error.to_string()));
        sleep(THERE);
        nodes.stop("KILL")?;
        let figures = load.join().map_err(|_| "the load panicked")??;
        let kept = figures.size_bytes as f64 / 1e6;
        let (kept_mb, peak) = (short(kept), short(figures.client_peak_mb));
        println!("{GONE}: {name} keeps {kept_mb} MB of records in {peak} MB of memory");
        if client == 0 {
            ours = kept;
        }
    }
    Ok(ours)
}
