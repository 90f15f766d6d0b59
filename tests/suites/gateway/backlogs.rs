//! The size of fetch responses, and backlogs that are not in the page cache.

use std::time::Duration;

use odeon_kernel::{Clock, SystemClock};
use odeon_protocol::messages::fetch_request::FetchPartition;
use odeon_protocol::messages::{FetchRequest, FetchResponse};
use odeon_tests::node::{NodeBuilder, produce};
use odeon_tests::records::{batch, headers};
use odeon_tests::requests::fetch_request;
use odeon_tests::{RawConnection, TestNode};

const MIB: usize = 1 << 20;
const PARTITIONS: usize = 6;
/// The size of the large batches. A limit can leave that much unused.
const BATCH_BYTES: usize = 100_000;

/// Starts a node that has 3 MB in each partition, in large and small batches.
async fn filled(builder: NodeBuilder) -> TestNode {
    let node = builder.set("odeon.log.acks.durability", "page-cache").start().await;
    node.create_topic("t", PARTITIONS as i32, &[]).await;
    let (mut connection, large) = (node.connect().await, "x".repeat(BATCH_BYTES - 100));
    for partition in 0..PARTITIONS as i32 {
        for index in 0..40 {
            let records = batch(1_000, &[if index % 4 == 3 { "small" } else { &large }]);
            assert_eq!(produce(&mut connection, "t", partition, records).await.error_code, 0);
        }
    }
    node
}

fn request(offset: i64, partition_bytes: usize, max_bytes: usize) -> FetchRequest {
    let mut request = fetch_request(("t", 0), offset, 0, partition_bytes as i32);
    let first = request.topics[0].partitions.remove(0);
    let all = (0..PARTITIONS as i32).map(|partition| FetchPartition { partition, ..first.clone() });
    request.topics[0].partitions.extend(all);
    FetchRequest { max_bytes: max_bytes as i32, ..request }
}

/// Returns the size of a response's records, which must be consecutive from `offset` on.
fn size(response: &FetchResponse, offset: i64) -> usize {
    let sizes = response.responses[0].partitions.iter().map(|data| {
        let records = data.records.as_ref().unwrap();
        assert_eq!(data.error_code, 0);
        assert!(headers(records).iter().zip(offset..).all(|(one, at)| one.base_offset == at));
        records.len()
    });
    sizes.sum()
}

async fn assert_fills_limits(connection: &mut RawConnection) {
    for (partition_bytes, max_bytes) in [(MIB, 50 * MIB), (5 * MIB / 2, 50 * MIB), (MIB, 4 * MIB)] {
        let bytes = size(&connection.call(12, &request(1, partition_bytes, max_bytes)).await, 1);
        let limit = max_bytes.min(PARTITIONS * partition_bytes);
        assert!((limit - PARTITIONS * BATCH_BYTES..=limit).contains(&bytes), "{bytes} of {limit}");
    }
}

fn with_budget(mib: usize) -> NodeBuilder {
    NodeBuilder::default().set("odeon.queued.max.response.bytes", &(mib * MIB).to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_fills_its_limits_also_after_quick_fetches_and_from_the_disk() {
    let node = filled(with_budget(512)).await;
    let mut connection = node.connect().await;
    assert_fills_limits(&mut connection).await;
    for _ in 0..200 {
        assert_eq!(size(&connection.call(12, &request(40, MIB, 50 * MIB)).await, 40), 0);
    }
    // A read that continues another is sent from the file.
    connection.call(12, &request(0, BATCH_BYTES, 50 * MIB)).await;
    assert_fills_limits(&mut connection).await;
    let node = node.restart().await;
    let mut connection = node.connect().await;
    odeon_tests::node::until_led(&mut connection, "t").await;
    evict(node.node.handle().logs.directories().next().unwrap().path());
    assert_fills_limits(&mut connection).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_budget_limits_only_records_in_memory() {
    let node = filled(with_budget(64)).await;
    let mut connection = node.connect().await;
    // An offset that needs the index is copied. The fetch has an eighth of a pool of 24 MiB.
    let bytes = size(&connection.call(12, &request(4, MIB, 50 * MIB)).await, 4);
    assert!((3 * MIB - BATCH_BYTES..=3 * MIB).contains(&bytes), "{bytes}");
    connection.call(12, &request(0, BATCH_BYTES, 50 * MIB)).await;
    let log = node.node.handle().logs.get(&odeon_model::TopicPartition::new("t", 0)).unwrap();
    // Not every platform and file system can send from a file.
    if log.reader().part(1, MIB, 40).unwrap().is_some() {
        assert_fills_limits(&mut connection).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumers_that_pause_for_five_seconds_keep_their_connections() {
    let node = filled(with_budget(512)).await;
    let mut paused = Vec::new();
    for _ in 0..8 {
        let mut connection = node.connect().await;
        connection.send(12, &request(0, 4 * MIB, 50 * MIB)).await;
        paused.push(connection);
    }
    let pause = SystemClock::new().sleep(Duration::from_secs(5));
    assert!(size(&node.connect().await.call(12, &request(0, MIB, 50 * MIB)).await, 0) > 5 * MIB);
    pause.await;
    for mut connection in paused {
        assert!(size(&connection.answer::<FetchRequest>(12).await.1, 0) > 5 * MIB);
        assert!(size(&connection.call(12, &request(0, MIB, 50 * MIB)).await, 0) > 5 * MIB);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_catches_up_from_its_leaders_disks() {
    let mut cluster = odeon_tests::process::ClusterProcess::start(3, &[]);
    cluster.run_json(&["topic", "create", "t", "--partitions", "2", "--replication-factor", "3"]);
    cluster.until_healthy();
    cluster.node(3).stop("TERM");
    let client = odeon_client::Client::connect(cluster.bootstrap().as_str()).await.unwrap();
    let producer = client.producer(Default::default()).unwrap();
    for index in 0..40 {
        let record = odeon_client::Record::to("t").partition(index % 2);
        producer.send(record.value(vec![index as u8; 300_000])).await.unwrap();
    }
    cluster.nodes()[..2].iter().for_each(|node| evict(&node.data()));
    cluster.node(3).start_again();
    cluster.until_healthy();
    for segment in ["t-0", "t-1"].map(|name| format!("{name}/{:020}.log", 0)) {
        let [leader, follower] =
            [1, 3].map(|id| std::fs::metadata(cluster.node(id).data().join(&segment)).unwrap());
        assert!(leader.len() > 6_000_000 && follower.len() == leader.len(), "{segment}");
    }
}

/// On Linux, drops the synced segments of topic `t` in a log directory from the page cache.
fn evict(directory: &std::path::Path) {
    if cfg!(target_os = "linux") {
        let script = "for f in t-*/*.log; do dd if=$f iflag=nocache count=0 status=none; done";
        let mut shell = std::process::Command::new("sh");
        assert!(shell.args(["-ec", script]).current_dir(directory).status().unwrap().success());
    }
}
