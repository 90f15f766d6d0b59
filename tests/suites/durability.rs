//! Simulated nodes that lose power right after an administrative change, or run out of disk space.

use std::sync::Arc;
use std::time::Duration;

use odeon_actors::controller::NewTopic;
use odeon_kernel::sim::SimClock;
use odeon_kernel::{Rng, spawn};
use odeon_model::NodeId;
use odeon_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use odeon_protocol::messages::{DeleteRecordsRequest, DeleteTopicsRequest};
use odeon_tests::cluster::TestTopic;
use odeon_tests::cluster::ops::AttemptResult;
use odeon_tests::{ClusterBuilder, ClusterClient, TestCluster};

use crate::cluster::print_logs;
use crate::deadlines::run_simulated;

mod admin;
mod deleted_records;
mod elections;
mod first_batches;
mod full_disk;
mod hand_overs;
mod lost_leaders;
mod moves;
mod recoveries;
mod removed_replicas;
mod replaced_coordinator;
mod stalls;
mod zero_timeout;

/// Runs `test` on a simulated cluster.
pub(crate) fn simulate<F>(
    builder: ClusterBuilder,
    test: impl FnOnce(TestCluster) -> F + Send + 'static,
) where
    F: Future<Output = ()> + Send + 'static,
{
    print_logs();
    let (clock, rng) = (SimClock::default(), Arc::new(Rng::from_seed(1)));
    let builder = builder.simulated(&clock, &rng);
    let run = async move { Box::pin(test(builder.start().await)).await };
    run_simulated(&clock, &rng, run);
}

/// Creates `orders` with one partition on these brokers.
async fn orders_on(cluster: &TestCluster, replicas: &[NodeId]) -> TestTopic {
    let mut topic = NewTopic::automatic("orders", None);
    topic.assignments = vec![(0, replicas.to_vec())];
    let controller = cluster.with_node(1, |node| node.handle().controller.clone()).unwrap();
    controller.create_topics(vec![topic], false).await.unwrap();
    cluster.topic("orders")
}

/// Lets simulated time pass.
async fn pass(cluster: &TestCluster, seconds: u64) {
    cluster.clock().sleep(Duration::from_secs(seconds)).await;
}

/// Cuts the power of all nodes, which lose everything that was not synced, and starts them again.
async fn power_cycle(cluster: &TestCluster) {
    cluster.ids().for_each(|id| cluster.power_cut_losing_all(id));
    boot_all(cluster).await;
}

async fn boot_all(cluster: &TestCluster) {
    let boots: Vec<_> = cluster.ids().map(|id| spawn(cluster.clone().boot(id))).collect();
    for boot in boots {
        boot.await.unwrap().unwrap();
    }
}

/// Repeats a request until it succeeds, for up to a simulated minute.
async fn eventually<T, F>(cluster: &TestCluster, request: impl Fn(ClusterClient) -> F) -> T
where
    F: Future<Output = AttemptResult<T>>,
{
    let clock = cluster.clock();
    let deadline = clock.monotonic() + Duration::from_secs(60);
    loop {
        match request(cluster.client("admin")).await {
            Ok(result) => return result,
            Err(trouble) => assert!(clock.monotonic() < deadline, "{trouble:?}"),
        }
        clock.sleep(Duration::from_millis(50)).await;
    }
}

/// Deletes the records of `orders-0` before `offset`. Returns the error code.
pub(crate) async fn delete_records(cluster: &TestCluster, leader: NodeId, offset: i64) -> i16 {
    delete_records_within(cluster, leader, offset, 3_000).await
}

async fn delete_records_within(
    cluster: &TestCluster,
    leader: NodeId,
    offset: i64,
    timeout_ms: i32,
) -> i16 {
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: "orders".to_owned(),
            partitions: vec![DeleteRecordsPartition { offset, ..Default::default() }],
            ..Default::default()
        }],
        timeout_ms,
        ..Default::default()
    };
    let response = cluster.client("admin").call(leader, 2, &request).await.unwrap();
    response.topics[0].partitions[0].error_code
}

pub(crate) async fn delete_topic(cluster: &TestCluster, name: &str) {
    let request = DeleteTopicsRequest {
        topic_names: vec![name.to_owned()],
        timeout_ms: 10_000,
        ..Default::default()
    };
    let response = cluster.client("admin").call(1, 5, &request).await.unwrap();
    assert_eq!(response.responses[0].error_code, 0);
}
