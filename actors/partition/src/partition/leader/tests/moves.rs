//! The leader of a partition whose only replica moves from node 1 to node 2.

use super::*;

fn moving(durability: Durability) -> LeaderState<i64> {
    let moving = PartitionImage {
        adding_replicas: vec![2],
        removing_replicas: vec![1],
        ..partition(&[2, 1], &[1], 0)
    };
    LeaderState::new(
        Replicas::new(1, &moving, 0, NOW),
        rules(2, durability),
        begins(10, 10, 10),
    )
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
    assert_eq!(state.replicas().handoff_offset(), Some(10));
    assert!(requests_change(&mut state, at(10, 10)));
}

#[test]
fn a_handoff_to_a_copy_that_falls_silent_ends() {
    let mut state = moving(Durability::Fsync);
    state.written(12, NOW);
    assert!(!requests_change(&mut state, at(10, 10)));
    assert_eq!(state.acknowledge(11, 11), None);
    assert_eq!(wanted(&mut state, NOW + 2 * LAG, |_, _| true), None);
    assert_eq!(answered(&mut state), [11]);
}

#[test]
fn a_shrink_of_the_isr_does_not_complete_a_move_early() {
    let shrinking = PartitionImage {
        removing_replicas: vec![1, 3],
        ..partition(&[2, 1, 3], &[1, 2, 3], 0)
    };
    let mut state: LeaderState<i64> = LeaderState::new(
        Replicas::new(1, &shrinking, 0, NOW),
        rules(1, Durability::Fsync),
        begins(10, 10, 10),
    );
    // Node 3 has never fetched.
    let later = NOW + 2 * LAG;
    state.report(2, at(10, 10), later);
    state.written(12, later);
    assert_eq!(wanted(&mut state, later, |_, _| true), None);
    state.report(2, at(12, 12), later);
    assert!(wanted(&mut state, later, |_, _| true).is_some());
}
