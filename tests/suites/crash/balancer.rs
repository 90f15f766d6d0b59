//! Five nodes under librdkafka's load heal themselves: one is destroyed, one joins, and a disk fills.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use odeon_tests::process::{ClusterProcess, Infrastructure, NodeProcess, Volume, run_json};
use serde_json::Value;

use super::load::{Load, Shape};

const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(120);
const SETTINGS: [(&str, &str); 10] = [
    ("odeon.balancer.mode", "balance"),
    ("odeon.balancer.interval.ms", "500"),
    ("odeon.balancer.repair.after.ms", "3000"),
    ("odeon.balancer.bytes.per.second", "2000000"),
    ("min.insync.replicas", "2"),
    ("log.segment.delete.delay.ms", "200"),
    ("odeon.log.journal.bytes", "0"),
    // A busy machine must not make further nodes look lost.
    ("broker.session.timeout.ms", "6000"),
    ("broker.heartbeat.interval.ms", "500"),
    ("controller.quorum.election.timeout.ms", "1500"),
];

/// The nodes of `odeon cluster status`, if all replicas are in sync.
fn nodes(bootstrap: &str) -> Result<Vec<Value>, String> {
    let status = run_json(bootstrap, &["cluster", "status"])?;
    let is_whole =
        status["partitions"]["under_replicated"] == 0 && status["partitions"]["offline"] == 0;
    let nodes = status["nodes"].as_array().filter(|_| is_whole);
    nodes.cloned().ok_or_else(|| status.to_string())
}

fn replicas(nodes: &[Value], id: i32) -> u64 {
    let node = nodes.iter().find(|node| node["node"] == id);
    node.map_or(0, |node| node["replicas"].as_u64().unwrap())
}

/// Waits until all replicas are in sync, the Balancer has no moves, and the nodes fulfil a condition.
fn until(bootstrap: &str, what: &str, holds: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    let begun = Instant::now();
    let check = || {
        std::thread::sleep(INTERVAL);
        let (status, nodes) = (run_json(bootstrap, &["cluster", "balancer"])?, nodes(bootstrap)?);
        let is_idle = status["moves"] == serde_json::json!([]) && status["planned"] == 0;
        let state = format!("{status} {nodes:?}");
        (is_idle && holds(&nodes)).then_some(nodes).ok_or(state)
    };
    let nodes =
        odeon_launcher::poll(TIMEOUT, check).unwrap_or_else(|state| panic!("{what}: {state}"));
    let counts = Vec::from_iter((1..=6).map(|id| replicas(&nodes, id)));
    eprintln!("{what} after {:?}; replicas by node: {counts:?}", begun.elapsed());
    nodes
}

/// The used and the total bytes of a node's disk.
fn space(node: &NodeProcess) -> (u64, u64) {
    let output = Command::new("stat").args(["-f", "-c", "%a %b %S"]).arg(node.data()).output();
    let text = String::from_utf8(output.unwrap().stdout).unwrap();
    let numbers = Vec::from_iter(text.split_whitespace().map(|one| one.parse::<u64>().unwrap()));
    ((numbers[1] - numbers[0]) * numbers[2], numbers[1] * numbers[2])
}

fn used_percent(node: &NodeProcess) -> u64 {
    let (used, total) = space(node);
    used * 100 / total
}

#[test]
#[ignore = "needs root, and installs librdkafka for Python: cargo xtask balancer"]
fn five_nodes_replace_a_lost_one_fill_a_new_one_and_relieve_a_disk_without_loss() {
    let infrastructure = Infrastructure { network: false, volume: Volume::Small(128) };
    let mut cluster =
        ClusterProcess::start_in(infrastructure, 5, &SETTINGS).expect("mounting needs root");
    let shape = Shape {
        partitions: 15,
        replicas: 3,
        retention_bytes: 100_000_000,
        rate: 500,
        torn: false,
        defaults: true,
        groups: 1,
    };
    let mut load = Load::start(&cluster.bootstrap(), shape);
    super::kills::acked_beyond(&mut load, 10_000, || std::thread::sleep(INTERVAL));
    let bootstrap = cluster.bootstrap();
    let total = |nodes: &[Value]| (1..=6).map(|id| replicas(nodes, id)).sum::<u64>();
    let all = total(&until(&bootstrap, "the cluster is settled", |_| true));

    // The active controller's node is lost, so the Balancer moves too.
    let lost =
        cluster.run_json(&["cluster", "status"])["quorum"]["leader"].as_i64().unwrap() as i32;
    cluster.node(lost).kill();
    until(&bootstrap, "the lost node is replaced", |nodes| {
        replicas(nodes, lost) == 0 && total(nodes) == all
    });

    let mut joined = NodeProcess::prepare_broker(6, cluster.nodes());
    joined.start_again();
    until(&bootstrap, "the new node has its share", |nodes| replicas(nodes, 6) >= all / 5);

    let full = &*cluster.node(lost % 5 + 1);
    let (used, capacity) = space(full);
    fs::write(full.data().join(".ballast"), vec![0; (capacity * 82 / 100 - used) as usize])
        .unwrap();
    let is_relieved =
        |nodes: &[Value]| replicas(nodes, full.id()) < all / 5 && used_percent(full) < 80;
    until(&bootstrap, "the full disk is relieved", is_relieved);
    eprintln!("the disk of node {} is {} % full", full.id(), used_percent(full));

    let is_at_rest = || {
        let before = cluster.run_json(&["topic", "describe", "kills"]);
        let moves = || {
            cluster.nodes().iter().map(|node| node.log().matches("the Balancer started").count())
        };
        let started: usize = moves().sum();
        std::thread::sleep(INTERVAL * 10);
        let after = cluster.run_json(&["topic", "describe", "kills"]);
        let lists = |topic: &Value| {
            let partitions = topic[0]["partitions"].as_array().unwrap().iter();
            Vec::from_iter(partitions.map(|one| one["replicas"].clone()))
        };
        (moves().sum::<usize>() == started && lists(&before) == lists(&after)).then_some(started)
    };
    // The other nodes may still even out what the relief gave them.
    let started = (0..3).find_map(|_| is_at_rest()).expect("replicas keep moving");
    assert_eq!(is_at_rest(), Some(started), "replicas move again");
    assert_eq!(total(&nodes(&bootstrap).unwrap()), all);
    eprintln!("{started} moves: {}", load.finish());
    for node in cluster.nodes().iter().chain([&joined]) {
        assert!(!node.log().contains("panicked"), "{}", node.log());
    }
}
