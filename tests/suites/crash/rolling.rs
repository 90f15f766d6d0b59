//! A rolling restart while clients with default settings run.

use std::time::{Duration, Instant};

use odeon_launcher::poll_every;
use odeon_tests::process::{ClusterProcess, NodeProcess};

use super::load::{Load, Shape};

/// How often each node is restarted.
const TIMES: u32 = 2;

/// Waits until all replicas are in sync, as an operator does before restarting the next node.
pub(crate) fn until_in_sync(cluster: &ClusterProcess) {
    let mut status = serde_json::Value::Null;
    let is_in_sync = poll_every(Duration::from_millis(50), Duration::from_secs(60), || {
        status = cluster.run_json(&["cluster", "status"]);
        status["partitions"]["under_replicated"] == 0 && status["partitions"]["offline"] == 0
    });
    assert!(is_in_sync, "{status}");
}

#[test]
#[ignore = "installs librdkafka for Python: cargo xtask crash-quick"]
fn a_rolling_restart_fails_no_record_of_producers_at_their_defaults() {
    let begun = Instant::now();
    let mut cluster = ClusterProcess::start(3, &[("min.insync.replicas", "2")]);
    let shape = Shape {
        partitions: 6,
        replicas: 3,
        retention_bytes: 100_000_000,
        rate: 1_500,
        torn: false,
        defaults: true,
        groups: 1,
    };
    let mut load = Load::start(&cluster.bootstrap(), shape);
    let (mut slowest_stop, mut slowest_start) = (Duration::ZERO, Duration::ZERO);
    for _ in 0..TIMES {
        for id in 1..=3 {
            let before = load.count("acked");
            super::kills::acked_beyond(&mut load, before, || ());
            until_in_sync(&cluster);
            let (status, took) = cluster.node(id).stop("TERM");
            assert!(status.success(), "node {id}: {status}");
            slowest_stop = slowest_stop.max(took);
            slowest_start = slowest_start.max(cluster.node(id).start_again());
        }
    }
    let report = load.finish();
    eprintln!(
        "{} restarts in {:?}: slowest stop {slowest_stop:?}, slowest start {slowest_start:?}, \
         slowest record {} ms, {} records sent again: {report}",
        TIMES * 3,
        begun.elapsed(),
        report["slowest_ms"],
        report["resent"],
    );
    for node in cluster.nodes() {
        assert!(!node.log().contains("panicked"), "{}", node.log());
    }
}

/// Restarts delay rebalances, so the load's members get assignments at any time.
#[test]
#[ignore = "installs librdkafka for Python: cargo xtask crash-quick"]
fn a_member_of_the_load_closes_with_an_assignment_that_it_has_not_polled() {
    let node = NodeProcess::start(&[]);
    let shape = serde_json::json!({ "bootstrap": node.address().to_string() });
    let status = Load::script("late_assignment.py", &shape).ask("status");
    assert_eq!(status["faults"], serde_json::json!([]));
    assert_eq!(status["assignments"], 0);
}
