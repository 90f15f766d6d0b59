//! Measures the failover time: from the kill of a partition's leader to the next acknowledgement with `acks=all`.
//!
//! In each round, a client with current metadata sends one record to a probe partition and one to each of many
//! partitions, all led by the node that is killed at that moment. The node then restarts and rejoins all ISRs, and the
//! next round kills the new leader. Rounds in which the victim also led the metadata quorum are reported separately.
//! Optionally, a Java producer with default settings writes concurrently, and its longest gap between acknowledgements
//! is reported.
//!
//! `cargo xtask failover` runs many rounds, and sets the variables below.

// Processes are real, and so is their time.
#![allow(clippy::disallowed_methods)]

use std::time::{Duration, Instant};

use bytes::Bytes;
use odeon_client::{
    Client, ClientConfig, NewTopic, Producer, ProducerConfig, Record, parse_addresses,
};
use odeon_protocol::messages::describe_quorum_request::{
    DescribeQuorumRequest, PartitionData, TopicData,
};
use odeon_tests::RawConnection;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

mod java;
mod nodes;

use java::Java;
use nodes::{Fault, Nodes};

const LIMIT: Duration = Duration::from_secs(120);
const TOPIC: &str = "failover";

fn number(variable: &str, default: u32) -> u32 {
    let text = std::env::var(variable).ok();
    text.and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// A client with default settings, except for its retry backoff and timeouts.
async fn connect(nodes: &Nodes, request_timeout: Duration) -> Client {
    let mut config = ClientConfig::new(parse_addresses(&nodes.bootstrap()).expect("addresses"));
    config.retry_backoff = Duration::from_millis(20);
    config.retry_backoff_max = Duration::from_millis(20);
    config.request_timeout = request_timeout;
    // A connection attempt to an isolated node hangs like a request, so it gets the same timeout.
    config.connect_timeout = config.connect_timeout.min(request_timeout);
    Client::with_config(config).await.expect("a node answers")
}

/// Creates the topic, whose partitions the nodes other than `spare` lead in turn. After a controller fails, the voter
/// with the lowest id campaigns first. So if `spare` is 1, that node soon leads the quorum permanently.
async fn create(client: &Client, partitions: i32, spare: i32) {
    let mut replicas: Vec<i32> = (1..=3).filter(|id| *id != spare).collect();
    replicas.push(spare);
    let new = NewTopic {
        assignment: (0..partitions).map(|index| (index, replicas.clone())).collect(),
        ..NewTopic::named(TOPIC)
    };
    let created = client.admin().create_topics(&[new], false).await;
    for (name, result) in created.expect("an answer") {
        let why = result.err().map(|error| error.to_string());
        // The client retried because the first response was late.
        let why = why.filter(|why| !why.contains("TOPIC_ALREADY_EXISTS"));
        assert_eq!(why, None, "{name}");
    }
}

/// Waits until all replicas are in sync and one node leads all partitions, and returns that node.
async fn until_in_sync(client: &Client) -> i32 {
    let all = async {
        loop {
            if let Ok(topics) = client.admin().describe_topics(&[TOPIC]).await
                && let Some((_, Ok(topic))) = topics.into_iter().next()
                && topic.partitions.iter().all(|partition| partition.isr.len() == 3)
            {
                let first = topic.partitions.first().and_then(|partition| partition.leader);
                let same = topic.partitions.iter().all(|partition| partition.leader == first);
                if let Some(leader) = first.filter(|_| same) {
                    return leader;
                }
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(LIMIT, all).await.expect("all replicas come back in sync")
}

/// The node that leads the metadata quorum.
async fn controller(nodes: &Nodes) -> i32 {
    let mut addresses = nodes.addresses().into_values();
    let address = addresses.next().expect("there are nodes");
    let request = DescribeQuorumRequest {
        topics: vec![TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![PartitionData::default()],
            ..TopicData::default()
        }],
        ..DescribeQuorumRequest::default()
    };
    let response = RawConnection::open(address).await.call(1, &request).await;
    response.topics[0].partitions[0].leader_id
}

/// Sends a record to each of these partitions, and returns the times of the acknowledgements.
async fn send_all(producer: &Producer, partitions: std::ops::Range<i32>) -> Vec<Instant> {
    let mut waiting = JoinSet::new();
    for partition in partitions {
        let record = Record::to(TOPIC).partition(partition).value(Bytes::from_static(b"x"));
        let mut delivery = producer.enqueue(record).await.expect("there is room");
        waiting.spawn(async move {
            delivery.wait().await.expect("it is acknowledged");
            Instant::now()
        });
    }
    waiting.join_all().await
}

/// The failover times of the rounds.
#[derive(Debug, Default)]
struct Times {
    probe_ms: Vec<u128>,
    last_ms: Vec<u128>,
    java_ms: Vec<u128>,
}

impl Times {
    fn report(&mut self, what: &str) {
        let rows = [
            ("probe", &mut self.probe_ms),
            ("last", &mut self.last_ms),
            ("a Java producer's silence", &mut self.java_ms),
        ];
        for (which, times) in rows {
            times.sort_unstable();
            if !times.is_empty() {
                // The nearest-rank percentile.
                let at = |percent: usize| times[(times.len() * percent).div_ceil(100) - 1];
                eprintln!(
                    "| {what} | {which} | {} | {} | {} | {} |",
                    times.len(),
                    at(50),
                    at(99),
                    at(100)
                );
            }
        }
    }
}

/// The cluster, its clients and the results.
struct Bench {
    fault: Fault,
    partitions: i32,
    nodes: Nodes,
    client: Client,
    producer: Producer,
    java: Option<Java>,
    leader: Times,
    both: Times,
    /// When the last fault was, and whether it struck the active controller too.
    last: Option<(Instant, bool)>,
}

impl Bench {
    async fn start(fault: Fault, partitions: i32) -> Self {
        let nodes = Nodes::from_environment(fault);
        let client = connect(&nodes, fault.request_timeout()).await;
        let spare = i32::try_from(number("ODEON_FAILOVER_SPARE", 3)).expect("an id");
        create(&client, partitions + 1, spare).await;
        let config = ProducerConfig {
            request_timeout: fault.request_timeout(),
            ..ProducerConfig::default()
        };
        let producer = client.producer(config).expect("a producer");
        until_in_sync(&client).await;
        Self {
            fault,
            partitions,
            java: Java::from_environment(&nodes.bootstrap(), TOPIC),
            nodes,
            client,
            producer,
            leader: Times::default(),
            both: Times::default(),
            last: None,
        }
    }

    async fn round(&mut self, round: u32) {
        let victim = self.until_in_sync().await;
        send_all(&self.producer, 0..self.partitions + 1).await;
        let active = controller(&self.nodes).await;
        let struck = Instant::now();
        self.nodes.inject(victim, self.fault);
        let (probe, many) = tokio::join!(
            send_all(&self.producer, 0..1),
            send_all(&self.producer, 1..self.partitions + 1)
        );
        let last = many.into_iter().max().expect("there are some");
        let times = match victim == active {
            true => &mut self.both,
            false => &mut self.leader,
        };
        let (probe, last) = (probe[0] - struck, last - struck);
        times.probe_ms.push(probe.as_millis());
        times.last_ms.push(last.as_millis());
        self.last = Some((struck, victim == active));
        eprintln!("round {round}: node {victim}, controller {active}: {probe:?}, {last:?}");
        self.nodes.end_fault(victim, self.fault);
    }

    /// Waits until all replicas are in sync, and records the Java producer's longest gap. Returns the leader.
    async fn until_in_sync(&mut self) -> i32 {
        let leader = until_in_sync(&self.client).await;
        if let (Some(java), Some((since, was_active))) = (&self.java, self.last.take())
            && let Some(silence) = java.longest_silence(since)
        {
            let times = match was_active {
                true => &mut self.both,
                false => &mut self.leader,
            };
            times.java_ms.push(silence.as_millis());
        }
        leader
    }

    async fn end(mut self) {
        self.until_in_sync().await;
        eprintln!("| victim | partition | rounds | p50 ms | p99 ms | worst ms |");
        self.leader.report("leader");
        self.both.report("leader and controller");
        let all = self.leader.last_ms.iter().chain(&self.both.last_ms);
        let worst = all.max().copied().unwrap_or_default();
        // The limit is loose because tests share the machine. The documented time is measured on an idle one.
        assert!(worst < 20_000, "{worst} ms");
        self.producer.close().await;
    }
}

#[test]
fn writes_resume_within_seconds_of_a_leader_failure() {
    let rounds = number("ODEON_FAILOVER_ROUNDS", 2);
    let partitions = i32::try_from(number("ODEON_FAILOVER_PARTITIONS", 30)).expect("a count");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let mut bench = Bench::start(Fault::from_environment(), partitions).await;
        for round in 1..=rounds {
            bench.round(round).await;
        }
        bench.end().await;
    });
}
