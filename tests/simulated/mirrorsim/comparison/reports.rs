//! The report that a copier stores at the target.

use super::*;

#[test]
fn a_copier_that_cannot_read_the_stored_report_keeps_its_skipped_offsets() {
    simulate(async |world| {
        // This mirror runs in reverse, because ACLs do not apply to it at the world's target.
        let (from, to) = (client(&world.pair.target).await, client(&world.pair.source).await);
        let reverse = Mirror::new(from, to, config("")).await.unwrap();
        let mut earlier = Box::pin(reverse.run()).await.unwrap().report();
        earlier.skipped_offsets = 7;
        Box::pin(reverse.target().report_wait(&earlier, false)).await;
        let acl = |operation: AclOperation| {
            Acl::allow("User:*", operation, AclResourceType::Topic, mirror::REPORT_TOPIC)
        };
        let acls = [acl(AclOperation::All), acl(AclOperation::Read).denied()];
        world.source.create_acls(&acls).await.unwrap();
        world.pair.sleep(Duration::from_secs(1)).await;

        let copier = Box::pin(reverse.run()).await.unwrap();
        world.pair.sleep(Duration::from_secs(35)).await;
        let own = copier.report();
        let problems = format!("{:?}", own.problems);
        assert!(problems.contains("cannot read the stored report"), "{problems}");

        world.source.delete_acls(&[AclFilter::default()]).await.unwrap();
        let is_kept = || async {
            let all = world.source.mirror_reports(RECOVERY).await.unwrap_or_default();
            all.iter().any(|one| (one.started_ms, one.skipped_offsets) == (own.started_ms, 7))
        };
        world.pair.until("the new report has the skipped offsets", is_kept).await;
    });
}
