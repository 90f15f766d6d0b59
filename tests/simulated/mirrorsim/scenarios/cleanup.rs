//! What removes the records of a copy, and what follows when a topic of the target is deleted.

use odeon_mirror::status::Status;
use odeon_tests::node::metadata_request;

use super::*;

const SMALL_SEGMENTS: (&str, &str) = ("internal.segment.bytes", "1000");

fn retention(ms: &str) -> MirrorConfig {
    MirrorConfig {
        topic_configs: [("retention.ms".to_owned(), ms.to_owned())].into(),
        ..MirrorConfig::default()
    }
}

async fn alter(cluster: &TestCluster, topic: &str, change: ConfigChange) {
    let admin = client(cluster).await.admin();
    admin.alter_topic_configs(topic, &[change]).await.unwrap();
}

async fn set(cluster: &TestCluster, key: &str, value: &str) {
    alter(cluster, "orders", ConfigChange::Set(key.into(), value.into())).await;
}

async fn offset(cluster: &TestCluster, timestamp: i64) -> Option<i64> {
    cluster.client("tester").offset(1, "orders", 0, timestamp).await.ok()
}

/// Writes records with one key, and waits until they are copied.
async fn copy_more(pair: &Pair, count: usize) {
    for _ in 0..count {
        pair.source.topic("orders").produce(0, "more").await;
    }
    let is_copied = || async { offset(&pair.target, -1).await == offset(&pair.source, -1).await };
    pair.until("the records are copied", is_copied).await;
}

async fn count(cluster: &TestCluster) -> usize {
    let mut client = cluster.client("tester");
    odeon_tests::cluster::read_committed(&mut client, 1, "orders", 0).await.unwrap().len()
}

#[test]
fn a_copy_is_compacted_as_far_as_its_source_and_no_further() {
    simulate(async |pair| {
        let settings =
            [SMALL_SEGMENTS, ("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.01")];
        let copier = copy_first_order(&pair, &settings).await;
        copy_more(&pair, 60).await;
        let is_compacted = || async { count(&pair.target).await < 20 };
        pair.until("the copy is compacted", is_compacted).await;
        set(&pair.source, "cleanup.policy", "delete").await;
        copy_more(&pair, 40).await;
        drop(copier);
        pair.sleep(20 * SECOND).await;
        assert!(count(&pair.target).await >= count(&pair.source).await);
    });
}

#[test]
fn an_overridden_retention_applies_whether_it_is_longer_or_shorter() {
    for (at_source, at_target, expected) in [("1", "-1", [1, 0]), ("-1", "1", [0, 1])] {
        simulate(async move |pair| {
            drop(copy_first_order(&pair, &[]).await);
            let _copier = pair.copier(retention(at_target));
            set(&pair.source, "retention.ms", at_source).await;
            pair.sleep(45 * SECOND).await;
            let starts = [offset(&pair.source, -2).await, offset(&pair.target, -2).await];
            assert_eq!(starts, expected.map(Some));
        });
    }
}

#[test]
fn a_topic_in_the_way_can_be_deleted_while_a_client_asks_for_it() {
    simulate(async |pair| {
        for cluster in [&pair.source, &pair.target] {
            cluster.create_topic("orders", 1, 1).await;
        }
        let _copier = pair.copier(MirrorConfig::default());
        pair.sleep(SECOND).await;
        let admin = client(&pair.target).await.admin();
        admin.delete_topics(&["orders"]).await.unwrap();
        let mut application = pair.target.client("application");
        for name in ["orders", "other"] {
            let mut request = metadata_request(name);
            request.allow_auto_topic_creation = true;
            application.call(1, 12, &request).await.unwrap();
        }
        assert!(pair.target.image(1).unwrap().topic("other").is_some());
        copy_more(&pair, 1).await;
    });
}

#[test]
fn a_deleted_promoted_topic_holds_nothing_back_and_returns_only_on_request() {
    simulate(async |pair| {
        drop(copy_first_order(&pair, &[]).await);
        pair.hand_over(HandOver::Promote).await;
        let admin = client(&pair.target).await.admin();
        admin.delete_topics(&["orders"]).await.unwrap();
        let _copier = pair.copier(MirrorConfig::default());
        pair.sleep(10 * SECOND).await;
        assert_eq!(offset(&pair.target, -1).await, None);
        let report = admin.mirror_reports(5 * SECOND).await.unwrap().remove(0);
        assert_eq!((report.problems, report.round_held_by), (vec![], None));
        alter(&pair.target, "mirror:deleted", ConfigChange::Unset("orders".into())).await;
        copy_more(&pair, 0).await;
    });
}

#[test]
fn only_a_limited_retention_explains_records_that_a_copy_lacks() {
    for (retention_ms, is_problem) in [("-1", true), ("1", false)] {
        simulate(async move |pair| {
            drop(copy_first_order(&pair, &[]).await);
            let config = retention(retention_ms);
            let _copier = pair.copier(config.clone());
            pair.sleep(3 * SECOND).await;
            let (source, target) = (client(&pair.source).await, client(&pair.target).await);
            let before = [(odeon_model::TopicPartition::new("orders", 0), 1)].into();
            target.admin().delete_records(&before).await.unwrap();
            let mirror = Mirror::new(source, target, config).await.unwrap();
            let status = Box::pin(Status::of_mirror(&mirror)).await.unwrap();
            let is_reported = status.problems.iter().any(|one| one.cause.contains("removed"));
            assert_eq!(is_reported, is_problem, "{status:?}");
        });
    }
}
