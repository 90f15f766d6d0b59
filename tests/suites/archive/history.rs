//! Manifests that are corrupt, missing or another history's, and retention without a manifest.

use bytes::Bytes;
use odeon_actors::tiering::restore::{RestoreOptions, restore};

use super::{TOPIC, Tiered, down, nodes, simulate};

impl Tiered {
    pub(super) async fn take_over(&self) {
        self.try_take_over().await.unwrap();
        // A write to the previous leader epoch would be retried, and these writes are not idempotent.
        let has_new_epoch = || {
            let image = self.cluster.image(1).unwrap();
            let partition = image.partition(TOPIC, 0).unwrap();
            let route = self
                .cluster
                .with_node(partition.leader, |node| node.handle().routing.get(self.id, 0));
            route.flatten().is_some_and(|route| route.view.leader_epoch == partition.leader_epoch)
        };
        self.until("the leader has its new epoch", has_new_epoch).await;
    }

    pub(super) async fn try_take_over(&self) -> Result<(), String> {
        let node = self.cluster.with_node(1, |node| node.handle().clone());
        let node = node.unwrap();
        let options = RestoreOptions {
            id: self.id.to_string(),
            take_over: true,
            reclaim: true,
            ..RestoreOptions::default()
        };
        let (context, store) = (node.tiering_context(), node.tiering.as_ref().unwrap().store());
        Box::pin(restore(&context, store, &options))
            .await
            .map(drop)
            .map_err(|error| error.to_string())
    }
}

#[test]
fn corrupt_and_missing_manifests_are_rebuilt_without_losing_a_record() {
    simulate(nodes(1), |cluster| async move {
        let orders = Tiered::create(&cluster, 1, &[]).await;
        let corrupt = Some(Bytes::from_static(b"not a manifest"));
        let mut end = 0;
        for (newest, contents) in [(1, &corrupt), (3, &corrupt), (1, &None), (9, &None)] {
            orders.produce(end..end + 9).await;
            end += 9;
            orders.settle().await;
            cluster.stop(1).await;
            for key in orders.keys("/0/manifest/").iter().rev().take(newest) {
                orders.replace(key, contents.clone());
            }
            cluster.restart(1).await;
            orders.assert_holds(0..end).await;
        }
        orders.produce(end..end + 9).await;
        orders.settle().await;
        orders.assert_holds(0..end + 9).await;
    });
}

#[test]
fn another_history_in_place_of_removed_records_is_never_served_and_its_branch_is() {
    simulate(nodes(3), |cluster| async move {
        let orders = Tiered::create(&cluster, 1, &[]).await;
        orders.produce(0..10).await;
        orders.settle().await;
        let is_freed = || cluster.ids().all(|id| orders.log(id).view().local_start() == 9);
        orders.until("all replicas have removed the segments", is_freed).await;
        // The same offsets, epochs and owner, but another segment.
        let own = orders.manifest();
        let mut other = own.clone();
        other.segments.last_mut().unwrap().attempt ^= 1;
        orders.remote().commit(other).await.unwrap();
        orders.fail_over().await;
        let is_reported =
            || orders.status().is_some_and(|status| status.needs_take_over && status.is_unreadable);
        orders.until("the new leader reports it", is_reported).await;

        let branch = format!("{}/0/branch/1-9", orders.id);
        orders.replace(&branch, Some(own.encode()));
        orders.assert_holds(0..10).await;
        orders.take_over().await;
        orders.produce(10..16).await;
        orders.settle().await;
        orders.assert_holds(0..16).await;
    });
}

#[test]
fn a_leader_that_starts_during_an_outage_keeps_to_the_total_retention() {
    let builder = nodes(1).set("log.retention.check.interval.ms", "100");
    simulate(builder, |cluster| async move {
        let orders = Tiered::create(&cluster, 1, &[("retention.bytes", "4000")]).await;
        orders.produce(0..7).await;
        orders.settle().await;
        orders.set_faults(down());
        cluster.stop(1).await;
        cluster.restart(1).await;
        orders.produce(7..60).await;
        let is_small = || orders.log(1).reader().size_bytes() < 5_000;
        orders.until("retention frees the disk", is_small).await;
        orders.set_faults(Default::default());
        orders.settle().await;
        let start = orders.log(1).view().log_start();
        assert!((42..=48).contains(&start), "{start}");
        orders.assert_holds(start..60).await;
    });
}
