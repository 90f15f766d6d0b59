//! A cluster under the highest load that the machine sustains has no needless election, fencing or ISR change, even
//! while a disk repeatedly blocks all writes for two seconds.
//!
//! `cargo xtask steady` runs it for minutes.

use std::thread::sleep;
use std::time::{Duration, Instant};

use odeon_launcher::poll_every;
use odeon_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use odeon_tests::RawConnection;
use odeon_tests::process::{ClusterProcess, Infrastructure, Volume};

use super::load::Load;
use super::number;

const TOPIC: &str = "steady";
const PARTITIONS: u32 = 12;
/// How long a disk blocks, and how long it then works.
const BLOCKED: Duration = Duration::from_secs(2);

/// The state that must not change.
#[derive(Debug, PartialEq, Eq)]
struct Snapshot {
    /// The term of the quorum: each election raises it.
    term: u64,
    /// Of each partition: the leader, its epoch, the ISR.
    leaders: Vec<(i32, i32, Vec<i32>)>,
    /// The nodes' log lines about elections, fencing and ISR changes.
    logged: Vec<String>,
}

const EVENTS: &[&str] = &[
    "this node is the active controller",
    "no longer the active controller",
    "fenced brokers",
    "a broker's process has exited",
    "leader is requesting an ISR change",
    "registered",
    "follower failed to append",
    "panicked",
];

fn snapshot(runtime: &tokio::runtime::Runtime, cluster: &ClusterProcess) -> Snapshot {
    let status = cluster.run_json(&["cluster", "status"]);
    let term = status["quorum"]["leader_epoch"].as_u64();
    let topic = |name: &str| MetadataRequestTopic {
        name: Some(name.to_owned()),
        ..MetadataRequestTopic::default()
    };
    let request = MetadataRequest {
        topics: Some(vec![topic(TOPIC), topic("__consumer_offsets")]),
        ..MetadataRequest::default()
    };
    let address = cluster.nodes()[0].address();
    let response = runtime.block_on(async {
        let mut connection = RawConnection::open(address).await;
        connection.call(12, &request).await
    });
    let mut leaders = Vec::new();
    for mut topic in response.topics {
        topic.partitions.sort_by_key(|each| each.partition_index);
        for mut each in topic.partitions {
            each.isr_nodes.sort_unstable();
            leaders.push((each.leader_id, each.leader_epoch, each.isr_nodes));
        }
    }
    let mut logged = Vec::new();
    for node in cluster.nodes() {
        let log = node.log();
        let lines = log.lines().filter(|line| EVENTS.iter().any(|words| line.contains(words)));
        logged.extend(lines.map(|line| format!("node {}: {line}", node.id())));
    }
    Snapshot { term: term.expect("a number"), leaders, logged }
}

#[test]
#[ignore = "installs librdkafka for Python: cargo xtask crash-quick"]
fn full_load_causes_no_election_or_fencing() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let seconds = number("ODEON_STEADY_SECONDS", 8);
    let blocks = number("ODEON_STEADY_BLOCKS", 0) == 1;
    let infrastructure = Infrastructure {
        volume: match blocks {
            true => Volume::Blockable(4_000),
            false => Volume::Shared,
        },
        ..Infrastructure::SHARED
    };
    let settings = [
        ("min.insync.replicas", "2"),
        ("log.retention.check.interval.ms", "1000"),
        ("log.initial.task.delay.ms", "1000"),
    ];
    let cluster = ClusterProcess::start_in(infrastructure, 3, &settings);
    let mut cluster = cluster.expect("this machine allows no volumes whose writes block");
    let shape = serde_json::json!({
        "bootstrap": cluster.bootstrap(),
        "topic": TOPIC,
        "partitions": PARTITIONS,
        "retention_bytes": 64 << 20,
        "producers": 2,
        "consumers": 1,
        "size": 100,
    });
    let mut load = Load::script("full.py", &shape);
    let has_read =
        poll_every(Duration::from_millis(50), Duration::from_secs(60), || load.count("read") > 0);
    assert!(has_read, "nothing is read");
    // The summary of ISR changes at info level is delayed.
    let logger = "odeon_actors_partition::partition::leader::actor::insync";
    cluster.run_json(&["cluster", "log-level", "debug", "--logger", logger]);
    let before = snapshot(&runtime, &cluster);
    let (begun, mut printed_at) = (Instant::now(), Instant::now());
    let mut blocked = 0;
    while begun.elapsed() < Duration::from_secs(seconds) {
        if blocks {
            let node = cluster.node(1 + blocked % 3);
            node.block_disk(true);
            sleep(BLOCKED);
            node.block_disk(false);
            blocked += 1;
        }
        sleep(BLOCKED);
        if printed_at.elapsed() > Duration::from_secs(60) {
            printed_at = Instant::now();
            eprintln!("{:?}, {blocked} blocks: {}", begun.elapsed(), load.ask("status"));
        }
    }
    let report = load.ask("status");
    let after = snapshot(&runtime, &cluster);
    let report_end = load.ask("finish");
    let news: Vec<_> = after.logged.iter().filter(|line| !before.logged.contains(line)).collect();
    eprintln!(
        "{:?}, a disk blocked {blocked} times for {BLOCKED:?}: {} elections, {} lines of news; {report}",
        begun.elapsed(),
        after.term - before.term,
        news.len(),
    );
    for line in &news {
        eprintln!("{line}");
    }
    assert_eq!(before, after, "{news:?}");
    assert_eq!(report_end["failed"], 0, "{report_end}");
    assert_eq!(report_end["produced"], report_end["acked"], "{report_end}");
}
