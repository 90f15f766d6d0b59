//! The rows of the service load, and their goals.

/// The client library that produces and consumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Client {
    FranzGo,
    Librdkafka,
}

impl Client {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::FranzGo => "franz-go",
            Self::Librdkafka => "librdkafka",
        }
    }
}

/// A limit on one of Odeon's median figures.
#[derive(Debug, Clone, Copy)]
pub(super) enum Goal {
    /// The end-to-end p99 is at most Kafka's.
    P99,
    /// The CPU time per record is at most this share of Kafka's.
    Cpu(f64),
    /// The rate is at least Kafka's.
    Rate,
    /// The end-to-end p99 is at most twice that of Odeon's page-cache mode.
    P99OfPageCache,
    /// In every round, no acknowledgement takes more milliseconds than this.
    Pause(f64),
}

/// One load on clusters of one size. Every partition has a replica on each node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Row {
    pub(super) nodes: usize,
    pub(super) client: Client,
    pub(super) partitions: u32,
    /// Records per second; 0 for as many as the cluster takes.
    pub(super) rate: u32,
    /// Whether a node is killed when the measurement starts. Such a row has no consumer.
    pub(super) kills: bool,
    pub(super) goals: &'static [Goal],
}

impl Row {
    pub(crate) fn name(&self) -> String {
        let nodes = if self.nodes == 1 { "node" } else { "nodes" };
        format!("service, {} {nodes}, {}", self.nodes, self.load())
    }

    /// The name without the cluster's size.
    pub(super) fn load(&self) -> String {
        let rate = match self.rate {
            0 => "full speed".to_owned(),
            rate => format!("{rate}/s"),
        };
        let kind = if self.kills { "failover, " } else { "" };
        format!(
            "{kind}{}, {} partitions, {rate}",
            self.client.name(),
            self.partitions
        )
    }

    /// The loads that warm up Kafka's JIT compiler: large batches, then small ones.
    pub(super) fn warm_ups(nodes: usize) -> [Self; 2] {
        [0, 10_000].map(|rate| row(nodes, FranzGo, 48, rate, &[]))
    }
}

/// The rows whose names contain `part`.
pub(crate) fn named(part: &str) -> Vec<Row> {
    let all = ROWS.iter().copied();
    all.filter(|row| row.name().contains(part)).collect()
}

const fn row(
    nodes: usize,
    client: Client,
    partitions: u32,
    rate: u32,
    goals: &'static [Goal],
) -> Row {
    Row {
        nodes,
        client,
        partitions,
        rate,
        kills: false,
        goals,
    }
}

use Client::{FranzGo, Librdkafka};
use Goal::{Cpu, P99, P99OfPageCache, Pause, Rate};

/// Full speed comes last: it leaves the most behind.
const ROWS: &[Row] = &[
    row(1, FranzGo, 6, 1_000, &[P99, Cpu(0.5)]),
    row(1, FranzGo, 48, 10_000, &[P99, Cpu(0.7)]),
    row(1, FranzGo, 500, 10_000, &[P99, Cpu(0.7)]),
    row(1, Librdkafka, 48, 10_000, &[P99, Cpu(0.7)]),
    row(1, Librdkafka, 500, 10_000, &[P99, Cpu(0.7)]),
    row(1, FranzGo, 48, 0, &[Cpu(0.8)]),
    row(3, FranzGo, 48, 10_000, &[P99OfPageCache]),
    row(3, FranzGo, 500, 10_000, &[P99OfPageCache]),
    row(3, FranzGo, 48, 0, &[Rate]),
    Row {
        kills: true,
        ..row(3, Librdkafka, 6, 1_000, &[Pause(500.0)])
    },
];
