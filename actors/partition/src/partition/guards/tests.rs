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

fn verifying(guards: &mut Guards, batch: &BatchHeader, version: i8) -> Guard {
    guards.issue(batch, version).unwrap().unwrap()
}

#[test]
fn only_the_first_batch_of_a_transaction_needs_a_guard() {
    let mut guards = guards();
    let guard = verifying(&mut guards, &batch(0, 0), 0);
    assert_eq!(guards.check(guard, &batch(0, 0)), GuardStatus::Valid);
    guards.staged(&batch(0, 0));
    assert_eq!(guards.issue(&batch(0, 1), 0), Ok(None));
    guards.ended(&batch(0, -1), 0);
    assert!(guards.issue(&batch(0, 1), 0).unwrap().is_some());
}

#[test]
fn a_marker_makes_earlier_guards_stale() {
    let mut guards = guards();
    let (early, other) = (verifying(&mut guards, &batch(0, 0), 0), batch(0, 0));
    guards.ended(&batch(0, -1), 0);
    assert_eq!(guards.check(early, &batch(0, 0)), GuardStatus::Stale);
    let late = verifying(&mut guards, &batch(0, 0), 0);
    assert_eq!(guards.check(late, &batch(0, 0)), GuardStatus::Valid);
    let other = BatchHeader { producer_id: 8, ..other };
    assert_eq!(guards.check(early, &other), GuardStatus::Valid, "not its marker");
}

#[test]
fn a_marker_with_the_epoch_of_the_next_transaction_does_not_touch_that_one() {
    let mut guards = guards();
    let old = verifying(&mut guards, &batch(4, 0), 2);
    guards.staged(&batch(4, 0));
    let next = verifying(&mut guards, &batch(5, 0), 2);
    guards.ended(&batch(5, -1), 2);
    assert_eq!(guards.check(next, &batch(5, 0)), GuardStatus::Valid);
    assert_eq!(guards.issue(&batch(4, 1), 2), Err(ErrorCode::InvalidProducerEpoch));
    // The log rejects the old epoch, even with a valid guard.
    assert_eq!(old, next);
}

#[test]
fn another_leader_does_not_know_the_guard() {
    let mut guards = guards();
    let guard = verifying(&mut guards, &batch(0, 0), 0);
    let mut later = Guards::new(4);
    later.begin(&ProducerStates::default());
    assert_eq!(later.check(guard, &batch(0, 0)), GuardStatus::Unknown);
    guards.begin(&ProducerStates::default());
    assert_eq!(guards.check(guard, &batch(0, 0)), GuardStatus::Unknown);
}

#[test]
fn a_batch_after_a_rejected_one_is_resent_with_it() {
    let mut guards = guards();
    verifying(&mut guards, &batch(0, i32::MAX), 0);
    let second = verifying(&mut guards, &batch(0, 0), 0);
    assert_eq!(guards.check(second, &batch(0, 0)), GuardStatus::Unknown);
    let first = verifying(&mut guards, &batch(0, i32::MAX), 0);
    assert_eq!(guards.check(first, &batch(0, i32::MAX)), GuardStatus::Valid);
    guards.staged(&batch(0, i32::MAX));
    assert_eq!(guards.check(second, &batch(0, 0)), GuardStatus::Valid);
}

#[test]
fn a_transaction_with_an_epoch_of_its_own_begins_at_0() {
    let mut guards = guards();
    let guard = verifying(&mut guards, &batch(0, 3), 2);
    assert_eq!(guards.check(guard, &batch(0, 3)), GuardStatus::Unknown);
    assert_eq!(guards.check(guard, &batch(0, 0)), GuardStatus::Valid);
}

#[test]
fn verifications_without_an_append_are_bounded() {
    let mut guards = guards();
    for producer_id in 0..i64::try_from(MAX_VERIFYING).unwrap() * 2 + 1 {
        let unknown = BatchHeader { producer_id, ..batch(0, 0) };
        verifying(&mut guards, &unknown, 0);
    }
    assert!(guards.verifying.len() <= MAX_VERIFYING);
    assert!(guards.producers.is_empty());
}
