//! The positions that the source does not state plainly: missing, deleted, or in a topic of any name.

use odeon_client::{ProducerConfig, Record};

use super::*;

#[test]
fn a_quiet_partition_starts_at_the_log_start_until_the_source_has_an_offset() {
    simulate(async |world| {
        let _copier = world.copy().await;
        world.pair.source.create_topic("quiet", 2, 1).await.produce(1, "unread").await;
        for (index, expected) in [(0, [1, 1, 0, 0]), (1, [1, 1, 0, 1])] {
            let offsets = [(TopicPartition::new("quiet", index), i64::from(index))].into();
            world.source.alter_group_offsets("billing", &offsets).await.unwrap();
            world.expect_offsets(&expected).await;
        }
    });
}

#[test]
fn deleted_groups_and_queues_leave_the_target_and_can_return() {
    simulate(async |world| {
        let starts = [(TopicPartition::new("orders", 0), 1)].into();
        world.source.alter_share_group_offsets("workers", &starts).await.unwrap();
        let _copier = world.copy().await;
        for id in ["billing", "workers"] {
            let group = ConfigResource::group(id);
            assert_eq!(world.pair.state(&group), Some(MirrorState::Copying));
            world.source.delete_group(id).await.unwrap();
            let is_removed = || async { world.pair.state(&group).is_none() };
            world.pair.until("the group is removed", is_removed).await;
        }
        assert!(world.target.list_groups().await.unwrap().is_empty());
        world.commit(2).await;
        world.expect_offsets(&[2, 2]).await;
    });
}

#[test]
fn rounds_copy_an_offsets_topic_of_any_name_and_a_wrong_name_is_a_problem() {
    simulate(async |world| {
        world.pair.source.create_topic("etl", 1, 1).await;
        let _copier = world.copy().await;
        let source = client(&world.pair.source).await;
        let producer = source.producer(ProducerConfig::default()).unwrap();
        producer.send(Record::to("etl").key(r#"["notes",{}]"#).value("{}")).await.unwrap();
        world.commit(2).await;
        world.expect_offsets(&[2, 2]).await;
        world.expect_problem("position.topics=elt", "unmatched:elt").await;
        world.expect_promotion("position.topics=etl").await;
        assert_eq!(world.pair.target.topic("etl").fetch(0, 0).await, ["{}"]);
    });
}

#[test]
fn a_group_waits_for_its_output_in_a_topic_that_looks_like_connects_offsets() {
    simulate(async |world| {
        world.pair.source.create_topic("output", 1, 1).await;
        let source = client(&world.pair.source).await;
        let producer = source.producer(ProducerConfig::default()).unwrap();
        for _ in 0..4 {
            let record = Record::to("output").key(r#"["shop",{}]"#).value("x".repeat(20_000));
            producer.send(record).await.unwrap();
        }
        let _copier = world.pair.copier(config("max.bytes.per.second=10000"));
        world.expect_offsets(&[1, 1]).await;
        assert_eq!(world.pair.target.topic("output").fetch(0, 3).await.len(), 1);
    });
}

#[test]
fn a_failover_names_the_records_that_retention_deletes_until_it_is_lifted() {
    simulate(async |world| {
        drop(world.copy().await);
        let (mirror, all) = (world.mirror("").await, Part::default());
        for key in ["retention.ms", "retention.bytes"] {
            for limit in ["1", "-1"] {
                let change = [ConfigChange::Set(key.into(), limit.into())];
                world.target.alter_topic_configs("orders", &change).await.unwrap();
                let plan =
                    Box::pin(Failover::plan(mirror.target(), &config(""), &all)).await.unwrap();
                let is_named = plan.warnings.concat().contains(&format!("{key}=-1"));
                assert_eq!(is_named, limit == "1", "{plan:?}");
            }
        }
    });
}
