//! The leader of a partition whose only replica moves from node 1 to node 2.

use super::*;
use crate::partition::leader::hand_over::{HOLD_TIME, HandOver};

fn moving(durability: Durability) -> LeaderState<i64> {
    let moving = PartitionImage {
        adding_replicas: vec![2],
        removing_replicas: vec![1],
        ..partition(&[2, 1], &[1], 0)
    };
    LeaderState::new(Replicas::new(1, &moving, 0, NOW), rules(2, durability), begins(10, 10, 10))
}

fn requests_change(state: &mut LeaderState<i64>, report: Report) -> bool {
    state.report(2, report, NOW);
    wanted(state, NOW, |_, _| true).is_some()
}

#[test]
fn an_unfinished_copy_delays_no_write_or_deletion() {
    let mut state = moving(Durability::Fsync);
    assert_eq!(state.admit(Acks::All), Ok(()));
    assert_eq!(state.acknowledge(9, 9), Some(9));
    assert_eq!(state.low_watermark(5, |_| true), 5);
    assert!(!state.replicas().is_replicated());
}

#[test]
fn the_move_completes_only_when_the_copy_has_every_acknowledged_record() {
    let mut state = moving(Durability::Fsync);
    state.written(12, NOW);
    assert_eq!(state.acknowledge(11, 11), Some(11));
    assert!(!requests_change(&mut state, at(10, 10)));
    state.written(13, NOW);
    assert_eq!(state.acknowledge(12, 12), None);
    assert!(requests_change(&mut state, at(12, 12)));
    state.synced(13);
    assert_eq!(answered(&mut state), [0; 0]);
    state.report(2, at(13, 13), NOW);
    assert_eq!(answered(&mut state), [12]);
}

#[test]
fn a_copy_in_the_page_cache_is_synced_before_it_replaces_the_original() {
    let mut state = moving(Durability::PageCache);
    assert!(!requests_change(&mut state, at(10, 0)));
    assert_eq!(state.replicas().removal_offset(), Some(10));
    assert!(requests_change(&mut state, at(10, 10)));
}

#[test]
fn a_handoff_to_an_unresponsive_copy_ends() {
    let mut state = moving(Durability::Fsync);
    state.written(12, NOW);
    assert!(!requests_change(&mut state, at(10, 10)));
    assert_eq!(state.acknowledge(11, 11), None);
    assert_eq!(wanted(&mut state, NOW + 2 * LAG, |_, _| true), None);
    assert_eq!(answered(&mut state), [11]);
}

/// The leader, with two records that node 2 lacks, while it and node 3 are being removed.
fn shrinking(now: Duration) -> LeaderState<i64> {
    let shrinking =
        PartitionImage { removing_replicas: vec![1, 3], ..partition(&[2, 1, 3], &[1, 2, 3], 0) };
    let mut state = LeaderState::new(
        Replicas::new(1, &shrinking, 0, NOW),
        rules(1, Durability::Fsync),
        begins(10, 10, 10),
    );
    state.report(2, at(10, 10), now);
    state.written(12, now);
    state
}

/// Whether the leader's request, if any, defers the completion.
fn defers(state: &mut LeaderState<i64>, now: Duration, health: LogHealth) -> Option<bool> {
    let request = state.check_isr(LAG, now, health, |_, _| true).request;
    request.map(|wanted| wanted.defers_completion)
}

#[test]
fn removing_a_lagging_or_lost_replica_does_not_complete_a_move_early() {
    for (now, third) in [(NOW + 2 * LAG, None), (NOW, Some(at(4, 4)))] {
        let mut state = shrinking(now);
        if let Some(report) = third {
            state.report(3, report, now);
        }
        assert_eq!(defers(&mut state, now, LogHealth::Healthy), Some(true));
        state.set_isr(vec![1, 2], 1, None);
        assert_eq!(defers(&mut state, now, LogHealth::Healthy), None);
        state.report(2, at(12, 12), now);
        assert_eq!(defers(&mut state, now, LogHealth::Healthy), Some(false));
    }
}

#[test]
fn a_leader_with_a_full_disk_finishes_its_handoff_before_it_resigns() {
    let mut state = shrinking(NOW);
    assert_eq!(defers(&mut state, NOW, LogHealth::Full), None);
    state.report(2, at(12, 12), NOW);
    assert_eq!(defers(&mut state, NOW, LogHealth::Full), Some(false));
}

#[test]
fn a_completion_that_the_controller_ignores_is_repeated_after_a_backoff() {
    let mut state = shrinking(NOW);
    state.report(2, at(12, 12), NOW);
    let effects = state.check_isr(LAG, NOW, LogHealth::Healthy, |_, _| true);
    assert!(effects.request.is_some());
    state.set_isr(vec![1, 2, 3], 1, None);
    assert_eq!(defers(&mut state, NOW, LogHealth::Healthy), None);
    let later = NOW + effects.check_after.unwrap();
    assert_eq!(defers(&mut state, later, LogHealth::Healthy), Some(false));
}

#[test]
fn a_replaced_move_starts_a_new_handoff() {
    let mut state = shrinking(NOW);
    assert_eq!(defers(&mut state, NOW, LogHealth::Healthy), None);
    state.written(14, NOW);
    state.set_replicas(&PartitionImage {
        removing_replicas: vec![1],
        ..partition(&[2, 3, 1], &[1, 2, 3], 1)
    });
    let effects = state.check_isr(LAG, NOW, LogHealth::Healthy, |_, _| true);
    assert_eq!(effects.sync_to, Some(14));
}

/// A leader that started after an election was announced, and holds the write at offset 0.
fn holding(hand_over: &HandOver) -> LeaderState<i64> {
    hand_over.announce(NOW);
    let mut state = three(Durability::Fsync, &[1, 2, 3]);
    state.resume_hand_over(hand_over.clone());
    state.written(1, NOW);
    assert_eq!(state.acknowledge(0, 0), None);
    state
}

#[test]
fn an_announced_election_holds_acknowledgements_for_a_limited_time() {
    let hand_over = HandOver::default();
    let mut state = holding(&hand_over);
    assert_eq!(hand_over.expire(NOW), Some(HOLD_TIME));
    assert_eq!(answered(&mut state), [0; 0]);
    assert_eq!(hand_over.expire(NOW + HOLD_TIME), None);
    assert_eq!(answered(&mut state), [0]);
}

#[test]
fn a_hold_ends_when_the_last_of_its_elections_fails() {
    let hand_over = HandOver::default();
    let mut state = holding(&hand_over);
    hand_over.announce(NOW);
    hand_over.withdraw();
    assert_eq!(answered(&mut state), [0; 0]);
    hand_over.withdraw();
    assert_eq!(answered(&mut state), [0]);
}

#[test]
fn a_held_write_waits_for_an_isr_that_is_too_small_to_commit() {
    let mut state = holding(&HandOver::default());
    state.set_isr(vec![1, 2], 1, Some(3));
    state.synced(1);
    assert_eq!(answered(&mut state), [0; 0]);
    state.report(2, at(1, 1), NOW);
    assert_eq!(answered(&mut state), [0]);
    assert_eq!(state.high_watermark(), 0);
}

#[test]
fn a_restarted_leader_continues_its_removal_from_its_log_end() {
    let hand_over = HandOver::default();
    hand_over.begin_removal(12, NOW);
    let mut state = moving(Durability::Fsync);
    state.resume_hand_over(hand_over);
    state.written(11, NOW);
    assert_eq!(state.acknowledge(10, 10), None);
    assert!(requests_change(&mut state, at(10, 10)));
}
