//! Total retention, DeleteRecords and the deletion of topics.

use std::time::Duration;

use odeon_actors::controller::remote_deletions;
use odeon_actors::tiering::StoreFaults;
use odeon_model::{ErrorCode, Uuid};
use odeon_tests::cluster::ops::AttemptError;

use super::{TOPIC, Tiered, down, nodes, simulate};
use crate::durability::{delete_records, delete_topic};

#[test]
fn leader_changes_and_failed_uploads_never_make_size_retention_delete_early() {
    simulate(nodes(3), |cluster| async move {
        // Between 18 and 19 records.
        let orders = Tiered::create(&cluster, 1, &[("retention.bytes", "6000")]).await;
        orders.set_faults(StoreFaults {
            failure_percent: 5,
            lost_response_percent: 5,
            ..StoreFaults::default()
        });
        for end in [10, 20, 30, 40] {
            orders.produce(end - 10..end).await;
            orders.until("some are uploaded", || orders.manifest().next_offset() > end - 10).await;
            orders.fail_over().await;
            let start = orders.log(orders.leader()).view().log_start();
            assert!(start <= (end - 19).max(0), "the log is {start}..{end}");
        }
        orders.until("the oldest expire", || orders.manifest().log_start >= 21).await;
        orders.settle().await;
        orders.assert_holds(21..40).await;
    });
}

#[test]
fn deleted_records_stay_deleted_after_a_failover_during_an_outage() {
    simulate(nodes(3), |cluster| async move {
        let orders = Tiered::create(&cluster, 1, &[]).await;
        orders.produce(0..13).await;
        orders.settle().await;
        orders.fail_over().await;
        orders.assert_holds(0..13).await;
        orders.set_faults(down());
        assert_eq!(delete_records(&cluster, orders.leader(), 7).await, 0);
        orders.fail_over().await;
        orders.set_faults(StoreFaults::default());
        orders.settle().await;
        orders.assert_holds(7..13).await;
        assert_eq!(orders.keys(".log").len(), 2);
        let deleted = cluster.client("reader").fetch(orders.leader(), TOPIC, 0, 6, 0).await;
        assert_eq!(deleted, Err(AttemptError::Code(ErrorCode::OffsetOutOfRange)));
    });
}

#[test]
fn the_largest_retention_time_keeps_everything_and_a_short_one_empties_the_log() {
    let builder = nodes(1)
        .set("log.retention.check.interval.ms", "100")
        .set("log.initial.task.delay.ms", "0");
    simulate(builder, |cluster| async move {
        let orders = Tiered::create(&cluster, 1, &[("retention.ms", "9223372036854775807")]).await;
        orders.produce(0..7).await;
        orders.settle().await;
        cluster.clock().sleep(Duration::from_secs(1)).await;
        orders.assert_holds(0..7).await;
        orders.set("retention.ms", "500").await;
        orders
            .until("all records expire", || {
                orders.manifest().log_start == 7 && orders.keys(".log").is_empty()
            })
            .await;
        orders.set("retention.ms", "-1").await;
        orders.produce(7..14).await;
        orders.settle().await;
        orders.assert_holds(7..14).await;
    });
}

async fn until_deleted(orders: &Tiered) {
    let is_done = || remote_deletions(&orders.cluster.image(1).unwrap()).is_empty();
    orders.until("the deletion finishes", is_done).await;
}

#[test]
fn disabling_tiering_and_deleting_the_topic_each_remove_all_objects() {
    simulate(nodes(1), |cluster| async move {
        let orders = Tiered::create(&cluster, 2, &[("remote.log.delete.on.disable", "true")]).await;
        orders.produce(0..7).await;
        orders.settle().await;
        orders.set("remote.storage.enable", "false").await;
        until_deleted(&orders).await;
        assert_eq!(orders.keys(""), [""; 0]);
        orders.set("remote.storage.enable", "true").await;
        orders.produce(7..13).await;
        orders.settle().await;
        orders.assert_holds(6..13).await;

        orders.set_faults(down());
        delete_topic(&cluster, TOPIC).await;
        cluster.kill(1);
        cluster.restart(1).await;
        orders.set_faults(StoreFaults::default());
        until_deleted(&orders).await;
        assert_eq!(orders.keys(""), [""; 0]);
    });
}

#[test]
fn a_cluster_changes_nothing_in_a_topic_that_another_has_taken_over() {
    simulate(nodes(1), |cluster| async move {
        let orders = Tiered::create(&cluster, 1, &[]).await;
        orders.produce(0..7).await;
        orders.settle().await;
        let mut manifest = orders.manifest();
        manifest.owner = Uuid::ONE;
        orders.remote().commit(manifest).await.unwrap();
        let before = orders.keys("");
        orders.produce(7..13).await;
        assert_eq!(delete_records(&cluster, 1, 4).await, 0);
        orders
            .until("the leader is fenced", || orders.has_error("another cluster has taken"))
            .await;
        assert_eq!(orders.log(1).view().local_start(), 6);
        delete_topic(&cluster, TOPIC).await;
        until_deleted(&orders).await;
        assert_eq!(orders.keys(""), before);
    });
}
