//! Each test causes a problem, follows the advice in its message, and compares the records.

use odeon_client::{Admin, Client, HealthProblem};

use super::*;
use crate::client_machine::observer;
use crate::durability::{delete_records, delete_topic};

impl Tiered {
    pub(super) async fn pass(&self, seconds: u64) {
        self.cluster.clock().sleep(Duration::from_secs(seconds)).await;
    }

    pub(super) async fn restart(&self) {
        self.cluster.stop(1).await;
        self.cluster.restart(1).await;
    }

    async fn admin(&self) -> Admin {
        Box::pin(Client::with_config(observer(&self.cluster))).await.unwrap().admin()
    }

    async fn problems(&self) -> Vec<HealthProblem> {
        let admin = self.admin().await;
        Box::pin(admin.health(Duration::from_secs(5))).await.unwrap().problems
    }

    /// The messages of all problems.
    pub(super) async fn health(&self) -> String {
        self.problems().await.into_iter().map(|one| one.message).collect()
    }

    pub(super) async fn assert_advice_ignores_all_problems(&self) {
        let problems = self.problems().await;
        assert!(!problems.is_empty());
        for HealthProblem { kind, message, .. } in problems {
            assert!(message.contains(&format!("--ignore {}", kind.name())), "{message}");
        }
    }

    /// A topic with the offsets 0 to 9, of which only the last is local.
    async fn uploaded(cluster: &TestCluster) -> Self {
        let orders = Self::create(cluster, 1, &[]).await;
        orders.produce(0..10).await;
        orders.settle().await;
        orders
    }
}

#[test]
fn offsets_and_deletions_wait_for_a_repair_and_can_be_ignored_meanwhile() {
    let builder = nodes(1).set("odeon.remote.offsets.interval.ms", "1000");
    simulate(builder, |cluster| async move {
        let orders = Tiered::uploaded(&cluster).await;
        cluster.create_topic_with("old", 1, 1, &[("remote.storage.enable", "true")]).await;
        orders.pass(2).await;
        let old = cluster.image(1).unwrap().topic("old").unwrap().id.to_string();
        let has_old = || cluster.store(1).objects().keys().any(|key| key.starts_with(&old));
        orders.set_faults(down());
        delete_topic(&cluster, "old").await;
        let (admin, offsets) = (orders.admin().await, [(TopicPartition::new(TOPIC, 0), 3)].into());
        Box::pin(admin.alter_group_offsets("billing", &offsets)).await.unwrap();
        orders.produce(10..16).await;
        orders.pass(35).await;
        assert_eq!((orders.problems().await.len(), has_old()), (3, true));
        orders.assert_advice_ignores_all_problems().await;
        orders.set_faults(StoreFaults::default());
        orders.pass(10).await;
        assert_eq!(orders.health().await, "");
        assert_eq!((orders.keys("/groups/").len(), has_old()), (1, false));
        orders.assert_holds(0..16).await;
    });
}

#[test]
fn objects_that_vanish_under_a_leader_are_put_back_or_given_up() {
    for start in [0, 9] {
        simulate(nodes(1), move |cluster| async move {
            let orders = Tiered::uploaded(&cluster).await;
            let objects = std::mem::take(&mut *cluster.store(1).objects());
            orders.produce(10..16).await;
            orders.until("it is reported", || orders.has_error("put them back")).await;
            if start == 0 {
                cluster.store(1).objects().extend(objects);
            } else {
                assert_eq!(delete_records(&cluster, 1, start).await, 0);
                orders.restart().await;
            }
            orders.settle().await;
            orders.assert_holds(start..16).await;
        });
    }
}

#[test]
fn a_missing_segment_is_given_up_with_the_earlier_records() {
    simulate(nodes(1), |cluster| async move {
        let orders = Tiered::uploaded(&cluster).await;
        orders.replace(&orders.keys(".log")[1], None);
        cluster.client("reader").fetch(1, TOPIC, 0, 3, 200).await.unwrap_err();
        orders.pass(16).await;
        assert!(orders.health().await.contains("odeon topic delete-records"));
        assert_eq!(delete_records(&cluster, 1, 6).await, 0);
        orders.settle().await;
        assert_eq!(orders.health().await, "");
        orders.assert_holds(6..10).await;
    });
}

#[test]
fn an_archived_segment_stays_in_health_until_it_is_restored_and_read() {
    simulate(nodes(1), |cluster| async move {
        let orders = Tiered::uploaded(&cluster).await;
        let (key, archived) =
            (orders.keys(".log").remove(0), odeon_actors::tiering::MemoryStore::ARCHIVED);
        let intact = orders.replace(&key, Some(archived.into()));
        cluster.client("reader").fetch(1, TOPIC, 0, 0, 200).await.unwrap_err();
        // Neither a read of newer segments nor the lack of retries ends the report.
        assert_eq!(orders.topic.fetch(0, 3).await.len(), 7);
        orders.pass(61).await;
        let health = orders.health().await;
        assert!(health.contains(&key) && health.contains(archived), "{health}");
        orders.replace(&key, intact);
        orders.assert_holds(0..10).await;
        assert_eq!(orders.health().await, "");
    });
}

#[test]
fn a_corrupt_branch_is_put_back_or_deleted_with_its_directory() {
    for is_put_back in [true, false] {
        simulate(nodes(1), move |cluster| async move {
            let orders = Tiered::uploaded(&cluster).await;
            let (directory, intact) =
                (format!("{}/0/branch", orders.id), orders.manifest().encode());
            let key = format!("{directory}/1-9");
            orders.replace(&key, Some("corrupt".into()));
            orders.produce(10..16).await;
            let advice = format!("put it back, or delete all objects under {directory} ");
            orders.until("it is reported", || orders.has_error(&advice)).await;
            orders.replace(&key, is_put_back.then_some(intact));
            orders.settle().await;
            orders.assert_holds(0..16).await;
        });
    }
}

#[test]
fn uploads_resume_when_the_other_brokers_use_the_same_store() {
    simulate(nodes(3), |cluster| async move {
        let orders = Tiered::uploaded(&cluster).await;
        cluster.stop(1).await;
        for id in [2, 3] {
            cluster.store(id).set_faults(down());
        }
        orders.pass(1).await;
        cluster.store(1).objects().retain(|key, _| !key.starts_with("clusters/"));
        cluster.restart(1).await;
        orders.pass(3).await;
        assert!(orders.health().await.contains("must use the same bucket"));
        orders.set_faults(StoreFaults::default());
        orders.pass(2).await;
        assert!(!orders.health().await.contains("tiered storage"));
        orders.produce(10..16).await;
        orders.settle().await;
        orders.assert_holds(0..16).await;
    });
}
