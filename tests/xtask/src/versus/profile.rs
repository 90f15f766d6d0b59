//! `cargo xtask profile ROW`: a flame graph of the CPU time for each of a row's loads.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use clap::Args;

use super::system_under_test::SystemUnderTest;
use super::{rows, table};
use crate::compat;
use crate::sh::{self, Result};

/// Samples per second, chosen not to coincide with any periodic timer.
const FREQUENCY: &str = "997";
/// The stack bytes per sample: enough for a runtime, an actor and a handler.
const STACK_BYTES: u32 = 16_384;
/// How many functions are listed.
const TOP: usize = 25;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The name of a row of `versus --peak`, or a part of it
    row: String,
    /// Profile Apache Kafka instead; the graphs show the kernel and the JVM, but not Java methods
    #[arg(long)]
    kafka: bool,
    /// How long a producer runs
    #[arg(long, default_value_t = 4.0)]
    seconds: f64,
}

/// A running `perf record`.
#[derive(Debug)]
pub(super) struct Recorder {
    perf: Child,
}

impl Recorder {
    /// Writes to the file until it is stopped.
    pub(super) fn start(file: &Path, pids: &[u32]) -> Result<Self> {
        let pids: Vec<String> = pids.iter().map(ToString::to_string).collect();
        let mut perf = Command::new("perf");
        perf.args(["record", "--quiet", "--event", "cpu-clock"]);
        perf.args(["--freq", FREQUENCY, "--call-graph"]);
        perf.arg(format!("dwarf,{STACK_BYTES}"));
        perf.arg("--output").arg(file);
        perf.args(["--pid", &pids.join(",")]).stdin(Stdio::null());
        let perf = perf.spawn().map_err(|error| format!("perf: {error}"))?;
        Ok(Self { perf })
    }

    /// Stops perf and waits for it to finish the file.
    pub(super) fn stop(mut self) -> Result<()> {
        odeon_launcher::send_signal(self.perf.id(), "INT");
        // perf exits with the signal that it received.
        self.perf.wait()?;
        Ok(())
    }
}

/// Runs the row twice, and profiles the second run.
pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let rows = rows::named(&arguments.row);
    let row = rows.first().copied();
    let row = row.ok_or("no row has that in its name; `versus --list` names them")?;
    // The PGO build is not used, because it inlines many functions into one.
    super::load::program()?;
    let bench = super::prepare(compat::odeon("profiling")?, 1, arguments.seconds, 1.0)?;
    let [kafka, odeon] = bench.makes();
    let make = if arguments.kafka { kafka } else { odeon };
    let mut system = SystemUnderTest::start(&bench, make, row.nodes)?;
    let load = row.load.without_rate();
    system.run(row, &load, None, None)?;
    let start = sh::target().join("versus").join(row.name.replace([' ', ','], "-"));
    let samples = system.run(row, &load, None, Some(&start))?;
    for (sample, (kind, _)) in samples.iter().zip(load.lines()) {
        eprintln!("{kind}, {}: {}", row.name, table::sample(sample));
    }
    for name in load.names() {
        draw(&bench.load, &recording(&start, name), row.name)?;
    }
    Ok(())
}

/// The path of perf's recording of a load.
pub(super) fn recording(start: &Path, load: &str) -> PathBuf {
    start.with_added_extension(format!("{load}.perf"))
}

/// Lists the functions with the most self time, and draws the flame graph.
fn draw(load: &Path, data: &Path, title: &str) -> Result<()> {
    let mut report = Command::new("perf");
    report.args(["report", "--stdio", "--no-children", "--no-inline", "--call-graph", "none"]);
    report.args(["--percent-limit", "0.3", "--fields", "overhead,symbol", "--input"]).arg(data);
    let report = report.stderr(Stdio::null()).output()?;
    let report = String::from_utf8_lossy(&report.stdout).into_owned();
    let lines = report.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.take(TOP).for_each(|line| println!("{}", line.trim_end()));
    let stacks = data.with_extension("stacks");
    let mut script = Command::new("perf");
    script.args(["script", "--no-inline", "--input"]).arg(data);
    sh::run(script.stderr(Stdio::null()).stdout(File::create(&stacks)?))?;
    let picture: PathBuf = data.with_extension("svg");
    let mut flame = Command::new(load);
    flame.args(["flame", "--title", title]).stdin(File::open(&stacks)?);
    sh::run(flame.stdout(File::create(&picture)?))?;
    fs::remove_file(stacks)?;
    fs::remove_file(data)?;
    println!("{}", picture.display());
    Ok(())
}
