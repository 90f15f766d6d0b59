//! A partition is reassigned away from its leader, repeatedly, while producers write to it.
//!
//! The leader's request to add the new replica to the ISR completes the reassignment, and the controller
//! responds with `NEW_LEADER_ELECTED`. Until the old leader receives the new metadata, it must not
//! acknowledge records that the new leader lacks. Random faults reach that window in one seed of hundreds,
//! so this scenario widens it: a slow disk delays the old leader's copy of the metadata log.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use odeon_kernel::sim::{self, Bug, SimClock};
use odeon_kernel::{Rng, spawn};
use odeon_tests::records::batch;
use odeon_tests::{ClusterBuilder, TestCluster};

const TOPIC: &str = "orders";
/// Each seed is also the producers' pause in ms, so that the load varies.
const SEEDS: [u64; 2] = [15, 5];
const REASSIGNMENTS: usize = 20;
const PRODUCERS: usize = 4;

/// Produces until it is stopped, and returns the acknowledged values with their offsets. Like a real
/// client, it keeps its leader until a request fails.
async fn produce(
    cluster: TestCluster,
    name: String,
    pause_ms: u64,
    stop: Arc<AtomicBool>,
) -> Vec<(i64, String)> {
    let mut client = cluster.client(&name);
    let (mut acknowledged, mut leader) = (Vec::new(), 1);
    while !stop.load(Ordering::Relaxed) {
        let value = format!("{name}-{}", acknowledged.len());
        match client.produce(leader, TOPIC, 0, batch(1_000, &[&value])).await {
            Ok(offset) => acknowledged.push((offset, value)),
            Err(_) => leader = cluster.leader_of(TOPIC, 0).map_or(leader, |(id, _)| id),
        }
        cluster.clock().sleep(Duration::from_millis(pause_ms)).await;
    }
    acknowledged
}

/// Returns the acknowledged records that the partition does not hold at the end.
async fn scenario(clock: SimClock, rng: Arc<Rng>, pause_ms: u64) -> Vec<(i64, String)> {
    let builder = ClusterBuilder::new(3).simulated(&clock, &rng);
    let cluster = builder.latency(Duration::from_millis(5)).start().await;
    let configs = [("odeon.acks.durability", "page-cache"), ("min.insync.replicas", "1")];
    let topic = cluster.create_topic_with(TOPIC, 1, 1, &configs).await;
    let stop = Arc::new(AtomicBool::new(false));
    let producers: Vec<_> = (0..PRODUCERS)
        .map(|number| {
            spawn(produce(cluster.clone(), format!("producer-{number}"), pause_ms, stop.clone()))
        })
        .collect();
    let mut admin = cluster.client("admin");
    for _ in 0..REASSIGNMENTS {
        let old = topic.leader(0).await;
        let new = old % 3 + 1;
        cluster.slow_disk(old, Some(Duration::from_millis(30)));
        admin.reassign(new, TOPIC, 0, &[new]).await.unwrap();
        let has_moved = |_: &_| cluster.leader_of(TOPIC, 0).is_some_and(|(id, _)| id == new);
        cluster.until("the reassignment completes", has_moved).await;
        cluster.slow_disk(old, None);
    }
    stop.store(true, Ordering::Relaxed);
    let mut acknowledged = Vec::new();
    for producer in producers {
        acknowledged.extend(producer.await.unwrap());
    }
    assert!(acknowledged.len() > REASSIGNMENTS * PRODUCERS, "too few records");
    let log = topic.fetch(0, 0).await;
    acknowledged.retain(|(offset, value)| log.get(*offset as usize) != Some(value));
    acknowledged
}

fn lost_records(seed: u64) -> Vec<(i64, String)> {
    let (clock, rng) = (SimClock::default(), Arc::new(Rng::from_seed(seed)));
    sim::run(&clock, &rng, Box::pin(scenario(clock.clone(), rng.clone(), seed)))
}

#[test]
fn reassignments_away_from_the_leader_lose_no_acknowledged_record() {
    for seed in SEEDS {
        assert_eq!(lost_records(seed), [], "seed {seed}");
    }
}

#[test]
fn a_leader_that_reverts_its_isr_after_new_leader_elected_is_found() {
    let _injected = sim::plant(Bug::RevertedIsr);
    assert!(SEEDS.into_iter().any(|seed| !lost_records(seed).is_empty()));
}
