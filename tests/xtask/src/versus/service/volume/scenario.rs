//! The rows on volumes, and one run of each.

use std::num::NonZeroU32;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use odeon_launcher::{READY_LIMIT, poll, send_signal};
use serde::Deserialize;

use super::{Arguments, Cluster};
use crate::sh::{self, Result};
use crate::versus::memory::evict;
use crate::versus::service::rows::{Client, row};
use crate::versus::service::{Load, Row, Sample, Service, System};

const TOPIC: &str = "service";
const NEIGHBOUR: &str = "neighbour";
/// This topic is filled once for each cluster.
const BACKLOG: &str = "backlog";

/// The names and values of a run's columns.
pub(super) type Figures = Vec<(&'static str, f64)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Scenario {
    /// One producer at full speed
    Full,
    /// 50 producers at full speed
    #[value(name = "full-50")]
    FullMany,
    /// One producer at 53 MB/s
    Fixed,
    /// 50 producers at 53 MB/s in all
    #[value(name = "fixed-50")]
    FixedMany,
    /// 53 MB/s while retention deletes segments
    Retention,
    /// 53 MB/s while another topic is deleted
    Deletion,
    /// 53 MB/s while another topic is read from the volume
    Backlog,
    /// That topic is read from a volume without writes
    IdleBacklog,
    /// A light load on three nodes
    Healthy,
    /// Three nodes at full speed
    Flood,
    /// 13 MB/s on three nodes, while one of them restarts and copies another topic from the others' volumes
    CatchUp,
    /// A light load on three nodes, of which one takes 100 ms for a flush
    SlowDisk,
}

impl Scenario {
    pub(super) fn name(self) -> String {
        self.to_possible_value().expect("no row is skipped").get_name().to_owned()
    }

    pub(super) fn nodes(self) -> usize {
        if matches!(self, Self::Healthy | Self::Flood | Self::CatchUp | Self::SlowDisk) {
            3
        } else {
            1
        }
    }

    fn row(self, arguments: &Arguments) -> Row {
        let fixed = |rate: u32| arguments.rate.map_or(rate, NonZeroU32::get);
        let (partitions, rate) = match self {
            Self::Full | Self::FullMany | Self::Flood => (48, 0),
            Self::Healthy | Self::SlowDisk => (6, fixed(200)),
            Self::CatchUp => (48, fixed(20_000)),
            _ => (48, fixed(80_000)),
        };
        let partitions = arguments.partitions.map_or(partitions, NonZeroU32::get);
        Row { is_plain: true, ..row(self.nodes(), Client::FranzGo, partitions, rate, &[]) }
    }

    /// Measures once, on new topics. The volumes' limits apply only while the load runs.
    pub(super) fn run(
        self,
        service: &Service<'_>,
        arguments: &Arguments,
        cluster: &Cluster,
        seconds: f64,
    ) -> Result<Figures> {
        let (row, nodes, preload_mb) = (self.row(arguments), &cluster.nodes, arguments.preload_mb);
        let preload = |topic| -> Result<Load<'_>> {
            let other = service.create(topic, &row, cluster.system, nodes)?;
            if self == Self::CatchUp {
                stop_follower(&other)?;
            }
            other.fill(preload_mb.get()).map(|()| other)
        };
        let mut configs = Vec::new();
        if self == Self::Retention {
            // The preload is two and a half segments for each partition.
            let segment =
                (u64::from(preload_mb.get()) * 400_000 / u64::from(row.partitions)).max(1 << 20);
            configs.push(format!("segment.bytes={segment}"));
            configs.push(format!("retention.bytes={}", 2 * segment));
        }
        let load = service.create_with(TOPIC, &row, cluster.system, nodes, &configs)?;
        let mut neighbour = None;
        cluster.control(&format!("flush-us {}", arguments.flush_us))?;
        match self {
            Self::Retention => load.fill(preload_mb.get())?,
            Self::Deletion | Self::CatchUp => {
                neighbour = Some(preload(NEIGHBOUR)?);
                evict(&nodes.folders(NEIGHBOUR)?)?;
            }
            Self::Backlog | Self::IdleBacklog => {
                if nodes.folders(BACKLOG)?.is_empty() {
                    preload(BACKLOG)?;
                }
                evict(&nodes.folders(BACKLOG)?)?;
            }
            Self::SlowDisk => cluster.control_one(3, "flush-us 100000")?,
            _ => {}
        }
        let (before_mb, mut segments, mut catch_up_s) = (cluster.sync()?, Vec::new(), 0.0);
        cluster.control("limits 1")?;
        let sample = load.run_with(self.command(arguments, &load, seconds), &mut || {
            match self {
                Self::Retention => segments = cluster.segments(TOPIC)?,
                Self::Deletion => sh::run(&mut service.topic_command("delete", NEIGHBOUR, nodes))?,
                Self::CatchUp => catch_up_s = restart_follower(service, cluster, seconds)?,
                _ => {}
            }
            Ok(())
        })?;
        if self == Self::Retention && segments.iter().all(|segment| segment.exists()) {
            return Err("retention deleted no segment during the run; raise --seconds".into());
        }
        if self == Self::Deletion && !nodes.folders(NEIGHBOUR)?.is_empty() {
            eprintln!(
                "warning: the deletion outlasted the run; raise --seconds to measure all of it"
            );
        }
        cluster.control("limits 0")?;
        let mut figures = common_figures(&sample, cluster.sync()? - before_mb);
        match self {
            Self::Backlog => figures.push(("drain MB/s", sample.figures.drain_mb_s)),
            Self::IdleBacklog => figures = vec![("drain MB/s", sample.figures.drain_mb_s)],
            Self::CatchUp => {
                figures.push(("in sync after, s", catch_up_s));
                sh::run(&mut service.topic_command("delete", NEIGHBOUR, nodes))?;
            }
            _ if self.nodes() > 1 => {
                figures.push(("replicas removed", sample.figures.removed_replicas));
                figures.push(("slow disks", slow_disks(service, cluster)? as f64));
            }
            _ => {}
        }
        neighbour.as_ref().map_or(Ok(()), Load::await_deletion)?;
        service.delete(&load)?;
        cluster.trim()?;
        Ok(figures)
    }

    fn command(self, arguments: &Arguments, load: &Load<'_>, seconds: f64) -> Command {
        let producers = if matches!(self, Self::FullMany | Self::FixedMany) { 50 } else { 1 };
        let producers = arguments.producers.map_or(producers, NonZeroU32::get);
        let producers = if self == Self::IdleBacklog { 0 } else { producers };
        let watches_isr = self.nodes() > 1 && self != Self::CatchUp;
        let warm_up = if self == Self::SlowDisk { arguments.settle } else { 2 };
        let mut command = load.command(seconds);
        command.arg(format!("-producers={producers}"));
        command.args([format!("-warm-up={warm_up}s"), format!("-watch-isr={watches_isr}")]);
        if matches!(self, Self::Backlog | Self::IdleBacklog) {
            command
                .args(["-backlog", BACKLOG])
                .arg(format!("-backlog-mb={}", arguments.preload_mb));
        }
        command
    }
}

/// Stops node 3. A short load first creates the offsets topic, which needs all three nodes.
fn stop_follower(load: &Load<'_>) -> Result<()> {
    sh::output(load.command(1.0).args(["-rate=500", "-warm-up=0s"]))?;
    send_signal(load.cluster.pids()[2], "TERM");
    let has_exited = || load.cluster.exited().contains(&3).then_some(());
    Ok(poll(READY_LIMIT, || has_exited().ok_or("node 3 did not stop"))?)
}

/// Starts node 3, and returns the seconds until it is in every ISR: infinity if the load ends first.
fn restart_follower(service: &Service<'_>, cluster: &Cluster, seconds: f64) -> Result<f64> {
    let began = Instant::now();
    cluster.nodes.spawn(3)?;
    let mut describe = service.topic_command("describe", NEIGHBOUR, &cluster.nodes);
    describe.args([TOPIC, "--json"]).stdout(Stdio::piped());
    while began.elapsed().as_secs_f64() < seconds {
        let topics: Vec<Topic> = serde_json::from_slice(&sh::output(&mut describe)?)?;
        if topics.iter().flat_map(|topic| &topic.partitions).all(|one| one.isr.contains(&3)) {
            return Ok(began.elapsed().as_secs_f64());
        }
        std::thread::sleep(Duration::from_millis(400));
    }
    Ok(f64::INFINITY)
}

#[derive(Deserialize)]
struct Topic {
    partitions: Vec<Partition>,
}

#[derive(Deserialize)]
struct Partition {
    isr: Vec<u32>,
}

fn common_figures(sample: &Sample, written_mb: f64) -> Figures {
    vec![
        ("MB/s", sample.figures.mb_s),
        ("p50 ms", sample.figures.end_to_end_p50_ms),
        ("p99 ms", sample.figures.end_to_end_p99_ms),
        ("ack p99 ms", sample.figures.ack_p99_ms),
        ("MB written", written_mb),
        ("written/sent", written_mb / sample.figures.sent_mb),
        ("broker cores", sample.broker_cores),
        ("JIT or system thread cores", sample.watched_cores),
        ("client cores", sample.client_cores),
        ("other cores", sample.other_cores),
    ]
}

/// The number of slow disks that Odeon's health names. Kafka does not look for them.
fn slow_disks(service: &Service<'_>, cluster: &Cluster) -> Result<usize> {
    if cluster.system == System::Kafka {
        return Ok(0);
    }
    let mut health = Command::new(service.odeon);
    health.args(["cluster", "health", "--json", "--bootstrap", &cluster.nodes.addresses]);
    // The command also fails for a cluster that is only degraded.
    let output = health.output()?;
    let report: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    let problems = report["problems"].as_array().filter(|_| report["error"].is_null());
    let problems = problems.ok_or(format!("{health:?} printed {report}"))?;
    Ok(problems.iter().filter(|problem| problem.to_string().contains("has a slow disk")).count())
}
