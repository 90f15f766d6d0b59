//! What `status` and `promote` find when a copy differs from its source, and that their remedies work.

use odeon_client::{Acl, AclFilter, AclOperation, AclResourceType, Admin, ConfigChange};
use odeon_kernel::Rng;
use odeon_kernel::sim::{self, SimClock};
use odeon_mirror::status::Status;
use odeon_model::{TopicPartition, parse_properties};

use super::*;
use crate::client_machine::observer;

mod positions;
mod remedies;
mod reports;

/// Two clusters that apply ACLs. The source has `orders` and `audit`, in which `billing` has read one record of two.
struct World {
    pair: Pair,
    source: Admin,
    target: Admin,
}

fn simulate<F: Future<Output = ()> + Send>(scenario: impl FnOnce(World) -> F + Send + 'static) {
    let (clock, rng) = (SimClock::default(), Arc::new(Rng::from_seed(0)));
    let builder = builder(1)
        .simulated(&clock, &rng)
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("odeon.acl.local.principal", "User:mirror")
        .set("allow.everyone.if.no.acl.found", "true");
    sim::run(&clock, &rng, async move {
        let source = builder.clone().start().await;
        let target = builder.set("super.users", "User:mirror").start().await;
        let world = World {
            source: client(&source).await.admin(),
            target: client(&target).await.admin(),
            pair: Pair { source, target },
        };
        for name in ["orders", "audit"] {
            let topic = world.pair.source.create_topic(name, 1, 1).await;
            topic.produce(0, "first").await;
            topic.produce(0, "second").await;
        }
        world.commit(1).await;
        Box::pin(scenario(world)).await;
    });
}

async fn client(cluster: &TestCluster) -> Client {
    Client::with_config(observer(cluster)).await.unwrap()
}

fn config(properties: &str) -> MirrorConfig {
    MirrorConfig::from_properties(&parse_properties(properties).unwrap()).unwrap()
}

impl World {
    async fn commit(&self, offset: i64) {
        let offsets = ["audit", "orders"].map(|name| (TopicPartition::new(name, 0), offset)).into();
        self.source.alter_group_offsets("billing", &offsets).await.unwrap();
    }

    /// Waits for the target's offsets in `audit` and `orders`.
    async fn expect_offsets(&self, expected: &[i64]) {
        let holds = || async {
            let offsets = self.target.group_offsets("billing").await.unwrap();
            offsets.values().map(|one| &one.offset).eq(expected)
        };
        self.pair.until("the offsets are copied", holds).await;
    }

    async fn copy(&self) -> Process {
        let copier = self.pair.copier(config(""));
        self.expect_offsets(&[1, 1]).await;
        let has_reported =
            || async { !self.target.mirror_reports(RECOVERY).await.unwrap().is_empty() };
        self.pair.until("the copier has reported", has_reported).await;
        copier
    }

    async fn mirror(&self, properties: &str) -> Mirror {
        let (source, target) = (client(&self.pair.source).await, client(&self.pair.target).await);
        Mirror::new(source, target, config(properties)).await.unwrap()
    }

    /// Checks that `status`, the dry run and the promotion all report the problem with this name.
    async fn expect_problem(&self, properties: &str, name: &str) {
        let (mirror, all) = (self.mirror(properties).await, Part::default());
        let flag = format!("--accept {name})");
        let problems = Box::pin(Status::of_mirror(&mirror)).await.unwrap().problems;
        assert!(problems.iter().any(|one| one.remedy.ends_with(&flag)), "{problems:?}");
        for execute in [false, true] {
            let result = Box::pin(promote(&mirror, &all, execute)).await.unwrap();
            let is_named = result.obstacles.iter().any(|one| one.ends_with(&flag));
            assert!(is_named && result.sealed.is_none(), "{result:?}");
        }
    }

    async fn expect_promotion(&self, properties: &str) {
        let (mirror, all) = (self.mirror(properties).await, Part::default());
        let is_good = || async {
            let status = Box::pin(Status::of_mirror(&mirror)).await;
            status.is_ok_and(|status| status.problems.is_empty())
        };
        self.pair.until("the status has no problem", is_good).await;
        for execute in [false, true] {
            let result = Box::pin(promote(&mirror, &all, execute)).await.unwrap();
            assert!(result.obstacles.is_empty(), "{result:?}");
            assert_eq!(result.sealed.is_some(), execute);
        }
    }
}

#[test]
fn a_hidden_group_or_topic_prevents_the_promotion_until_the_right_returns() {
    simulate(async |world| {
        drop(world.copy().await);
        world.commit(2).await;
        world.pair.source.create_topic("private", 1, 1).await;
        let hiding = [(AclResourceType::Group, "billing"), (AclResourceType::Topic, "private")];
        let hiding =
            hiding.map(|(kind, name)| Acl::allow("User:other", AclOperation::All, kind, name));
        world.source.create_acls(&hiding).await.unwrap();
        world.expect_problem("", "group:billing").await;
        world.expect_problem("", "hidden:topics").await;
        world.source.delete_acls(&[hiding[0].clone().into()]).await.unwrap();
        world.expect_promotion("topics.exclude=private").await;
        world.expect_offsets(&[2, 2]).await;
    });
}

#[test]
fn the_copier_and_a_promotion_remove_the_offsets_that_the_source_has_deleted() {
    simulate(async |world| {
        let copier = world.copy().await;
        let audit = [TopicPartition::new("audit", 0)];
        world.source.delete_group_offsets("billing", &audit).await.unwrap();
        world.expect_offsets(&[1]).await;
        drop(copier);
        world.source.delete_group("billing").await.unwrap();
        world.expect_promotion("").await;
        world.expect_offsets(&[]).await;
    });
}

#[test]
fn removed_records_and_unmatched_names_need_a_remedy_or_acceptance() {
    simulate(async |world| {
        let _copier = world.copy().await;
        let starts = ["audit", "orders"].map(|name| (TopicPartition::new(name, 0), 1)).into();
        world.target.delete_records(&starts).await.unwrap();
        world.expect_problem("accept=removed:audit", "removed:orders").await;
        world.expect_problem("topics=orders,adit", "unmatched:adit").await;
        world.expect_problem("groups=biling", "unmatched:biling").await;
        world.target.delete_topics(&["orders"]).await.unwrap();
        world.expect_promotion("accept=removed:audit").await;
        assert_eq!(world.pair.target.topic("orders").fetch(0, 0).await, ["first", "second"]);
    });
}

#[test]
fn a_stopped_topic_holds_back_only_its_own_positions() {
    simulate(async |world| {
        let _copier = world.copy().await;
        let stop = [ConfigChange::Set(mirror::ERROR.into(), "diverged".into())];
        world.target.alter_topic_configs("audit", &stop).await.unwrap();
        world.commit(2).await;
        world.expect_offsets(&[1, 2]).await;
        world.expect_promotion("accept=topic:audit").await;
        let states = ["audit", "orders"].map(|name| world.pair.state(&ConfigResource::topic(name)));
        assert_eq!(states, [MirrorState::Copying, MirrorState::Promoted].map(Some));
    });
}

#[test]
fn a_missing_deny_rule_is_a_problem_and_copied_rules_follow_removals_across_a_restart() {
    simulate(async |world| {
        drop(world.copy().await);
        let acl =
            |user| Acl::allow(user, AclOperation::Write, AclResourceType::TransactionalId, "shop");
        let (own, denied) = (acl("User:own"), acl("User:eve").denied());
        world.target.create_acls(std::slice::from_ref(&own)).await.unwrap();
        world.source.create_acls(std::slice::from_ref(&denied)).await.unwrap();
        world.expect_problem("", "acls:User:eve").await;

        let (properties, all) = ("sync.acls=true\nsync.quotas=true", AclFilter::default());
        let eve = [("user".to_owned(), Some("eve".to_owned()))].into();
        for (limit, acls) in [(Some(1e6), vec![denied, own.clone()]), (None, vec![own])] {
            let quota = [("producer_byte_rate".to_owned(), limit)].into();
            world.source.alter_client_quotas(&eve, &quota).await.unwrap();
            world.expect_problem(properties, "quotas").await;
            let copier = world.pair.copier(config(properties));
            let are_copied = || async {
                world.target.acls(&all).await.unwrap() == acls
                    && world.target.client_quotas().await.unwrap().len() == limit.iter().len()
            };
            world.pair.until("the rules are copied", are_copied).await;
            drop(copier);
            world.source.delete_acls(std::slice::from_ref(&all)).await.unwrap();
        }
        world.expect_promotion(properties).await;
    });
}
