//! A system under test, and one run of a row against it.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::Bench;
use super::load::{self, Sample};
use super::memory::{evict, warm_step};
use super::profile::recording;
use super::rows::{Batches, Durability, Load, Row};
use crate::nodes::{Make, Nodes};
use crate::sh::Result;

/// How long to wait for a run's topic to be deleted from disk. The nodes are configured to delete promptly.
const GONE_LIMIT: Duration = Duration::from_secs(60);

/// A peak load ends at this many value bytes, or at its time limit. Beyond a GiB only the faster broker would write to
/// memory that the warm step has not touched, and would roll and flush a segment.
const PEAK_LOAD_BYTES: u32 = 950_000_000;

/// A running cluster.
#[derive(Debug)]
pub(crate) struct SystemUnderTest<'a> {
    bench: &'a Bench,
    make: Make,
    nodes: Nodes,
    topics: u32,
    /// The duration of a peak load.
    pub(super) seconds: f64,
}

impl<'a> SystemUnderTest<'a> {
    /// Starts `count` nodes in a fresh directory.
    pub(crate) fn start(bench: &'a Bench, make: Make, count: usize) -> Result<Self> {
        let progress = &bench.progress;
        progress.say(format_args!("starting {count} of {}", make.name()));
        Ok(Self {
            bench,
            nodes: Nodes::start(&bench.home, &make, count)?,
            make,
            topics: 0,
            seconds: bench.seconds,
        })
    }

    /// One run with a topic of its own; a sample for each of the load's lines. `rate` is in records a
    /// second; with `record`, each load is recorded by perf to a file with that beginning.
    pub(crate) fn run(
        &mut self,
        row: &Row,
        load: &Load,
        rate: Option<f64>,
        record: Option<&Path>,
    ) -> Result<Vec<Sample>> {
        self.topics += 1;
        let topic = format!("versus-{}", self.topics);
        let partitions = load.produce().map_or(1, |produce| produce.partitions);
        let (partitions, replicas) = (partitions.to_string(), row.nodes.to_string());
        let mut create = vec!["create", &topic, "--partitions", &partitions];
        create.extend(["--replication-factor", &replicas]);
        let durability = durability(&self.make, row);
        create.extend(durability.iter().flat_map(|config| ["--config", *config]));
        load::topic(self.bench, &self.nodes, &create)?;
        let mut samples = Vec::new();
        for name in load.names() {
            let mut command = load::command(self.bench, &self.nodes, name, &topic);
            if *name != "consume" {
                add_producer_options(&mut command, load, self.seconds, rate);
            } else if let Load::ProduceConsumeCold(_) = load {
                evict(&self.nodes.folders(&topic)?)?;
            }
            let record = record.map(|start| recording(start, name));
            if *name == "produce" || matches!(load, Load::ProduceConsumeCold(_)) {
                warm_step(&self.bench.home)?;
            }
            samples.push(load::run(&self.nodes, &mut command, record.as_deref())?);
        }
        load::topic(self.bench, &self.nodes, &["delete", &topic])?;
        self.await_gone(&topic)?;
        Ok(samples)
    }

    /// Waits until a deleted topic is removed from disk, because its dirty pages would stall the next fsync.
    fn await_gone(&self, topic: &str) -> Result<()> {
        odeon_launcher::poll(GONE_LIMIT, || match self.nodes.folders(topic)?.len() {
            0 => Ok(()),
            _ => Err(format!("{topic} is still there").into()),
        })
    }
}

/// The topic setting that selects the row's durability.
fn durability(make: &Make, row: &Row) -> Option<&'static str> {
    match make {
        Make::Kafka(_) => (row.kafka == Durability::Disk).then_some("flush.messages=1"),
        Make::Odeon(_) => (row.odeon == Durability::PageCache).then_some(load::PAGE_CACHE),
    }
}

/// Adds the producer's options to the load program's command.
fn add_producer_options(command: &mut Command, load: &Load, peak_seconds: f64, rate: Option<f64>) {
    let [warm, seconds] = load.seconds(peak_seconds).map(|seconds| seconds.to_string());
    command.args(["--warm", &warm, "--seconds", &seconds]);
    let Some(produce) = load.produce() else {
        return;
    };
    command.args(["--clients", &produce.clients.to_string()]);
    command.args(["--size-bytes", &produce.size_bytes.to_string()]);
    command.args(["-X", &format!("acks={}", produce.acks)]);
    command.args(["-X", &format!("compression.codec={}", produce.compression)]);
    if produce.batches == Batches::Small {
        command.args(["-X", "linger.ms=5", "-X", "batch.size=65536"]);
    }
    match rate {
        Some(rate) => command.args(["--rate", &rate.to_string()]),
        None => command.args(["--records", &(PEAK_LOAD_BYTES / produce.size_bytes).to_string()]),
    };
}
