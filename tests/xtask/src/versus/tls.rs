//! `cargo xtask versus --tls`: the rate and the broker's CPU time over TLS, with kcat as the client.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use super::stats::{Spread, cpu_s};
use super::{PAGE_CACHE, kafka_jars};
use crate::compat::broker::fresh;
use crate::nodes::{Make, Nodes};
use crate::sh::{self, Result};

const RECORDS: usize = 300_000;
const RECORD_BYTES: usize = 1_024;
/// The runs that warm up Kafka's JIT compiler.
const WARM_RUNS: usize = 6;
const FIGURES: [&str; 4] =
    ["produce, MB/s", "produce, CPU s/GB", "consume, MB/s", "consume, CPU s/GB"];

/// The values of [`FIGURES`] in one run.
type Sample = [f64; 4];

struct Bench<'a> {
    odeon: &'a Path,
    /// A file with one line for each record.
    records: PathBuf,
    pairs: usize,
}

/// Prints a table for TLS beside Kafka and, with a `baseline`, one for plaintext beside that binary.
pub(super) fn run(odeon: &Path, baseline: Option<&Path>, pairs: usize) -> Result<()> {
    sh::need("kcat")?;
    let home = fresh(&sh::target().join("versus/tls"))?;
    let records = home.join("records");
    fs::write(&records, ("x".repeat(RECORD_BYTES) + "\n").repeat(RECORDS))?;
    let bench = Bench { odeon, records, pairs };
    let own = Make::Odeon(fs::canonicalize(odeon)?);
    let kafka = Make::Kafka(kafka_jars()?);
    let both = [
        (&own, Nodes::start_with_tls(&home, &own, 1, odeon)?),
        (&kafka, Nodes::start_with_tls(&home, &kafka, 1, odeon)?),
    ];
    bench.compare("TLS | Odeon | Kafka", both)?;
    if let Some(baseline) = baseline {
        let other = Make::Odeon(fs::canonicalize(baseline)?);
        let both =
            [(&own, Nodes::start(&home, &own, 1)?), (&other, Nodes::start(&home, &other, 1)?)];
        bench.compare("Plaintext | Odeon | Baseline", both)?;
    }
    Ok(fs::remove_dir_all(home)?)
}

impl Bench<'_> {
    fn compare(&self, head: &str, both: [(&Make, Nodes); 2]) -> Result<()> {
        for (make, nodes) in &both {
            let runs = match make {
                Make::Kafka(_) => WARM_RUNS,
                Make::Odeon(_) => 1,
            };
            for run in 0..runs {
                self.sample(make, nodes, &format!("warm-{run}"))?;
            }
        }
        let mut pairs = vec![[Sample::default(); 2]; self.pairs];
        for (number, pair) in pairs.iter_mut().enumerate() {
            // The order alternates, so that what one run leaves behind affects both.
            for side in [number % 2, 1 - number % 2] {
                let (make, nodes) = &both[side];
                pair[side] = self.sample(make, nodes, &format!("run-{number}"))?;
            }
        }
        println!("| {head} | Ratio |\n|---|--:|--:|--:|");
        for (at, name) in FIGURES.iter().enumerate() {
            let spread = |value: fn(f64, f64) -> f64| {
                let values = pairs.iter().map(|[own, other]| value(own[at], other[at]));
                Spread::of(values).ok_or("there was no run")
            };
            let (own, other) = (spread(|own, _| own)?, spread(|_, other| other)?);
            let ratio = spread(|own, other| own / other)?;
            println!("| {name} | {own} | {other} | {ratio} |");
        }
        Ok(())
    }

    /// Produces all records to a new topic, and consumes them.
    fn sample(&self, make: &Make, nodes: &Nodes, topic: &str) -> Result<Sample> {
        let odeon = |verb: &str| {
            let mut odeon = Command::new(self.odeon);
            odeon.args(["topic", verb, topic, "--bootstrap", &nodes.addresses]);
            odeon
        };
        let mut create = odeon("create");
        create.args(["--partitions", "1"]);
        if let Make::Odeon(_) = make {
            create.args(["--config", PAGE_CACHE]);
        }
        sh::output(&mut create)?;
        let measure = |arguments: &[&str]| -> Result<[f64; 2]> {
            let mut kcat = Command::new("kcat");
            kcat.args(["-t", topic]).args(arguments);
            match &nodes.tls {
                Some(tls) => kcat
                    .args(["-b", &tls.addresses, "-X", "security.protocol=SSL", "-X"])
                    .arg(format!("ssl.ca.location={}", tls.authority.display())),
                None => kcat.args(["-b", &nodes.addresses]),
            };
            let (pids, begun) = (nodes.pids(), Instant::now());
            let before = cpu_s(&pids);
            sh::run(kcat.stdin(Stdio::null()).stdout(Stdio::null()))?;
            let bytes = (RECORDS * RECORD_BYTES) as f64;
            let rate = bytes / 1e6 / begun.elapsed().as_secs_f64();
            Ok([rate, (cpu_s(&pids) - before) / (bytes / 1e9)])
        };
        let file = self.records.to_string_lossy();
        let [produced, produce_cpu] = measure(&["-P", "-X", "acks=all", "-l", &file])?;
        let count = RECORDS.to_string();
        let [consumed, consume_cpu] = measure(&["-C", "-o", "beginning", "-c", &count])?;
        sh::output(&mut odeon("delete"))?;
        Ok([produced, produce_cpu, consumed, consume_cpu])
    }
}
