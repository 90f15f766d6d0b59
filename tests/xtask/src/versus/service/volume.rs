//! `cargo xtask versus volume`: the service load on models of cloud volumes, one for each node.
//!
//! The command runs itself again under `tests/volume/volume.py`, which owns the volumes and ends all processes.

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::ValueEnum;

use super::{Service, System, await_compilers, program};
use crate::compat::broker::fresh;
use crate::nodes::Make;
use crate::power_loss::require_root;
use crate::sh::{self, Result};
use crate::versus::stats::{Spread, short};
use crate::versus::{existing, kafka_jars, namespace, positive_seconds};

mod cluster;
mod scenario;

use cluster::Cluster;
use scenario::{Figures, Scenario};

/// Set in the environment of the run that has the volumes.
const HAS_VOLUMES: &str = "XTASK_HAS_VOLUMES";

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The rows to run, in this order; repeating a name multiplies its runs [default: all]
    #[arg(value_enum, value_delimiter = ',')]
    rows: Vec<Scenario>,
    /// The brokers to compare
    #[arg(long, value_enum, value_delimiter = ',', default_values = ["odeon", "kafka"])]
    brokers: Vec<System>,
    /// Another binary of Odeon to compare with
    #[arg(long, value_name = "BINARY")]
    baseline: Option<PathBuf>,
    /// How often each row is measured on each broker
    #[arg(long, default_value = "3")]
    pairs: NonZeroU32,
    /// How long each run is measured
    #[arg(long, default_value = "20", value_parser = positive_seconds)]
    seconds: f64,
    /// How long each Kafka cluster runs at full speed before its first row
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    warm_up: u16,
    /// What is written before a run of retention, deletion, a backlog or catch-up
    #[arg(long, default_value = "500")]
    preload_mb: NonZeroU32,
    /// How long the disk of slow-disk is slow before the measurement
    #[arg(long, value_name = "SECONDS", default_value_t = 15)]
    settle: u16,
    /// The partitions of every row, instead of its own
    #[arg(long)]
    partitions: Option<NonZeroU32>,
    /// The records per second of every row with a fixed rate, instead of its own
    #[arg(long)]
    rate: Option<NonZeroU32>,
    /// The producers of every row, instead of its own
    #[arg(long)]
    producers: Option<NonZeroU32>,
    /// The volumes' file system
    #[arg(long, default_value = "ext4", value_parser = ["ext4", "xfs"])]
    fs: String,
    /// A volume's bandwidth, of reads and writes together
    #[arg(long, default_value_t = 125)]
    mb_s: u32,
    /// A volume's operations per second
    #[arg(long, default_value_t = 3_000)]
    iops: u32,
    /// The duration of a flush
    #[arg(long, default_value_t = 1_000)]
    flush_us: u32,
    /// The time that is added to each read and write
    #[arg(long, default_value_t = 0)]
    latency_us: u32,
    /// Let a volume serve only one request at a time
    #[arg(long)]
    serial: bool,
}

impl Arguments {
    fn scenarios(&self) -> &[Scenario] {
        if self.rows.is_empty() { Scenario::value_variants() } else { &self.rows }
    }

    fn volumes_per_cluster(&self) -> usize {
        self.scenarios().iter().map(|scenario| scenario.nodes()).fold(1, usize::max)
    }

    /// The options of `volume.py`, separated by spaces.
    fn model(&self) -> String {
        let Self { fs, mb_s, iops, flush_us, latency_us, .. } = self;
        let seconds = self.seconds.max(self.warm_up.into()) + 5.0;
        let most_mb = f64::from(*mb_s) * seconds + 2.0 * f64::from(self.preload_mb.get());
        let gb = (1.5 * most_mb / 1e3).ceil().max(10.0);
        let serial = if self.serial { " --serial" } else { "" };
        format!(
            "--fs={fs} --gb={gb} --mb-s={mb_s} --iops={iops} --flush-us={flush_us} --latency-us={latency_us}{serial}"
        )
    }
}

pub(crate) fn run(arguments: &Arguments, binary: impl FnOnce() -> Result<PathBuf>) -> Result<()> {
    require_root()?;
    let (odeon, program) = (binary()?, program("service")?);
    let mut makes = Vec::new();
    for system in &arguments.brokers {
        let make = match system {
            System::Kafka => Make::Kafka(kafka_jars()?),
            _ => Make::Odeon(odeon.clone()),
        };
        makes.push((*system, make));
    }
    if let Some(baseline) = &arguments.baseline {
        makes.push((System::Baseline, Make::Odeon(existing(baseline)?)));
    }
    if std::env::var_os(HAS_VOLUMES).is_none() {
        return rerun_on_volumes(arguments, makes.len(), &odeon);
    }
    if namespace::rerun_with_reno(("ODEON_BINARY", &odeon))? {
        return Ok(());
    }
    println!("Odeon: {}. Volumes: {}.", odeon.display(), arguments.model());
    let home = fresh(&std::path::absolute(sh::target().join("versus/volume"))?)?;
    let service = Service {
        program: &program,
        odeon: &odeon,
        makes,
        has_page_cache: false,
        has_tls: false,
        warm_up_seconds: arguments.warm_up.into(),
        warms_up_once: true,
        home: &home,
        rounds: arguments.pairs.get() as usize,
        seconds: arguments.seconds,
    };
    measure(&service, arguments)
}

fn rerun_on_volumes(arguments: &Arguments, clusters: usize, odeon: &Path) -> Result<()> {
    let mut again = Command::new("setpriv");
    again.args(["--pdeathsig", "TERM"]).arg(sh::root().join("tests/volume/volume.py"));
    again.arg(format!("--count={}", clusters * arguments.volumes_per_cluster()));
    again.args(arguments.model().split(' '));
    again.arg(std::env::current_exe()?).args(std::env::args_os().skip(1));
    sh::run(again.env(HAS_VOLUMES, "1").env("ODEON_BINARY", odeon))
}

/// Prints each run, and then the tables. After a failed run, that broker continues with a new cluster.
fn measure(service: &Service<'_>, arguments: &Arguments) -> Result<()> {
    let count = service.makes.len();
    let mut clusters: Vec<Option<Cluster>> = (0..count).map(|_| None).collect();
    let (mut tables, mut failed) = (String::new(), 0);
    for repeats in arguments.scenarios().chunk_by(Scenario::eq) {
        let scenario = repeats[0];
        let mut runs: Vec<Vec<Figures>> = vec![Vec::new(); count];
        for turn in 0..repeats.len() * service.rounds * count {
            // The order rotates, so that no broker always follows the same other one.
            let index = (turn + turn / count) % count;
            let name = format!("{}, {}", scenario.name(), service.makes[index].0.name());
            match run_once(service, arguments, scenario, &mut clusters, index) {
                Ok(figures) => {
                    let cells =
                        figures.iter().map(|(unit, value)| format!("{unit} {}", short(*value)));
                    println!("{name}: {}", Vec::from_iter(cells).join("; "));
                    runs[index].push(figures);
                }
                Err(error) => {
                    eprintln!("FAILED {name}: {error}");
                    failed += 1;
                }
            }
        }
        tables += &table(service, scenario, &runs);
    }
    print!("{tables}");
    match failed {
        0 => Ok(()),
        _ => {
            Err(format!("{failed} runs failed; the logs are in {}", service.home.display()).into())
        }
    }
}

/// Measures the broker `index`, whose cluster is started unless one of the right size runs.
fn run_once(
    service: &Service<'_>,
    arguments: &Arguments,
    scenario: Scenario,
    clusters: &mut [Option<Cluster>],
    index: usize,
) -> Result<Figures> {
    let ((system, make), size) = (&service.makes[index], scenario.nodes());
    let running = clusters[index].take().filter(|cluster| cluster.nodes.pids().len() == size);
    let is_new = running.is_none();
    let first_volume = 1 + index * arguments.volumes_per_cluster();
    let cluster = match running {
        Some(cluster) => cluster,
        None => Cluster::start(service.home, *system, make, size, first_volume)?,
    };
    if is_new && *system == System::Kafka && arguments.warm_up > 0 {
        let full = if size == 1 { Scenario::Full } else { Scenario::Flood };
        full.run(service, arguments, &cluster, service.warm_up_seconds)?;
    }
    await_compilers(&Vec::from_iter(clusters.iter().flatten().flat_map(|idle| idle.nodes.pids())));
    let figures = scenario.run(service, arguments, &cluster, service.seconds)?;
    // Odeon would start the next run with the disk already marked as slow.
    if scenario != Scenario::SlowDisk || *system == System::Kafka {
        clusters[index] = Some(cluster);
    }
    Ok(figures)
}

/// A Markdown table of each broker's medians, with their ranges.
fn table(service: &Service<'_>, scenario: Scenario, runs: &[Vec<Figures>]) -> String {
    let Some(first) = runs.iter().flatten().next() else {
        return String::new();
    };
    let names = Vec::from_iter(first.iter().map(|(name, _)| *name)).join(" | ");
    let mut text =
        format!("\n| {} | {names} |\n|---|{}\n", scenario.name(), "--:|".repeat(first.len()));
    for ((system, _), runs) in service.makes.iter().zip(runs) {
        let spread = |column: usize| Spread::of(runs.iter().map(|figures| figures[column].1));
        let cells = (0..first.len()).filter_map(spread).map(|spread| spread.to_string());
        text += &format!("| {} | {} |\n", system.name(), Vec::from_iter(cells).join(" | "));
    }
    text
}
