//! Directed tests of nodes with slow or full disks.

use std::path::Path;
use std::time::Duration;

use odeon_actors::impaired_disks::{self, ISOLATION_ENABLE};
use odeon_kernel::sim::DiskSpeed;
use odeon_kernel::spawn;
use odeon_metadata::PartitionImage;
use odeon_model::NodeId;
use odeon_tests::cluster::TestTopic;
use odeon_tests::records::batch;
use odeon_tests::{ClusterBuilder, TestCluster, poll_every};

use super::commands::Command;
use super::health::{self, simulate};
use super::topics::MIN_ISR;

const SLOW: DiskSpeed =
    DiskSpeed { latency: Duration::from_millis(100), bytes_per_second: 125_000_000 };
const INTERVAL: Duration = Duration::from_millis(100);

/// Fewer heartbeats make a run cheaper.
fn builder() -> ClusterBuilder {
    ClusterBuilder::new(3)
        .set("controller.quorum.election.timeout.ms", "1000")
        .set("broker.heartbeat.interval.ms", "500")
}

/// Slows down the disk of a node that is not the active controller, and returns that node.
fn slow_down_one(cluster: &TestCluster) -> NodeId {
    let slow = cluster.controller().unwrap() % 3 + 1;
    cluster.throttle_disk(slow, Some(("/data", SLOW)));
    slow
}

fn is_marked(cluster: &TestCluster) -> bool {
    impaired_disks::exist(&cluster.newest_image().unwrap())
}

fn all(cluster: &TestCluster, topic: &str, holds: impl Fn(&PartitionImage) -> bool) -> bool {
    let image = cluster.newest_image().unwrap();
    image.topic(topic).unwrap().partitions.values().all(|one| holds(one))
}

fn is_in_sync(cluster: &TestCluster, topic: &str) -> bool {
    all(cluster, topic, |one| one.isr.len() == one.replicas.len())
}

fn lacks_only(cluster: &TestCluster, topic: &str, node: NodeId) -> bool {
    all(cluster, topic, |one| one.has_leader() && one.isr.len() == 2 && !one.isr.contains(&node))
}

async fn within(cluster: &TestCluster, seconds: u64, holds: impl FnMut() -> bool) -> bool {
    poll_every(&cluster.clock(), INTERVAL, Duration::from_secs(seconds), holds).await
}

async fn throughout(cluster: &TestCluster, seconds: u64, mut holds: impl FnMut() -> bool) -> bool {
    !within(cluster, seconds, move || !holds()).await
}

/// Writes two records to each of three partitions. Returns the longest time of a second one, which needs no retry.
async fn latency(cluster: &TestCluster, topic: &TestTopic) -> Duration {
    let mut longest = Duration::ZERO;
    for partition in 0..3 {
        topic.produce(partition, "first").await;
        let since = cluster.clock().monotonic();
        topic.produce(partition, "second").await;
        longest = longest.max(cluster.clock().monotonic() - since);
    }
    longest
}

/// Waits until health names an impaired disk, checks its node, and returns the message.
async fn report(cluster: &TestCluster, node: NodeId) -> String {
    const NAME: &str = "disk at /data";
    let found =
        health::until(cluster, |found| found.problems.iter().any(|one| one.message.contains(NAME)))
            .await;
    let problem = found.problems.iter().find(|one| one.message.contains(NAME)).unwrap();
    assert_eq!(problem.nodes, [node]);
    problem.message.clone()
}

#[test]
fn a_slow_disk_delays_no_write_after_15_seconds_and_returns_once_it_has_stayed_well() {
    simulate(builder(), |cluster| async move {
        let orders = cluster.create_topic("orders", 3, 3).await;
        let slow = slow_down_one(&cluster);
        let since = cluster.clock().monotonic();
        assert!(!all(&cluster, "orders", |one| one.leader != slow));
        assert!(latency(&cluster, &orders).await >= SLOW.latency);
        assert!(within(&cluster, 15, || lacks_only(&cluster, "orders", slow)).await);
        assert!(latency(&cluster, &orders).await < SLOW.latency / 2);
        assert!(cluster.clock().monotonic() - since < Duration::from_secs(15));
        assert!(report(&cluster, slow).await.contains("has a slow disk"));

        cluster.create_topic("pairs", 3, 2).await;
        assert!(all(&cluster, "pairs", |one| !one.replicas.contains(&slow)));
        cluster.create_topic("triples", 1, 3).await;
        assert!(lacks_only(&cluster, "triples", slow));

        cluster.throttle_disk(slow, None);
        assert!(throughout(&cluster, 30, || lacks_only(&cluster, "orders", slow)).await);
        assert!(within(&cluster, 15, || is_in_sync(&cluster, "orders")).await);
        health::until(&cluster, |found| found.problems.is_empty()).await;
        for partition in 0..3 {
            assert_eq!(orders.fetch(partition, 0).await, ["first", "second", "first", "second"]);
        }
    });
}

#[test]
fn a_slow_replica_is_in_the_isr_while_it_is_needed_or_isolation_is_off() {
    simulate(builder(), |cluster| async move {
        let orders = cluster.create_topic_with("orders", 1, 3, &[(MIN_ISR, "2")]).await;
        cluster.create_topic_with("strict", 1, 3, &[(MIN_ISR, "3")]).await;
        cluster.create_topic("pairs", 3, 2).await;
        let slow = slow_down_one(&cluster);
        assert!(within(&cluster, 15, || lacks_only(&cluster, "orders", slow)).await);
        let are_kept = || is_in_sync(&cluster, "strict") && is_in_sync(&cluster, "pairs");
        assert!(throughout(&cluster, 2, are_kept).await);
        assert!(all(&cluster, "pairs", |one| one.leader != slow));
        orders.produce(0, "before").await;

        // The controller has one of the other replicas, and its successor must keep the mark.
        let killed = cluster.controller().unwrap();
        cluster.kill(killed);
        let has_returned = || {
            assert!(is_marked(&cluster));
            lacks_only(&cluster, "orders", killed)
        };
        assert!(within(&cluster, 10, has_returned).await);
        orders.produce(0, "after").await;
        cluster.restart(killed).await;
        assert!(within(&cluster, 10, || lacks_only(&cluster, "orders", slow)).await);

        let remedy = format!("{ISOLATION_ENABLE}=false");
        assert!(report(&cluster, slow).await.contains(&remedy));
        Command::start(&cluster, &format!("cluster config set {remedy}")).await.unwrap();
        assert!(within(&cluster, 5, || is_in_sync(&cluster, "orders")).await);
        assert!(throughout(&cluster, 2, || !is_marked(&cluster)).await);
        assert_eq!(orders.fetch(0, 0).await, ["before", "after"]);
    });
}

#[test]
fn a_slow_replica_rejoins_the_isr_before_a_healthy_node_stops() {
    simulate(builder(), |cluster| async move {
        cluster.create_topic("orders", 3, 3).await;
        let slow = slow_down_one(&cluster);
        // One of the two is the active controller.
        for healthy in [slow % 3 + 1, (slow + 1) % 3 + 1] {
            assert!(within(&cluster, 15, || lacks_only(&cluster, "orders", slow)).await);
            assert!(throughout(&cluster, 1, || lacks_only(&cluster, "orders", slow)).await);
            let stopping = cluster.clone();
            let stop = spawn(async move { stopping.stop(healthy).await });
            let is_replaced = || {
                assert!(all(&cluster, "orders", |one| one.isr.len() >= 2));
                lacks_only(&cluster, "orders", healthy)
            };
            // An ISR can shrink and grow within milliseconds. After 5 s, the node would stop without the replica.
            let (interval, limit) = (Duration::from_millis(1), Duration::from_secs(4));
            assert!(poll_every(&cluster.clock(), interval, limit, is_replaced).await);
            stop.await.unwrap();
            cluster.restart(healthy).await;
        }
    });
}

#[test]
fn new_logs_avoid_an_isolated_directory_and_stay_in_sync() {
    simulate(builder().set("log.dirs", "/data,/more"), |cluster| async move {
        let slow = slow_down_one(&cluster);
        assert!(within(&cluster, 15, || is_marked(&cluster)).await);
        assert!(report(&cluster, slow).await.contains("has a slow disk"));
        cluster.create_topic("orders", 2, 3).await;
        assert!(throughout(&cluster, 2, || is_in_sync(&cluster, "orders")).await);
        for partition in 0..2 {
            let log = cluster.log(slow, "orders", partition).unwrap();
            assert_eq!(log.directory().path(), Path::new("/more"));
        }
    });
}

#[test]
fn no_replica_leaves_if_all_disks_are_slow_or_the_slow_one_is_the_second_rack() {
    let racked = builder().set("broker.rack", "a").set_on(3, "broker.rack", "b");
    simulate(racked, |cluster| async move {
        cluster.create_topic("orders", 3, 3).await;
        for id in cluster.ids() {
            cluster.throttle_disk(id, Some(("/data", SLOW)));
        }
        let is_unchanged = || !is_marked(&cluster) && is_in_sync(&cluster, "orders");
        assert!(throughout(&cluster, 12, is_unchanged).await);
        cluster.throttle_disk(1, None);
        cluster.throttle_disk(2, None);
        let has_handed_over =
            || is_marked(&cluster) && all(&cluster, "orders", |one| one.leader != 3);
        assert!(within(&cluster, 15, has_handed_over).await);
        assert!(throughout(&cluster, 2, || is_in_sync(&cluster, "orders")).await);
    });
}

#[test]
fn a_full_follower_leaves_the_isr_within_seconds_and_returns_when_it_has_space() {
    simulate(builder(), |cluster| async move {
        let orders = cluster.create_topic_with("orders", 1, 3, &[(MIN_ISR, "2")]).await;
        let full = orders.leader(0).await % 3 + 1;
        cluster.set_volume(full, "/data", 4 << 30, 99);
        let since = cluster.clock().monotonic();
        orders.produce(0, "kept").await;
        assert!(cluster.clock().monotonic() - since < Duration::from_secs(5));
        assert!(report(&cluster, full).await.contains("has a full disk"));
        let is_isolated = || is_marked(&cluster) && lacks_only(&cluster, "orders", full);
        assert!(throughout(&cluster, 10, is_isolated).await);

        cluster.set_volume(full, "/data", 4 << 30, 0);
        assert!(within(&cluster, 15, || is_in_sync(&cluster, "orders")).await);
        assert_eq!(cluster.log(full, "orders", 0).unwrap().view().log_end(), 1);
    });
}

#[test]
fn a_hand_over_waits_neither_for_the_slow_disk_nor_for_the_deletions_on_it() {
    simulate(builder(), |cluster| async move {
        let orders = cluster.create_topic("orders", 3, 3).await;
        cluster.create_topic("old", 1, 3).await;
        let slow = cluster.controller().unwrap();
        let led =
            (0..3).find(|index| cluster.leader_of("orders", *index).unwrap().0 == slow).unwrap();
        let speed = DiskSpeed { latency: Duration::from_secs(5), ..SLOW };
        cluster.throttle_disk(slow, Some(("/data", speed)));
        assert!(throughout(&cluster, 9, || !is_marked(&cluster)).await);
        Command::start(&cluster, "topic delete old").await.unwrap();
        let (mut client, now_ms) = (cluster.client("producer"), cluster.clock().now_ms());
        client.produce_for_leader(slow, "orders", led, batch(now_ms, &["acks=1"])).await.unwrap();
        let mut client = client.with_request_timeout(Duration::from_secs(30));
        let pending = spawn(async move {
            client.produce(slow, "orders", led, batch(now_ms, &["pending"])).await
        });
        // The slow node cannot create these logs yet.
        let creator = cluster.clone();
        let new = spawn(async move { creator.create_topic("new", 3, 3).await });
        assert!(within(&cluster, 10, || is_marked(&cluster)).await);
        let has_left = || lacks_only(&cluster, "orders", slow) && lacks_only(&cluster, "new", slow);
        assert!(within(&cluster, 1, || has_left() && pending.is_finished()).await);
        let error = pending.await.unwrap().unwrap_err();
        assert!(format!("{error:?}").contains("NotLeaderOrFollower"), "{error:?}");
        assert_eq!(orders.fetch(led, 0).await, ["acks=1", "pending"]);
        assert_eq!(new.await.unwrap().produce(0, "first").await, 0);
    });
}

#[test]
fn two_slow_disks_of_three_are_reported_until_their_repair_and_stay_in_sync() {
    simulate(builder(), |cluster| async move {
        let orders = cluster.create_topic_with("orders", 1, 3, &[(MIN_ISR, "2")]).await;
        // The controller compares only the disks that have had eight probes.
        assert!(throughout(&cluster, 9, || !is_marked(&cluster)).await);
        (1..=2).for_each(|id| cluster.throttle_disk(id, Some(("/data", SLOW))));
        assert!(throughout(&cluster, 25, || is_in_sync(&cluster, "orders")).await);
        let found = health::until(&cluster, |found| found.problems.len() == 2).await;
        for (id, problem) in (1..).zip(&found.problems) {
            assert!(
                problem.message.starts_with(&format!("Node {id} has a slow disk")),
                "{problem:?}"
            );
        }
        assert_eq!(orders.produce(0, "kept").await, 0);
        (1..=2).for_each(|id| cluster.throttle_disk(id, None));
        assert!(throughout(&cluster, 17, || is_in_sync(&cluster, "orders")).await);
        health::until(&cluster, |found| found.problems.is_empty()).await;
    });
}

#[test]
fn the_only_disk_is_reported_if_it_hangs_at_rest() {
    simulate(ClusterBuilder::new(1), |cluster| async move {
        cluster.clock().sleep(Duration::from_secs(60)).await;
        let speed = DiskSpeed { latency: Duration::from_secs(25), ..SLOW };
        cluster.throttle_disk(1, Some(("/data", speed)));
        let message = report(&cluster, 1).await;
        assert!(message.contains("has taken more than 15s"), "{message}");
        cluster.throttle_disk(1, None);
    });
}

#[test]
fn the_only_disk_is_reported_while_its_syncs_take_seconds() {
    simulate(ClusterBuilder::new(1), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 1).await;
        for (seconds, cause) in [(2, "takes 20"), (25, "has taken more than 15s")] {
            let speed = DiskSpeed { latency: Duration::from_secs(seconds), ..SLOW };
            cluster.throttle_disk(1, Some(("/data", speed)));
            let message = report(&cluster, 1).await;
            assert!(message.contains(cause), "{message}");
            cluster.throttle_disk(1, None);
            health::until(&cluster, |found| found.problems.is_empty()).await;
        }
        assert_eq!(orders.produce(0, "kept").await, 0);
    });
}
