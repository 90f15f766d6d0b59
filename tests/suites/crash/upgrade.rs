//! A rolling upgrade from a released commit to this build, under load from librdkafka.

use odeon_tests::process::{NodeProcess, binary};
use tokio::runtime::Runtime;

use super::kills::acked_beyond;
use super::load::{Load, Shape};
use super::rolling::until_whole;
use crate::upgrade::{Release, connect, describe, released_binary, start_released_cluster};

/// The number of records that must be acknowledged with each mix of versions.
const RECORDS_PER_STEP: u64 = 2_000;

#[test]
#[ignore = "needs the released binary: cargo xtask upgrade"]
fn a_rolling_upgrade_loses_no_record_and_keeps_all_state() {
    let release = Release::of_binary();
    let mut cluster = start_released_cluster(release);
    let runtime = Runtime::new().unwrap();
    let expected = runtime.block_on(release.populate(&cluster));
    let shape = Shape {
        partitions: 6,
        replicas: 3,
        retention_bytes: 100_000_000,
        rate: 1_000,
        torn: false,
        defaults: true,
        groups: 1,
    };
    let mut load = Load::start(&cluster.bootstrap(), shape);
    acked_beyond(&mut load, RECORDS_PER_STEP, || ());
    for id in 1..=3 {
        let node = cluster.node(id);
        let (status, _) = node.stop("TERM");
        assert!(status.success(), "node {id}: {status}");
        node.set_binary(binary());
        node.start_again();
        let found = runtime.block_on(async { describe(&connect(&cluster).await).await });
        assert_eq!(found, expected, "after the upgrade of node {id}");
        let acknowledged = load.count("acked");
        acked_beyond(&mut load, acknowledged + RECORDS_PER_STEP, || ());
    }
    eprintln!("upgraded three nodes: {}", load.finish());
    runtime.block_on(release.check_upgraded(&cluster));
}

#[test]
#[ignore = "needs the released binary: cargo xtask upgrade"]
fn a_released_broker_restarts_against_upgraded_controllers() {
    // These settings need no cluster secret, which the added brokers lack.
    let mut cluster = start_released_cluster(Release::FIRST);
    let mut broker = NodeProcess::prepare_broker(4, cluster.nodes());
    broker.set_binary(&released_binary());
    broker.start_again();
    for id in 1..=3 {
        until_whole(&cluster);
        let node = cluster.node(id);
        assert!(node.stop("TERM").0.success(), "node {id}");
        node.set_binary(binary());
        node.start_again();
    }
    assert!(broker.stop("TERM").0.success());
    let logged = broker.log().len();
    broker.start_again();
    // The first release asks the controllers, and would hide a failure by falling back on its own metadata log.
    if Release::of_binary() == Release::FIRST {
        let log = broker.log_since(logged);
        assert!(log.contains("found the voters"), "{log}");
    }

    // A new broker has no metadata log to fall back on.
    let mut added = NodeProcess::prepare_broker(5, cluster.nodes());
    added.set_binary(&released_binary());
    added.start_again();
    Runtime::new().unwrap().block_on(async {
        let client = connect(&cluster).await;
        assert!(client.cluster().brokers.contains_key(&4));
    });
}
