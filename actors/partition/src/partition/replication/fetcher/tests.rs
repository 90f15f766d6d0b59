use std::time::Duration;

use odeon_model::Uuid;

use super::state::{FetcherState, PIPELINED_FOR, Reporting, Send};
use crate::partition::replication::tests::at;
use crate::partition::replication::wire::{
    MAX_CHANGES, MAX_REPLY_BYTES, MIN_REPLY_BYTES, Position, Progress,
};

const ONE: (Uuid, i32) = (Uuid::ONE, 0);
const TWO: (Uuid, i32) = (Uuid::ONE, 1);

fn fetch(state: &mut FetcherState<()>) -> Progress {
    match state.next() {
        Some(Send::Fetch(progress)) => progress,
        other => panic!("{other:?}"),
    }
}

/// Completes the first fetch, and leaves the next one waiting.
fn first_fetch(state: &mut FetcherState<()>) -> Progress {
    let first = fetch(state);
    state.fetched();
    fetch(state);
    first
}

fn report(state: &mut FetcherState<()>) -> Progress {
    match state.next() {
        Some(Send::Progress(progress)) => progress,
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_changed_positions_are_reported_while_a_fetch_waits() {
    let mut state = FetcherState::new(1);
    assert!(state.next().is_none(), "nothing is followed");
    state.follow(ONE, (), at(0, -1));
    state.follow(TWO, (), at(0, -1));
    let first = fetch(&mut state);
    assert!(first.begins);
    assert_eq!(first.changes.len(), 2);
    state.moved(ONE, at(1, 5));
    assert!(state.next().is_none(), "the session is not known yet");
    state.fetched();
    assert_eq!(fetch(&mut state).changes.len(), 1);
    assert!(state.next().is_none(), "one fetch at a time");
    state.moved(ONE, at(3, 5));
    let beside = report(&mut state);
    assert_eq!((beside.begins, beside.changes.len()), (false, 1));
    state.moved(TWO, at(4, 5));
    assert!(state.next().is_none(), "one report at a time");
    state.reported();
    assert_eq!(report(&mut state).changes[0].key(), TWO);
    state.fetched();
    assert!(fetch(&mut state).changes.is_empty());
}

#[test]
fn the_next_fetch_waits_for_appending_followers_until_a_timeout() {
    let mut state = FetcherState::new(1);
    state.follow(ONE, (), at(0, -1));
    state.follow(TWO, (), at(0, -1));
    fetch(&mut state);
    state.fetched();
    state.awaits(ONE);
    state.awaits(TWO);
    assert!(state.next().is_none());
    state.moved(ONE, at(3, 5));
    assert!(state.next().is_none());
    let mut requests = 0;
    state.overdue(Duration::ZERO, |()| requests += 1);
    assert_eq!(requests, 1);
    assert_eq!(state.reporting(1, Duration::ZERO), Reporting::Pipelined);
    assert_eq!(fetch(&mut state).changes.len(), 1);
    state.moved(TWO, at(9, 5));
    assert_eq!(report(&mut state).changes[0].at.log_end, 9);
}

#[test]
fn a_new_session_resends_all_positions_in_bounded_pieces() {
    let mut state = FetcherState::new(1);
    let count = MAX_CHANGES as i32 + 7;
    for partition in 0..count {
        state.follow((Uuid::ONE, partition), (), at(0, -1));
    }
    assert_eq!(fetch(&mut state).changes.len(), MAX_CHANGES);
    state.fetched();
    assert_eq!(fetch(&mut state).changes.len(), 7);
    state.begin(2);
    let again = fetch(&mut state);
    assert!(again.begins);
    assert_eq!((again.session, again.changes.len()), (2, MAX_CHANGES));
}

#[test]
fn a_partition_that_is_followed_again_is_not_forgotten_afterwards() {
    let mut state = FetcherState::new(1);
    let count = MAX_CHANGES as i32 + 1;
    let last = (Uuid::ONE, count - 1);
    for partition in 0..count {
        state.follow((Uuid::ONE, partition), (), at(0, -1));
    }
    first_fetch(&mut state);
    for partition in 0..count {
        state.unfollow((Uuid::ONE, partition), 5);
    }
    state.follow(last, (), at(0, -1));
    let first = report(&mut state);
    assert_eq!(first.changes.len(), 1);
    assert_eq!(first.forgotten.len(), MAX_CHANGES);
    assert!(!first.forgotten.contains(&last));
    state.reported();
    assert!(state.next().is_none(), "no other partition is forgotten");
}

#[test]
fn positions_of_an_older_epoch_change_nothing() {
    let mut state = FetcherState::new(1);
    state.follow(ONE, (), Position { leader_epoch: 6, ..at(0, -1) });
    first_fetch(&mut state);
    state.moved(ONE, at(8, 5));
    state.follow(ONE, (), at(8, 5));
    state.unfollow(ONE, 5);
    assert!(state.next().is_none());
    assert!(state.follower(ONE, 6).is_some());
    assert!(state.follower(ONE, 5).is_none());
    state.unfollow(ONE, 6);
    assert_eq!(report(&mut state).forgotten, [ONE]);
}

#[test]
fn a_throttled_followers_position_is_sent_after_its_delay() {
    let mut state = FetcherState::new(1);
    state.follow(ONE, (), at(0, -1));
    assert!(!state.is_behind(ONE), "the high watermark is not known yet");
    first_fetch(&mut state);
    state.saw_high_watermark(ONE, 9);
    state.moved(ONE, at(3, 5));
    assert!(state.is_behind(ONE));
    state.hold(ONE);
    assert!(state.next().is_none(), "it is held back");
    state.again(ONE);
    assert_eq!(report(&mut state).changes.len(), 1);
    state.reported();
    state.moved(ONE, at(9, 5));
    assert!(!state.is_behind(ONE));
}

#[test]
fn fetches_are_pipelined_only_for_a_while_after_a_large_response() {
    let mut state = FetcherState::<()>::new(1);
    assert_eq!(state.reporting(1, Duration::ZERO), Reporting::AfterSync);
    assert_eq!(state.reporting(MIN_REPLY_BYTES, Duration::ZERO), Reporting::Pipelined);
    assert_eq!(state.reporting(1, PIPELINED_FOR / 2), Reporting::Pipelined);
    assert_eq!(state.reporting(1, PIPELINED_FOR), Reporting::AfterSync);
}

#[test]
fn a_page_cache_topic_does_not_wait_for_the_sync_of_another_topic() {
    let mut state = FetcherState::new(1);
    state.follow(ONE, (), at(0, -1));
    state.follow(TWO, (), at(0, -1));
    fetch(&mut state);
    state.fetched();
    state.awaits(ONE);
    state.awaits(TWO);
    state.moved(ONE, at(3, 5));
    let mut requests = 0;
    state.saw_page_cache(Duration::ZERO, |()| requests += 1);
    assert_eq!(requests, 1);
    assert_eq!(fetch(&mut state).changes[0].key(), ONE);
    assert_eq!(state.reporting(1, Duration::ZERO), Reporting::Pipelined);
}

#[test]
fn responses_grow_on_a_fast_connection_and_shrink_on_a_slow_one_or_after_a_failure() {
    let mut state = FetcherState::<()>::new(1);
    assert_eq!(state.max_bytes(), MIN_REPLY_BYTES);
    for (size_bytes, elapsed_ms, expected) in [
        (MIN_REPLY_BYTES, 0, MAX_REPLY_BYTES),
        // An idle wait shows nothing about the connection.
        (100, 500, MAX_REPLY_BYTES),
        (2_000_000, 1_000, 500_000),
        (500_000, 2_000, MIN_REPLY_BYTES),
        (MIN_REPLY_BYTES, 125, 2 * MIN_REPLY_BYTES),
    ] {
        state.measured(size_bytes, Duration::from_millis(elapsed_ms));
        assert_eq!(state.max_bytes(), expected);
    }
    state.begin(2);
    assert_eq!(state.max_bytes(), MIN_REPLY_BYTES);
}

#[test]
fn the_inbox_wakes_the_fetcher_once_for_the_awaited_positions_and_immediately_for_other_updates() {
    use odeon_model::config::Durability::{Fsync, PageCache};

    use super::inbox::{Inbox, Update};

    let moved = |durability| Update::<()>::Moved((Uuid::ONE, 0), at(1, 1), durability);
    let mut inbox = Inbox::new();
    assert!(inbox.take(3).is_empty());
    let wakes = [(); 4].map(|()| inbox.push(moved(Fsync)));
    assert_eq!(wakes, [false, false, true, false]);
    assert_eq!(inbox.take(3).len(), 4);
    for (awaited, update) in
        [(0, moved(Fsync)), (3, moved(PageCache)), (3, Update::Unfollow((Uuid::ONE, 0), 5))]
    {
        assert!(inbox.take(awaited).is_empty());
        assert!(inbox.push(update));
        assert_eq!(inbox.take(awaited).len(), 1);
    }
}

#[test]
fn responses_are_small_while_stalled_followers_hold_many() {
    let mut state = FetcherState::new(1);
    state.measured(MIN_REPLY_BYTES, Duration::ZERO);
    for partition in 0..16 {
        assert_eq!(state.max_bytes(), MAX_REPLY_BYTES);
        state.follow((Uuid::ONE, partition), (), at(0, -1));
        state.awaits((Uuid::ONE, partition));
        state.overdue(Duration::ZERO, |()| ());
    }
    assert_eq!(state.max_bytes(), MIN_REPLY_BYTES);
    state.moved(ONE, at(1, 5));
    assert_eq!(state.max_bytes(), MAX_REPLY_BYTES);
}

#[test]
fn only_an_idle_fetcher_waits_longer_in_a_larger_cluster() {
    let mut state = FetcherState::<()>::new(1);
    let waits =
        |state: &FetcherState<()>| [2, 3, 30, 300].map(|brokers| state.max_wait_ms(|| brokers));
    assert_eq!(waits(&state), [500; 4]);
    state.set_idle(true);
    assert_eq!(waits(&state), [500, 500, 5_000, 5_000]);
    state.begin(2);
    assert_eq!(waits(&state), [500; 4]);
}
