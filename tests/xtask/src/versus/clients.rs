//! Our client, librdkafka and Java's client under the same loads on one node of ours, in turn.
//!
//! What is read was written by librdkafka, the same for all. Java's compilers are warm before anything
//! counts.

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

/// Whose clients, in the order of the table: ours first, then those it is compared with.
const CLIENTS: [&str; 3] = ["Odeon", "librdkafka", "Java"];

/// What a client does, and what is demanded of ours in terms of librdkafka's.
struct Row {
    name: &'static str,
    /// What the load programs call it.
    load: &'static str,
    size_bytes: u32,
    /// How much there is to read, in records.
    records: u64,
    demands: &'static [(Metric, Demand)],
}

#[derive(Debug, Clone, Copy)]
enum Demand {
    AtLeast(f64),
    AtMost(f64),
}

use Demand::{AtLeast, AtMost};

const FASTER: &[(Metric, Demand)] = &[(Metric::Rate, AtLeast(1.0)), (Metric::Cpu, AtMost(0.7))];

const ROWS: [Row; 5] = [
    Row { name: "produce, 100 B", load: "produce", size_bytes: 100, records: 0, demands: FASTER },
    Row { name: "produce, 1 KiB", load: "produce", size_bytes: 1024, records: 0, demands: FASTER },
    Row {
        name: "consume, 100 B",
        load: "consume",
        size_bytes: 100,
        records: 6_000_000,
        demands: FASTER,
    },
    Row {
        name: "consume, 1 KiB",
        load: "consume",
        size_bytes: 1024,
        records: 1_500_000,
        demands: FASTER,
    },
    Row {
        name: "end to end, 100 B at 1,000/s",
        load: "latency",
        size_bytes: 100,
        records: 0,
        demands: &[(Metric::P99, AtMost(1.0))],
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

    /// Of a load, if it says something there.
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

/// For how long it gets warm, and is measured then.
const LATENCY_S: [&str; 2] = ["2", "8"];

/// How long it takes, roughly.
pub(super) fn minutes(rounds: usize) -> f64 {
    1.0 + rounds as f64 * 1.7
}

/// Measures the rows with `part` in their name, prints a table and the judgement; returns how many
/// demands are not met.
pub(super) fn measure(bench: &Bench, part: &str) -> Result<usize> {
    let make = Make::Odeon(bench.odeon.clone());
    let nodes = Nodes::start(&bench.home, &make, 1)?;
    let (mut table, mut verdicts) = (Vec::new(), Vec::new());
    for row in ROWS.iter().filter(|row| row.name.contains(part)) {
        bench.progress.say(row.name);
        let rounds = measure_row(bench, &nodes, &make, row)?;
        for metric in Metric::ALL {
            if let Some(line) = line(row, metric, &rounds) {
                eprintln!("{line}");
                table.push(line);
            }
        }
        verdicts.extend(row.demands.iter().filter_map(|(metric, demand)| {
            let ratio = ratio(row, *metric, &rounds, 1)?.median;
            let (holds, words, bound) = match *demand {
                AtLeast(bound) => (ratio >= bound, "at least", bound),
                AtMost(bound) => (ratio <= bound, "at most", bound),
            };
            let metric = format!("{} over librdkafka's", metric.name());
            Some((holds, verdict(holds, row.name, &metric, ratio, words, bound)))
        }));
    }
    drop(nodes);
    if GONE.contains(part) {
        let kept = gone(bench, &make)?;
        let holds = kept <= BUFFER_MB;
        let what = "kept, MB";
        verdicts.push((holds, verdict(holds, GONE, what, kept, "at most", BUFFER_MB)));
    }
    println!("| | {} |", CLIENTS.join(" | "));
    println!("|---|---|---|---|\n{}", table.join("\n"));
    verdicts.iter().for_each(|(_, said)| println!("{said}"));
    Ok(verdicts.iter().filter(|(holds, _)| !holds).count())
}

/// For each round, what each client did.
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
        // Who is first changes: what one leaves behind hits all.
        for turn in 0..CLIENTS.len() {
            let client = (round + turn) % CLIENTS.len();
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

/// A load by one of the clients, to be told more.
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

/// Ours in terms of another's, round by round.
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
/// How long the broker is there, which Java needs half of to begin, and how long the load goes on in all.
const THERE: Duration = Duration::from_secs(8);
const GONE_S: &str = "14";

/// Kills the broker under each client's producer; says what each took in and kept, and returns ours.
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
