//! Uploads under store faults and leader changes.

use std::time::Duration;

use odeon_actors::tiering::{StoreFaults, TopicFile};
use odeon_log::LogConfig;
use odeon_model::ErrorCode;
use odeon_tests::cluster::ops::AttemptError;

use super::{TOPIC, Tiered, down, nodes, simulate};
use crate::durability::delete_records;

#[test]
fn a_paused_leader_and_other_segment_boundaries_leave_no_gap_or_leak() {
    for stalled in [".log", "/manifest"] {
        simulate(nodes(3), move |cluster| async move {
            let orders = Tiered::create(&cluster, 1, &[]).await;
            orders.produce(0..1).await;
            let old = orders.leader();
            for log in cluster.ids().filter(|id| *id != old).map(|id| orders.log(id)) {
                log.set_config(LogConfig {
                    segment_bytes: 1_700,
                    ..LogConfig::clone(&log.config())
                });
            }
            orders.produce(1..7).await;
            orders.settle().await;
            let store = cluster.store(old);
            store.set_faults(StoreFaults {
                stalled_suffix: Some(stalled),
                ..StoreFaults::default()
            });
            orders.produce(7..13).await;
            // The upload starts, and stalls.
            orders.pass(1).await;
            cluster.isolate(old);
            orders
                .until("another node leads", || orders.leader() != old && orders.status().is_some())
                .await;
            orders.settle().await;
            // A leader that stalls while it lists has already created its manifest.
            let end = if stalled == "/manifest" { 12 } else { 10 };
            assert_eq!(orders.manifest().tiered_end(), Some(end));

            store.set_faults(StoreFaults::default());
            cluster.clock().sleep(Duration::from_millis(200)).await;
            orders.settle().await;
            cluster.heal();
            let knows = || cluster.image(old).unwrap().partition(TOPIC, 0).unwrap().leader != old;
            orders.until("the old leader follows", knows).await;
            orders.produce(13..21).await;
            orders.settle().await;
            orders.assert_holds(0..21).await;
            assert_eq!(orders.keys("/manifest/").len(), 3);
        });
    }
}

#[test]
fn an_outage_stops_no_producer_and_every_replica_frees_its_disk_afterwards() {
    simulate(nodes(3), |cluster| async move {
        let orders = Tiered::create(&cluster, 1, &[]).await;
        orders.produce(0..7).await;
        orders.settle().await;
        orders.set_faults(down());
        for round in 0..3 {
            orders.fail_over().await;
            orders.produce(7 + round * 4..11 + round * 4).await;
        }
        orders
            .until("the lag is reported", || {
                orders.has_error("injected fault") && orders.status().unwrap().upload_lag_bytes > 0
            })
            .await;
        assert!(orders.status().unwrap().upload_lag_bytes > 3_000);
        assert_eq!(orders.topic.fetch(0, 6).await.len(), 13);
        let mut client = cluster.client("reader");
        let failed = Some(AttemptError::Code(ErrorCode::KafkaStorageError));
        assert_eq!(client.fetch(orders.leader(), TOPIC, 0, 0, 100).await.err(), failed);
        assert_eq!(client.offset(orders.leader(), TOPIC, 0, 0).await.err(), failed);

        orders.set_faults(StoreFaults::default());
        orders.settle().await;
        orders
            .until("all disks are freed", || {
                cluster.ids().all(|id| orders.log(id).view().local_start() == 18)
            })
            .await;
        orders.assert_holds(0..19).await;
        let follower = orders.leader() % 3 + 1;
        let redirected = client.fetch(follower, TOPIC, 0, 0, 100).await;
        assert_eq!(redirected, Err(AttemptError::Code(ErrorCode::NotLeaderOrFollower)));
    });
}

#[test]
fn an_idle_partition_makes_no_requests_and_the_topic_file_follows_the_settings() {
    simulate(nodes(1), |cluster| async move {
        let orders = Tiered::create(&cluster, 2, &[]).await;
        orders.produce(0..7).await;
        orders.set("max.message.bytes", "999").await;
        orders.settle().await;
        // The first sweep follows the first exchange of heartbeats.
        orders.pass(3).await;
        let file = TopicFile::load(cluster.store(1), orders.id).await.unwrap().unwrap();
        assert_eq!(
            (&*file.name, file.partitions, &*file.settings["max.message.bytes"]),
            (TOPIC, 2, "999")
        );
        let requests = cluster.store(1).requests();
        cluster.clock().sleep(Duration::from_secs(5)).await;
        // The broker writes and lists the heartbeats once a second.
        let added = cluster.store(1).requests() - requests;
        assert!(added <= 2 * 5, "{added}");
    });
}

#[test]
fn uploads_and_downloads_keep_to_their_rates() {
    let builder = nodes(1)
        .set("remote.log.manager.copy.max.bytes.per.second", "2000")
        .set("remote.log.manager.fetch.max.bytes.per.second", "1000");
    simulate(builder, |cluster| async move {
        let (orders, clock) = (Tiered::create(&cluster, 1, &[]).await, cluster.clock());
        let start = clock.monotonic();
        orders.produce(0..31).await;
        orders.settle().await;
        let uploaded = clock.monotonic();
        orders.assert_holds(0..31).await;
        let seconds = ((uploaded - start).as_secs(), (clock.monotonic() - uploaded).as_secs());
        assert!(matches!(seconds, (3..=5, 7..=10)), "9,660 bytes took {seconds:?} s");
    });
}

#[test]
fn an_emptied_bucket_stops_local_retention_until_the_lost_records_are_deleted() {
    simulate(nodes(1), |cluster| async move {
        let orders = Tiered::create(&cluster, 1, &[]).await;
        orders.produce(0..7).await;
        orders.settle().await;
        cluster.stop(1).await;
        cluster.store(1).objects().clear();
        cluster.restart(1).await;
        orders.produce(7..13).await;
        orders.until("the loss is reported", || orders.has_error("offset 0 is neither")).await;
        assert_eq!(orders.log(1).view().local_start(), 6);
        assert_eq!(delete_records(&cluster, 1, 6).await, 0);
        orders.settle().await;
        orders.assert_holds(6..13).await;
    });
}
