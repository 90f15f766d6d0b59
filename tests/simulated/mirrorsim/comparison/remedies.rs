//! Restored clusters, the way back, and other causes whose remedy is an action of the operator.

use std::path::Path;

use odeon_protocol::messages::UpdateFeaturesRequest;
use odeon_protocol::messages::update_features_request::FeatureUpdateKey;
use odeon_records::BatchBuilder;
use odeon_tests::cluster::{Protocol, TransactionalProducer};
use odeon_tests::damage::Backup;

use super::*;
use crate::clustersim::commands::Command;

mod groups;
mod rules;

mod topics;

const SECOND: Duration = Duration::from_secs(1);

async fn run(cluster: &TestCluster, line: &str) {
    Command::start(cluster, line).await.unwrap();
}

fn backup(cluster: &TestCluster) -> Backup {
    Backup::take(cluster.disk(1), Path::new("/data")).unwrap()
}

async fn restore(cluster: &TestCluster, backup: &Backup) {
    cluster.kill(1);
    backup.put_back(cluster.disk(1)).unwrap();
    cluster.restart(1).await;
}

impl World {
    fn reversed(&self) -> Self {
        let (source, target) = (self.pair.target.clone(), self.pair.source.clone());
        Self {
            pair: Pair { source, target },
            source: self.target.clone(),
            target: self.source.clone(),
        }
    }

    fn take_over(&self, properties: &str) -> Process {
        self.pair.copier(MirrorConfig { take_over: true, ..config(properties) })
    }

    async fn expect_status(&self, properties: &str, what: &str, holds: impl Fn(&Status) -> bool) {
        let mirror = self.mirror(properties).await;
        for attempt in 0.. {
            let status = Box::pin(Status::of_mirror(&mirror)).await;
            if status.as_ref().is_ok_and(&holds) {
                return;
            }
            assert!(attempt < 30, "expected {what}: {status:?}");
            self.pair.sleep(4 * SECOND).await;
        }
    }

    async fn expect_remedy(&self, properties: &str, text: &str) {
        let has_it = |status: &Status| status.problems.iter().any(|one| one.remedy.contains(text));
        self.expect_status(properties, text, has_it).await;
    }

    async fn expect_clear(&self, properties: &str) {
        let is_clear = |status: &Status| status.problems.is_empty() && status.lag() == Some(0);
        self.expect_status(properties, "no problem", is_clear).await;
    }

    async fn expect_same_orders(&self) {
        self.expect_clear("").await;
        let theirs = self.pair.source.topic("orders").fetch(0, 0).await;
        assert_eq!(self.pair.target.topic("orders").fetch(0, 0).await, theirs);
    }

    async fn write_price(&self, key: &str, value: &str) {
        let mut batch = BatchBuilder::new();
        batch.push(1_000, Some(key.as_bytes()), Some(value.as_bytes()), &[]).unwrap();
        let batch = batch.build().unwrap().into();
        self.pair.source.topic("prices").produce_batch(0, batch).await;
    }
}

#[test]
fn status_finds_a_restored_source_with_the_same_end_and_its_copy_can_be_kept() {
    simulate(async |world| {
        let (source, target) = (&world.pair.source, &world.pair.target);
        let saved = backup(source);
        source.topic("orders").produce(0, "lost").await;
        drop(world.copy().await);
        restore(source, &saved).await;
        source.topic("orders").produce(0, "other").await;
        world.expect_remedy("", "failover --topic").await;

        let (mirror, mut part) = (world.mirror("").await, Part::default());
        let result = Box::pin(promote(&mirror, &part, true)).await.unwrap();
        assert!(result.is_blocked && result.obstacles[0].contains("other records"));
        let state = world.pair.state(&ConfigResource::topic("audit"));
        assert_eq!(state, Some(MirrorState::Copying));
        part.topics.insert("orders".to_owned());
        let plan = Box::pin(Failover::plan(mirror.target(), &config(""), &part)).await;
        Box::pin(plan.unwrap().execute(mirror.target())).await.unwrap();
        world.expect_promotion("").await;
        assert_eq!(target.topic("orders").fetch(0, 2).await, ["lost"]);
    });
}

#[test]
fn an_earlier_batch_decides_if_the_source_has_compacted_the_last_one_of_the_copy() {
    for value in ["old", "new"] {
        simulate(async move |world| {
            let source = &world.pair.source;
            let settings = [("cleanup.policy", "compact"), ("internal.segment.bytes", "1000")];
            source.create_topic_with("prices", 1, 1, &settings).await;
            world.write_price("common", "1").await;
            let saved = backup(source);
            for key in ["cold", "hot", "hot", "hot"] {
                world.write_price(key, "old").await;
            }
            drop(world.copy().await);
            restore(source, &saved).await;
            world.write_price("cold", value).await;
            for _ in 0..30 {
                world.write_price("hot", "later").await;
            }
            world.pair.sleep(20 * SECOND).await;
            assert!(source.topic("prices").fetch(0, 0).await.len() < 20);
            let _copier = world.pair.copier(config(""));
            if value == "new" {
                world.expect_remedy("", "records that the source lost").await;
                run(&world.pair.target, "topic delete prices").await;
            }
            world.expect_clear("").await;
            assert_eq!(world.pair.target.topic("prices").fetch(0, 0).await[1], value);
        });
    }
}

#[test]
fn a_restored_target_gets_the_records_of_an_idle_partition_again() {
    simulate(async |world| {
        let _copier = world.copy().await;
        let saved = backup(&world.pair.target);
        world.pair.source.topic("orders").produce(0, "third").await;
        world.expect_same_orders().await;
        restore(&world.pair.target, &saved).await;
        world.commit(2).await;
        world.expect_same_orders().await;
        world.expect_offsets(&[2, 2]).await;
    });
}

#[test]
fn own_compaction_needs_an_upgrade_and_afterwards_a_fresh_copy() {
    simulate(async |world| {
        let properties = "topic.config.cleanup.policy=compact";
        let mut downgrade = UpdateFeaturesRequest::default();
        downgrade.feature_updates.push(FeatureUpdateKey {
            feature: mirror::FEATURE.to_owned(),
            max_version_level: 1,
            upgrade_type: 2,
            ..Default::default()
        });
        let mut client = world.pair.target.client("operator");
        assert_eq!(client.call(1, 1, &downgrade).await.unwrap().error_code, 0);
        let copier = world.pair.copier(config(properties));
        world.expect_remedy(properties, "cluster upgrade").await;
        run(&world.pair.target, "cluster upgrade").await;
        world.expect_clear(properties).await;
        drop(copier);
        let _copier = world.pair.copier(config(""));
        world.expect_remedy("", "delete the copy").await;
        world.expect_problem("", "removed:orders").await;
        run(&world.pair.target, "topic delete orders audit").await;
        world.expect_same_orders().await;
    });
}

#[test]
fn the_way_back_carries_removals_and_the_standby_can_follow_again() {
    const SYNC: &str = "sync.acls=true\nsync.quotas=true";
    simulate(async |world| {
        let (back, all) = (world.reversed(), [AclFilter::default()]);
        let kind = AclResourceType::TransactionalId;
        let acls = [Acl::allow("User:bob", AclOperation::Write, kind, "shop")];
        world.source.create_acls(&acls).await.unwrap();
        let bob = [("user".to_owned(), Some("bob".to_owned()))].into();
        let quota = |limit| [("producer_byte_rate".to_owned(), limit)].into();
        world.source.alter_client_quotas(&bob, &quota(Some(1e6))).await.unwrap();
        let copiers = [world.pair.copier(config(SYNC)), back.pair.copier(config(""))];
        world.expect_clear(SYNC).await;
        back.expect_remedy("", "promote the source's topic first").await;
        world.pair.hand_over(HandOver::Failover).await;
        back.expect_remedy("", "add --take-over").await;
        drop(copiers);

        back.source.delete_acls(&all).await.unwrap();
        back.source.alter_client_quotas(&bob, &quota(None)).await.unwrap();
        run(&back.pair.source, "topic delete audit").await;
        back.expect_remedy(SYNC, "--take-over on the way back").await;
        let copier = back.take_over(SYNC);
        back.expect_problem(SYNC, "topic:audit").await;
        run(&back.pair.target, "topic delete audit").await;
        back.expect_promotion(SYNC).await;
        assert!(back.target.acls(&all[0]).await.unwrap().is_empty());
        assert!(back.target.client_quotas().await.unwrap().is_empty());
        drop(copier);

        let offsets = [(TopicPartition::new("orders", 0), 2)].into();
        world.source.alter_group_offsets("billing", &offsets).await.unwrap();
        let _copier = world.take_over("");
        world.expect_remedy("", "make it a copy again").await;
        run(&world.pair.target, "topic alter orders --unset odeon.mirror.state").await;
        world.expect_remedy("", "unset its odeon.mirror.state").await;
        let group = odeon_client::ConfigResource::Group("billing".to_owned());
        let unset = [ConfigChange::Unset(mirror::STATE.into())];
        world.target.alter_configs(&group, &unset).await.unwrap();
        world.expect_offsets(&[2]).await;
        world.expect_same_orders().await;
    });
}

#[test]
fn the_copies_follow_a_recovered_source_after_a_failover_and_a_take_over() {
    simulate(async |world| {
        let (copier, source) = (world.copy().await, &world.pair.source);
        source.stop(1).await;
        source.recover(1, None).unwrap();
        source.restart(1).await;
        source.topic("orders").produce(0, "third").await;
        world.pair.sleep(40 * SECOND).await;
        let reports = format!("{:?}", world.target.mirror_reports(RECOVERY).await);
        assert!(reports.contains("restart the copier"), "{reports}");
        drop(copier);
        let copier = world.pair.copier(config(""));
        world.expect_remedy("", "if that cluster was recovered").await;
        drop(copier);
        world.pair.hand_over(HandOver::Failover).await;
        let _copier = world.take_over("");
        world.expect_same_orders().await;
    });
}

#[test]
fn open_transactions_are_aborted_at_the_source_or_end_with_a_fresh_copy() {
    simulate(async |world| {
        let (copier, source) = (world.copy().await, &world.pair.source);
        let mut producers = Vec::new();
        for (id, topic) in [("a", "audit"), ("b", "orders"), ("c", "orders")] {
            let mut producer = TransactionalProducer::new(source, id, Protocol::Second);
            producer.take_over(600_000).await.unwrap();
            producer.send(topic, 0, "open").await.unwrap();
            producers.push(producer);
        }
        world.expect_remedy("", "abort it at the source").await;
        drop(copier);
        for producer in &mut producers {
            producer.take_over(600_000).await.unwrap();
        }
        run(source, "topic delete-records orders --before 5 --execute").await;
        let _copier = world.pair.copier(config(""));
        world.expect_remedy("", "if you need what the source deleted").await;
        run(&world.pair.target, "topic delete orders").await;
        world.commit(2).await;
        world.expect_offsets(&[2, 2]).await;
        world.expect_clear("").await;
    });
}

#[test]
fn topics_that_do_not_match_their_source_are_replaced_or_excluded() {
    simulate(async |world| {
        let (source, target) = (&world.pair.source, &world.pair.target);
        let copier = world.pair.copier(config("replication.factor=2"));
        world.expect_remedy("", "lower the mirror's replication.factor").await;
        drop(copier);
        drop(world.copy().await);
        run(target, "topic alter orders --partitions 2").await;
        world.expect_remedy("", "delete the copy").await;
        run(target, "topic delete orders").await;
        let _copier = world.pair.copier(config(""));
        world.expect_same_orders().await;

        world.pair.hand_over(HandOver::Failover).await;
        run(source, "topic delete orders").await;
        source.create_topic("orders", 1, 1).await.produce(0, "new").await;
        world.expect_remedy("", "delete the target's topic").await;
        run(target, "topic delete orders").await;
        world.expect_same_orders().await;
        source.topic("audit").produce(0, "late").await;
        world.expect_remedy("", "move its producers").await;
        world.expect_clear("topics.exclude=audit").await;
    });
}

#[test]
fn a_promotion_reports_the_notes_of_both_its_comparisons() {
    simulate(async |world| {
        drop(world.copy().await);
        world.source.delete_group("billing").await.unwrap();
        let (mirror, all) = (world.mirror("sync.acls=true").await, Part::default());
        let late = async {
            world.pair.sleep(3 * SECOND).await;
            let acl = Acl::allow("User:late", AclOperation::Read, AclResourceType::Topic, "a");
            world.target.create_acls(&[acl]).await.unwrap();
        };
        let (result, ()) = tokio::join!(Box::pin(promote(&mirror, &all, true)), late);
        let notes = result.unwrap().notes.concat();
        assert!(notes.contains("billing") && notes.contains("User:late"), "{notes}");
    });
}
