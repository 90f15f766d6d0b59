//! Rejected and exhausted records reach the dead letter topic.

use odeon_records::{BatchBuilder, Limits, RecordHeader, RecordView, records, split_batches};

use super::*;

pub(super) const NAME_KEY: &str = "errors.deadletterqueue.topic.name";
const ENABLED: (&str, &str) = ("errors.deadletterqueue.group.enable", "true");
const LETTERS: &str = "dlq.jobs";

impl Queue {
    async fn copy_dead_letters(&self) {
        assert_eq!(self.set(NAME_KEY, LETTERS).await, OK);
        assert_eq!(self.set("errors.deadletterqueue.copy.record.enable", "true").await, OK);
    }

    /// Appends a record for each size of a value and a header, and rejects them all.
    async fn reject(&self, sizes: &[(usize, usize)]) {
        let mut batch = BatchBuilder::new();
        for (value, header) in sizes {
            let (value, headers) =
                (vec![b'v'; *value], [RecordHeader::new("trace", vec![b't'; *header])]);
            batch
                .push(self.cluster.clock().now_ms(), Some(&b"key"[..]), Some(&value[..]), &headers)
                .unwrap();
        }
        self.topic.produce_batch(0, batch.build().unwrap().into()).await;
        let (mut member, last) = (self.member("a").await, sizes.len() as i64 - 1);
        assert_eq!(member.fetch(99).await, [(0, last, 1)]);
        assert_eq!(member.acknowledge(0, last, &[REJECT]).await, OK);
    }

    /// The dead letters, once the group has no lag.
    async fn dead_letters(&self) -> Vec<RecordView> {
        self.await_lag(0).await;
        let (leader, _) = self.cluster.leader_of(LETTERS, 0).unwrap();
        let (set, _) =
            self.cluster.client("reader").fetch_set(leader, (LETTERS, 0), 0, 0).await.unwrap();
        let letters =
            split_batches(set).flat_map(|batch| records(&batch.unwrap().1, Limits::default()));
        letters.map(Result::unwrap).collect()
    }
}

fn header_lines(letter: &RecordView) -> Vec<String> {
    let line = |header: &RecordHeader| {
        format!("{}={}", header.key.escape_ascii(), header.value.as_ref().unwrap().escape_ascii())
    };
    letter.headers.iter().map(line).collect()
}

#[test]
fn a_dead_letter_survives_a_missing_topic_and_a_crash() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        queue.copy_dead_letters().await;
        queue.reject(&[(2, 1)]).await;
        queue.pass(6_000).await;
        assert_eq!(queue.statistics(1).pending_dead_letters, 1);
        queue.cluster.power_cut_losing_all(1);
        queue.cluster.restart(1).await;
        queue.await_lag(1).await;
        assert_eq!(queue.member("a").await.fetch(9).await, NOTHING);
        queue.cluster.create_topic_with(LETTERS, 1, 1, &[ENABLED]).await;
        let letters = queue.dead_letters().await;
        assert_eq!((letters.len(), queue.statistics(1).pending_dead_letters), (1, 0));
        assert_eq!(
            [letters[0].key.clone().unwrap(), letters[0].value.clone().unwrap()],
            ["key", "vv"]
        );
        let expected = [
            "trace=t",
            "__dlq.errors.topic=jobs",
            "__dlq.errors.partition=0",
            "__dlq.errors.offset=0",
            "__dlq.errors.group=workers",
            "__dlq.errors.delivery.count=1",
            "__dlq.errors.message=Offset rejected by client.",
        ];
        assert_eq!(header_lines(&letters[0]), expected);
    });
}

#[test]
fn a_small_message_limit_splits_batches_and_shortens_oversized_letters() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        queue
            .cluster
            .create_topic_with(LETTERS, 1, 1, &[ENABLED, ("max.message.bytes", "1000")])
            .await;
        queue.copy_dead_letters().await;
        queue.reject(&[(600, 1), (600, 1), (2_000, 1), (1, 2_000), (1, 1)]).await;
        let letters = queue.dead_letters().await;
        let shapes: Vec<_> =
            letters.iter().map(|letter| (letter.value.is_some(), letter.headers.len())).collect();
        assert_eq!(shapes, [(true, 7), (true, 7), (false, 7), (false, 6), (true, 7)]);
    });
}

#[test]
fn a_letter_larger_than_a_mesh_message_reaches_another_node() {
    simulate(ClusterBuilder::new(2).set("message.max.bytes", "2000000"), |queue| async move {
        queue.cluster.create_topic_with(LETTERS, 1, 2, &[ENABLED]).await;
        let other = 3 - queue.topic.leader(0).await;
        queue.cluster.client("admin").reassign(other, LETTERS, 0, &[other]).await.unwrap();
        queue.copy_dead_letters().await;
        queue.reject(&[(1_200_000, 1)]).await;
        assert_eq!(queue.dead_letters().await[0].value.as_ref().unwrap().len(), 1_200_000);
    });
}

#[test]
fn a_record_that_was_deleted_meanwhile_still_gets_its_letter() {
    simulate(ClusterBuilder::new(1), |queue| async move {
        queue.copy_dead_letters().await;
        queue.reject(&[(1, 1), (1, 1)]).await;
        queue.delete_records(1).await;
        queue.cluster.create_topic_with(LETTERS, 1, 1, &[ENABLED]).await;
        let letters = queue.dead_letters().await;
        assert_eq!(
            letters.iter().map(|letter| letter.value.is_some()).collect::<Vec<_>>(),
            [false, true]
        );
    });
}

#[test]
fn an_exhausted_record_goes_to_an_automatically_created_topic_without_its_contents() {
    let builder =
        ClusterBuilder::new(1).set("errors.deadletterqueue.auto.create.topics.enable", "true");
    simulate(builder, |queue| async move {
        queue.cluster.create_topic("dlq.disabled", 1, 1).await;
        for name in ["without-prefix", "dlq.disabled", "dlq.not a name"] {
            assert_eq!(queue.set(NAME_KEY, name).await, ErrorCode::InvalidConfig, "{name}");
        }
        assert_eq!(queue.set(NAME_KEY, LETTERS).await, OK);
        queue.produce(1).await;
        let mut member = queue.member("a").await;
        for count in 1..=5 {
            assert_eq!(member.fetch(9).await, [(0, 0, count)]);
            assert_eq!(member.acknowledge(0, 0, &[RELEASE]).await, OK);
        }
        let letters = queue.dead_letters().await;
        assert!(letters.len() == 1 && letters[0].value.is_none());
        let expected = [
            "__dlq.errors.delivery.count=5",
            "__dlq.errors.message=Offset delivery count exceeded the threshold.",
        ];
        assert_eq!(header_lines(&letters[0])[4..], expected);
    });
}

#[test]
fn records_in_tiered_storage_are_delivered_and_copied() {
    simulate(
        ClusterBuilder::new(1).set("remote.log.manager.task.interval.ms", "100"),
        |queue| async move {
            for (key, value) in [
                ("remote.storage.enable", "true"),
                ("internal.segment.bytes", "1024"),
                ("local.retention.bytes", "1"),
            ] {
                queue.cluster.client("admin").set_topic_config(1, TOPIC, key, value).await.unwrap();
            }
            queue.cluster.create_topic_with(LETTERS, 1, 1, &[ENABLED]).await;
            queue.copy_dead_letters().await;
            for _ in 0..4 {
                queue.produce(60).await;
            }
            let log = queue
                .cluster
                .with_node(1, |node| node.handle().routing.led_view(queue.topic_id, 0))
                .flatten()
                .unwrap();
            queue
                .cluster
                .until("three segments are only remote", |_| log.reader.view().local_start() == 180)
                .await;
            let mut member = queue.member("a").await;
            for next in (0..240i64).step_by(20) {
                let deliveries = delivered(&member.send_fetch(20, 5_000).await).unwrap();
                assert_eq!(deliveries, [(next, next + 19, 1)]);
                assert_eq!(member.acknowledge(next, next + 18, &[ACCEPT]).await, OK);
                assert_eq!(member.acknowledge(next + 19, next + 19, &[REJECT]).await, OK);
            }
            let letters = queue.dead_letters().await;
            assert!(letters.len() == 12 && letters.iter().all(|letter| letter.value.is_some()));
        },
    );
}
