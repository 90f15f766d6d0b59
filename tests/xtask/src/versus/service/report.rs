//! The tables of the service load, and whether its goals are met.

use super::Row;
use super::rows::{Goal, Neighbour};
use super::run::Sample;
use crate::versus::gate::verdict;
use crate::versus::stats::Spread;

/// A broker and its settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum System {
    Odeon,
    /// The binary of `--baseline`.
    #[value(skip)]
    Baseline,
    Kafka,
    /// A topic of Odeon with Kafka's durability.
    PageCache,
    #[value(skip)]
    BaselinePageCache,
}

impl System {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Odeon => "Odeon",
            Self::Baseline => "baseline",
            Self::Kafka => "Kafka",
            Self::PageCache => "Odeon, page-cache",
            Self::BaselinePageCache => "baseline, page-cache",
        }
    }

    /// The system whose nodes it runs on.
    pub(super) fn cluster(self) -> Self {
        match self {
            Self::PageCache => Self::Odeon,
            Self::BaselinePageCache => Self::Baseline,
            other => other,
        }
    }
}

/// All runs of one row.
#[derive(Debug)]
pub(super) struct Measured {
    pub(super) row: Row,
    pub(super) samples: Vec<(System, Vec<Sample>)>,
}

type Metric = fn(&Sample) -> f64;

const RATE: Metric = |sample| sample.figures.records as f64 / sample.figures.seconds;
const DRAIN: Metric = |sample| sample.figures.drain_mb_s;
const P50: Metric = |sample| sample.figures.end_to_end_p50_ms;
const P99: Metric = |sample| sample.figures.end_to_end_p99_ms;
const CPU: Metric = |sample| sample.broker_cores * 1e6 / RATE(sample);
const THREAD_SHARE: Metric = |sample| 100.0 * sample.watched_cores / sample.broker_cores;
const PAUSE: Metric = |sample| sample.figures.ack_max_ms;

const COLUMNS: &[(&str, Metric)] = &[
    ("Records/s", RATE),
    ("MB/s", |sample| sample.figures.mb_s),
    ("End-to-end p50, ms", P50),
    ("End-to-end p99, ms", P99),
    ("Ack p99, ms", |sample| sample.figures.ack_p99_ms),
    ("Broker CPU, µs/record", CPU),
    ("Client CPU, µs/record", |sample| sample.client_cores * 1e6 / RATE(sample)),
    ("JIT compiler or system thread, % of CPU", THREAD_SHARE),
    ("Memory, MB", |sample| sample.peak_mb),
    ("Idle brokers, cores", |sample| sample.idle_cores),
    ("Other load, cores", |sample| sample.other_cores),
];
const DRAIN_COLUMNS: &[(&str, Metric)] = &[
    ("Drain, MB/s", DRAIN),
    ("Broker CPU, s/GB", |sample| sample.broker_cores * 1e3 / DRAIN(sample)),
    ("Memory, MB", |sample| sample.peak_mb),
];
const READER_COLUMNS: &[(&str, Metric)] =
    &[("End-to-end p50, ms", P50), ("End-to-end p99, ms", P99), ("Drain, MB/s", DRAIN)];
const FAILOVER_COLUMNS: &[(&str, Metric)] = &[("Longest wait for an ack, ms", PAUSE)];

impl Measured {
    fn spread(&self, system: System, metric: Metric) -> Option<Spread> {
        let (_, samples) = self.samples.iter().find(|(one, _)| *one == system)?;
        Spread::of(samples.iter().map(metric))
    }

    /// Odeon's median over that of `other`.
    fn ratio(&self, other: System, metric: Metric) -> Option<f64> {
        Some(self.spread(System::Odeon, metric)?.median / self.spread(other, metric)?.median)
    }

    fn columns(&self) -> &'static [(&'static str, Metric)] {
        match self.row {
            Row { kills: true, .. } => FAILOVER_COLUMNS,
            Row { drain: Some(_), .. } => DRAIN_COLUMNS,
            Row { neighbour: Some(Neighbour::CachedReader), .. } => READER_COLUMNS,
            _ => COLUMNS,
        }
    }
}

/// A row's lines in its table: each system's medians, with their ranges.
fn lines(measured: &Measured) -> String {
    let line = |(system, _): &(System, _)| {
        let spreads = measured.columns().iter();
        let spreads = spreads.filter_map(|(_, metric)| measured.spread(*system, *metric));
        let cells: Vec<String> = spreads.map(|spread| spread.to_string()).collect();
        format!("| {} | {} | {} |\n", measured.row.load(), system.name(), cells.join(" | "))
    };
    measured.samples.iter().map(line).collect()
}

/// The tables of the rows, and then their goals.
pub(super) fn text(all: &[Measured]) -> String {
    let verdicts = all.iter().flat_map(verdicts).map(|(_, line)| line + "\n");
    tables(all) + &verdicts.collect::<String>()
}

/// One Markdown table for each run of rows with the same cluster size and columns.
fn tables(all: &[Measured]) -> String {
    let table = |rows: &[Measured]| {
        let names: Vec<&str> = rows[0].columns().iter().map(|(name, _)| *name).collect();
        let (nodes, rule) = (rows[0].row.nodes, "--:|".repeat(names.len()));
        let body: String = rows.iter().map(lines).collect();
        format!(
            "| Load (nodes: {nodes}) | Broker | {} |\n|---|---|{rule}\n{body}\n",
            names.join(" | ")
        )
    };
    let kind = |measured: &Measured| (measured.row.nodes, measured.columns()[0].0);
    all.chunk_by(|a, b| kind(a) == kind(b)).map(table).collect()
}

/// For each goal whose systems were measured: whether it is met, and a line that says so. Odeon is also to need no more
/// CPU time than the baseline, and to have at least its rate at full speed.
pub(super) fn verdicts(measured: &Measured) -> Vec<(bool, String)> {
    let row = &measured.row;
    let judge = |(goal, other): (&Goal, System)| {
        let over = |what: &str| format!("{what} over {}'s", other.name());
        let own = |metric| measured.spread(System::Odeon, metric);
        let (what, figure, bound) = match *goal {
            Goal::P99 => (over("p99"), measured.ratio(other, P99)?, 1.0),
            Goal::Cpu(share) => (over("CPU"), measured.ratio(other, CPU)?, share),
            Goal::Rate => (over("rate"), measured.ratio(other, RATE)?, 1.0),
            Goal::SystemThread => ("system thread, %".to_owned(), own(THREAD_SHARE)?.median, 5.0),
            Goal::Pause(ms) => ("longest wait, ms".to_owned(), own(PAUSE)?.most, ms),
        };
        let (is_met, words) = match goal {
            Goal::Rate => (figure >= bound, "at least"),
            _ => (figure <= bound, "at most"),
        };
        Some((is_met, verdict(is_met, &row.name(), &what, figure, words, bound)))
    };
    let mut goals = Vec::from_iter(row.goals.iter().map(|goal| (goal, System::Kafka)));
    goals.extend((!row.kills).then_some((&Goal::Cpu(1.0), System::Baseline)));
    goals.extend((row.rate == 0).then_some((&Goal::Rate, System::Baseline)));
    goals.into_iter().filter_map(judge).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::versus::service::run::Figures;

    #[test]
    fn goals_compare_medians_and_skip_systems_that_were_not_measured() {
        let sample = |end_to_end_p99_ms, broker_cores| Sample {
            figures: Figures {
                records: 4_000,
                seconds: 4.0,
                end_to_end_p99_ms,
                ..Figures::default()
            },
            broker_cores,
            ..Sample::default()
        };
        let odeon = vec![sample(8.0, 0.06), sample(90.0, 0.06), sample(9.0, 0.06)];
        let mut measured = Measured {
            row: crate::versus::service::named("1 node, franz-go, 6 partitions")[0],
            samples: vec![(System::Odeon, odeon)],
        };
        assert_eq!(verdicts(&measured), []);
        measured.samples.push((System::Kafka, vec![sample(10.0, 0.1)]));
        measured.samples.push((System::Baseline, vec![sample(10.0, 0.05)]));
        let [(true, p99), (false, cpu)] = &verdicts(&measured)[..] else {
            panic!("{:?}", verdicts(&measured));
        };
        assert!(p99.ends_with("p99 over Kafka's 0.900 (at most 1)"), "{p99}");
        assert!(cpu.ends_with("CPU over baseline's 1.20 (at most 1)"), "{cpu}");
    }
}
