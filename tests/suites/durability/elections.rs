//! Elections after all replicas were down and one of them returns with less than it has acknowledged.

use std::path::Path;
use std::time::Duration;

use odeon_actors::controller::{Election, NewTopic};
use odeon_actors::partition::losses;
use odeon_kernel::Disk;
use odeon_kernel::sim::SimDisk;
use odeon_metadata::NO_LEADER;
use odeon_model::{NodeId, TopicPartition};
use odeon_tests::cluster::TestTopic;
use odeon_tests::{ClusterBuilder, TestCluster};

use super::simulate;

const SEGMENT: &str = "/data/orders-0/00000000000000000000.log";

/// A partition on brokers 2, 3 and 4, which have stopped in the reverse order. Node 1 is the only voter.
struct Stopped {
    cluster: TestCluster,
    orders: TestTopic,
    /// The disk of broker 2 while it was running with 10 of the 20 records.
    snapshot: SimDisk,
}

fn scenario<F>(min_isr: &str, test: impl FnOnce(Stopped) -> F + Send + 'static)
where
    F: Future<Output = ()> + Send + 'static,
{
    let builder = ClusterBuilder::new(4).voters(1).set("min.insync.replicas", min_isr);
    simulate(builder, |cluster| async move { test(Box::pin(Stopped::new(cluster)).await).await });
}

pub(super) fn copy(from: &SimDisk, to: &SimDisk, dir: &Path) {
    to.create_dir_all(dir).unwrap();
    for entry in from.read_dir(dir).unwrap() {
        let path = dir.join(&entry.name);
        match entry.is_dir {
            true => copy(from, to, &path),
            false => to.write_atomic(&path, &from.read(&path).unwrap()).unwrap(),
        }
    }
}

impl Stopped {
    async fn new(cluster: TestCluster) -> Self {
        let mut topic = NewTopic::automatic("orders", None);
        topic.assignments = vec![(0, vec![2, 3, 4])];
        let controller = cluster.with_node(1, |node| node.handle().controller.clone());
        controller.unwrap().create_topics(vec![topic], false).await.unwrap();
        let orders = cluster.create_topic("orders", 1, 3).await;
        let mut snapshot = None;
        for number in 0..20 {
            if number == 10 {
                snapshot = Some(cluster.disk(2).fork());
            }
            orders.produce(0, &number.to_string()).await;
        }
        let stopped = Self { cluster, orders, snapshot: snapshot.unwrap() };
        // The followers learn the high watermark.
        stopped.leader_after(1).await;
        for id in [4, 3, 2] {
            stopped.cluster.stop(id).await;
        }
        stopped
    }

    fn restore(&self, backup: &SimDisk) {
        self.cluster.disk(2).remove_dir_all(Path::new("/data")).unwrap();
        copy(backup, self.cluster.disk(2), Path::new("/data"));
    }

    async fn start(&self, ids: &[NodeId]) {
        for id in ids {
            Box::pin(self.cluster.restart(*id)).await;
        }
    }

    async fn leader_after(&self, simulated_seconds: u64) -> NodeId {
        self.cluster.clock().sleep(Duration::from_secs(simulated_seconds)).await;
        self.cluster.leader_of("orders", 0).unwrap().0
    }

    /// Returns the losses that a node reports, and then accepts them if `accept` is set.
    fn losses(&self, id: NodeId, accept: bool) -> String {
        let node = self.cluster.with_node(id, |node| node.handle().clone()).unwrap();
        let log = node.logs.get(&TopicPartition::new("orders", 0)).unwrap();
        let found = losses::of_replica(&node.routing, &log);
        if accept {
            losses::accept(&node.routing, &log).unwrap();
        }
        found.iter().map(|loss| loss.to_line()).collect()
    }

    async fn assert_replicated(&self, count: usize) {
        self.cluster
            .until("all are in sync", |image| image.partition("orders", 0).unwrap().isr.len() == 3)
            .await;
        let expected: Vec<_> = (0..count).map(|number| number.to_string()).collect();
        assert_eq!(self.orders.fetch(0, 0).await, expected);
        let [a, b, c] = [2, 3, 4].map(|id| self.cluster.disk(id).read(Path::new(SEGMENT)).unwrap());
        assert!(a == b && b == c, "the replicas differ");
    }
}

#[test]
fn a_rolled_back_replica_loses_the_comparison_in_every_start_order() {
    for order in [[2, 3, 4], [2, 4, 3], [3, 2, 4], [3, 4, 2], [4, 2, 3], [4, 3, 2]] {
        scenario("2", move |test| async move {
            test.restore(&test.snapshot);
            test.start(&order).await;
            assert_eq!(test.leader_after(1).await, 3, "{order:?}");
            test.assert_replicated(20).await;
            assert_eq!(order.map(|id| test.losses(id, false)), ["", "", ""]);
        });
    }
}

#[test]
fn a_possible_loss_is_reported_if_the_only_eligible_replica_was_rolled_back() {
    scenario("1", |test| async move {
        test.restore(&test.snapshot);
        test.start(&[2, 4]).await;
        assert_eq!(test.leader_after(15).await, NO_LEADER);
        test.start(&[3]).await;
        test.assert_replicated(20).await;
        assert_eq!(test.losses(3, true), "orders 0 lost 20 20\n");
        assert_eq!(test.losses(3, false), "");
    });
}

#[test]
fn a_copy_from_an_earlier_clean_shutdown_leads_only_by_an_unclean_election() {
    scenario("2", |test| async move {
        let backup = test.cluster.disk(2).fork();
        test.start(&[2, 3, 4]).await;
        test.assert_replicated(20).await;
        test.orders.produce(0, "20").await;
        test.leader_after(1).await;
        for id in [4, 3, 2] {
            test.cluster.stop(id).await;
        }
        test.restore(&backup);
        test.start(&[2]).await;
        assert_eq!(test.leader_after(15).await, NO_LEADER);
        let controller = test.cluster.with_node(1, |node| node.handle().controller.clone());
        controller.unwrap().elect_leaders(Election::Unclean, None).await.unwrap();
        test.start(&[3, 4]).await;
        test.assert_replicated(20).await;
        assert!(test.losses(3, false).contains("orders 0 lost 20 21\n"));
    });
}

#[test]
fn an_eligible_replica_that_returns_after_the_wait_replaces_a_rolled_back_leader() {
    scenario("2", |test| async move {
        test.restore(&test.snapshot);
        test.start(&[2]).await;
        assert_eq!(test.leader_after(9).await, NO_LEADER);
        assert_eq!(test.leader_after(2).await, 2);
        test.start(&[4, 3]).await;
        test.assert_replicated(20).await;
    });
}

#[test]
fn followers_keep_committed_records_until_they_are_elected_or_the_loss_is_accepted() {
    for accept in [false, true] {
        scenario("1", move |test| async move {
            test.restore(&test.snapshot);
            test.start(&[2]).await;
            assert_eq!(test.leader_after(11).await, 2);
            test.start(&[3, 4]).await;
            assert_eq!(test.leader_after(3).await, 2);
            for id in [3, 4] {
                assert_eq!(test.losses(id, accept), "orders 0 conflict 10 20\n");
            }
            if accept {
                test.assert_replicated(10).await;
                assert_eq!(test.losses(3, false), "orders 0 lost 10 20\n");
            } else {
                test.cluster.stop(2).await;
                test.start(&[2]).await;
                test.assert_replicated(20).await;
            }
        });
    }
}

#[test]
fn a_follower_that_is_moved_away_with_a_conflict_keeps_its_files_and_the_leader_reports_the_loss() {
    for is_down in [false, true] {
        scenario("1", move |test| async move {
            test.restore(&test.snapshot);
            test.start(&[2]).await;
            assert_eq!(test.leader_after(11).await, 2);
            test.start(&[3]).await;
            assert_eq!(test.leader_after(3).await, 2);
            if is_down {
                test.cluster.stop(3).await;
            }
            let mut admin = test.cluster.client("admin");
            admin.reassign(1, "orders", 0, &[2]).await.unwrap();
            if is_down {
                test.start(&[3]).await;
            }
            assert_eq!(test.leader_after(3).await, 2);
            assert!(test.losses(2, false).contains("orders 0 lost 10 20\n"));
            assert_eq!(
                super::removed_replicas::partition_dirs(&test.cluster, 3),
                ["orders-0 stray"]
            );
        });
    }
}

#[test]
fn a_replica_without_its_directory_waits_for_an_intact_one() {
    scenario("2", |test| async move {
        test.cluster.disk(2).remove_dir_all(Path::new("/data/orders-0")).unwrap();
        test.start(&[2]).await;
        assert_eq!(test.leader_after(15).await, NO_LEADER);
        test.start(&[3, 4]).await;
        test.assert_replicated(20).await;
        // Once it is repaired, it can lead alone and reports no loss.
        for id in [4, 3] {
            test.cluster.stop(id).await;
        }
        assert_eq!(test.leader_after(1).await, 2);
        assert_eq!(test.losses(2, false), "");
    });
}

#[test]
fn a_corrupt_leader_epoch_in_the_last_batch_does_not_win_the_comparison() {
    scenario("2", |test| async move {
        test.restore(&test.snapshot);
        let (disk, segment) = (test.cluster.disk(2), Path::new(SEGMENT));
        // The ten batches have the same size, and each has its leader epoch at byte 12.
        let last = disk.read(segment).unwrap().len() as u64 / 10 * 9;
        disk.corrupt(segment, last + 12, 1).unwrap();
        test.start(&[2, 3, 4]).await;
        assert_eq!(test.leader_after(1).await, 3);
        test.assert_replicated(20).await;
    });
}
