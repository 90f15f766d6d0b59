//! Bit rot on one disk. The corrupt replica is repaired from the others, does not lead, and deletes no records.

use std::path::Path;
use std::time::Duration;

use odeon_kernel::Disk;
use odeon_metadata::MetadataImage;
use odeon_tests::cluster::TestTopic;
use odeon_tests::{ClusterBuilder, TestCluster};

use super::until_all_have_orders;
use crate::durability::simulate;

const FILE: &str = "/data/orders-0/00000000000000000000.log";
const RECORDS: usize = 60;

fn scrubbing() -> ClusterBuilder {
    ClusterBuilder::new(3).set("odeon.log.scrub.bytes.per.second", "100000000")
}

async fn filled(cluster: &TestCluster) -> TestTopic {
    let orders = cluster.create_topic("orders", 1, 3).await;
    for n in 0..RECORDS {
        orders.produce(0, &format!("record {n}")).await;
    }
    orders
}

fn rot(cluster: &TestCluster, id: i32, at: u64) {
    cluster.disk(id).corrupt(Path::new(FILE), at, 0x10).unwrap();
}

fn isr(image: &MetadataImage) -> Vec<i32> {
    image.partition("orders", 0).map_or(Vec::new(), |p| p.isr.clone())
}

/// Rises with each change of the ISR.
fn epoch(image: &MetadataImage) -> i32 {
    let partition = image.partition("orders", 0);
    partition.map_or(-1, |partition| partition.partition_epoch)
}

/// Waits until the segment is identical on all disks.
async fn equal(cluster: &TestCluster) {
    let read = |id| cluster.disk(id).read(Path::new(FILE)).unwrap();
    for _ in 0..10_000 {
        if read(1) == read(2) && read(2) == read(3) {
            return;
        }
        cluster.clock().sleep(Duration::from_millis(1)).await;
    }
    panic!("the disks differ");
}

async fn another_leads(cluster: &TestCluster, former: i32) {
    cluster
        .until("another leads", |image| {
            let partition = image.partition("orders", 0);
            partition.is_some_and(|p| p.leader >= 0 && p.leader != former)
        })
        .await;
}

async fn until_repaired(cluster: &TestCluster, orders: &TestTopic) {
    cluster.until("all are in sync", |image| isr(image).len() == 3).await;
    let expected: Vec<String> = (0..RECORDS).map(|n| format!("record {n}")).collect();
    assert_eq!(orders.fetch(0, 0).await, expected);
    equal(cluster).await;
}

#[test]
fn a_corrupt_follower_leaves_the_isr_and_rejoins_with_its_leaders_bytes() {
    simulate(scrubbing(), |cluster| async move {
        let orders = filled(&cluster).await;
        equal(&cluster).await;
        let leader = orders.leader(0).await;
        for (place, at) in [("a record", 2_000), ("a header", 0), ("a header's end", 55)] {
            let victim = cluster.ids().find(|id| *id != leader).unwrap();
            let before = epoch(&cluster.image(leader).expect("the leader runs"));
            rot(&cluster, victim, at);
            // The follower may rejoin before the test sees the smaller ISR, so the test checks the epoch.
            cluster.until(place, |image| epoch(image) > before).await;
            until_repaired(&cluster, &orders).await;
            assert_eq!(orders.leader(0).await, leader, "{place}");
        }
        cluster.shutdown().await;
    });
}

#[test]
fn a_corrupt_leader_resigns_and_is_repaired_by_its_successor() {
    simulate(scrubbing(), |cluster| async move {
        let orders = filled(&cluster).await;
        equal(&cluster).await;
        let leader = orders.leader(0).await;
        rot(&cluster, leader, 2_000);
        another_leads(&cluster, leader).await;
        until_repaired(&cluster, &orders).await;
        cluster.shutdown().await;
    });
}

#[test]
fn a_batch_that_a_follower_rejects_makes_the_leader_check_its_log() {
    let builder = ClusterBuilder::new(3)
        .set("odeon.log.scrub.bytes.per.second", "0")
        .set("replica.lag.time.max.ms", "600");
    simulate(builder, |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 3).await;
        until_all_have_orders(&cluster).await;
        let leader = orders.leader(0).await;
        let late = cluster.ids().find(|id| *id != leader).unwrap();
        cluster.kill(late);
        for n in 0..RECORDS {
            orders.produce(0, &format!("record {n}")).await;
        }
        rot(&cluster, leader, 2_000);
        cluster.restart(late).await;
        another_leads(&cluster, leader).await;
        until_repaired(&cluster, &orders).await;
        cluster.shutdown().await;
    });
}
