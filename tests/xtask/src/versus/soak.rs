//! A soak test of one Odeon node at half of its peak rate: latency and memory over time, while segments roll, retention
//! deletes them, and for a third of the time a slow consumer reads cold data.
//!
//! The disk's request latency is shown too, because a shared disk has slow periods of its own.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use super::Bench;
use super::load::{self, Figures};
use super::stats::{DiskWork, Spread, cpu_s, resident_mb, short};
use crate::nodes::{Make, Nodes};
use crate::sh::Result;

const TOPIC: &str = "soak";
const PARTITIONS: u32 = 12;
/// 24 GB in all: retention starts after a minute or two, and what is oldest is cold.
const CONFIGS: [&str; 3] =
    ["segment.bytes=134217728", "retention.bytes=2147483648", load::PAGE_CACHE];
const SIZE_BYTES: &str = "1024";
/// A typical producer configuration.
const SETTINGS: [&str; 4] = ["-X", "linger.ms=5", "-X", "batch.size=65536"];
/// How long the peak rate is measured.
const MOST_SECONDS: f64 = 60.0;
/// The additional time for start-up and for measuring the peak rate.
pub(super) const MORE_MINUTES: f64 = 1.2;
const SPAN_SECONDS: f64 = 10.0;
/// The slow consumer's rate, in MB per second.
const SLOW_MB: &str = "20";

/// The figures of a ten-second interval.
#[derive(Debug, Clone)]
struct Span {
    figures: Figures,
    resident_mb: f64,
    cores: f64,
    /// The disk's mean request latency.
    disk_ms: Option<f64>,
    /// Whether the slow consumer is reading cold data.
    reads: bool,
}

/// Runs the soak test, prints a table of its thirds, and writes a chart.
pub(crate) fn run(bench: &Bench, minutes: f64) -> Result<()> {
    let nodes = Nodes::start(&bench.home, &Make::Odeon(bench.odeon.clone()), 1)?;
    let partitions = PARTITIONS.to_string();
    let mut create = vec!["create", TOPIC, "--partitions", &partitions];
    create.extend(CONFIGS.iter().flat_map(|config| ["--config", *config]));
    load::topic(bench, &nodes, &create)?;
    let most = load::figures(&mut produce(bench, &nodes, MOST_SECONDS))?;
    let most = most.records as f64 / most.seconds;
    let progress = &bench.progress;
    progress.say(format_args!("{} records/s at most", short(most)));
    // Recreate the topic, so that retention begins within the run.
    load::topic(bench, &nodes, &["delete", TOPIC])?;
    load::topic(bench, &nodes, &create)?;
    let spans = load_for(bench, &nodes, minutes * 60.0, most / 2.0)?;
    println!(
        "| | MB/s | p50 ms | p99 ms | p99.9 ms | memory MB | cores | disk ms |\n|---|---|---|---|---|---|---|---|"
    );
    let third = spans.len().div_ceil(3).max(1);
    let names = ["first third", "second, with cold reads", "last third"];
    for (name, spans) in names.into_iter().zip(spans.chunks(third)) {
        println!("{}", line(name, spans));
    }
    draw(bench, &spans)
}

fn produce(bench: &Bench, nodes: &Nodes, seconds: f64) -> Command {
    let mut produce = load::command(bench, nodes, "produce", TOPIC);
    produce.args(["--size-bytes", SIZE_BYTES]);
    produce.args(["--seconds", &seconds.to_string(), "-X", "acks=all"]);
    produce.args(SETTINGS);
    produce
}

/// Produces at a rate; in the second third a consumer follows from the beginning.
fn load_for(bench: &Bench, nodes: &Nodes, seconds: f64, rate: f64) -> Result<Vec<Span>> {
    let mut producer = produce(bench, nodes, seconds);
    producer.args(["--rate", &rate.to_string()]);
    producer.args(["--every", &SPAN_SECONDS.to_string()]);
    let mut producer = producer.stdout(Stdio::piped()).spawn()?;
    let said = producer.stdout.take().ok_or("it has a pipe")?;
    let pids = nodes.pids();
    let mut spans: Vec<Span> = Vec::new();
    let mut reader: Option<Child> = None;
    let (mut at, mut cpu) = (0.0, cpu_s(&pids));
    let mut disk = DiskWork::of(&bench.home);
    for line in BufReader::new(said).lines() {
        let figures: Figures = serde_json::from_str(&line?)?;
        // Only the last line, which covers the whole run, has the client's CPU time. A stall makes spans long too.
        if figures.client_cpu_s > 0.0 {
            break;
        }
        at += figures.seconds;
        let now = cpu_s(&pids);
        let before = std::mem::replace(&mut disk, DiskWork::of(&bench.home));
        let disk_ms = disk.zip(before).and_then(|(now, before)| now.mean_ms_since(before));
        let span = Span {
            disk_ms,
            resident_mb: resident_mb(&pids),
            cores: (now - cpu) / figures.seconds,
            reads: reader.is_some(),
            figures,
        };
        cpu = now;
        bench.progress.say(line_of(&span));
        spans.push(span);
        let is_second = (seconds / 3.0..seconds * 2.0 / 3.0).contains(&at);
        if is_second && reader.is_none() {
            let mut consume = load::command(bench, nodes, "consume", TOPIC);
            consume.args(["--seconds", &(seconds / 3.0).to_string()]);
            consume.args(["--rate", SLOW_MB, "-X", "auto.offset.reset=earliest"]);
            // Retention overtakes the consumer constantly, and librdkafka would log it each time.
            consume.args(["-X", "log_level=3"]);
            reader = Some(consume.stdout(Stdio::piped()).spawn()?);
        }
        if !is_second && let Some(mut reader) = reader.take() {
            let _ = reader.kill();
            reader.wait()?;
        }
    }
    match producer.wait()? {
        status if status.success() => Ok(spans),
        status => Err(format!("the producer: {status}").into()),
    }
}

type Of = fn(&Span) -> f64;

/// A span's figures, in table order.
const FIGURES: [Of; 7] = [
    |span| span.figures.size_bytes as f64 / 1e6 / span.figures.seconds,
    |span| span.figures.p50_ms.unwrap_or(f64::NAN),
    |span| span.figures.p99_ms.unwrap_or(f64::NAN),
    |span| span.figures.p999_ms.unwrap_or(f64::NAN),
    |span| span.resident_mb,
    |span| span.cores,
    |span| span.disk_ms.unwrap_or(f64::NAN),
];

/// Medians with their spread.
fn line(name: &str, spans: &[Span]) -> String {
    let cells = FIGURES.map(|of| {
        let spread = Spread::of(spans.iter().map(of));
        spread.map_or(String::new(), |spread| spread.to_string())
    });
    format!("| {name} | {} |", cells.join(" | "))
}

fn line_of(span: &Span) -> String {
    let cells = FIGURES.map(|of| short(of(span)));
    cells.join(", ")
}

/// Writes a chart of the run.
fn draw(bench: &Bench, spans: &[Span]) -> Result<()> {
    let mut at = 0.0;
    let points = spans.iter().map(|span| {
        at += span.figures.seconds;
        let Figures { p50_ms, p99_ms, p999_ms, .. } = span.figures;
        json!({
            "minute": at / 60.0,
            "latencies_ms": [p50_ms, p99_ms, p999_ms, span.disk_ms],
            "resident_mb": span.resident_mb,
            "reads": span.reads,
        })
    });
    super::write_chart(bench, "soak", &Value::from_iter(points))
}
