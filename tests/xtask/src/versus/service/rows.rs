//! The rows of the service load, and their goals.

use std::str::FromStr;

use super::drain::{Consumer, Drain};

/// The client library that produces and consumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Client {
    FranzGo,
    /// Sends batches that are already encoded, and does not decode those that it reads.
    Encoded,
    Librdkafka,
    /// librdkafka with a connection to every broker: `enable.sparse.connections=false`.
    LibrdkafkaConnected,
}

impl Client {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::FranzGo => "franz-go",
            Self::Encoded => "encoded",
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
    /// It is read repeatedly from the page cache.
    CachedReader,
    Deletion,
    /// It was written at full speed until just before, and the disk was not synced.
    EndedFlood,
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
    /// The system thread takes at most 5 % of the CPU time.
    SystemThread,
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
    /// Whether the records are uncompressed.
    pub(super) is_plain: bool,
    /// How long the consumer waits after each poll.
    pub(super) poll_ms: u32,
    /// A consumer that runs instead of `client`.
    pub(super) drain: Option<Drain>,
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
            Some(Neighbour::Backfill) => "beside a backfill".to_owned(),
            Some(Neighbour::ColdReader) => "beside a cold reader".to_owned(),
            Some(Neighbour::CachedReader) => "beside a cached reader".to_owned(),
            Some(Neighbour::Deletion) => "beside a deletion".to_owned(),
            Some(Neighbour::EndedFlood) => "after a flood".to_owned(),
            None if self.kills => format!("failover, {}", self.client.name()),
            None => self.drain.map_or(self.client.name(), |drain| drain.name).to_owned(),
        };
        let plain = if self.is_plain { ", uncompressed" } else { "" };
        let poll = match self.poll_ms {
            0 => String::new(),
            ms => format!(", {ms} ms a poll"),
        };
        format!("{kind}{plain}{poll}, {} partitions, {rate}", self.partitions)
    }

    /// Installs what the row needs besides the load program.
    pub(crate) fn install(&self) -> crate::sh::Result<()> {
        self.drain.as_ref().map_or(Ok(()), Drain::install)
    }

    /// The load that fills a [`Neighbour`]'s topic.
    pub(super) fn flood(&self) -> Self {
        // More partitions have smaller batches, which go through the journal and leave their segments unsynced.
        let partitions = if self.neighbour == Some(Neighbour::EndedFlood) { 48 } else { 12 };
        row(self.nodes, FranzGo, partitions, 0, &[])
    }
}

/// Parses a part of exactly one row's name, or `NODES/PARTITIONS/RATE[/plain][/poll=MS]`. The rate `encoded` is full
/// speed from that client, and any other is from franz-go. The row has goals if it is one of [`ROWS`].
impl FromStr for Row {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let positive = |part: &str| part.parse::<u32>().ok().filter(|number| *number > 0);
        let parse = || {
            let [nodes, partitions, rate, ref options @ ..] =
                text.split('/').collect::<Vec<_>>()[..]
            else {
                return <[Self; 1]>::try_from(named(text)).ok().map(|[only]| only);
            };
            let nodes = positive(nodes).filter(|nodes| *nodes <= 9)?;
            let (client, rate) = match rate {
                "full" => (FranzGo, 0),
                "encoded" if options.is_empty() => (Encoded, 0),
                rate => (FranzGo, positive(rate)?),
            };
            let mut row = row(nodes as usize, client, positive(partitions)?, rate, &[]);
            for option in options {
                match *option {
                    "plain" => row.is_plain = true,
                    _ => {
                        row.poll_ms =
                            positive(option.strip_prefix("poll=")?).filter(|ms| *ms <= 10_000)?
                    }
                }
            }
            Some(row)
        };
        let parsed = parse()
            .ok_or("expected a part of exactly one name of --list, or 1 to 9 nodes, partitions and a rate, \
             as in 1/6/1000 or 3/48/full; /plain and /poll=MS, up to 10000, may follow any rate but encoded")?;
        Ok(named(&parsed.name()).pop().unwrap_or(parsed))
    }
}

/// The rows whose names contain `part`.
pub(crate) fn named(part: &str) -> Vec<Row> {
    let all = ROWS.iter().copied();
    all.filter(|row| row.name().contains(part)).collect()
}

pub(super) const fn row(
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
        is_plain: false,
        poll_ms: 0,
        drain: None,
        goals,
    }
}

const fn beside(neighbour: Neighbour) -> Row {
    Row { neighbour: Some(neighbour), ..row(1, FranzGo, 6, 1_000, &[P99, Cpu(0.5)]) }
}

const fn java(name: &'static str, record_bytes: u32, max_poll_records: u32) -> Row {
    let drain =
        Drain { name, consumer: Consumer::Java(max_poll_records), record_bytes, backlog_mb: 500 };
    Row { drain: Some(drain), poll_ms: 100, ..row(1, FranzGo, 18, 0, &[Rate]) }
}

const fn kcat(name: &'static str, settings: &'static [&'static str]) -> Row {
    let drain =
        Drain { name, consumer: Consumer::Kcat(settings), record_bytes: 100, backlog_mb: 200 };
    Row { drain: Some(drain), ..row(1, FranzGo, 12, 0, &[Rate]) }
}

const fn failover(client: Client, partitions: u32, rate: u32) -> Row {
    Row { kills: true, ..row(3, client, partitions, rate, &[Pause(300.0)]) }
}

use Client::{Encoded, FranzGo, Librdkafka, LibrdkafkaConnected};
use Goal::{Cpu, P99, Pause, Rate, SystemThread};

/// Full speed comes last: it leaves the most behind.
const ROWS: &[Row] = &[
    row(1, FranzGo, 6, 1_000, &[P99]),
    row(1, FranzGo, 48, 10_000, &[P99, Cpu(0.5)]),
    row(1, FranzGo, 500, 10_000, &[P99, Cpu(0.7)]),
    row(1, Librdkafka, 48, 10_000, &[P99, Cpu(0.7)]),
    row(1, Librdkafka, 500, 10_000, &[P99, Cpu(0.7)]),
    Row { is_plain: true, poll_ms: 200, ..row(1, FranzGo, 48, 30_000, &[P99]) },
    java("Java drains 20 KB records", 20_000, 500),
    java("Java drains 1 KB records", 1_000, 20_000),
    kcat("kcat drains 100 B records with its default queue", &[]),
    kcat(
        "kcat drains 100 B records with a large queue",
        &["queued.min.messages=10000000", "queued.max.messages.kbytes=262144"],
    ),
    Row { is_plain: true, ..row(1, FranzGo, 48, 0, &[Rate, P99]) },
    row(1, FranzGo, 48, 0, &[Cpu(0.8), SystemThread]),
    row(1, Encoded, 48, 0, &[Rate, Cpu(0.8)]),
    beside(Neighbour::Backfill),
    beside(Neighbour::ColdReader),
    Row { goals: &[P99], ..beside(Neighbour::CachedReader) },
    beside(Neighbour::Deletion),
    beside(Neighbour::EndedFlood),
    row(3, FranzGo, 24, 3_000, &[P99, Cpu(0.5)]),
    row(3, FranzGo, 48, 10_000, &[P99, Cpu(0.45)]),
    row(3, FranzGo, 30, 0, &[Rate, Cpu(0.8), SystemThread]),
    row(3, Encoded, 30, 0, &[Rate, Cpu(0.8)]),
    failover(Librdkafka, 6, 1_000),
    failover(Librdkafka, 1, 100),
    failover(LibrdkafkaConnected, 1, 100),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parsed_row_has_goals_only_if_it_is_in_the_table() {
        let goals = |text: &str| text.parse::<Row>().map(|row| row.goals.len()).ok();
        assert_eq!(goals("3/30/full"), Some(3));
        assert_eq!(goals("3/30/encoded"), Some(2));
        assert_eq!(goals("3/48/1000"), Some(0));
        assert_eq!(goals("1/48/30000/plain/poll=200"), Some(1));
        assert_eq!(goals("1/48/30000/poll=200"), Some(0));
        assert_eq!(goals("Java drains 1 KB"), Some(1));
        for invalid in [
            "3/48",
            "3/48/0",
            "0/48/full",
            "3/0/full",
            "3/48/full/1",
            "Java",
            "1/6/encoded/plain",
            "1/6/9/poll=10001",
        ] {
            assert_eq!(goals(invalid), None, "{invalid}");
        }
    }
}
