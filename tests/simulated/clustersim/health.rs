//! Each test causes something that health reports, and follows the printed advice.

use std::sync::Arc;
use std::time::Duration;

use odeon_client::{ClusterHealth, HealthStatus};
use odeon_kernel::Rng;
use odeon_kernel::sim::{self, SimClock};
use odeon_tests::{ClusterBuilder, TestCluster};

use super::commands::{self, Command};

pub(super) fn simulate<F>(builder: ClusterBuilder, scenario: fn(TestCluster) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let clock = SimClock::default();
    let rng = Arc::new(Rng::from_seed(1));
    let builder = builder.set("odeon.balancer.mode", "off").simulated(&clock, &rng);
    let start = Box::pin(builder.start());
    sim::run(&clock, &rng, async move { Box::pin(scenario(start.await)).await });
}

/// Waits until the result of a health check meets the condition.
pub(super) async fn until(
    cluster: &TestCluster,
    condition: fn(&ClusterHealth) -> bool,
) -> ClusterHealth {
    let deadline = cluster.clock().monotonic() + Duration::from_secs(60);
    loop {
        let health = Box::pin(commands::health(cluster)).await.unwrap();
        if condition(&health) {
            return health;
        }
        assert!(cluster.clock().monotonic() < deadline, "{:?} {:?}", health.problems, health.hints);
        cluster.clock().sleep(Duration::from_secs(1)).await;
    }
}

/// Runs the command with this index among those that a message quotes.
pub(super) async fn follow(cluster: &TestCluster, message: &str, index: usize) {
    let line =
        message.split('`').filter_map(|part| part.strip_prefix("odeon ")).nth(index).unwrap();
    Command::start(cluster, line).await.unwrap();
}

#[test]
fn an_internal_topic_with_one_replica_gets_three_by_the_printed_command() {
    simulate(ClusterBuilder::new(3), |cluster| async move {
        let compacted = [("cleanup.policy", "compact")];
        cluster.create_topic_with("__consumer_offsets", 3, 1, &compacted).await;
        let health = until(&cluster, |health| !health.hints.is_empty()).await;
        follow(&cluster, &health.hints[0], 0).await;
        until(&cluster, |health| {
            let topic = health.cluster.topic("__consumer_offsets").unwrap();
            health.hints.is_empty() && topic.partitions.iter().all(|one| one.isr.len() == 3)
        })
        .await;
    });
}

#[test]
fn a_lost_rack_and_a_drained_node_are_reported_until_the_printed_commands_run() {
    let builder = ClusterBuilder::new(3)
        .set_on(1, "broker.rack", "a")
        .set_on(2, "broker.rack", "a")
        .set_on(3, "broker.rack", "b");
    simulate(builder, |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 2).await;
        orders.produce(0, "kept").await;
        Command::start(&cluster, "partition reassign orders --replicas 1,2").await.unwrap();
        let health = until(&cluster, |health| {
            health.problems.is_empty() && health.hints.concat().contains("fewer racks")
        })
        .await;
        follow(&cluster, &health.hints[0], 0).await;
        until(&cluster, |health| health.problems.is_empty() && health.hints.is_empty()).await;

        Command::start(&cluster, "node drain 3").await.unwrap();
        let health = until(&cluster, |health| !health.hints.is_empty()).await;
        follow(&cluster, &health.hints[0], 0).await;
        until(&cluster, |health| health.hints.is_empty()).await;
        assert_eq!(orders.fetch(0, 0).await, ["kept"]);
    });
}

#[test]
fn a_single_node_is_unavailable_while_its_disk_is_full() {
    simulate(ClusterBuilder::new(1), |cluster| async move {
        let orders = cluster.create_topic("orders", 1, 1).await;
        orders.produce(0, "before").await;
        cluster.set_volume(1, "/data", 4 << 30, 99);
        let health = until(&cluster, |health| health.status() == HealthStatus::Unavailable).await;
        assert!(health.problems[0].message.starts_with("Writes to orders-0 fail"));
        cluster.set_volume(1, "/data", 4 << 30, 96);
        until(&cluster, |health| health.status() == HealthStatus::Degraded).await;
        assert_eq!(orders.produce(0, "after").await, 1);
    });
}
