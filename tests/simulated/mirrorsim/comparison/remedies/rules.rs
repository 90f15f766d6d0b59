//! ACLs after a restore of the source, and deny rules that only the target has.

use super::*;

const SYNC: &str = "sync.acls=true";

fn grant(user: &str) -> Acl {
    Acl::allow(
        format!("User:{user}"),
        AclOperation::Write,
        AclResourceType::TransactionalId,
        "shop",
    )
}

async fn expect_acls(world: &World, expected: &[Acl]) {
    let are_equal =
        || async { world.target.acls(&AclFilter::default()).await.unwrap() == expected };
    world.pair.until("the target has the ACLs", are_equal).await;
}

#[test]
fn a_restored_source_changes_no_rule_but_its_later_revocations_arrive() {
    simulate(async |world| {
        world.source.create_acls(&[grant("later"), grant("revoked")]).await.unwrap();
        let old = backup(&world.pair.source);
        world.pair.source.topic("orders").produce(0, "third").await;
        world.source.delete_acls(&[grant("revoked").into()]).await.unwrap();
        world.source.create_acls(&[grant("new")]).await.unwrap();
        let _copier = world.pair.copier(config(SYNC));
        world.expect_clear(SYNC).await;

        restore(&world.pair.source, &old).await;
        world.expect_remedy(SYNC, "if the source was emptied or restored").await;
        // The copier distrusts two rounds after a restart of the source.
        world.pair.sleep(15 * SECOND).await;
        world.source.delete_acls(&[grant("later").into()]).await.unwrap();
        expect_acls(&world, &[grant("new")]).await;

        run(&world.pair.target, "topic delete orders").await;
        expect_acls(&world, &[]).await;
        world.expect_remedy(SYNC, "undo it at the source").await;
        world.source.delete_acls(&[grant("revoked").into()]).await.unwrap();
        world.expect_clear(SYNC).await;
    });
}

#[test]
fn a_topic_that_was_deleted_earlier_delays_no_revocation() {
    simulate(async |world| {
        world.source.create_acls(&[grant("revoked")]).await.unwrap();
        let copier = world.pair.copier(config(SYNC));
        world.expect_clear(SYNC).await;
        run(&world.pair.source, "topic delete audit").await;
        world.pair.sleep(90 * SECOND).await;
        drop(copier);
        world.source.delete_acls(&[grant("revoked").into()]).await.unwrap();
        let _copier = world.pair.copier(config(SYNC));
        expect_acls(&world, &[]).await;
    });
}

#[test]
fn a_resource_that_only_the_source_restricts_prevents_the_promotion_until_its_acl_is_added() {
    simulate(async |world| {
        drop(world.copy().await);
        world.source.create_acls(&[grant("shop")]).await.unwrap();
        world.expect_problem("", "access:open").await;
        world.target.create_acls(&[grant("shop")]).await.unwrap();
        world.expect_promotion("").await;
    });
}

#[test]
fn a_deny_rule_of_the_target_prevents_the_promotion_until_it_is_removed() {
    simulate(async |world| {
        drop(world.copy().await);
        world.target.create_acls(&[grant("shop").denied()]).await.unwrap();
        world.expect_problem("", "acls:User:shop").await;
        world.target.delete_acls(&[grant("shop").denied().into()]).await.unwrap();
        world.expect_promotion("").await;
    });
}
