//! What becomes of a replica's files and reports when it is deleted or moved.

use std::path::Path;

use odeon_actors::controller::AssignDirectories;
use odeon_kernel::Disk;
use odeon_model::{NodeId, TopicPartition};
use odeon_tests::{ClusterBuilder, TestCluster};

use super::elections::copy;
use super::{delete_topic, orders_on, pass, simulate};

pub(super) fn builder() -> ClusterBuilder {
    ClusterBuilder::new(3).voters(1).set("log.segment.delete.delay.ms", "0")
}

/// A node's directories of `orders`. That of a stray is `NAME stray`.
pub(super) fn partition_dirs(cluster: &TestCluster, id: NodeId) -> Vec<String> {
    let entries = cluster.disk(id).read_dir(Path::new("/data")).unwrap();
    let names = entries.into_iter().map(|entry| entry.name);
    let shorten = |name: String| match name.split_once('.') {
        Some((partition, rest)) if rest.ends_with("-stray") => format!("{partition} stray"),
        _ => name,
    };
    names.filter(|name| name.starts_with("orders-")).map(shorten).collect()
}

async fn restart(cluster: &TestCluster, id: NodeId) -> Vec<String> {
    Box::pin(cluster.restart(id)).await;
    pass(cluster, 2).await;
    partition_dirs(cluster, id)
}

pub(super) async fn reassign(cluster: &TestCluster, replicas: &[NodeId]) {
    cluster.client("admin").reassign(1, "orders", 0, replicas).await.unwrap();
    pass(cluster, 20).await;
}

#[test]
fn a_broker_that_was_down_deletes_the_log_of_a_deleted_recreated_or_moved_partition() {
    for change in ["deleted", "recreated", "moved"] {
        simulate(builder(), move |cluster| async move {
            orders_on(&cluster, &[1, 3]).await.produce(0, "old").await;
            cluster.power_cut(3);
            match change {
                "moved" => reassign(&cluster, &[1, 2]).await,
                _ => delete_topic(&cluster, "orders").await,
            }
            let mut expected = Vec::new();
            if change == "recreated" {
                orders_on(&cluster, &[1, 3]).await;
                expected.push("orders-0");
            }
            assert_eq!(restart(&cluster, 3).await, expected, "{change}");
        });
    }
}

#[test]
fn a_log_is_kept_if_it_is_not_the_removed_replica_or_was_put_back_after_the_removal() {
    simulate(builder(), |cluster| async move {
        orders_on(&cluster, &[1, 3]).await.produce(0, "old").await;
        cluster.stop(3).await;
        let backup = cluster.disk(3).fork();
        let log = Path::new("/data/orders-0");
        for id in [3, 2] {
            copy(&backup, cluster.disk(id), log);
        }
        cluster.stop(2).await;
        delete_topic(&cluster, "orders").await;
        assert_eq!(restart(&cluster, 2).await, ["orders-0 stray"]);
        assert_eq!(restart(&cluster, 3).await, [""; 0]);
        cluster.stop(3).await;
        copy(&backup, cluster.disk(3), log);
        assert_eq!(restart(&cluster, 3).await, ["orders-0 stray"]);
    });
}

#[test]
fn a_moved_log_is_kept_if_its_partition_is_offline() {
    simulate(builder(), |cluster| async move {
        orders_on(&cluster, &[2, 3]).await.produce(0, "old").await;
        cluster.stop(3).await;
        reassign(&cluster, &[2]).await;
        cluster.power_cut(2);
        pass(&cluster, 30).await;
        assert_eq!(restart(&cluster, 3).await, ["orders-0 stray"]);
    });
}

#[test]
fn a_recovered_cluster_keeps_a_log_that_its_metadata_had_moved_away() {
    simulate(builder(), |cluster| async move {
        let orders = orders_on(&cluster, &[3]).await;
        orders.produce(0, "old").await;
        reassign(&cluster, &[2]).await;
        let backup = cluster.disk(1).fork();
        reassign(&cluster, &[3]).await;
        orders.produce(0, "only on node 3").await;
        cluster.ids().for_each(|id| cluster.kill(id));
        cluster.disk(1).remove_dir_all(Path::new("/data")).unwrap();
        copy(&backup, cluster.disk(1), Path::new("/data"));
        let recovered = cluster.recover(1, None).unwrap();
        cluster.recover(3, Some(&recovered)).unwrap();
        restart(&cluster, 1).await;
        assert_eq!(restart(&cluster, 3).await, ["orders-0 stray"]);
    });
}

#[test]
fn an_unaccepted_loss_moves_with_its_replica_even_if_the_broker_was_down() {
    simulate(builder(), |cluster| async move {
        let name = TopicPartition::new("orders", 0);
        let log = |id| cluster.with_node(id, |node| node.handle().logs.get(&name)).flatten();
        orders_on(&cluster, &[2]).await.produce(0, "a").await;
        log(2).unwrap().record_loss(0..1).unwrap();
        reassign(&cluster, &[3, 1]).await;
        assert_eq!(partition_dirs(&cluster, 2), [""; 0]);
        assert_eq!(log(3).unwrap().lost_ranges().pop(), Some(0..1));
        cluster.stop(3).await;
        reassign(&cluster, &[1]).await;
        restart(&cluster, 3).await;
        // A log that no replica has configured waits for the default delay.
        pass(&cluster, 60).await;
        assert_eq!(partition_dirs(&cluster, 3), [""; 0]);
        assert_eq!(log(1).unwrap().lost_ranges().pop(), Some(0..1));
    });
}

#[test]
fn a_loss_is_reported_until_it_is_accepted_even_if_its_broker_never_returns() {
    simulate(builder(), |cluster| async move {
        let name = TopicPartition::new("orders", 0);
        let log =
            |id| cluster.with_node(id, |node| node.handle().logs.get(&name).unwrap()).unwrap();
        orders_on(&cluster, &[2, 1, 3]).await.produce(0, "a").await;
        cluster.stop(3).await;
        log(2).record_loss(0..1).unwrap();
        pass(&cluster, 1).await;
        cluster.power_cut(2);
        restart(&cluster, 3).await;
        for id in [1, 3] {
            assert_eq!(log(id).lost_ranges().pop(), Some(0..1));
            log(id).clear_lost_ranges().unwrap();
            pass(&cluster, 3).await;
        }
        assert!(log(1).lost_ranges().is_empty() && log(3).lost_ranges().is_empty());
    });
}

#[test]
fn a_late_report_of_a_replicas_earlier_directory_is_corrected() {
    simulate(ClusterBuilder::new(1).set("log.dirs", "/one,/two"), |cluster| async move {
        orders_on(&cluster, &[1]).await.produce(0, "a").await;
        pass(&cluster, 10).await;
        let node = cluster.with_node(1, |node| node.handle().clone()).unwrap();
        let noted = || node.image.get().partition("orders", 0).unwrap().directory(1).unwrap();
        let (home, image) = (noted(), node.image.get());
        let other = node.logs.directories().map(|dir| dir.id()).find(|id| *id != home);
        let late = AssignDirectories {
            broker_id: 1,
            broker_epoch: image.broker(1).unwrap().epoch,
            replicas: vec![(image.topic("orders").unwrap().id, 0, other.unwrap())],
            logs: Vec::new(),
        };
        node.controller.assign_directories(late).await.unwrap();
        pass(&cluster, 2).await;
        assert_eq!(noted(), home);
    });
}
