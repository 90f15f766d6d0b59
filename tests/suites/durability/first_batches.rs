//! A producer's batches stay in order in a partition that has no state for the producer.

use odeon_model::{ErrorCode, NodeId};
use odeon_tests::cluster::ops::{AttemptError, AttemptResult};
use odeon_tests::records::batch_of;
use odeon_tests::{ClusterBuilder, TestCluster};

use super::{delete_topic, orders_on, pass, simulate};

const RETRY: AttemptResult<i64> = Err(AttemptError::Code(ErrorCode::NotLeaderOrFollower));

/// Sends a batch whose value is its sequence number.
async fn send(cluster: &TestCluster, to: NodeId, sequence: i32) -> AttemptResult<i64> {
    let batch = batch_of((7, 0, sequence), &[&sequence.to_string()]);
    cluster.client("producer").produce(to, "orders", 0, batch).await
}

#[test]
fn a_second_batch_waits_for_the_first_that_came_before_the_topic() {
    simulate(ClusterBuilder::new(1), |cluster| async move {
        assert!(send(&cluster, 1, 0).await.is_err());
        let orders = orders_on(&cluster, &[1]).await;
        orders.produce(0, "of another producer").await;
        for _ in 0..3 {
            assert_eq!(send(&cluster, 1, 1).await, RETRY);
        }
        assert_eq!(send(&cluster, 1, 0).await, Ok(1));
        assert_eq!(send(&cluster, 1, 1).await, Ok(2));
    });
}

#[test]
fn a_second_batch_waits_for_the_first_that_lacked_replicas_or_went_to_the_previous_leader() {
    for stopped in [2, 3] {
        let builder = ClusterBuilder::new(3).voters(1).set("min.insync.replicas", "2");
        simulate(builder, move |cluster| async move {
            let orders = orders_on(&cluster, &[2, 3]).await;
            orders.produce(0, "of another producer").await;
            cluster.stop(stopped).await;
            pass(&cluster, 1).await;
            assert!(send(&cluster, 2, 0).await.is_err());
            Box::pin(cluster.restart(stopped)).await;
            pass(&cluster, 3).await;
            let leader = orders.leader(0).await;
            assert_eq!(send(&cluster, leader, 1).await, RETRY);
            assert_eq!(send(&cluster, leader, 0).await, Ok(1));
            assert_eq!(send(&cluster, leader, 1).await, Ok(2));
        });
    }
}

#[test]
fn a_producer_continues_after_it_has_expired_and_in_a_recreated_topic() {
    let builder = ClusterBuilder::new(1)
        .set("producer.id.expiration.ms", "2000")
        .set("log.retention.check.interval.ms", "500");
    simulate(builder, |cluster| async move {
        orders_on(&cluster, &[1]).await.leader(0).await;
        pass(&cluster, 1).await;
        assert_eq!(send(&cluster, 1, 0).await, Ok(0));
        pass(&cluster, 5).await;
        // The gap shows that the partition has forgotten the producer.
        assert_eq!(send(&cluster, 1, 5).await, Ok(1));
        delete_topic(&cluster, "orders").await;
        orders_on(&cluster, &[1]).await;
        pass(&cluster, 1).await;
        assert_eq!(send(&cluster, 1, 6).await, RETRY);
        assert_eq!(send(&cluster, 1, 6).await, Ok(0));
    });
}
