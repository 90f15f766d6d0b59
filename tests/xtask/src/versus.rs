//! `cargo xtask versus`: Apache Kafka and Odeon in turn on this machine, loaded by the same native
//! client, as a table of ratios; `--gate` judges them.
//!
//! How it keeps from fooling itself: both run all the while and are loaded one after the other, five
//! times, in alternating order; Kafka's compiler is warm first; the page cache grows into memory that
//! is kept for it, so that neither pays for what the host has taken back (`memory.rs`);
//! and what others took of the processors meanwhile stands beside the figures.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use clap::Args;

use crate::compat::broker::{fresh, kafka_jars};
use crate::compat::given_odeon;
use crate::nodes::Make;
use crate::sh::{self, Result};

mod clients;
mod curves;
pub(crate) mod dist;
mod gate;
mod idle;
mod load;
mod memory;
mod ops;
pub(crate) mod profile;
mod progress;
mod rival;
mod rivals;
mod rows;
mod soak;
mod stats;
mod table;
mod tls;

pub(crate) use load::PAGE_CACHE;
use memory::WarmMemory;
use progress::Progress;
use rows::Row;
pub(crate) use stats::Spread;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Only the row of this name, or those whose names have it in them
    row: Option<String>,
    /// The rows that are judged, and the judgement; fails if one falls short
    #[arg(long)]
    gate: bool,
    /// Our client, librdkafka and Java's client on a node of ours instead, each row in turn
    #[arg(long, conflicts_with_all = ["ops", "curves", "idle", "soak", "list"])]
    clients: bool,
    /// Starts, recovery and thousands of partitions only
    #[arg(long, conflicts_with = "row")]
    ops: bool,
    /// What a record costs over up to 50,000 partitions and 5,000 connections only
    #[arg(long, conflicts_with_all = ["row", "ops", "gate"])]
    curves: bool,
    /// Only what thousands of idle connections, groups, topics and partitions cost
    #[arg(long, conflicts_with_all = ["row", "ops", "gate", "curves"])]
    idle: bool,
    /// Only one node of ours, at half of what it bears, for so many minutes
    #[arg(long, value_name = "MINUTES", conflicts_with_all = ["row", "ops", "gate", "curves", "idle"])]
    soak: Option<f64>,
    /// Only TLS on both brokers, with kcat as the client
    #[arg(long, conflicts_with_all = ["row", "ops", "gate", "curves", "idle", "soak", "clients", "list"])]
    tls: bool,
    /// With --tls, also compare plaintext with this other binary of Odeon
    #[arg(long, value_name = "BINARY", requires = "tls")]
    baseline: Option<PathBuf>,
    /// Name the rows instead
    #[arg(long)]
    list: bool,
    /// How often each is measured on both
    #[arg(long, default_value_t = 5)]
    pairs: usize,
    /// How long a producer is measured; a flood ends at 950 MB
    #[arg(long, default_value_t = 1.5)]
    seconds: f64,
}

/// What the measurements need.
#[derive(Debug)]
struct Bench {
    /// The load program.
    load: PathBuf,
    /// Our node and command line.
    odeon: PathBuf,
    /// Apache Kafka's.
    jars: PathBuf,
    /// Where data goes, on the disk that is measured.
    home: PathBuf,
    pairs: usize,
    seconds: f64,
    progress: Progress,
    _warm: WarmMemory,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let mut rows = rows::named(arguments.row.as_deref().unwrap_or_default());
    rows.retain(|row| !arguments.gate || row.is_judged());
    if rows.is_empty() && !arguments.clients {
        return Err("no row has that in its name; --list names them".into());
    }
    let (pairs, seconds) = (arguments.pairs.max(1), arguments.seconds);
    if arguments.list {
        for row in rows {
            println!("{}: {:.1} min", row.name, row.minutes(pairs, seconds));
        }
        return Ok(());
    }
    let odeon = given_odeon().map_or_else(dist::build, Ok)?;
    if arguments.tls {
        return tls::run(&odeon, arguments.baseline.as_deref(), pairs);
    }
    let bench = prepare(odeon, pairs, seconds, minutes(arguments, &rows))?;
    let measured = measure(arguments, &bench, &rows);
    if measured.is_ok() {
        fs::remove_dir_all(&bench.home)?;
    }
    measured
}

/// How long it takes, roughly.
fn minutes(arguments: &Arguments, rows: &[&Row]) -> f64 {
    let pairs = arguments.pairs.max(1);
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
    let rows = rows.iter().map(|row| row.minutes(pairs, arguments.seconds));
    let rows = if arguments.ops { 0.0 } else { rows.sum() };
    let ops = if arguments.row.is_none() {
        ops::minutes(pairs, !arguments.gate)
    } else {
        0.0
    };
    rows + ops
}

fn measure(arguments: &Arguments, bench: &Bench, rows: &[&Row]) -> Result<()> {
    if arguments.clients {
        let part = arguments.row.as_deref().unwrap_or_default();
        return judged(arguments, clients::measure(bench, part)?);
    }
    if arguments.curves {
        return curves::measure(bench);
    }
    if arguments.idle {
        return idle::measure(bench);
    }
    if let Some(minutes) = arguments.soak {
        return soak::run(bench, minutes);
    }
    let mut lines = Vec::new();
    let sizes: &[usize] = if arguments.ops { &[] } else { &[1, 3] };
    for &nodes in sizes {
        let rows = rows.iter().copied().filter(|row| row.nodes == nodes);
        let rows: Vec<&Row> = rows.collect();
        if !rows.is_empty() {
            lines.extend(rivals::measure(bench, nodes, &rows)?);
        }
    }
    if !lines.is_empty() {
        println!("{}", table::markdown(&lines));
        picture(bench, "chart", &table::json(&lines))?;
    }
    let mut missed = gate::judge(&lines);
    if arguments.row.is_none() {
        missed += ops::measure(bench, !arguments.gate)?;
    }
    judged(arguments, missed)
}

/// What falls short is an error only where it is asked for.
fn judged(arguments: &Arguments, missed: usize) -> Result<()> {
    match missed {
        0 => Ok(()),
        _ if !arguments.gate => Ok(()),
        _ => Err(format!("{missed} figures fall short").into()),
    }
}

/// Leaves figures as a picture, drawn by the load program's command of that name.
fn picture(bench: &Bench, name: &str, figures: &serde_json::Value) -> Result<()> {
    let picture = bench.home.with_file_name(format!("{name}.svg"));
    let mut chart = Command::new(&bench.load);
    chart.arg(name).stdin(Stdio::piped());
    let mut chart = chart.stdout(File::create(&picture)?).spawn()?;
    if let Some(mut stdin) = chart.stdin.take() {
        stdin.write_all(figures.to_string().as_bytes())?;
    }
    if !chart.wait()?.success() {
        return Err(format!("the {name} were not drawn").into());
    }
    println!("{}", picture.display());
    Ok(())
}

/// Builds and fetches what is needed beside our binary.
fn prepare(odeon: PathBuf, pairs: usize, seconds: f64, minutes: f64) -> Result<Bench> {
    let home = sh::target().join("versus");
    let jars = kafka_jars(&sh::target().join("compat"))?;
    Ok(Bench {
        load: load::program()?,
        odeon,
        jars,
        home: fresh(&home.join("data"))?,
        pairs,
        seconds,
        progress: Progress::start(minutes),
        _warm: WarmMemory::keep()?,
    })
}

impl Bench {
    /// Kafka first: it has to get warm.
    fn makes(&self) -> [Make; 2] {
        [
            Make::Kafka(self.jars.clone()),
            Make::Odeon(self.odeon.clone()),
        ]
    }
}
