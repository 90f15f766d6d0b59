//! The rows of the service load, and their goals.

/// The client library that produces and consumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Client {
    FranzGo,
    Librdkafka,
    /// librdkafka with a connection to every broker: `enable.sparse.connections=false`.
    LibrdkafkaConnected,
}

impl Client {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::FranzGo => "franz-go",
            Self::Librdkafka => "librdkafka",
            Self::LibrdkafkaConnected => "librdkafka-connected",
        }
    }
}

/// What happens to a second, large topic during a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Neighbour {
    /// It is written and read at full speed.
    Backfill,
    /// It is read from the beginning, and is not in the page cache.
    ColdReader,
    Deletion,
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
    /// The end-to-end p99 is at most 1.5 times that of Odeon's page-cache mode.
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
    pub(super) neighbour: Option<Neighbour>,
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
        let kind = match self.neighbour {
            Some(Neighbour::Backfill) => "beside a backfill, ",
            Some(Neighbour::ColdReader) => "beside a cold reader, ",
            Some(Neighbour::Deletion) => "beside a deletion, ",
            None if self.kills => "failover, ",
            None => "",
        };
        format!(
            "{kind}{}, {} partitions, {rate}",
            self.client.name(),
            self.partitions
        )
    }

    /// The load that fills a [`Neighbour`]'s topic.
    pub(super) fn flood(nodes: usize) -> Self {
        row(nodes, FranzGo, 12, 0, &[])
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
        neighbour: None,
        goals,
    }
}

const fn beside(neighbour: Neighbour) -> Row {
    Row {
        neighbour: Some(neighbour),
        ..row(1, FranzGo, 6, 1_000, &[P99])
    }
}

const fn failover(client: Client, partitions: u32, rate: u32) -> Row {
    Row {
        kills: true,
        ..row(3, client, partitions, rate, &[Pause(300.0)])
    }
}

use Client::{FranzGo, Librdkafka, LibrdkafkaConnected};
use Goal::{Cpu, P99, P99OfPageCache, Pause, Rate};

/// Full speed comes last: it leaves the most behind.
const ROWS: &[Row] = &[
    row(1, FranzGo, 6, 1_000, &[P99, Cpu(0.5)]),
    row(1, FranzGo, 24, 3_000, &[P99, Cpu(0.7)]),
    row(1, FranzGo, 48, 10_000, &[P99, Cpu(0.7)]),
    row(1, FranzGo, 500, 10_000, &[P99, Cpu(0.7)]),
    row(1, Librdkafka, 48, 10_000, &[P99, Cpu(0.7)]),
    row(1, Librdkafka, 500, 10_000, &[P99, Cpu(0.7)]),
    row(1, FranzGo, 48, 0, &[Cpu(0.8)]),
    beside(Neighbour::Backfill),
    beside(Neighbour::ColdReader),
    beside(Neighbour::Deletion),
    row(3, FranzGo, 24, 3_000, &[P99OfPageCache]),
    row(3, FranzGo, 48, 10_000, &[P99OfPageCache]),
    row(3, FranzGo, 500, 10_000, &[P99OfPageCache]),
    row(3, FranzGo, 48, 0, &[Rate]),
    failover(Librdkafka, 6, 1_000),
    failover(Librdkafka, 1, 100),
    failover(LibrdkafkaConnected, 1, 100),
];
