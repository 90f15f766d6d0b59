//! Groups after a restore of the source, an interrupted removal, and a failback.

use odeon_mirror::failback::{Options, failback};

use super::*;

#[test]
fn a_restored_source_lowers_no_offset_until_its_stopped_copy_is_deleted() {
    simulate(async |world| {
        let old = backup(&world.pair.source);
        world.pair.source.topic("orders").produce(0, "third").await;
        let _copier = world.copy().await;
        world.commit(2).await;
        world.expect_offsets(&[2, 2]).await;
        restore(&world.pair.source, &old).await;
        world.expect_remedy("", "if the source was emptied or restored").await;
        world.expect_offsets(&[2, 2]).await;
        run(&world.pair.target, "topic delete orders").await;
        world.expect_offsets(&[1, 1]).await;
    });
}

#[test]
fn a_copier_finishes_an_interrupted_removal_and_keeps_a_promoted_group_with_offsets() {
    simulate(async |world| {
        drop(world.copy().await);
        world.source.delete_group("billing").await.unwrap();
        let source = world.mirror("").await.source_id().to_owned();
        for id in ["billing", "gone"] {
            let group = odeon_client::ConfigResource::Group(id.to_owned());
            for state in ["copying", "sealed", "promoted"] {
                let changes = [(mirror::STATE, state), (mirror::SOURCE, source.as_str())]
                    .map(|(key, value)| ConfigChange::Set(key.into(), value.into()));
                world.target.alter_configs(&group, &changes).await.unwrap();
            }
        }
        let _copier = world.pair.copier(config(""));
        let [billing, gone] = ["billing", "gone"].map(ConfigResource::group);
        world
            .pair
            .until("the state is unset", || async { world.pair.state(&gone).is_none() })
            .await;
        assert_eq!(world.pair.state(&billing), Some(MirrorState::Promoted));
    });
}

#[test]
fn a_failback_returns_the_standbys_groups_and_keeps_one_that_only_the_primary_has() {
    simulate(async |world| {
        drop(world.copy().await);
        let orders = TopicPartition::new("orders", 0);
        let offsets = [(orders.clone(), 2)].into();
        world.source.alter_group_offsets("uncopied", &offsets).await.unwrap();
        let (mirror, all) = (world.mirror("").await, Part::default());
        let plan = Box::pin(Failover::plan(mirror.target(), &config(""), &all)).await;
        Box::pin(plan.unwrap().execute(mirror.target())).await.unwrap();
        for id in ["billing", "new"] {
            world.target.alter_group_offsets(id, &offsets).await.unwrap();
        }
        let options = Options { execute: true, wait: Some(RECOVERY), ..Options::default() };
        let result = Box::pin(failback(&mirror, &options, &|_, _| {})).await.unwrap();
        assert!(result.is_done, "{result:?}");
        let copying = Some(MirrorState::Copying);
        for (id, state) in [("billing", copying), ("new", copying), ("uncopied", None)] {
            assert_eq!(world.source.group_offsets(id).await.unwrap()[&orders].offset, 2, "{id}");
            assert_eq!(world.pair.state(&ConfigResource::group(id)), state, "{id}");
        }
    });
}
