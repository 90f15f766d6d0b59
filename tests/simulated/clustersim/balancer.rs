//! Directed tests of what random runs cannot check: the Balancer's throttle, and how much of a tiered topic it copies.

use std::sync::Arc;
use std::time::Duration;

use odeon_actors::balancer_moves;
use odeon_kernel::Rng;
use odeon_kernel::sim::{self, SimClock};
use odeon_metadata::MetadataImage;
use odeon_model::NodeId;
use odeon_tests::{ClusterBuilder, TestCluster, poll_every};

const TIMEOUT: Duration = Duration::from_secs(60);

fn assignments(image: &MetadataImage) -> Vec<Vec<NodeId>> {
    let partitions = image.topics().flat_map(|topic| topic.partitions.values());
    partitions.map(|one| one.replicas.clone()).collect()
}

/// Waits until the newest metadata fulfils a condition.
async fn until(
    cluster: &TestCluster,
    what: &str,
    mut holds: impl FnMut(&MetadataImage) -> bool,
) -> Result<(), String> {
    let condition = || cluster.newest_image().is_some_and(|image| holds(&image));
    if poll_every(&cluster.clock(), Duration::from_millis(50), TIMEOUT, condition).await {
        return Ok(());
    }
    let status = |id| cluster.with_node(id, |node| node.handle().balancer.get());
    Err(format!("timed out waiting until {what}: {:?}", cluster.controller().and_then(status)))
}

fn is_moving(image: &MetadataImage) -> bool {
    let mut recorded = balancer_moves::recorded(image).into_iter();
    recorded.any(|key| balancer_moves::in_progress(image, key).is_some())
}

/// Writes 200 kB to a partition, loses one of its followers, and returns how long the copy takes at 10 kB/s.
async fn repair_time(builder: ClusterBuilder, configs: &[(&str, &str)]) -> Duration {
    let builder = builder
        .set("odeon.balancer.mode", "repair")
        .set("odeon.balancer.interval.ms", "200")
        .set("odeon.balancer.repair.after.ms", "1000")
        .set("odeon.balancer.bytes.per.second", "10000");
    let cluster = builder.start().await;
    let topic = cluster.create_topic_with("t", 1, 2, configs).await;
    let values = Vec::from_iter((0..100).map(|number| format!("{number:2000}")));
    for value in &values {
        topic.produce(0, value).await;
    }
    let lost = assignments(&cluster.newest_image().unwrap()).concat()[1];
    cluster.kill(lost);
    // A short copy can begin and end between two polls.
    let has_started =
        |image: &MetadataImage| is_moving(image) || !assignments(image).concat().contains(&lost);
    until(&cluster, "the repair starts", has_started).await.unwrap();
    let started_at = cluster.clock().monotonic();
    until(&cluster, "the repair ends", |image| !is_moving(image)).await.unwrap();
    let took = cluster.clock().monotonic() - started_at;
    // The new replica must have every record.
    let leader = topic.leader(0).await;
    cluster.clone().boot(lost).await.unwrap();
    cluster.stop(leader).await;
    let mut read = Vec::new();
    while read.len() < values.len() {
        read.extend(topic.fetch(0, read.len() as i64).await);
    }
    assert!(read == values);
    took
}

#[test]
fn a_repair_is_throttled_and_copies_only_the_local_tail_of_a_tiered_topic() {
    let time = |prepare: fn(ClusterBuilder) -> ClusterBuilder,
                configs: &'static [(&'static str, &'static str)]| {
        let (clock, rng) = (SimClock::default(), Arc::new(Rng::from_seed(1)));
        let builder = prepare(ClusterBuilder::new(3).simulated(&clock, &rng));
        sim::run(&clock, &rng, Box::pin(repair_time(builder, configs)))
    };
    let segments = &[("internal.segment.bytes", "5000")];
    let local = time(|builder| builder, segments);
    assert!((15..30).contains(&local.as_secs()), "{local:?}");
    let tiering = &[
        ("internal.segment.bytes", "5000"),
        ("remote.storage.enable", "true"),
        ("local.retention.bytes", "10000"),
        ("retention.ms", "-1"),
    ];
    let prepare = |builder: ClusterBuilder| {
        let builder = builder.tiered().set("remote.log.manager.task.interval.ms", "100");
        builder.set("log.retention.check.interval.ms", "100")
    };
    let tiered = time(prepare, tiering);
    assert!(tiered < local / 2, "{tiered:?}");
}
