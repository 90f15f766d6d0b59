//! Records that are deleted on request.

use odeon_model::NodeId;
use odeon_protocol::messages::DeleteRecordsRequest;
use odeon_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use odeon_tests::records::batch;
use odeon_tests::{ClusterBuilder, ClusterClient};

use crate::durability::simulate;

/// Deletes the records of `orders-0` before `offset`, and returns the low watermark.
pub(super) async fn delete_before(client: &mut ClusterClient, leader: NodeId, offset: i64) -> i64 {
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: "orders".to_owned(),
            partitions: vec![DeleteRecordsPartition { offset, ..Default::default() }],
            ..Default::default()
        }],
        timeout_ms: 10_000,
        ..Default::default()
    };
    let response = client.call(leader, 2, &request).await.unwrap();
    response.topics[0].partitions[0].low_watermark
}

#[test]
fn followers_of_an_idle_partition_report_their_new_log_start() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let mut client = cluster.client("admin");
        let orders = cluster.create_topic("orders", 1, 3).await;
        let leader = orders.leader(0).await;
        let records = batch(cluster.clock().now_ms(), &["a", "b", "c", "d"]);
        client.produce(leader, "orders", 0, records).await.unwrap();
        // After the first deletion, the log start is the only change that followers have to report.
        for offset in 1..=4 {
            assert_eq!(delete_before(&mut client, leader, offset).await, offset);
        }
        cluster.shutdown().await;
    });
}
