//! Directed tests of `reassign`, `drain`, `decommission` and `accept-loss`. Node 1 is the only voter.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::sim::{self, DiskFault, DiskOp, SimClock};
use odeon_kernel::{Disk, Rng, spawn};
use odeon_mesh::LinkFault;
use odeon_tests::damage::Backup;
use odeon_tests::records::batch_of;
use odeon_tests::{ClusterBuilder, TestCluster};

use super::commands::{self, Command};

/// Runs a test on four nodes. The topic `t` has one record, on its leader 2 and on node 3.
pub(super) fn scenario<F: Future<Output = ()> + Send>(
    test: impl FnOnce(TestCluster) -> F + Send + 'static,
) {
    let (clock, rng) = (SimClock::default(), Arc::new(Rng::from_seed(1)));
    let builder = ClusterBuilder::new(4)
        .voters(1)
        .set("min.insync.replicas", "1")
        .set("broker.heartbeat.interval.ms", "375")
        .set_on(3, "log.dirs", "/data,/more")
        .simulated(&clock, &rng);
    let work = async move {
        let cluster = builder.start().await;
        let topic = cluster.create_topic("t", 1, 2).await;
        topic.produce(0, "first").await;
        run(&cluster, "partition reassign t:0 --replicas 2,3").await;
        run(&cluster, "partition elect").await;
        assert_eq!(topic.leader(0).await, 2);
        Box::pin(test(cluster)).await;
    };
    sim::run(&clock, &rng, Box::pin(work));
}

pub(super) async fn run(cluster: &TestCluster, line: &str) {
    assert_eq!(Command::start(cluster, line).await, Ok(()), "{line}");
}

pub(super) async fn pass(cluster: &TestCluster, seconds: u64) {
    cluster.clock().sleep(Duration::from_secs(seconds)).await;
}

/// The kinds of losses that health reports after a while.
async fn losses(cluster: &TestCluster) -> Vec<&'static str> {
    pass(cluster, 3).await;
    let problems = Box::pin(commands::health(cluster)).await.unwrap().problems;
    let kinds = problems.iter().map(|one| one.kind.name());
    kinds.filter(|kind| ["data_loss", "replica_conflict"].contains(kind)).collect()
}

/// The messages of health.
pub(super) async fn problems(cluster: &TestCluster) -> String {
    let problems = Box::pin(commands::health(cluster)).await.unwrap().problems;
    problems.into_iter().map(|one| one.message).collect()
}

/// The last line of node 2's reports of other replicas, which pins format 14.
fn stored(cluster: &TestCluster) -> Option<String> {
    let bytes = cluster.disk(2).read(Path::new("/data/t-0/odeon-peer-losses")).ok()?;
    String::from_utf8_lossy(&bytes).lines().last().map(str::to_owned)
}

#[test]
fn a_drain_keeps_the_records_that_were_written_with_acks_1() {
    write_with_acks_1_during("node drain 2");
}

#[test]
fn a_reassignment_that_keeps_the_old_leader_keeps_its_acks_1_records() {
    write_with_acks_1_during("partition reassign t:0 --replicas 3,2,4");
}

fn write_with_acks_1_during(line: &'static str) {
    scenario(move |cluster| async move {
        let slow = LinkFault { delay: Duration::from_millis(30), ..LinkFault::default() };
        cluster.set_fault(2, 3, slow);
        cluster.set_fault(1, 2, slow);
        let command = spawn(Command::start(&cluster, line));
        let (mut client, mut acknowledged) = (cluster.client("writer"), 0);
        let batch = batch_of((-1, -1, -1), &["a"]);
        while let Ok(offset) = client.produce_for_leader(2, "t", 0, batch.clone()).await {
            assert!(offset < 1_000, "the command does not complete under load");
            acknowledged = offset;
            cluster.clock().sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(command.await.unwrap(), Ok(()));
        pass(&cluster, 2).await;
        assert!(acknowledged > 10 && cluster.topic("t").end(0).await > acknowledged);
    });
}

#[test]
fn a_decommission_waits_for_a_copy_from_a_replaced_move() {
    scenario(|cluster| async move {
        cluster.stop(4).await;
        for target in [[1, 4], [2, 4]] {
            cluster.client("admin").reassign(1, "t", 0, &target).await.unwrap();
            pass(&cluster, 2).await;
        }
        let partition = || cluster.newest_image().unwrap().partition("t", 0).unwrap().clone();
        assert!(
            partition().adding_replicas.contains(&1) && partition().removing_replicas.contains(&1)
        );
        let error = Command::start(&cluster, "node decommission 1").await.unwrap_err();
        assert!(error.contains("cannot proceed"), "{error}");
        Box::pin(cluster.restart(4)).await;
        run(&cluster, "node decommission 1").await;
        assert_eq!(partition().replicas, [2, 4]);
    });
}

#[test]
fn a_broker_that_missed_an_acceptance_reports_only_later_losses() {
    scenario(|cluster| async move {
        let lose = || cluster.log(3, "t", 0).unwrap().record_loss(0..1).unwrap();
        lose();
        assert_eq!(losses(&cluster).await, ["data_loss"]);
        cluster.stop(3).await;
        run(&cluster, "partition accept-loss --execute").await;
        assert_eq!(stored(&cluster).unwrap(), "3 true 0..1");
        Box::pin(cluster.restart(3)).await;
        assert_eq!(losses(&cluster).await, [""; 0]);
        assert_eq!(stored(&cluster), None);
        lose();
        assert_eq!(losses(&cluster).await, ["data_loss"]);
    });
}

#[test]
fn a_conflict_is_reported_without_its_broker_until_it_is_accepted() {
    for is_replaced in [false, true] {
        scenario(move |cluster| async move {
            let backup = Backup::take(&cluster.disk(2).fork(), Path::new("/data")).unwrap();
            cluster.topic("t").produce(0, "second").await;
            pass(&cluster, 1).await;
            cluster.stop(3).await;
            cluster.stop(2).await;
            backup.put_back(cluster.disk(2)).unwrap();
            Box::pin(cluster.restart(2)).await;
            pass(&cluster, 11).await;
            Box::pin(cluster.restart(3)).await;
            assert_eq!(losses(&cluster).await, ["replica_conflict"]);
            cluster.stop(3).await;
            cluster.stop(2).await;
            assert_eq!(stored(&cluster).unwrap(), "3 false 1..2");
            Box::pin(cluster.restart(2)).await;
            pass(&cluster, 8).await;
            assert_eq!(losses(&cluster).await, ["replica_conflict"]);
            if is_replaced {
                run(&cluster, "node decommission 3").await;
                assert_eq!(losses(&cluster).await, ["data_loss"]);
            }
            run(&cluster, "partition accept-loss --execute").await;
            assert_eq!(losses(&cluster).await, [""; 0]);
        });
    }
}

#[test]
fn a_copy_that_does_not_fit_leaves_the_disk_to_other_partitions() {
    scenario(|cluster| async move {
        let other = cluster.create_topic("other", 1, 1).await;
        run(&cluster, "partition reassign other:0 --replicas 4").await;
        let reassign = "partition reassign t:0 --replicas 4 --no-wait";
        cluster.set_volume(4, "/data", 100 << 20, 100);
        let error = Command::start(&cluster, reassign).await.unwrap_err();
        assert!(error.contains("to node 4, which has 0 B free"), "{error}");

        cluster.set_volume(4, "/data", 100 << 20, 92);
        run(&cluster, reassign).await;
        pass(&cluster, 32).await;
        let text = problems(&cluster).await;
        assert!(text.contains("t-0: its reassignment has paused"), "{text}");
        other.produce(0, "fits").await;
        run(&cluster, "partition cancel").await;
        pass(&cluster, 1).await;
        assert_eq!(problems(&cluster).await, "");

        run(&cluster, reassign).await;
        pass(&cluster, 1).await;
        cluster.set_volume(4, "/data", 100 << 20, 50);
        run(&cluster, "partition reassignments --wait").await;
        assert_eq!(cluster.topic("t").leader(0).await, 4);
    });
}

#[test]
fn a_leader_that_cannot_write_is_reported_until_it_is_reassigned() {
    scenario(|cluster| async move {
        run(&cluster, "partition reassign t:0 --replicas 2").await;
        // As with a quota, the free space shows nothing.
        cluster.disk(2).fail(DiskFault {
            path_contains: "t-0/0".to_owned(),
            times: u64::MAX,
            error: std::io::ErrorKind::StorageFull,
            ..DiskFault::next(DiskOp::Write)
        });
        for _ in 0..4 {
            let (mut client, batch) = (cluster.client("writer"), batch_of((-1, -1, -1), &["a"]));
            client.produce_for_leader(2, "t", 0, batch).await.unwrap_err();
            pass(&cluster, 10).await;
        }
        let text = problems(&cluster).await;
        assert!(text.contains("Node 2 cannot write producers' records"), "{text}");
        run(&cluster, "partition reassign t:0 --replicas 3").await;
        cluster.topic("t").produce(0, "second").await;
        assert_eq!(problems(&cluster).await, "");
    });
}

#[test]
fn an_idle_follower_on_a_failed_directory_stays_out_of_the_isr_until_its_restart() {
    scenario(|cluster| async move {
        let directory = cluster.log(3, "t", 0).unwrap().directory();
        let other = cluster.create_topic("other", 2, 4).await;
        pass(&cluster, 1).await;
        cluster.disk(3).fail(DiskFault {
            path_contains: format!("{}/other-", directory.path().display()),
            ..DiskFault::next(DiskOp::Write)
        });
        for index in 0..2 {
            other.produce(index, "fails").await;
        }
        pass(&cluster, 3).await;
        assert!(directory.is_offline());
        drop(directory);
        let isr = || cluster.newest_image().unwrap().partition("t", 0).unwrap().isr.clone();
        assert_eq!(isr(), [2]);
        cluster.stop(3).await;
        Box::pin(cluster.restart(3)).await;
        pass(&cluster, 2).await;
        assert_eq!(isr(), [2, 3]);
    });
}
