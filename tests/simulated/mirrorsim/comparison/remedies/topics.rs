//! What a primary's topic keeps, weaker defaults, and topics that the target had before their copy.

use super::*;

async fn setting(admin: &Admin, topic: &str, key: &str) -> String {
    let all = admin.topic_configs(topic).await.unwrap();
    all.into_iter().find(|one| one.name == key).unwrap().value.unwrap()
}

#[test]
fn a_primary_keeps_its_history_and_settings_also_if_its_topic_is_created_again() {
    const SHORT: &str = "topic.config.retention.bytes=1000000";
    simulate(async |world| {
        let (back, primary, standby) = (world.reversed(), &world.pair.source, &world.pair.target);
        run(primary, "topic alter audit --set odeon.acks.durability=page-cache").await;
        let copier = world.pair.copier(config(SHORT));
        world.expect_clear(SHORT).await;
        drop(copier);
        world.pair.hand_over(HandOver::Failover).await;
        primary.topic("audit").produce(0, "late").await;
        run(standby, "topic delete-records orders --before 1 --execute").await;
        run(standby, "topic alter orders --set max.message.bytes=5000000").await;
        let copier = back.take_over("");
        back.expect_remedy("", "odeon mirror failback`, which saves").await;
        run(primary, "topic delete audit").await;
        back.expect_clear("").await;
        drop(copier);

        let _copier = back.pair.copier(config(""));
        run(primary, "topic alter audit --set odeon.mirror.overrides=primary,unconfirmed").await;
        back.expect_remedy("", "alter audit --set odeon.mirror.overrides=primary").await;
        run(primary, "topic alter audit --set odeon.mirror.overrides=primary").await;
        back.expect_promotion("").await;
        assert_eq!(primary.topic("orders").fetch(0, 0).await, ["first", "second"]);
        for (topic, key, value) in [
            ("orders", "retention.bytes", "-1"),
            ("orders", "max.message.bytes", "5000000"),
            ("audit", "retention.bytes", "-1"),
            ("audit", "odeon.acks.durability", "page-cache"),
        ] {
            assert_eq!(setting(&world.source, topic, key).await, value, "{topic} {key}");
        }
    });
}

#[test]
fn a_weaker_default_of_the_target_is_an_obstacle_until_the_copies_have_the_sources_value() {
    const CLEAN: &str = "topic.config.unclean.leader.election.enable=false";
    simulate(async |world| {
        let target = &world.pair.target;
        run(target, "cluster config set unclean.leader.election.enable=true").await;
        drop(world.copy().await);
        world.expect_problem("", "settings:orders").await;
        run(target, "topic alter orders --set unclean.leader.election.enable=false").await;
        let is_solved =
            |status: &Status| status.problems.iter().all(|one| !one.cause.contains("orders"));
        world.expect_status("", "no problem of orders", is_solved).await;
        world.expect_remedy("", CLEAN).await;
        let _copier = world.pair.copier(config(CLEAN));
        world.expect_promotion(CLEAN).await;
    });
}

#[test]
fn an_unwritten_topic_becomes_the_copy_and_one_that_was_written_before_its_fence_is_released() {
    simulate(async |world| {
        let (source, target) = (&world.pair.source, &world.pair.target);
        target.create_topic("orders", 3, 1).await;
        target.create_topic("audit", 1, 1).await;
        source.create_topic("used", 1, 1).await;
        target.create_topic("used", 1, 1).await.produce(0, "own").await;
        let cluster = world.source.cluster().await.unwrap();
        let followed =
            format!("{}/{}", cluster.id.as_ref().unwrap(), cluster.topic("used").unwrap().id);
        let error = "the copier is checking that the topic is empty. Remedy: run the copier";
        let fence = [
            (mirror::STATE, "copying"),
            (mirror::SOURCE, followed.as_str()),
            (mirror::ERROR, error),
        ];
        let fence = fence.map(|(key, value)| ConfigChange::Set(key.to_owned(), value.to_owned()));
        world.target.alter_topic_configs("used", &fence).await.unwrap();

        let _copiers = [world.pair.copier(config("")), world.pair.copier(config(""))];
        world.expect_remedy("", "save its records").await;
        target.topic("used").produce(0, "more").await;
        assert_eq!(target.topic("used").fetch(0, 0).await, ["own", "more"]);
        run(source, "topic delete used").await;
        world.expect_same_orders().await;
        assert_eq!(target.topic("audit").fetch(0, 0).await, ["first", "second"]);
    });
}
