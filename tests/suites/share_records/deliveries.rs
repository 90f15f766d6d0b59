//! Which records a member gets, and when.

use odeon_records::BatchBuilder;
use odeon_tests::cluster::{Protocol, TransactionalProducer};

use super::*;

#[test]
fn a_closing_member_releases_only_its_own_records_of_a_batch() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        queue.produce(9).await;
        let (mut a, mut b) = (queue.member("a").await, queue.member("b").await);
        assert_eq!(a.fetch(3).await, [(0, 2, 1)]);
        assert_eq!(b.fetch(3).await, [(3, 5, 1)]);
        assert_eq!(a.fetch(3).await, [(6, 8, 1)]);
        a.request.share_session_epoch = -1;
        assert_eq!(a.acknowledge(1, 1, &[ACCEPT]).await, OK);
        assert_eq!(b.fetch(9).await, [(0, 0, 2), (2, 2, 2), (6, 8, 2)]);
        assert_eq!(b.acknowledge(2, 8, &[ACCEPT]).await, OK);
        queue.await_lag(1).await;
    });
}

#[test]
fn a_lock_expires_unless_it_is_renewed() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        queue.produce(2).await;
        let mut a = queue.member("a").await;
        assert_eq!(a.fetch(2).await, [(0, 1, 1)]);
        queue.pass(20_000).await;
        assert_eq!(a.acknowledge(0, 0, &[RENEW]).await, OK);
        let (response, _b) = queue.member("b").await.wait(9).await.unwrap();
        assert_eq!(delivered(&response).unwrap(), [(1, 1, 2)]);
        assert_eq!(a.acknowledge(0, 1, &[ACCEPT]).await, ErrorCode::InvalidRecordState);
        assert_eq!(queue.set("share.renew.acknowledge.enable", "false").await, OK);
        assert_eq!(a.acknowledge(0, 0, &[RENEW]).await, ErrorCode::InvalidRecordState);
        assert_eq!(a.acknowledge(0, 0, &[ACCEPT]).await, OK);
    });
}

/// Each node fails once, so one run loses the partition's leader and one the group's coordinator.
#[test]
fn a_failover_in_mid_batch_keeps_acceptances_and_delivers_the_rest_once() {
    simulate(ClusterBuilder::new(3), |queue| async move {
        for node in 1..=3 {
            let at = i64::from(node - 1) * 10;
            queue.produce(10).await;
            let mut a = queue.member("a").await;
            assert_eq!(a.fetch(6).await, [(at, at + 5, 1)]);
            assert_eq!(a.acknowledge(at + 2, at + 4, &[ACCEPT, RELEASE, ACCEPT]).await, OK);
            queue.cluster.power_cut_losing_all(node);
            let mut expected = vec![(at + 3, at + 3, 2), (at + 6, at + 9, 1)];
            if node == a.node {
                expected = vec![(at, at + 1, 1), (at + 3, at + 3, 2), (at + 5, at + 9, 1)];
            } else {
                assert_eq!(a.acknowledge(at, at + 1, &[ACCEPT]).await, OK);
                assert_eq!(a.acknowledge(at + 5, at + 5, &[ACCEPT]).await, OK);
            }
            let (mut b, mut c) = (queue.member("b").await, queue.member("c").await);
            assert_eq!(b.fetch(99).await, expected, "without node {node}");
            assert_eq!(c.fetch(99).await, NOTHING);
            for (first, last, _) in expected {
                assert_eq!(b.acknowledge(first, last, &[ACCEPT]).await, OK);
            }
            queue.await_lag(0).await;
            queue.cluster.restart(node).await;
            queue.pass(3_000).await;
        }
    });
}

#[test]
fn a_deposed_leader_does_not_deliver_what_its_successor_has_finished() {
    simulate(ClusterBuilder::new(3), |queue| async move {
        queue.produce(2).await;
        let mut stale = queue.member("a").await;
        assert_eq!(stale.fetch(1).await, [(0, 0, 1)]);
        let mut current = queue.member("b").await;
        queue.cluster.isolate(stale.node);
        while current.node == stale.node {
            current.node = queue.cluster.leader_of(TOPIC, 0).unwrap().0;
            queue.pass(100).await;
        }
        assert_eq!(delivered(&current.send_fetch(9, 1_000).await).unwrap(), [(0, 1, 1)]);
        assert_eq!(current.acknowledge(0, 1, &[ACCEPT]).await, OK);
        assert!(delivered(&stale.send_fetch(9, 0).await).is_err());
    });
}

#[test]
fn a_record_that_crashes_every_consumer_exhausts_no_other() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        queue.produce(20).await;
        let (mut accepted, mut crashes) = (0, Vec::new());
        for _ in 0..30 {
            let mut member = queue.member("a").await;
            for (first, last, _) in member.fetch(500).await {
                if (first..=last).contains(&13) {
                    crashes.push(last - first + 1);
                } else if member.acknowledge(first, last, &[ACCEPT]).await == OK {
                    accepted += last - first + 1;
                }
            }
            drop(member);
            queue.pass(50).await;
        }
        assert_eq!((accepted, crashes), (19, vec![20, 20, 20, 10, 1]));
        queue.await_lag(0).await;
        assert_eq!(queue.statistics(1).partitions, 0);
    });
}

#[test]
fn markers_and_aborted_transactions_are_skipped_and_leave_no_lag() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        assert_eq!(queue.set("share.isolation.level", "read_committed").await, OK);
        let mut producer = TransactionalProducer::new(&queue.cluster, "id", Protocol::Second);
        producer.take_over(60_000).await.unwrap();
        let mut member = queue.member("a").await;
        for commits in [false, true, false, true, false] {
            producer.send(TOPIC, 0, "job").await.unwrap();
            producer.end(commits).await.unwrap();
        }
        producer.send(TOPIC, 0, "undecided").await.unwrap();
        assert_eq!(member.fetch(99).await, [(2, 2, 1), (6, 6, 1)]);
        assert_eq!(member.acknowledge(2, 2, &[ACCEPT]).await, OK);
        assert_eq!(member.acknowledge(6, 6, &[ACCEPT]).await, OK);
        producer.end(false).await.unwrap();
        assert_eq!(delivered(&member.send_fetch(99, 1_000).await).unwrap(), NOTHING);
        queue.await_lag(0).await;
    });
}

#[test]
fn compacted_records_are_skipped_and_leave_no_lag() {
    let builder = ClusterBuilder::new(1)
        .set("log.cleanup.policy", "compact")
        .set("log.roll.ms", "1")
        .set("log.cleaner.min.cleanable.ratio", "0")
        .set("log.cleaner.backoff.ms", "100");
    simulate(builder, |queue| async move {
        let mut member = queue.member("a").await;
        for (offset, key) in [b"a", b"a", b"a", b"a", b"z"].into_iter().enumerate() {
            let mut batch = BatchBuilder::new();
            batch
                .push(queue.cluster.clock().now_ms(), Some(&key[..]), Some(&key[..]), &[])
                .unwrap();
            queue.topic.produce_batch(0, batch.build().unwrap().into()).await;
            if offset == 0 {
                assert_eq!(member.fetch(9).await, [(0, 0, 1)]);
                assert_eq!(member.acknowledge(0, 0, &[RELEASE]).await, OK);
            }
            queue.pass(2_000).await;
        }
        assert_eq!(member.fetch(9).await, [(3, 3, 1), (4, 4, 1)]);
        assert_eq!(member.acknowledge(3, 4, &[ACCEPT]).await, OK);
        queue.await_lag(0).await;
    });
}

#[test]
fn deleting_records_past_locked_ones_skips_nothing_after_them() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        queue.produce(10).await;
        queue.produce(10).await;
        let (mut a, mut b) = (queue.member("a").await, queue.member("b").await);
        assert_eq!(a.fetch(4).await, [(0, 3, 1)]);
        queue.delete_records(13).await;
        assert_eq!(b.fetch(2).await, [(13, 14, 1)]);
        assert_eq!(a.acknowledge(0, 3, &[ACCEPT, RELEASE, RELEASE, ACCEPT]).await, OK);
        assert_eq!(b.fetch(99).await, [(15, 19, 1)]);
        assert_eq!(queue.statistics(1).deleted, 11);
        assert_eq!(b.acknowledge(13, 19, &[ACCEPT]).await, OK);
        queue.await_lag(0).await;
    });
}

#[test]
fn freed_capacity_completes_waiting_fetches_in_arrival_order() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        assert_eq!(queue.set("share.partition.max.record.locks", "100").await, OK);
        queue.produce(200).await;
        let mut holder = queue.member("holder").await;
        assert_eq!(holder.fetch(500).await, [(0, 99, 1)]);
        let mut waiting = Vec::new();
        for id in ["c", "a", "b"] {
            waiting.push(queue.member(id).await.wait(1));
            queue.pass(100).await;
        }
        let freed_at = queue.now();
        assert_eq!(holder.acknowledge(50, 52, &[ACCEPT]).await, OK);
        let results = futures_util::future::try_join_all(waiting).await.unwrap();
        for (offset, (response, _)) in (100i64..).zip(&results) {
            assert_eq!(delivered(response).unwrap(), [(offset, offset, 1)]);
        }
        assert!(queue.now() - freed_at < Duration::from_millis(200));
    });
}

#[test]
fn a_leader_change_completes_waiting_fetches_and_names_the_new_leader() {
    simulate(ClusterBuilder::new(3), |queue| async move {
        let old = queue.topic.leader(0).await;
        let waiting = [queue.member("a").await.wait(1), queue.member("b").await.wait(1)];
        queue.pass(500).await;
        let (moved_at, new) = (queue.now(), old % 3 + 1);
        queue.cluster.client("admin").reassign(old, TOPIC, 0, &[new]).await.unwrap();
        for fetch in waiting {
            let (response, _) = fetch.await.unwrap();
            assert_eq!(delivered(&response), Err(ErrorCode::NotLeaderOrFollower));
            assert_eq!(response.responses[0].partitions[0].current_leader.leader_id, new);
            assert_eq!(response.node_endpoints[0].node_id, new);
        }
        assert!(queue.now() - moved_at < Duration::from_secs(1));
    });
}

#[test]
fn a_fetch_honours_its_minimum_and_maximum_bytes() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        queue.produce(1).await;
        let mut member = queue.member("a").await;
        member.request.min_bytes = 500;
        let waiting = member.wait(500);
        queue.pass(1_000).await;
        queue.produce(99).await;
        let (response, mut member) = waiting.await.unwrap();
        assert_eq!(delivered(&response).unwrap(), [(0, 99, 1)]);
        assert_eq!(member.acknowledge(0, 99, &[RELEASE]).await, OK);
        member.request.max_bytes = 1;
        assert_eq!(member.fetch(500).await, [(0, 0, 2)]);
        assert_eq!(member.fetch(500).await, [(1, 99, 2)]);
    });
}

#[test]
fn a_new_group_starts_where_its_offset_reset_says() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        queue.topic.produce_batch(0, batch(1_700_000_000_000 - 7_200_000, &["old"])).await;
        queue.produce(1).await;
        for (reset, lag) in [("latest", 0), ("by_duration:PT1H", 1), ("earliest", 2)] {
            let delete = m::DeleteGroupsRequest {
                groups_names: vec![GROUP.to_owned()],
                ..Default::default()
            };
            assert_eq!(queue.call(2, delete).await.results[0].error_code, 0);
            assert_eq!(queue.set("share.auto.offset.reset", reset).await, OK);
            for member_epoch in [0, -1] {
                let heartbeat = m::ShareGroupHeartbeatRequest {
                    group_id: GROUP.to_owned(),
                    member_id: "a".to_owned(),
                    member_epoch,
                    subscribed_topic_names: Some(vec![TOPIC.to_owned()]),
                    ..Default::default()
                };
                assert_eq!(queue.call(1, heartbeat).await.error_code, 0);
            }
            let deliveries = queue.member("a").await.fetch(9).await;
            assert_eq!(
                deliveries.first().copied(),
                (lag > 0).then_some((2 - lag, 1, 1)),
                "{reset}"
            );
            queue.await_lag(lag).await;
        }
    });
}
