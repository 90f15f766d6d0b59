//! A rolling upgrade from the released commit to this build, under load from librdkafka.

use odeon_tests::process::binary;
use tokio::runtime::Runtime;

use super::kills::acked_beyond;
use super::load::{Load, Shape};
use crate::upgrade::{connect, describe, populate, start_released_cluster};

/// The number of records that must be acknowledged with each mix of versions.
const RECORDS_PER_STEP: u64 = 2_000;

#[test]
#[ignore = "needs the released binary: cargo xtask upgrade"]
fn a_rolling_upgrade_loses_no_record_and_keeps_all_state() {
    let mut cluster = start_released_cluster();
    let runtime = Runtime::new().unwrap();
    let expected = runtime.block_on(async {
        let client = connect(&cluster).await;
        populate(&client).await;
        describe(&client).await
    });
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
    for node in cluster.nodes() {
        assert!(!node.log().contains("panicked"), "{}", node.log());
    }
}
