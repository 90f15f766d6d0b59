//! `cargo xtask versus`: Apache Kafka and Odeon in turn on this machine, under the same load.
//!
//! By default it measures an ordinary service's load with default settings (`service.rs`). `--peak` saturates few
//! partitions with librdkafka instead (`rows.rs`), and `--gate` runs both and fails if a goal is missed. `scale`
//! compares clusters with thousands of partitions (`scale.rs`), and `volume` on slower disks (`service/volume.rs`).
//!
//! Both brokers run all the time and are loaded in alternating order, with the same congestion control
//! (`namespace.rs`). Kafka's JIT compiler is warmed up first. For the peak loads, the page cache grows into memory that
//! is kept for it (`memory.rs`). The CPU time that other processes took is shown beside the figures.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::{Args, Subcommand};

use crate::compat::broker::{fresh, kafka_jars_of};
use crate::compat::{self, given_odeon};
use crate::nodes::Make;
use crate::sh::{self, Result};

mod clients;
mod comparison;
mod curves;
pub(crate) mod dist;
mod gate;
mod idle;
mod load;
mod memory;
mod namespace;
mod ops;
pub(crate) mod profile;
mod progress;
mod rows;
mod scale;
mod service;
mod soak;
mod stats;
mod system_under_test;
mod table;
mod tls;

pub(crate) use load::PAGE_CACHE;
use memory::WarmMemory;
use progress::Progress;
use rows::Row;
use service::Service;
pub(crate) use stats::Spread;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    benchmark: Option<Benchmark>,
    /// Only the rows whose names contain this; the service load's begin with "service"
    row: Option<String>,
    /// Only these service loads, in this order, such as "1/6/1000,3/30/encoded,1/48/full/plain/poll=200,cached reader"
    #[arg(long = "rows", value_name = "NODES/PARTITIONS/RATE", value_delimiter = ',')]
    #[arg(conflicts_with_all = ["row", "peak", "clients", "ops", "curves", "idle", "soak"])]
    loads: Vec<service::Row>,
    /// The peak loads and the start-up times instead of the service load; mostly in page-cache mode
    #[arg(long)]
    peak: bool,
    /// The service load and the peak loads that have goals; fails if a goal is missed
    #[arg(long)]
    gate: bool,
    /// Measure the profile-guided build of `cargo xtask dist` instead of `cargo build --release`
    #[arg(long)]
    guided: bool,
    /// Leave Kafka out of the service load or of --ops
    #[arg(long, conflicts_with_all = ["gate", "peak"])]
    no_kafka: bool,
    /// Leave Odeon's page-cache mode out of the service load
    #[arg(long, conflicts_with = "peak")]
    no_page_cache: bool,
    /// The limit of Kafka's warm-up for each row of the service load; it ends earlier when the JIT compiler is idle
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    warm_up: u16,
    /// Warm up each Kafka cluster only for its first row of the service load
    #[arg(long)]
    warm_up_once: bool,
    /// Instead, compare odeon-client, librdkafka and the Java client on one Odeon node
    #[arg(long, conflicts_with_all = ["ops", "curves", "idle", "soak", "list"])]
    clients: bool,
    /// Only the times of start-up and recovery, also with thousands of partitions
    #[arg(long, conflicts_with = "row")]
    ops: bool,
    /// Only the cost of a record with up to 50,000 partitions and 5,000 connections
    #[arg(long, conflicts_with_all = ["row", "ops", "gate"])]
    curves: bool,
    /// Only the cost of thousands of idle connections, groups, topics and partitions
    #[arg(long, conflicts_with_all = ["row", "ops", "gate", "curves"])]
    idle: bool,
    /// Only a soak test of one Odeon node at half of its peak rate
    #[arg(long, value_name = "MINUTES", conflicts_with_all = ["row", "ops", "gate", "curves", "idle"])]
    soak: Option<f64>,
    /// Run the selected rows of the service load over TLS; without a selection, measure TLS with kcat
    #[arg(long, conflicts_with_all = ["peak", "ops", "gate", "curves", "idle", "soak", "clients", "list"])]
    tls: bool,
    /// Another binary of Odeon to compare with; in the peak loads it takes Kafka's place
    #[arg(long, value_name = "BINARY", conflicts_with_all = ["gate", "ops", "curves", "idle", "soak", "clients"])]
    baseline: Option<PathBuf>,
    /// Instead, list the rows
    #[arg(long)]
    list: bool,
    /// How often each row is measured on each broker [default: 3 for the service load, otherwise 5]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pairs: Option<u16>,
    /// How long each run is measured; a peak load also ends at 950 MB [default: 8 for the service load, otherwise 1.5]
    #[arg(long, value_parser = positive_seconds)]
    seconds: Option<f64>,
}

#[derive(Debug, Subcommand)]
enum Benchmark {
    /// Many partitions or nodes: creation, idle cost, a kill, a restart and a read
    Scale(scale::Arguments),
    /// The service load on models of cloud volumes, one for each node; needs root
    Volume(Box<service::volume::Arguments>),
}

fn positive_seconds(text: &str) -> std::result::Result<f64, &'static str> {
    let seconds = text.parse().ok().filter(|seconds| (0.1..=3600.0).contains(seconds));
    seconds.ok_or("expected a number from 0.1 to 3600")
}

impl Arguments {
    fn pairs(&self) -> usize {
        self.pairs.map_or(5, usize::from)
    }

    fn seconds(&self) -> f64 {
        self.seconds.unwrap_or(1.5)
    }

    /// Whether an option selects a measurement that is neither the service load nor the peak loads.
    fn is_special(&self) -> bool {
        self.clients || self.ops || self.curves || self.idle || self.soak.is_some()
    }

    /// The selected rows of the service load and of the peak loads.
    fn rows(&self) -> (Vec<service::Row>, Vec<&'static Row>) {
        if !self.loads.is_empty() {
            return (self.loads.clone(), Vec::new());
        }
        let part = self.row.as_deref().unwrap_or_default();
        let (mut service, mut peak) = (service::named(part), rows::named(part));
        service.retain(|_| !self.peak && !self.is_special());
        let has_peak =
            self.peak || self.gate || self.list || self.row.is_some() || self.is_special();
        peak.retain(|row| has_peak && !self.tls && (!self.gate || row.has_targets()));
        (service, peak)
    }

    /// Whether the start-up times follow the peak loads.
    fn has_ops(&self) -> bool {
        self.row.is_none() && self.baseline.is_none()
    }
}

/// What the measurements need.
#[derive(Debug)]
struct Bench {
    /// The load program.
    load: PathBuf,
    /// The service's load program, which also times starts.
    service: PathBuf,
    /// The Odeon binary, for nodes and for the CLI.
    odeon: PathBuf,
    /// Another Odeon binary, which takes Kafka's place.
    baseline: Option<PathBuf>,
    /// The directory of Apache Kafka's jars.
    jars: PathBuf,
    /// The data directory, on the disk that is measured.
    home: PathBuf,
    pairs: usize,
    seconds: f64,
    progress: Progress,
    _warm: WarmMemory,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    if let Some(benchmark) = &arguments.benchmark {
        return match benchmark {
            Benchmark::Scale(scale) => scale::run(scale, &binary(arguments)?),
            Benchmark::Volume(volume) => service::volume::run(volume, || binary(arguments)),
        };
    }
    let (service_rows, peak_rows) = arguments.rows();
    if service_rows.is_empty() && peak_rows.is_empty() && !arguments.clients {
        return Err("no row has that in its name; --list names them".into());
    }
    let (pairs, seconds) = (arguments.pairs(), arguments.seconds());
    if arguments.list {
        service_rows.iter().for_each(|row| println!("{}", row.name()));
        for row in peak_rows {
            println!("{}: {:.1} min", row.name, row.minutes(pairs, seconds));
        }
        return Ok(());
    }
    let odeon = binary(arguments)?;
    let baseline = arguments.baseline.as_deref().map(existing).transpose()?;
    if arguments.tls && arguments.row.is_none() && arguments.loads.is_empty() {
        return tls::run(&odeon, baseline.as_deref(), pairs);
    }
    // The namespace has no network, so everything is fetched and built first.
    let has_peak = !peak_rows.is_empty() || arguments.clients;
    let has_kafka = !arguments.no_kafka || has_peak;
    let jars = has_kafka.then(kafka_jars).transpose()?;
    let program = service::program("service")?;
    service_rows.iter().try_for_each(service::Row::install)?;
    (has_peak && !arguments.ops).then(load::program).transpose()?;
    if namespace::rerun_with_reno(("ODEON_BINARY", &odeon))? {
        return Ok(());
    }
    let build = if arguments.guided { " (profile-guided)" } else { "" };
    let congestion_control = namespace::congestion_control();
    println!(
        "Odeon: {}{build}. Default congestion control: {congestion_control}.\n",
        odeon.display()
    );
    let mut missed = 0;
    if !service_rows.is_empty() {
        let makes =
            service::makes(&odeon, baseline.as_deref(), jars.filter(|_| !arguments.no_kafka));
        missed += measure_service(arguments, &program, &odeon, makes, &service_rows)?;
    }
    if has_peak {
        let mut bench = prepare(odeon, pairs, seconds, minutes(arguments, &peak_rows))?;
        bench.baseline = baseline;
        missed += measure(arguments, &bench, &peak_rows)?;
        fs::remove_dir_all(&bench.home)?;
    }
    enforce_goals(arguments, missed)
}

/// Measures the service load, and returns how many goals are missed.
fn measure_service(
    arguments: &Arguments,
    program: &Path,
    odeon: &Path,
    makes: Vec<(service::System, Make)>,
    rows: &[service::Row],
) -> Result<usize> {
    let home = fresh(&std::path::absolute(sh::target().join("versus/data"))?)?;
    let service = Service {
        program,
        odeon,
        makes,
        has_page_cache: !arguments.no_page_cache,
        has_tls: arguments.tls,
        warm_up_seconds: arguments.warm_up.into(),
        warms_up_once: arguments.warm_up_once,
        home: &home,
        rounds: arguments.pairs.map_or(service::ROUNDS, usize::from),
        seconds: arguments.seconds.unwrap_or(service::SECONDS),
    };
    let missed = service.measure(rows)?;
    fs::remove_dir_all(&home)?;
    Ok(missed)
}

/// The binary to measure: the one that `ODEON_BINARY` names, or a build of this checkout.
fn binary(arguments: &Arguments) -> Result<PathBuf> {
    match given_odeon() {
        Some(given) => existing(&given),
        None if arguments.guided => dist::build(),
        None => compat::odeon("release"),
    }
}

/// Fetches the release of Kafka that the benchmarks compare with.
fn kafka_jars() -> Result<PathBuf> {
    kafka_jars_of(&sh::target().join("versus"), "tests/bench/kafka-pom.xml")
}

/// The absolute path of a binary, since nodes start in directories of their own.
fn existing(binary: &Path) -> Result<PathBuf> {
    let found = binary.canonicalize();
    found.map_err(|error| format!("{}: {error}", binary.display()).into())
}

/// The estimated duration, in minutes.
fn minutes(arguments: &Arguments, rows: &[&Row]) -> f64 {
    let pairs = arguments.pairs();
    if arguments.clients {
        return clients::minutes(pairs);
    }
    if arguments.curves {
        return curves::minutes(pairs);
    }
    if arguments.idle {
        return idle::MINUTES;
    }
    if let Some(minutes) = arguments.soak {
        return soak::MORE_MINUTES + minutes;
    }
    let rows = rows.iter().map(|row| row.minutes(pairs, arguments.seconds()));
    let rows = if arguments.ops { 0.0 } else { rows.sum() };
    let ops = if arguments.has_ops() {
        ops::minutes(pairs, !arguments.gate && !arguments.no_kafka)
    } else {
        0.0
    };
    rows + ops
}

/// Measures everything but the service load, and returns how many goals are missed.
fn measure(arguments: &Arguments, bench: &Bench, rows: &[&Row]) -> Result<usize> {
    if arguments.clients {
        let part = arguments.row.as_deref().unwrap_or_default();
        return clients::measure(bench, part);
    }
    if arguments.curves {
        return curves::measure(bench).map(|()| 0);
    }
    if arguments.idle {
        return idle::measure(bench).map(|()| 0);
    }
    if let Some(minutes) = arguments.soak {
        return soak::run(bench, minutes).map(|()| 0);
    }
    let mut lines = Vec::new();
    let sizes: &[usize] = if arguments.ops { &[] } else { &[1, 3] };
    for &nodes in sizes {
        let rows = rows.iter().copied().filter(|row| row.nodes == nodes);
        let rows: Vec<&Row> = rows.collect();
        if !rows.is_empty() {
            lines.extend(comparison::measure(bench, nodes, &rows)?);
        }
    }
    if !lines.is_empty() {
        println!(
            "Peak loads. Unless a row says \"on disk\", Odeon uses page-cache mode, which is not its default."
        );
        if bench.baseline.is_some() {
            println!("The baseline is in Kafka's place.\n\n{}", table::markdown(&lines));
            return Ok(0);
        }
        println!("\n{}", table::markdown(&lines));
        write_chart(bench, "chart", &table::json(&lines))?;
    }
    let mut missed = gate::check_targets(&lines);
    if arguments.has_ops() {
        missed += ops::measure(bench, !arguments.gate && !arguments.no_kafka)?;
    }
    Ok(missed)
}

/// Fails for missed goals only with `--gate`.
fn enforce_goals(arguments: &Arguments, missed: usize) -> Result<()> {
    match missed {
        0 => Ok(()),
        _ if !arguments.gate => Ok(()),
        _ => Err(format!("{missed} figures fall short").into()),
    }
}

/// Writes an SVG chart, using the load program's subcommand `name`.
fn write_chart(bench: &Bench, name: &str, figures: &serde_json::Value) -> Result<()> {
    let path = bench.home.with_file_name(format!("{name}.svg"));
    let mut chart = Command::new(&bench.load);
    chart.arg(name).stdin(Stdio::piped());
    let mut chart = chart.stdout(File::create(&path)?).spawn()?;
    if let Some(mut stdin) = chart.stdin.take() {
        stdin.write_all(figures.to_string().as_bytes())?;
    }
    if !chart.wait()?.success() {
        return Err(format!("the {name} were not drawn").into());
    }
    println!("{}", path.display());
    Ok(())
}

/// Fetches Kafka and reserves warm memory. The caller builds the load programs that it needs.
fn prepare(odeon: PathBuf, pairs: usize, seconds: f64, minutes: f64) -> Result<Bench> {
    let home = sh::target().join("versus");
    let jars = kafka_jars()?;
    Ok(Bench {
        load: load::path(),
        service: sh::target().join("versus/service"),
        odeon,
        baseline: None,
        jars,
        home: fresh(&home.join("data"))?,
        pairs,
        seconds,
        progress: Progress::start(minutes),
        _warm: WarmMemory::keep()?,
    })
}

impl Bench {
    /// Both systems. Kafka is first, because it needs a warm-up.
    fn makes(&self) -> [Make; 2] {
        let kafka = Make::Kafka(self.jars.clone());
        [self.baseline.clone().map_or(kafka, Make::Odeon), Make::Odeon(self.odeon.clone())]
    }
}
