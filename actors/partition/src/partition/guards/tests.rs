use super::*;

/// A batch of producer 7.
fn batch(epoch: ProducerEpoch, base_sequence: i32) -> BatchHeader {
    BatchHeader {
        base_offset: 0,
        batch_length: 100,
        partition_leader_epoch: 0,
        crc: 0,
        attributes: 0,
        last_offset_delta: 0,
        base_timestamp: 0,
        max_timestamp: 0,
        producer_id: 7,
        producer_epoch: epoch,
        base_sequence,
        record_count: 1,
    }
}

fn guards() -> Guards {
    let mut guards = Guards::new(3);
    guards.begin(&ProducerStates::default());
    guards
}

fn asked(guards: &mut Guards, batch: &BatchHeader, version: i8) -> Guard {
    guards.give(batch, version).unwrap().unwrap()
}

#[test]
fn a_guard_is_needed_once_a_transaction() {
    let mut guards = guards();
    let guard = asked(&mut guards, &batch(0, 0), 0);
    assert_eq!(guards.judge(guard, &batch(0, 0)), Worth::Valid);
    guards.staged(&batch(0, 0));
    assert_eq!(guards.give(&batch(0, 1), 0), Ok(None));
    guards.ended(&batch(0, -1), 0);
    assert!(guards.give(&batch(0, 1), 0).unwrap().is_some());
}

#[test]
fn a_marker_makes_the_guards_before_it_void() {
    let mut guards = guards();
    let (early, other) = (asked(&mut guards, &batch(0, 0), 0), batch(0, 0));
    guards.ended(&batch(0, -1), 0);
    assert_eq!(guards.judge(early, &batch(0, 0)), Worth::Void);
    let late = asked(&mut guards, &batch(0, 0), 0);
    assert_eq!(guards.judge(late, &batch(0, 0)), Worth::Valid);
    let other = BatchHeader { producer_id: 8, ..other };
    assert_eq!(guards.judge(early, &other), Worth::Valid, "not its marker");
}

#[test]
fn a_marker_with_the_epoch_of_the_next_transaction_does_not_touch_that_one() {
    let mut guards = guards();
    let old = asked(&mut guards, &batch(4, 0), 2);
    guards.staged(&batch(4, 0));
    let next = asked(&mut guards, &batch(5, 0), 2);
    guards.ended(&batch(5, -1), 2);
    assert_eq!(guards.judge(next, &batch(5, 0)), Worth::Valid);
    assert_eq!(guards.give(&batch(4, 1), 2), Err(ErrorCode::InvalidProducerEpoch));
    // The log rejects the old epoch, even with a valid guard.
    assert_eq!(old, next);
}

#[test]
fn another_leader_does_not_know_the_guard() {
    let mut guards = guards();
    let guard = asked(&mut guards, &batch(0, 0), 0);
    let mut later = Guards::new(4);
    later.begin(&ProducerStates::default());
    assert_eq!(later.judge(guard, &batch(0, 0)), Worth::Unknown);
    guards.begin(&ProducerStates::default());
    assert_eq!(guards.judge(guard, &batch(0, 0)), Worth::Unknown);
}

#[test]
fn a_batch_behind_one_that_was_refused_is_sent_again_with_it() {
    let mut guards = guards();
    asked(&mut guards, &batch(0, i32::MAX), 0);
    let second = asked(&mut guards, &batch(0, 0), 0);
    assert_eq!(guards.judge(second, &batch(0, 0)), Worth::Unknown);
    let first = asked(&mut guards, &batch(0, i32::MAX), 0);
    assert_eq!(guards.judge(first, &batch(0, i32::MAX)), Worth::Valid);
    guards.staged(&batch(0, i32::MAX));
    assert_eq!(guards.judge(second, &batch(0, 0)), Worth::Valid);
}

#[test]
fn a_transaction_with_an_epoch_of_its_own_begins_at_0() {
    let mut guards = guards();
    let guard = asked(&mut guards, &batch(0, 3), 2);
    assert_eq!(guards.judge(guard, &batch(0, 3)), Worth::Unknown);
    assert_eq!(guards.judge(guard, &batch(0, 0)), Worth::Valid);
}

#[test]
fn what_is_asked_for_and_never_appended_is_bounded() {
    let mut guards = guards();
    for producer_id in 0..i64::try_from(MAX_ASKED).unwrap() * 2 + 1 {
        let stranger = BatchHeader { producer_id, ..batch(0, 0) };
        asked(&mut guards, &stranger, 0);
    }
    assert!(guards.asked.len() <= MAX_ASKED);
    assert!(guards.producers.is_empty());
}
