//! `cargo xtask groups`: the topic of a running consumer group grows, on Apache Kafka and on Odeon in turn.
//!
//! `tests/bench/Groups.java` runs the group and measures. Both brokers acknowledge and serve records from the page
//! cache, which is Kafka's default.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use serde::Deserialize;

use crate::compat::broker::{fresh, kafka_jars};
use crate::compat::odeon;
use crate::nodes::{Make, Nodes};
use crate::sh::{self, Result};
use crate::versus::{PAGE_CACHE, Spread};

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The number of measurements on each broker
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

/// The measurements of one round of the Java program.
#[derive(Debug, Deserialize)]
struct Round {
    assigned_ms: f64,
    gap_ms: f64,
    gap_before_ms: f64,
    moved: f64,
}

type Row = (&'static str, fn(&Round) -> f64);

const ROWS: [Row; 4] = [
    ("100 partitions become 1,000: until each of ten consumers has its share, ms", |round| {
        round.assigned_ms
    }),
    ("partitions that stay with their consumer: longest time between two records, ms", |round| {
        round.gap_ms
    }),
    ("the same before the topic grows, ms", |round| round.gap_before_ms),
    ("of the first 100 partitions, moved", |round| round.moved),
];

/// Measures both brokers, and prints the medians and ranges.
pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let jars = kafka_jars(&sh::target().join("compat"))?;
    let odeon = odeon("dist")?;
    let home = fresh(&sh::target().join("groups"))?;
    let measure = |make| measure(&home, &jars, &make, arguments.rounds);
    let kafka = measure(Make::Kafka(jars.clone()))?;
    let odeon = measure(Make::Odeon(odeon))?;
    println!("| | Odeon | Apache Kafka |\n|---|---|---|");
    for (name, value) in ROWS {
        let of = |rounds: &[Round]| Spread::of(rounds.iter().map(value));
        let (odeon, kafka) = of(&odeon).zip(of(&kafka)).ok_or("nothing was measured")?;
        println!("| {name} | {odeon} | {kafka} |");
    }
    fs::remove_dir_all(&home)?;
    Ok(())
}

fn measure(home: &Path, jars: &Path, make: &Make, rounds: u32) -> Result<Vec<Round>> {
    // A round takes some 25 s, and the first one is not counted.
    let minutes = f64::from(rounds + 1) * 25.0 / 60.0;
    eprintln!("{}: about {minutes:.0} min", make.name());
    let nodes = Nodes::start(home, make, 1)?;
    let log4j = sh::root().join("tests/compat/lib/log4j2-tools.xml");
    let mut java = Command::new("java");
    java.args(["-Xmx512m", "-cp"]).arg(jars.join("*"));
    java.arg(format!("-Dlog4j2.configurationFile={}", log4j.display()));
    java.arg(sh::root().join("tests/bench/Groups.java"));
    java.args([&nodes.addresses, &rounds.to_string()]);
    if let Make::Odeon(_) = make {
        java.arg(PAGE_CACHE);
    }
    let output = java.stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("the group on {}: {}", make.name(), output.status).into());
    }
    let lines = output.stdout.split(|byte| *byte == b'\n');
    let lines = lines.filter(|line| !line.is_empty());
    Ok(lines.map(serde_json::from_slice).collect::<std::result::Result<_, _>>()?)
}
