use std::time::Duration;

use odeon_log::LogError;
use odeon_metadata::PartitionImage;
use odeon_model::config::Durability;
use odeon_model::{ErrorCode, TopicPartition};
use proptest::prelude::*;

use super::lost::DroppedBatches;
use super::message::Acks;
use super::replicas::{LogHealth, Replicas, Report};
use super::state::{InitialOffsets, LeaderState, Rules};

mod moves;

fn leader(durability: Durability, log_end: i64, flushed: i64) -> LeaderState<i64> {
    LeaderState::new(replicas(&[1], &[1]), rules(1, durability), begins(log_end, flushed, 0))
}

const NOW: Duration = Duration::from_secs(100);
const LAG: Duration = Duration::from_secs(30);

fn replicas(all: &[i32], isr: &[i32]) -> Replicas {
    Replicas::new(1, &partition(all, isr, 0), 0, NOW)
}

fn partition(all: &[i32], isr: &[i32], partition_epoch: i32) -> PartitionImage {
    PartitionImage {
        replicas: all.to_vec(),
        isr: isr.to_vec(),
        partition_epoch,
        ..Default::default()
    }
}

fn begins(log_end: i64, flushed: i64, high_watermark: i64) -> InitialOffsets {
    InitialOffsets { log_end, flushed, high_watermark }
}

fn rules(min_insync_replicas: usize, durability: Durability) -> Rules {
    Rules { min_insync_replicas, durability, flush_messages: i64::MAX }
}

fn answered(state: &mut LeaderState<i64>) -> Vec<i64> {
    state.advance().collect()
}

#[test]
fn a_durable_write_is_acknowledged_by_its_sync_and_not_before() {
    let mut state = leader(Durability::Fsync, 0, 0);
    state.written(10, NOW);
    state.wait(9, 9);
    assert!(answered(&mut state).is_empty());
    assert_eq!(state.high_watermark(), 0);
    assert!(state.wants_sync());
    state.set_syncing(true);
    assert!(!state.wants_sync(), "one sync at a time");
    state.written(20, NOW);
    state.wait(19, 19);
    state.synced(10);
    assert_eq!(answered(&mut state), [9]);
    assert_eq!(state.high_watermark(), 10);
    assert!(state.wants_sync(), "what was written during the sync needs the next one");
    state.set_syncing(true);
    state.synced(20);
    assert_eq!(answered(&mut state), [19]);
    assert_eq!(state.pending_acks(), 0);
}

#[test]
fn a_page_cache_write_is_acknowledged_without_a_sync() {
    let mut state = leader(Durability::PageCache, 0, 0);
    state.written(10, NOW);
    state.wait(9, 9);
    assert_eq!(answered(&mut state), [9]);
    assert!(!state.wants_sync());
}

#[test]
fn in_the_page_cache_fewer_than_flush_messages_records_count_before_they_are_on_disk() {
    let mut state = leader(Durability::PageCache, 0, 0);
    state.configure(Rules { flush_messages: 5, ..rules(1, Durability::PageCache) });
    state.written(4, NOW);
    state.wait(3, 3);
    assert_eq!(answered(&mut state), [3]);
    assert!(!state.wants_sync());
    state.written(6, NOW);
    state.wait(5, 5);
    assert_eq!(answered(&mut state), [0; 0]);
    assert_eq!(state.high_watermark(), 4);
    assert!(state.wants_sync());
    state.set_syncing(true);
    state.synced(6);
    assert_eq!(answered(&mut state), [5]);
    assert_eq!((state.high_watermark(), state.unflushed()), (6, 0));
}

#[test]
fn a_restarted_leader_serves_only_what_was_synced() {
    let mut state = leader(Durability::Fsync, 10, 6);
    assert_eq!(state.high_watermark(), 6);
    assert!(state.wants_sync());
    state.set_syncing(true);
    state.synced(10);
    answered(&mut state);
    assert_eq!(state.high_watermark(), 10);
}

#[test]
fn a_duplicate_waits_for_its_original_even_after_later_batches() {
    let mut state = leader(Durability::Fsync, 0, 0);
    state.written(20, NOW);
    state.wait(19, 19);
    state.wait(9, 9);
    state.set_syncing(true);
    state.synced(10);
    assert_eq!(answered(&mut state), [9]);
    state.set_syncing(true);
    state.synced(20);
    assert_eq!(answered(&mut state), [19]);
}

#[test]
fn too_few_in_sync_replicas_reject_only_acks_all() {
    let rule = rules(2, Durability::Fsync);
    let mut state = LeaderState::<()>::new(replicas(&[1, 2, 3], &[1]), rule, begins(0, 0, 0));
    assert_eq!(state.admit(Acks::All), Err(ErrorCode::NotEnoughReplicas));
    assert_eq!(state.admit(Acks::Leader), Ok(()));
    assert_eq!(state.admit(Acks::None), Ok(()));
    state.set_replicas(&partition(&[1, 2, 3], &[1, 2], 1));
    assert_eq!(state.admit(Acks::All), Ok(()));
    state.configure(rules(3, Durability::Fsync));
    assert_eq!(state.admit(Acks::All), Err(ErrorCode::NotEnoughReplicas));
}

#[test]
fn a_topic_that_turns_to_page_cache_releases_pending_acks() {
    let mut state = leader(Durability::Fsync, 0, 0);
    state.written(5, NOW);
    state.wait(4, 4);
    assert!(answered(&mut state).is_empty());
    state.configure(rules(1, Durability::PageCache));
    assert_eq!(answered(&mut state), [4]);
}

#[test]
fn the_high_watermark_never_goes_back() {
    let mut state = leader(Durability::PageCache, 0, 0);
    state.written(5, NOW);
    answered(&mut state);
    state.configure(rules(1, Durability::Fsync));
    answered(&mut state);
    assert_eq!(state.high_watermark(), 5);
}

#[test]
#[should_panic(expected = "the log end went back")]
fn a_log_end_that_goes_back_is_a_bug() {
    leader(Durability::Fsync, 5, 5).written(4, NOW);
}

proptest! {
    /// Whatever the order of writes and syncs: an acknowledgement leaves once, and only when the
    /// batch is below the high watermark, which is never beyond what was synced.
    #[test]
    fn every_wait_ends_once_and_never_early(steps in prop::collection::vec((0..3u8, 1..5i64), 1..60)) {
        let mut state = leader(Durability::Fsync, 0, 0);
        let (mut end, mut target, mut flushed) = (0, None, 0);
        let (mut waiting, mut released) = (Vec::new(), Vec::new());
        for (step, size) in steps {
            match step {
                0 => {
                    end += size;
                    state.written(end, NOW);
                    state.wait(end - 1, end - 1);
                    waiting.push(end - 1);
                }
                1 => if state.wants_sync() {
                    state.set_syncing(true);
                    target = Some(end);
                },
                _ => if let Some(done) = target.take() {
                    flushed = done;
                    state.synced(done);
                },
            }
            for last in state.advance().collect::<Vec<_>>() {
                prop_assert!(last < flushed);
                released.push(last);
            }
            prop_assert!(state.high_watermark() <= flushed);
        }
        let expected: Vec<i64> = waiting.into_iter().filter(|last| *last < flushed).collect();
        prop_assert_eq!(released, expected);
    }
}

fn at(log_end: i64, flushed: i64) -> Report {
    Report { broker_epoch: 7, log_start: 0, log_end, flushed }
}

fn wanted(
    state: &mut LeaderState<i64>,
    now: Duration,
    may_join: impl Fn(i32, i64) -> bool,
) -> Option<Vec<(i32, i64)>> {
    let wanted = state.check_isr(LAG, now, LogHealth::Healthy, may_join).request?;
    assert!(wanted.lost.is_empty(), "{wanted:?}");
    Some(wanted.isr)
}

fn three(durability: Durability, isr: &[i32]) -> LeaderState<i64> {
    LeaderState::new(replicas(&[1, 2, 3], isr), rules(2, durability), begins(0, 0, 0))
}

#[test]
fn a_durable_write_is_acknowledged_by_the_slowest_in_sync_disk() {
    let mut state = three(Durability::Fsync, &[1, 2, 3]);
    state.written(10, NOW);
    state.wait(9, 9);
    state.set_syncing(true);
    state.synced(10);
    assert!(answered(&mut state).is_empty(), "no follower has reported");
    assert!(state.report(2, at(10, 10), NOW));
    assert!(answered(&mut state).is_empty(), "3 was not heard");
    assert!(state.report(3, at(10, 4), NOW));
    assert!(answered(&mut state).is_empty());
    assert_eq!(state.high_watermark(), 4);
    assert!(state.report(3, at(10, 10), NOW));
    assert_eq!(answered(&mut state), [9]);
    assert!(!state.report(4, at(10, 10), NOW), "4 is no replica");
}

#[test]
fn a_lagging_follower_holds_the_watermark_until_its_removal_is_accepted() {
    let mut state = three(Durability::PageCache, &[1, 2, 3]);
    let no_replica = |_, _| false;
    state.report(2, at(0, 0), NOW);
    state.report(3, at(0, 0), NOW);
    state.written(10, NOW);
    state.wait(9, 9);
    state.report(2, at(10, 10), NOW);
    assert_eq!(wanted(&mut state, NOW + LAG, no_replica), None);
    assert!(state.has_lagging_member());
    let late = NOW + LAG + Duration::from_millis(1);
    assert_eq!(wanted(&mut state, late, no_replica), Some(vec![(1, -1), (2, 7)]));
    assert!(answered(&mut state).is_empty(), "it may still be in the ISR");
    assert_eq!(wanted(&mut state, late, no_replica), None, "one alteration at a time");
    state.set_replicas(&partition(&[1, 2, 3], &[1, 2], 1));
    assert_eq!(answered(&mut state), [9]);
}

#[test]
fn a_follower_joins_at_the_high_watermark_and_counts_from_the_isr_request() {
    let mut state = three(Durability::PageCache, &[1, 2]);
    state.written(10, NOW);
    state.report(2, at(10, 10), NOW);
    answered(&mut state);
    state.report(3, at(9, 9), NOW);
    assert_eq!(wanted(&mut state, NOW, |_, _| true), None);
    state.report(3, at(10, 10), NOW);
    assert_eq!(wanted(&mut state, NOW, |_, _| false), None, "it is fenced");
    let asked = wanted(&mut state, NOW, |id, epoch| (id, epoch) == (3, 7));
    assert_eq!(asked, Some(vec![(1, -1), (2, 7), (3, 7)]));
    state.written(12, NOW);
    state.report(2, at(12, 12), NOW);
    answered(&mut state);
    assert_eq!(state.high_watermark(), 10, "3 may be in the ISR by now");
    state.isr_failed(ErrorCode::IneligibleReplica);
    answered(&mut state);
    assert_eq!(state.high_watermark(), 12);
}

#[test]
fn an_isr_change_with_an_unknown_outcome_counts_until_the_metadata_shows_it() {
    for code in [
        // It completed a reassignment, and the leader is not one of the new replicas.
        ErrorCode::NewLeaderElected,
        ErrorCode::FencedLeaderEpoch,
        ErrorCode::InvalidUpdateVersion,
        ErrorCode::InvalidRequest,
        ErrorCode::UnknownTopicId,
        ErrorCode::NotController,
        ErrorCode::RequestTimedOut,
    ] {
        let mut state = three(Durability::PageCache, &[1, 2]);
        state.report(2, at(0, 0), NOW);
        state.report(3, at(0, 0), NOW);
        assert!(wanted(&mut state, NOW, |_, _| true).is_some());
        state.written(10, NOW);
        state.wait(9, 9);
        state.report(2, at(10, 10), NOW);
        state.isr_failed(code);
        assert!(answered(&mut state).is_empty(), "{code}: 3 may lead by now");
        state.report(3, at(10, 10), NOW);
        assert_eq!(answered(&mut state), [9], "{code}");
    }
}

#[test]
fn a_sequence_gap_is_retriable_after_a_dropped_batch_or_a_recent_restart() {
    let gap = |producer_id| LogError::OutOfOrderSequence {
        partition: TopicPartition::new("orders", 0),
        producer_id,
        offset: 10,
        incoming: 9,
        current: 5,
    };
    let mut lost = DroppedBatches::new(false, NOW);
    assert!(!lost.explains(&gap(1), NOW));
    lost.lose(1, 9);
    assert!(!lost.explains(&gap(1), NOW), "the gap is before the batch");
    lost.lose(1, 6);
    lost.lose(1, 12);
    assert!(lost.explains(&gap(1), NOW));
    assert!(!lost.explains(&gap(2), NOW), "it lost nothing");
    lost.staged(1);
    assert!(!lost.explains(&gap(1), NOW));
    let restarted = DroppedBatches::new(true, NOW);
    assert!(restarted.explains(&gap(2), NOW));
    assert!(!restarted.explains(&gap(2), NOW + Duration::from_secs(30)));
    let elected = DroppedBatches::after_election(Duration::ZERO);
    assert!(elected.explains(&gap(1), Duration::from_secs(4)));
    assert!(!elected.explains(&gap(1), Duration::from_secs(5)));
}

#[test]
fn a_follower_that_would_leave_immediately_does_not_join() {
    let mut state = three(Durability::Fsync, &[1, 2, 3]);
    state.set_replicas(&partition(&[1, 2, 3], &[1, 2], 1));
    state.written(10, NOW);
    let late = NOW + LAG + Duration::from_millis(1);
    // The watermark stands still, so that this follower has reached it; its syncs have not advanced.
    state.report(2, at(10, 10), late);
    state.report(3, at(10, 4), late);
    assert_eq!(wanted(&mut state, late, |_, _| true), None);
    state.report(3, at(10, 10), late);
    assert!(wanted(&mut state, late, |_, _| true).is_some());
}

#[test]
fn a_leader_whose_sync_hangs_keeps_the_followers_that_have_all_it_has_synced() {
    let mut state = three(Durability::Fsync, &[1, 2, 3]);
    state.report(2, at(0, 0), NOW);
    state.report(3, at(0, 0), NOW);
    state.written(10, NOW);
    assert_eq!(wanted(&mut state, NOW + LAG * 2, |_, _| true), None);
    state.synced(10);
    assert_eq!(wanted(&mut state, NOW + LAG * 2, |_, _| true), Some(vec![(1, -1)]));
}

#[test]
fn the_watermark_stands_still_below_min_insync_replicas() {
    let mut state = three(Durability::PageCache, &[1, 2, 3]);
    state.set_replicas(&partition(&[1, 2, 3], &[1], 1));
    state.written(10, NOW);
    answered(&mut state);
    assert_eq!(state.high_watermark(), 0);
    assert_eq!(state.admit(Acks::All), Err(ErrorCode::NotEnoughReplicas));
    state.report(2, at(10, 10), NOW);
    assert!(wanted(&mut state, NOW, |_, _| true).is_some());
    state.set_replicas(&partition(&[1, 2, 3], &[1, 2], 2));
    answered(&mut state);
    assert_eq!(state.high_watermark(), 10);
}

#[test]
fn a_new_leader_keeps_the_watermark_it_knew_until_its_followers_report() {
    let rule = rules(2, Durability::Fsync);
    let mut state = LeaderState::<i64>::new(replicas(&[1, 2], &[1, 2]), rule, begins(10, 10, 6));
    assert_eq!(state.high_watermark(), 6);
    state.report(2, at(8, 8), NOW);
    answered(&mut state);
    assert_eq!(state.high_watermark(), 8);
}

#[test]
fn a_restarted_leader_counts_all_replicas_until_earlier_alterations_are_settled() {
    let mut replicas = replicas(&[1, 2, 3], &[1, 2]);
    replicas.assume_unknown_isr();
    let mut state: LeaderState<i64> =
        LeaderState::new(replicas, rules(2, Durability::Fsync), begins(0, 0, 0));
    state.written(10, NOW);
    state.wait(9, 9);
    state.set_syncing(true);
    state.synced(10);
    state.report(2, at(10, 10), NOW);
    assert!(answered(&mut state).is_empty(), "3 may be in sync");
    let no_replica = |_, _| false;
    let asked = state.check_isr(LAG, NOW, LogHealth::Healthy, no_replica).request;
    let asked = asked.expect("it requests the current ISR");
    assert_eq!((asked.isr, asked.lost), (vec![(1, -1), (2, 7)], vec![]));
    state.set_replicas(&partition(&[1, 2, 3], &[1, 2], 1));
    assert!(answered(&mut state).is_empty(), "3 may have been requested in the new epoch");
    assert!(state.check_isr(LAG, NOW, LogHealth::Healthy, no_replica).request.is_some());
    state.isr_accepted(true);
    state.set_isr(vec![1, 2], 2, None);
    assert_eq!(answered(&mut state), [9]);
    assert_eq!(state.check_isr(LAG, NOW, LogHealth::Healthy, no_replica).request, None);
}

#[test]
fn a_leader_with_a_full_disk_loses_no_acknowledged_record_when_it_resigns() {
    let mut state = three(Durability::Fsync, &[1, 2, 3]);
    state.written(5, NOW);
    state.report(3, at(5, 5), NOW);
    for (end, resigns) in [(4, false), (5, true)] {
        state.report(2, at(end, end), NOW);
        let request = state.check_isr(LAG, NOW, LogHealth::Full, |_, _| true).request;
        assert_eq!(request.is_some(), resigns);
    }
    state.written(6, NOW);
    assert_eq!(state.acknowledge(5, 5), None);
}

#[test]
fn an_impaired_leader_waits_for_the_syncs_of_all_followers_but_not_for_its_own() {
    let mut state = three(Durability::Fsync, &[1, 2, 3]);
    state.written(10, NOW);
    state.wait(9, 9);
    for (follower, flushed) in [(2, 10), (3, 9), (3, 10)] {
        assert!(!state.followers_have(10));
        state.report(follower, at(10, flushed), NOW);
    }
    assert!(state.followers_have(10));
    assert!(answered(&mut state).is_empty());
}

#[test]
fn a_leader_that_commits_alone_waits_for_a_recalled_impaired_follower() {
    for (recalled, committed) in [(vec![], 20), (vec![2], 10)] {
        let rules = rules(1, Durability::PageCache);
        let mut state = LeaderState::new(replicas(&[1, 2], &[1]), rules, begins(0, 0, 0));
        let now = NOW + Duration::from_secs(1);
        state.set_recalled(recalled);
        state.report(2, at(0, 0), now);
        for end in [10, 20] {
            state.written(end, now);
            answered(&mut state);
            assert_eq!(wanted(&mut state, now, |_, _| true), None);
        }
        assert_eq!(state.high_watermark(), committed);
    }
}

#[test]
fn a_recalled_impaired_follower_joins_although_it_is_always_several_reports_behind() {
    let rules = rules(1, Durability::PageCache);
    let mut state = LeaderState::new(replicas(&[1, 2], &[1]), rules, begins(10, 10, 10));
    state.set_recalled(vec![2]);
    let mut now = NOW + 2 * LAG;
    assert!((11..20).any(|end| {
        now += Duration::from_millis(200);
        state.written(end, now);
        state.report(2, at(end - 3, end - 3), now);
        answered(&mut state);
        wanted(&mut state, now, |_, _| true).is_some()
    }));
}

#[test]
fn a_leader_with_a_full_disk_resigns_if_enough_others_are_in_sync() {
    let mut state = three(Durability::Fsync, &[1, 2, 3]);
    state.report(2, at(0, 0), NOW);
    state.report(3, at(0, 0), NOW);
    let asked = state.check_isr(LAG, NOW, LogHealth::Full, |_, _| true).request;
    let asked = asked.expect("others are in sync");
    assert_eq!((asked.isr, asked.lost), (vec![(2, 7), (3, 7)], vec![1]));
    state.set_replicas(&partition(&[1, 2, 3], &[1, 2], 1));
    let no_replica = |_, _| false;
    let asked = state.check_isr(LAG, NOW, LogHealth::Full, no_replica).request;
    assert_eq!(asked, None, "one alone is below min.insync.replicas");
}

#[test]
fn a_replica_that_lacks_committed_records_is_lost_and_a_corrupt_leader_resigns() {
    let mut state = three(Durability::Fsync, &[1, 2, 3]);
    state.written(10, NOW);
    state.set_syncing(true);
    state.synced(10);
    state.report(2, at(10, 10), NOW);
    state.report(3, at(10, 10), NOW);
    answered(&mut state);
    assert_eq!(state.high_watermark(), 10);
    state.report(3, at(4, 4), NOW);
    let asked = state.check_isr(LAG, NOW, LogHealth::Healthy, |_, _| true).request.unwrap();
    assert_eq!((asked.isr, asked.lost), (vec![(1, -1), (2, 7)], vec![3]));
    state.set_replicas(&partition(&[1, 2, 3], &[1, 2], 1));
    assert_eq!(state.check_isr(LAG, NOW, LogHealth::Healthy, |_, _| true).request, None);
    let asked = state.check_isr(LAG, NOW, LogHealth::Corrupt, |_, _| true).request.unwrap();
    assert_eq!((asked.isr, asked.lost), (vec![(2, 7)], vec![1]));
    state.set_replicas(&partition(&[1, 2, 3], &[1], 2));
    let no_replica = |_, _| false;
    let asked = state.check_isr(LAG, NOW, LogHealth::Corrupt, no_replica).request;
    assert_eq!(asked, None, "no other replica can lead");
}

#[test]
fn an_unreachable_follower_of_an_idle_log_leaves_the_isr_until_it_reports() {
    let mut state = three(Durability::Fsync, &[1, 2, 3]);
    state.report(2, at(0, 0), NOW);
    state.report(3, at(0, 0), NOW);
    state.set_unreachable(3);
    assert_eq!(wanted(&mut state, NOW, |_, _| true), Some(vec![(1, -1), (2, 7)]));
    state.set_isr(vec![1, 2], 1, None);
    assert_eq!(wanted(&mut state, NOW, |_, _| true), None);
    state.report(3, at(0, 0), NOW);
    assert_eq!(wanted(&mut state, NOW, |_, _| true), Some(vec![(1, -1), (2, 7), (3, 7)]));
}
