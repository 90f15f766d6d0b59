//! Operations that are retried without end show in health, until their cause is repaired.

use std::path::Path;
use std::time::Duration;

use odeon_client::{Client, Outcome, ProblemKind, QueueConfig};
use odeon_kernel::Disk;
use odeon_protocol::messages::IncrementalAlterConfigsRequest;
use odeon_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use odeon_tests::{ClusterBuilder, TestCluster};

use super::{orders_on, pass, simulate};
use crate::client_machine::observer;

async fn client(cluster: &TestCluster) -> Client {
    Box::pin(Client::with_config(observer(cluster))).await.unwrap()
}

/// The messages of the stalls after some simulated time.
async fn stalls_after(cluster: &TestCluster, seconds: u64) -> String {
    pass(cluster, seconds).await;
    let admin = client(cluster).await.admin();
    let health = Box::pin(admin.health(Duration::from_secs(5))).await.unwrap();
    let stalls = health.problems.into_iter().filter(|one| one.kind == ProblemKind::Stalled);
    stalls.map(|one| one.message).collect()
}

#[test]
fn a_missing_dead_letter_topic_is_reported_until_it_is_created() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        orders_on(&cluster, &[1]).await.produce(0, "job").await;
        let configs = [
            ("share.auto.offset.reset", "earliest"),
            ("errors.deadletterqueue.topic.name", "dlq.orders"),
        ];
        let configs = configs.map(|(name, value)| AlterableConfig {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            ..Default::default()
        });
        let request = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: 32,
                resource_name: "mailers".to_owned(),
                configs: configs.to_vec(),
                ..Default::default()
            }],
            ..Default::default()
        };
        cluster.client("admin").call(1, 1, &request).await.unwrap();
        let client = client(&cluster).await;
        let mut worker = client.share_consumer(QueueConfig::new("mailers", ["orders"])).unwrap();
        let jobs = Box::pin(worker.poll(Duration::from_secs(60))).await.unwrap();
        worker.acknowledge(&jobs[0], Outcome::Reject);
        Box::pin(worker.close()).await.unwrap();

        assert_eq!(stalls_after(&cluster, 25).await, "");
        let message = stalls_after(&cluster, 15).await;
        let cause = "group mailers in orders-0: The dead letter topic dlq.orders does not exist";
        assert!(message.contains(cause) && message.contains("Create or repair"), "{message}");
        let enabled = [("errors.deadletterqueue.group.enable", "true")];
        let letters = cluster.create_topic_with("dlq.orders", 1, 3, &enabled).await;
        assert_eq!(stalls_after(&cluster, 10).await, "");
        assert_eq!(letters.end(0).await, 1);
    });
}

#[test]
fn a_leader_that_cannot_start_is_reported_until_it_can() {
    simulate(ClusterBuilder::new(1), |cluster| async move {
        let obstacle = Path::new("/data/orders-0/foreign");
        cluster.disk(1).create_dir_all(obstacle).unwrap();
        let orders = orders_on(&cluster, &[1]).await;
        let message = stalls_after(&cluster, 32).await;
        assert!(message.starts_with("Node 1 cannot start a replica"), "{message}");
        assert!(message.contains("is not empty"), "{message}");
        cluster.disk(1).remove_dir_all(obstacle).unwrap();
        assert_eq!(stalls_after(&cluster, 2).await, "");
        assert_eq!(orders.produce(0, "a").await, 0);
    });
}

#[test]
fn a_reassignment_whose_target_cannot_reach_the_leader_is_reported() {
    simulate(ClusterBuilder::new(3).voters(1), |cluster| async move {
        orders_on(&cluster, &[2]).await.produce(0, "a").await;
        cluster.cut(2, 3);
        cluster.client("admin").reassign(1, "orders", 0, &[3]).await.unwrap();
        let message = stalls_after(&cluster, 40).await;
        assert!(message.starts_with("Node 3 cannot fetch from a running leader"), "{message}");
        cluster.heal();
        assert_eq!(stalls_after(&cluster, 15).await, "");
    });
}

#[test]
fn an_internal_topic_that_cannot_be_created_is_reported_while_clients_wait() {
    let key = "offsets.topic.replication.factor";
    simulate(ClusterBuilder::new(1).set(key, "3"), move |cluster| async move {
        let request = odeon_protocol::messages::FindCoordinatorRequest {
            key: "billing".to_owned(),
            ..Default::default()
        };
        for _ in 0..8 {
            cluster.client("consumer").call(1, 3, &request).await.unwrap();
            pass(&cluster, 5).await;
        }
        let message = stalls_after(&cluster, 0).await;
        assert!(message.contains(&format!("lower {key}")), "{message}");
        assert_eq!(stalls_after(&cluster, 6).await, "");
    });
}
