//! A copy of a cluster that runs beside its original, on the same store.

use std::path::Path;

use odeon_actors::controller::remote_deletions;
use odeon_actors::tiering::MemoryStore;
use odeon_tests::damage::Backup;

use super::*;
use crate::durability::{delete_records, delete_topic};

const SHARED: &str = "another cluster has used the topic";

/// Gives `test` a stopped original with the offsets 0 to 9, and a copy of its disk that is not started.
fn with_stopped_original<F>(
    configs: &'static [(&'static str, &'static str)],
    test: impl FnOnce(Tiered, Tiered) -> F + Send + 'static,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let (clock, rng) = (SimClock::default(), Arc::new(Rng::from_seed(1)));
    let bucket = MemoryStore::new(Arc::new(clock.clone()), 1);
    let [first, second] = [(); 2].map(|()| nodes(1).simulated(&clock, &rng).tiered_on(&bucket));
    let run = async move {
        let original = Tiered::create(&first.start().await, 1, configs).await;
        original.produce(0..10).await;
        original.pass(2).await;
        original.cluster.stop(1).await;
        let (backup, cluster) =
            (Backup::take(original.cluster.disk(1), Path::new("/data")), second.build());
        backup.unwrap().put_back(cluster.disk(1)).unwrap();
        let copy = Tiered { topic: cluster.topic(TOPIC), cluster, id: original.id };
        Box::pin(test(original, copy)).await;
    };
    run_simulated(&clock, &rng, run);
}

/// As [`with_stopped_original`], but the original has just started again.
fn with_copy<F>(
    configs: &'static [(&'static str, &'static str)],
    test: impl FnOnce(Tiered, Tiered) -> F + Send + 'static,
) where
    F: Future<Output = ()> + Send + 'static,
{
    with_stopped_original(configs, |original, copy| async move {
        original.cluster.restart(1).await;
        original.assert_holds(0..10).await;
        Box::pin(test(original, copy)).await;
    });
}

impl Tiered {
    fn heartbeats(&self) -> Vec<String> {
        let objects = self.cluster.store(1).objects();
        objects.keys().filter(|key| key.contains("/heartbeats/")).cloned().collect()
    }

    async fn give_up_records(&self, is_topic_deleted: bool) {
        if is_topic_deleted {
            delete_topic(&self.cluster, TOPIC).await;
        } else {
            self.set("retention.ms", "1").await;
        }
    }
}

/// Stops the original for much longer than its lease, after both clusters have run.
async fn assert_copy_keeps_records(original: &Tiered, copy: &Tiered, case: &str) {
    copy.pass(5).await;
    original.cluster.kill(1);
    copy.pass(32).await;
    assert!(copy.health().await.contains(SHARED), "{case}");
    original.cluster.restart(1).await;
    original.pass(1).await;
    original.assert_holds(0..10).await;
}

#[test]
fn a_clone_waits_for_the_first_heartbeat_of_a_slower_original() {
    for is_topic_deleted in [false, true] {
        with_stopped_original(&[], move |original, copy| async move {
            // A process that stops right after its first upload has not written one.
            for key in original.heartbeats() {
                original.replace(&key, None);
            }
            let segments = original.keys(".log");
            copy.cluster.restart(1).await;
            copy.assert_holds(0..10).await;
            copy.give_up_records(is_topic_deleted).await;
            copy.pass(5).await;
            assert_eq!(original.keys(".log"), segments);
            original.cluster.restart(1).await;
            assert_copy_keeps_records(&original, &copy, "a slower original").await;
        });
    }
}

#[test]
fn a_clone_that_has_run_alone_notices_its_original_before_its_own_next_heartbeat() {
    for is_topic_deleted in [false, true] {
        with_stopped_original(&[], move |original, copy| async move {
            let segments = original.keys(".log");
            copy.cluster.restart(1).await;
            copy.pass(15).await;
            let [own] = <[String; 1]>::try_from(copy.heartbeats()).unwrap();
            let stalled_suffix = Some(&*own.leak());
            copy.set_faults(StoreFaults { stalled_suffix, ..StoreFaults::default() });
            original.cluster.restart(1).await;
            original.until("it writes a heartbeat", || original.heartbeats().len() == 2).await;
            copy.give_up_records(is_topic_deleted).await;
            copy.pass(2).await;
            assert_eq!(original.keys(".log"), segments);
            copy.set_faults(StoreFaults::default());
            assert_copy_keeps_records(&original, &copy, "a later original").await;
        });
    }
}

#[test]
fn a_clone_expires_nothing_if_its_original_starts_during_an_upload() {
    with_stopped_original(&[], |original, copy| async move {
        // With the higher leader epoch, no commit of the original is in the clone's way.
        copy.cluster.restart(1).await;
        copy.restart().await;
        copy.pass(15).await;
        copy.set_faults(down());
        copy.produce(10..16).await;
        assert_eq!(delete_records(&copy.cluster, 1, 7).await, 0);
        copy.set_faults(StoreFaults { stalled_suffix: Some(".log"), ..StoreFaults::default() });
        copy.pass(2).await;
        original.cluster.restart(1).await;
        original.until("it writes a heartbeat", || original.heartbeats().len() == 2).await;
        copy.set_faults(StoreFaults::default());
        copy.pass(2).await;
        assert_eq!(copy.manifest().log_start, 0);
        original.assert_holds(0..10).await;
    });
}

#[test]
fn no_kind_of_deletion_in_a_copy_removes_the_originals_records() {
    for case in ["retention", "records", "topic", "tiering", "take-over"] {
        with_copy(&[("remote.log.delete.on.disable", "true")], move |original, copy| async move {
            if case == "take-over" {
                // The recovery was a day ago, so that retention applies.
                copy.cluster.node_clock(1).shift_wall_ms(-odeon_log::RECOVERY_GRACE_MS);
                copy.cluster.recover(1, None).unwrap();
                copy.cluster.node_clock(1).shift_wall_ms(odeon_log::RECOVERY_GRACE_MS);
            }
            copy.cluster.restart(1).await;
            copy.assert_holds(0..10).await;
            match case {
                "retention" => copy.set("retention.ms", "1").await,
                "topic" => delete_topic(&copy.cluster, TOPIC).await,
                "tiering" => copy.set("remote.storage.enable", "false").await,
                "records" => assert_eq!(delete_records(&copy.cluster, 1, 7).await, 0),
                _ => {
                    assert_eq!(delete_records(&copy.cluster, 1, 1).await, 0);
                    copy.take_over().await;
                    copy.set("retention.ms", "1").await;
                }
            }
            assert_copy_keeps_records(&original, &copy, case).await;
        });
    }
}

#[test]
fn the_originals_deletions_resume_with_a_restart_after_its_clone_has_stopped() {
    with_copy(&[], |original, copy| async move {
        copy.cluster.restart(1).await;
        copy.pass(35).await;
        assert_eq!(delete_records(&original.cluster, 1, 7).await, 0);
        assert!(original.health().await.contains("Stop the copy"));
        original.produce(10..16).await;
        original.until("it uploads", || original.keys(".log").len() == 5).await;
        copy.assert_holds(0..10).await;
        copy.cluster.kill(1);
        original.restart().await;
        original.settle().await;
        original.assert_holds(7..16).await;
        assert_eq!(original.keys(".log").len(), 3);
        assert_eq!(original.health().await, "");
        assert_eq!(original.heartbeats().len(), 1);
    });
}

#[test]
fn a_clone_that_replaces_its_original_deletes_after_a_restart() {
    with_copy(&[], |original, copy| async move {
        copy.cluster.restart(1).await;
        delete_topic(&copy.cluster, TOPIC).await;
        copy.pass(5).await;
        original.cluster.kill(1);
        copy.pass(32).await;
        assert!(copy.health().await.contains("restart the nodes"));
        copy.restart().await;
        let is_done = || remote_deletions(&copy.cluster.image(1).unwrap()).is_empty();
        copy.pass(15).await;
        assert!(is_done());
        assert_eq!(copy.health().await, "");
        assert_eq!(copy.keys(""), [""; 0]);
    });
}

#[test]
fn a_take_over_resumes_the_uploads_of_an_older_or_a_recovered_copy() {
    for error in ["higher epoch", "only reads"] {
        with_copy(&[], move |original, copy| async move {
            original.restart().await;
            original.pass(2).await;
            original.cluster.kill(1);
            if error == "only reads" {
                copy.cluster.recover(1, None).unwrap();
            }
            copy.cluster.restart(1).await;
            copy.produce(10..16).await;
            copy.until(error, || copy.has_error(error)).await;
            copy.pass(16).await;
            copy.assert_advice_ignores_all_problems().await;
            copy.take_over().await;
            copy.settle().await;
            copy.assert_holds(0..16).await;
        });
    }
}

#[test]
fn a_backup_from_before_tiering_gets_the_stores_records_after_enabling_it() {
    with_copy(&[("remote.storage.enable", "false")], |original, copy| async move {
        original.set("remote.storage.enable", "true").await;
        original.produce(10..16).await;
        original.settle().await;
        original.cluster.kill(1);
        copy.cluster.recover(1, None).unwrap();
        copy.cluster.restart(1).await;
        copy.assert_holds(0..10).await;
        let error = copy.try_take_over().await.unwrap_err();
        assert!(error.contains("set remote.storage.enable=true"), "{error}");
        copy.set("remote.storage.enable", "true").await;
        copy.pass(1).await;
        copy.take_over().await;
        copy.pass(2).await;
        copy.assert_holds(0..15).await;
    });
}
