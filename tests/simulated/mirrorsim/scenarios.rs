//! Directed scenarios between two clusters of one node.

use std::collections::BTreeSet;

use odeon_client::{ConfigChange, Outcome, QueueConfig, ShareConsumer};
use odeon_kernel::Rng;
use odeon_kernel::sim::{self, SimClock};
use odeon_model::ErrorCode;
use odeon_tests::cluster::ops::AttemptError;
use odeon_tests::cluster::{Protocol, TransactionalProducer};
use odeon_tests::records::batch;

use super::*;
use crate::client_machine::observer;

mod cleanup;
mod replacement;

const SECOND: Duration = Duration::from_secs(1);
const GROUP: &str = "billing";

fn simulate<F: Future<Output = ()> + Send>(scenario: impl FnOnce(Pair) -> F + Send + 'static) {
    let (clock, rng) = (SimClock::default(), Arc::new(Rng::from_seed(0)));
    let builder = builder(1).simulated(&clock, &rng);
    let builder = builder.set("errors.deadletterqueue.topic.name.prefix", "orders");
    let builder = builder.set("log.retention.check.interval.ms", "5000");
    sim::run(&clock, &rng, async move {
        let source = builder.clone().start().await;
        let target = builder.set("auto.create.topics.enable", "true").start().await;
        Box::pin(scenario(Pair { source, target })).await;
    });
}

async fn client(cluster: &TestCluster) -> Client {
    Client::with_config(observer(cluster)).await.unwrap()
}

async fn values(cluster: &TestCluster, topic: &str) -> Vec<String> {
    cluster.topic(topic).fetch(0, 0).await
}

/// Commits the group's offset in `orders`.
async fn commit(cluster: &TestCluster, offset: i64) {
    let offsets = [(odeon_model::TopicPartition::new("orders", 0), offset)].into();
    let admin = client(cluster).await.admin();
    admin.alter_group_offsets(GROUP, &offsets).await.unwrap();
}

async fn committed(cluster: &TestCluster) -> Option<i64> {
    let mut client = cluster.client("tester");
    client.committed(1, GROUP, "orders", 0).await.ok()
}

/// Creates `orders` at the source with one record and the group's offset after it, and waits until both are copied.
async fn copy_first_order(pair: &Pair, settings: &[(&str, &str)]) -> Process {
    let orders = pair.source.create_topic_with("orders", 1, 1, settings);
    orders.await.produce(0, "first").await;
    commit(&pair.source, 1).await;
    let copier = pair.copier(MirrorConfig::default());
    let is_copied = || async { committed(&pair.target).await == Some(1) };
    pair.until("the offset is copied", is_copied).await;
    copier
}

async fn configure_queue(cluster: &TestCluster, settings: &[(&str, &str)]) {
    let set = |(key, value): &(&str, &str)| ConfigChange::Set((*key).into(), (*value).into());
    let changes = Vec::from_iter(settings.iter().map(set));
    let group = odeon_client::ConfigResource::Group("workers".to_owned());
    let admin = client(cluster).await.admin();
    admin.alter_configs(&group, &changes).await.unwrap();
}

async fn worker(cluster: &TestCluster) -> ShareConsumer {
    let queue = QueueConfig::new("workers", ["jobs"]);
    client(cluster).await.share_consumer(queue).unwrap()
}

/// Takes jobs until none arrives for ten seconds, or `count` have arrived.
async fn work(
    worker: &mut ShareConsumer,
    count: usize,
    outcome: fn(&str) -> Outcome,
) -> BTreeSet<String> {
    let mut jobs = BTreeSet::new();
    while jobs.len() < count {
        let records = worker.poll(10 * SECOND).await.unwrap();
        if records.is_empty() {
            break;
        }
        for one in records {
            let job = String::from_utf8(one.record.value.clone().unwrap().into()).unwrap();
            worker.acknowledge(&one, outcome(&job));
            jobs.insert(job);
        }
    }
    jobs
}

#[test]
fn no_producer_transaction_commit_or_dead_letter_changes_a_copy() {
    simulate(async |pair| {
        let accepts_dead_letters = [("errors.deadletterqueue.group.enable", "true")];
        let _copier = copy_first_order(&pair, &accepts_dead_letters).await;
        let (target, mut client) = (&pair.target, pair.target.client("application"));
        let held = Err(AttemptError::Code(ErrorCode::NotEnoughReplicas));
        let early = batch(1_000, &["early"]);
        assert_eq!(client.produce(1, "orders", 0, early.clone()).await, held);
        assert_eq!(client.produce_for_leader(1, "orders", 0, early).await, held);
        assert_eq!(
            client.commit(1, GROUP, None, ("orders", 0, 0)).await,
            Err(AttemptError::Code(ErrorCode::CoordinatorLoadInProgress))
        );

        let mut empty = TransactionalProducer::new(target, "empty", Protocol::Classic);
        empty.take_over(60_000).await.unwrap();
        for commits in [true, false] {
            empty.add("orders", 0).await.unwrap();
            empty.end(commits).await.unwrap();
        }
        let mut waiting = TransactionalProducer::new(target, "waiting", Protocol::Second);
        waiting.take_over(60_000).await.unwrap();
        let send = waiting.send("orders", 0, "in a transaction");
        let sent = odeon_kernel::clock::timeout(&*target.clock(), SECOND / 5, send).await;
        assert!(sent.is_err(), "{sent:?}");
        // This aborts its transaction.
        waiting.take_over(60_000).await.unwrap();

        let jobs = target.create_topic("jobs", 1, 1).await;
        jobs.produce(0, "dead").await;
        let settings = [
            ("share.auto.offset.reset", "earliest"),
            ("errors.deadletterqueue.topic.name", "orders"),
            ("errors.deadletterqueue.copy.record.enable", "true"),
        ];
        configure_queue(target, &settings).await;
        let mut worker = worker(target).await;
        assert_eq!(work(&mut worker, 1, |_| Outcome::Reject).await.len(), 1);
        let _committing = TaskGuard::spawn(Box::pin(async move { worker.commit().await }));
        pair.sleep(3 * SECOND).await;
        assert_eq!(target.topic("orders").end(0).await, 1);
        assert_eq!(committed(target).await, Some(1));

        pair.source.topic("orders").produce(0, "second").await;
        pair.hand_over(HandOver::Promote).await;
        let has_dead_letter = || async { target.topic("orders").end(0).await > 2 };
        pair.until("the dead letter is written", has_dead_letter).await;
        assert_eq!(values(target, "orders").await, ["first", "second", "dead"]);
    });
}

#[test]
fn a_copier_that_is_paused_across_a_promotion_changes_nothing() {
    simulate(async |pair| {
        let (source, target) = (&pair.source, &pair.target);
        let frozen = copy_first_order(&pair, &[]).await;
        let delayed = pair.copier(MirrorConfig::default());
        pair.sleep(SECOND).await;
        frozen.set(Mode::Frozen);
        delayed.set(Mode::CutOffFromControl);
        // The delayed copier sends this offset in its next round, and the frozen one never sees the promotion.
        commit(source, 0).await;
        pair.sleep(6 * SECOND).await;
        pair.hand_over(HandOver::Promote).await;
        commit(target, 1).await;

        // This record fits the copy's end, so only the state can reject it.
        source.topic("orders").produce(0, "too late").await;
        pair.sleep(SECOND).await;
        frozen.set(Mode::Up);
        delayed.set(Mode::Up);
        pair.sleep(35 * SECOND).await;
        assert_eq!(values(target, "orders").await, ["first"]);
        assert_eq!(committed(target).await, Some(1));
        let topic = ConfigResource::topic("orders");
        for resource in [&topic, &ConfigResource::group(GROUP)] {
            assert_eq!(pair.state(resource), Some(MirrorState::Promoted));
        }
        let image = target.image(1).unwrap();
        assert_eq!(image.config_value(&topic, mirror::ERROR), None);
    });
}

#[test]
fn a_queue_continues_at_its_first_unfinished_job() {
    for command in [HandOver::Promote, HandOver::Failover] {
        simulate(async move |pair| {
            // The group starts at the end of the log, which is the default.
            let jobs = pair.source.create_topic("jobs", 2, 1).await;
            jobs.produce(1, "before the group").await;
            let mut first = worker(&pair.source).await;
            assert!(work(&mut first, 1, |_| Outcome::Accept).await.is_empty());
            for (partition, job) in [(0, "done"), (0, "released"), (1, "released too")] {
                jobs.produce(partition, job).await;
            }
            let outcome = |job: &str| match job {
                "done" => Outcome::Accept,
                _ => Outcome::Release,
            };
            assert_eq!(work(&mut first, 3, outcome).await.len(), 3);
            first.close().await.unwrap();
            jobs.produce(0, "new").await;

            let _copier = pair.copier(MirrorConfig::default());
            let group = ConfigResource::group("workers");
            let is_copied = || async { pair.state(&group).is_some() };
            pair.until("the group is copied", is_copied).await;
            pair.sleep(SECOND).await;
            pair.hand_over(command).await;
            let rest = work(&mut worker(&pair.target).await, 4, |_| Outcome::Accept).await;
            assert_eq!(Vec::from_iter(rest), ["new", "released", "released too"], "{command:?}");
        });
    }
}

#[test]
fn the_copy_of_a_deleted_queue_prevents_the_promotion_until_it_is_deleted_too() {
    simulate(async |pair| {
        pair.source.create_topic("jobs", 1, 1).await;
        let mut first = worker(&pair.source).await;
        work(&mut first, 1, |_| Outcome::Accept).await;
        first.close().await.unwrap();
        drop(copy_first_order(&pair, &[]).await);
        let (source, target) = (client(&pair.source).await, client(&pair.target).await);
        source.admin().delete_group("workers").await.unwrap();
        let mirror = Mirror::new(source, target.clone(), MirrorConfig::default()).await;
        let (mirror, all) = (mirror.unwrap(), Part::default());
        let result = Box::pin(promote(&mirror, &all, false)).await.unwrap();
        assert!(result.obstacles.concat().contains("odeon group delete"));
        target.admin().delete_group("workers").await.unwrap();
        pair.hand_over(HandOver::Promote).await;
    });
}

#[test]
fn the_way_back_continues_a_topic_unless_it_has_records_that_were_never_copied() {
    simulate(async |pair| {
        let (primary, standby) = (&pair.source, &pair.target);
        let audit = primary.create_topic("audit", 1, 1).await;
        audit.produce(0, "copied").await;
        drop(copy_first_order(&pair, &[]).await);
        audit.produce(0, "never copied").await;
        pair.hand_over(HandOver::Failover).await;
        for topic in ["orders", "audit"] {
            standby.topic(topic).produce(0, "at the standby").await;
        }
        commit(standby, 2).await;

        let back = Pair { source: standby.clone(), target: primary.clone() };
        let id = || primary.image(1).unwrap().topic("orders").unwrap().id;
        let original_id = id();
        let _copier = back.copier(MirrorConfig { take_over: true, ..MirrorConfig::default() });
        let has_new_order = || async { values(primary, "orders").await.len() == 2 };
        back.until("the new order is copied", has_new_order).await;
        assert_eq!(back.state(&ConfigResource::topic("audit")), None);
        assert_eq!(values(primary, "audit").await, ["copied", "never copied"]);

        let admin = client(primary).await.admin();
        admin.delete_topics(&["audit"]).await.unwrap();
        let is_copied = || async { committed(primary).await == Some(2) };
        back.until("the offset is copied", is_copied).await;
        back.hand_over(HandOver::Promote).await;
        assert_eq!(id(), original_id);
        assert_eq!(primary.topic("orders").produce(0, "back").await, 2);
        assert_eq!(values(primary, "orders").await, ["first", "at the standby", "back"]);
        assert_eq!(values(primary, "audit").await, ["copied", "at the standby"]);
        commit(primary, 3).await;
    });
}

#[test]
fn a_setting_that_changes_just_before_a_promotion_arrives() {
    simulate(async |pair| {
        let _copier = copy_first_order(&pair, &[]).await;
        pair.sleep(5 * SECOND).await;
        let change = [ConfigChange::Set("retention.ms".into(), "-1".into())];
        let source = client(&pair.source).await.admin();
        source.alter_topic_configs("orders", &change).await.unwrap();
        pair.hand_over(HandOver::Promote).await;
        let target = client(&pair.target).await.admin();
        let settings = target.topic_configs("orders").await.unwrap();
        let retention = settings.iter().find(|one| one.name == "retention.ms");
        assert_eq!(retention.unwrap().value.as_deref(), Some("-1"));
    });
}

#[test]
fn a_source_that_is_recreated_after_the_promotion_is_reported() {
    simulate(async |pair| {
        drop(copy_first_order(&pair, &[]).await);
        pair.hand_over(HandOver::Failover).await;
        let (source, target) = (client(&pair.source).await, client(&pair.target).await);
        source.admin().delete_topics(&["orders"]).await.unwrap();
        pair.source.create_topic_with("orders", 1, 1, &[]).await;
        let mirror = Mirror::new(source, target, MirrorConfig::default()).await;
        let (mirror, all) = (mirror.unwrap(), Part::default());
        let result = Box::pin(promote(&mirror, &all, false)).await.unwrap();
        let obstacles = result.obstacles.join("; ");
        assert!(obstacles.contains("a new topic 'orders'"), "{obstacles}");
    });
}
