//! Directed scenarios: new replicas, and leaders that recover from the manifest.

use std::sync::Arc;

use odeon_actors::controller::remote_deletions;
use odeon_actors::tiering::StoreFaults;
use odeon_client::ProblemKind;
use odeon_kernel::sim::{self, SimClock};
use odeon_kernel::{Disk, Rng};
use odeon_model::NodeId;
use odeon_tests::ClusterBuilder;
use odeon_tests::cluster::{Protocol, TransactionalProducer};
use odeon_tests::records::batch_of;

use super::{TOPIC, Tiered};
use crate::clustersim::health;

fn simulate<F>(nodes: NodeId, copies: i16, scenario: fn(Tiered) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let (clock, rng) = (SimClock::default(), Arc::new(Rng::from_seed(1)));
    let start = Box::pin(Tiered::start(ClusterBuilder::new(nodes).simulated(&clock, &rng), copies));
    sim::run(&clock, &rng, async move { Box::pin(scenario(start.await)).await });
}

fn outage() -> StoreFaults {
    StoreFaults { failure_percent: 100, ..StoreFaults::default() }
}

impl Tiered {
    async fn set(&self, key: &str, value: &str) {
        let mut client = self.cluster.client("operator");
        client.set_topic_config(1, TOPIC, key, value).await.unwrap();
    }

    async fn until_tiered(&self, id: NodeId, end: i64) {
        self.until("it is tiered", || self.log(id).unwrap().view().tiered_end() == Some(end)).await;
    }

    async fn values(&self) -> Vec<String> {
        self.read_committed(0).await.into_values().collect()
    }
}

#[test]
fn a_new_replica_copies_only_the_tail_and_as_leader_serves_offset_0_and_recognizes_a_retry() {
    simulate(2, 1, |world| async move {
        world.set("local.retention.bytes", "-1").await;
        let (old, retried) = (world.topic.leader(0).await, batch_of((77, 0, 0), &["tiered"]));
        world.topic.produce_batch(0, retried.clone()).await;
        world.until_tiered(old, 1).await;
        world.set_store_faults(outage());
        world.topic.produce(0, "tail").await;
        let new = 3 - old;
        world.cluster.client("operator").reassign(old, TOPIC, 0, &[new]).await.unwrap();
        world.until("the old replica is gone", || world.log(old).is_none()).await;
        assert_eq!(world.log(new).unwrap().reader().segments()[0].base_offset, 1);
        assert_eq!(world.topic.produce_batch(0, retried).await, 0);
        world.set_store_faults(StoreFaults::default());
        assert_eq!(world.values().await, ["tiered", "tail"]);
    });
}

#[test]
fn an_unclean_leader_waits_for_the_store_and_continues_at_the_tiered_end() {
    simulate(3, 2, |world| async move {
        world.set("unclean.leader.election.enable", "true").await;
        world.topic.produce(0, "both").await;
        let leader = world.topic.leader(0).await;
        let stale =
            world.cluster.ids().find(|id| *id != leader && world.log(*id).is_some()).unwrap();
        world.cluster.stop(stale).await;
        world.topic.produce(0, "tiered").await;
        world.until_tiered(leader, 2).await;
        world.cluster.kill(leader);
        world.cluster.store(stale).set_faults(outage());
        world.cluster.restart(stale).await;
        world
            .until("it is elected", || world.cluster.leader_of(TOPIC, 0).unwrap().0 == stale)
            .await;
        world.sleep(300).await;
        assert!(world.cluster.client("early").offset(stale, TOPIC, 0, -1).await.is_err());
        world.set_store_faults(StoreFaults::default());
        assert_eq!(world.topic.produce(0, "new").await, 2);
        world.cluster.restart(leader).await;
        world.until_in_sync().await;
        assert_eq!(world.values().await, ["both", "tiered", "new"]);
    });
}

#[test]
fn a_leader_that_lost_its_log_ends_the_tiered_transactions_as_they_ended_before() {
    simulate(2, 2, |world| async move {
        let mut producers = Vec::new();
        for name in ["committed", "aborted"] {
            let mut producer = TransactionalProducer::new(&world.cluster, name, Protocol::Second);
            producer.take_over(60_000).await.unwrap();
            producer.send(TOPIC, 0, name).await.unwrap();
            producers.push((producer, name == "committed"));
        }
        let leader = world.topic.leader(0).await;
        let has_rolled =
            || world.log(leader).unwrap().reader().segments().last().unwrap().base_offset == 2;
        world.until("the segment is closed", has_rolled).await;
        world.set("odeon.remote.roll.ms", "3600000").await;
        for (mut producer, commits) in producers {
            producer.end(commits).await.unwrap();
        }
        world.until_tiered(leader, 2).await;
        // A checkpoint makes the loss detectable, and the coordinator completes the transactions meanwhile.
        world.sleep(3_500).await;
        for id in world.cluster.ids() {
            let directory = world.log(id).unwrap().folder();
            world.cluster.kill(id);
            world.cluster.disk(id).remove_dir_all(&directory).unwrap();
        }
        let boots = Vec::from_iter(world.cluster.ids().map(|id| world.cluster.restart(id)));
        futures_util::future::join_all(boots).await;
        let offset = world.topic.produce(0, "new").await;
        world.until_in_sync().await;
        let leader = world.topic.leader(0).await;
        let log = world.log(leader).unwrap();
        let aborted = log.reader().aborted(2..offset).unwrap();
        assert_eq!(aborted.iter().map(|txn| txn.first_offset).collect::<Vec<_>>(), [1]);
        assert_eq!(log.view().first_unstable_offset(), i64::MAX);
        assert_eq!(log.lost_ranges().first().map(|lost| lost.start), Some(2));
        assert_eq!(world.topic.fetch(0, 0).await[..2], ["committed", "aborted"]);
    });
}

#[test]
fn a_sole_replica_serves_its_corrupt_segment_from_the_store() {
    simulate(1, 1, |world| async move {
        world.set("local.retention.bytes", "-1").await;
        world.topic.produce(0, "tiered").await;
        world.until_tiered(1, 1).await;
        world.topic.produce(0, "tail").await;
        let first = world.log(1).unwrap().folder().join(format!("{:020}.log", 0));
        world.cluster.stop(1).await;
        world.cluster.disk(1).corrupt(&first, 70, 1).unwrap();
        world.cluster.restart(1).await;
        assert_eq!(world.values().await, ["tiered", "tail"]);
        assert!(world.log(1).unwrap().lost_ranges().is_empty());
    });
}

#[test]
fn a_replica_that_missed_disabling_and_enabling_tiering_gives_up_only_the_old_objects() {
    simulate(3, 3, |world| async move {
        world.topic.produce(0, "old").await;
        world.until_disks_are_free().await;
        world.set("remote.log.delete.on.disable", "true").await;
        world.cluster.stop(3).await;
        world.topic.end(0).await;
        world.set("remote.storage.enable", "false").await;
        let is_deleted = || {
            remote_deletions(&world.cluster.image(1).unwrap()).is_empty()
                && world.manifest().number == 0
        };
        world.until("the objects are deleted", is_deleted).await;
        world.set("remote.storage.enable", "true").await;
        world.topic.produce(0, "new").await;
        world.until_disks_are_free().await;
        world.cluster.restart(3).await;
        world.cluster.client("operator").reassign(1, TOPIC, 0, &[3]).await.unwrap();
        world.until("it leads", || world.cluster.leader_of(TOPIC, 0).unwrap().0 == 3).await;
        assert_eq!(world.log(3).unwrap().view().log_start(), 1);
        assert_eq!(world.topic.fetch(0, 1).await, ["new"]);
    });
}

#[test]
fn a_leader_without_the_store_is_replaced_by_the_first_commands_that_health_prints() {
    simulate(3, 3, |world| async move {
        let cluster = &world.cluster;
        world.topic.produce(0, "tiered").await;
        let is_remote = |id: NodeId| world.log(id).is_some_and(|log| log.view().local_start() == 1);
        world.until("only the store has it", || cluster.ids().all(is_remote)).await;
        let preferred = world.topic.leader(0).await;
        cluster.stop(preferred).await;
        cluster.restart(preferred).await;
        // The election returns to the preferred leader, and the drain then replaces that one.
        for command in 0..2 {
            health::until(cluster, |found| found.problems.is_empty()).await;
            let leader = world.topic.leader(0).await;
            cluster.store(leader).set_faults(outage());
            // Health reports reads that have kept failing for 15 s.
            let mut reader = cluster.client("reader");
            for _ in 0..20 {
                let fetched = reader.fetch(leader, TOPIC, 0, 0, 200).await;
                assert!(fetched.unwrap_or_default().0.is_empty());
                world.sleep(1_000).await;
            }
            let found = health::until(cluster, |found| {
                found.problems.first().is_some_and(|one| one.kind == ProblemKind::HistoryUnreadable)
            })
            .await;
            health::follow(cluster, &found.problems[0].message, command).await;
            let has_moved = || cluster.leader_of(TOPIC, 0).is_some_and(|(id, _)| id != leader);
            world.until("another replica leads", has_moved).await;
            cluster.store(leader).set_faults(StoreFaults::default());
        }
        assert_eq!(world.values().await, ["tiered"]);
    });
}
