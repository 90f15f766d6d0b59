//! Tests producer epochs and fencing.

use odeon_model::ErrorCode;

use super::harness::{Harness, TIMEOUT_MS};
use crate::producer_ids::Producer;
use crate::transaction::message::TransactionState::*;
use crate::transaction::message::{ListFilter, TransactionVersion};

const BOTH: [TransactionVersion; 2] = [TransactionVersion::Classic, TransactionVersion::EpochBump];

#[test]
fn a_new_producer_fences_the_old_one_and_aborts_its_transaction() {
    for version in BOTH {
        let mut harness = Harness::new(version);
        let old = harness.init(None).unwrap();
        harness.add(old, &[0, 1]).unwrap();
        assert_eq!(harness.init(None), Err(ErrorCode::ConcurrentTransactions));
        assert_eq!(harness.state(), PrepareAbort);
        assert_eq!(harness.endings.len(), 1);
        let ending = harness.endings[0].clone();
        assert!(!ending.commit && ending.partitions.len() == 2);
        let markers = ending.producer;
        assert!(markers.epoch > old.epoch, "markers shut the old one out");
        assert_eq!(harness.add(old, &[2]), Err(ErrorCode::ProducerFenced));
        assert_eq!(harness.end(old, true), Err(ErrorCode::ProducerFenced));
        let new = harness.take_over();
        assert!(new.epoch > markers.epoch, "no producer has the epoch of the markers");
        assert_eq!(harness.end(old, true), Err(ErrorCode::ProducerFenced));
        harness.add(new, &[0]).unwrap();
    }
}

#[test]
fn a_transaction_that_takes_too_long_is_aborted_and_cannot_be_committed() {
    for version in BOTH {
        let mut harness = Harness::new(version);
        let producer = harness.init(None).unwrap();
        harness.add(producer, &[0]).unwrap();
        harness.pass(i64::from(TIMEOUT_MS) - 10_000);
        assert_eq!(harness.state(), Ongoing);
        harness.pass(20_001);
        assert_eq!(harness.state(), PrepareAbort);
        assert_eq!(harness.end(producer, true), Err(ErrorCode::ProducerFenced));
        harness.mark_all();
        assert_eq!(harness.state(), CompleteAbort);
        assert_eq!(harness.end(producer, true), Err(ErrorCode::ProducerFenced));
        assert_eq!(harness.add(producer, &[0]), Err(ErrorCode::ProducerFenced));
        // In version 2, the producer can continue by aborting the transaction too.
        let aborted = harness.end(producer, false);
        match version {
            TransactionVersion::Classic => assert_eq!(aborted, Err(ErrorCode::ProducerFenced)),
            TransactionVersion::EpochBump => harness.add(aborted.unwrap(), &[0]).unwrap(),
        }
    }
}

#[test]
fn a_timeout_at_the_last_epoch_fences_the_producer() {
    let mut harness = Harness::new(TransactionVersion::EpochBump);
    let mut producer = harness.init(None).unwrap();
    while producer.epoch < i16::MAX - 1 {
        producer = harness.init(Some(producer)).unwrap();
    }
    harness.add(producer, &[0]).unwrap();
    harness.pass(i64::from(TIMEOUT_MS) + 10_001);
    harness.mark_all();
    assert_eq!(harness.state(), CompleteAbort);
    assert_eq!(harness.end(producer, false), Err(ErrorCode::ProducerFenced));
    let next = harness.init(None).unwrap();
    assert!(next.id != producer.id && next.epoch == 0, "{next:?}");
}

#[test]
fn a_producer_that_lost_its_sequence_continues_with_a_newer_epoch() {
    for version in BOTH {
        let mut harness = Harness::new(version);
        let first = harness.init(None).unwrap();
        let second = harness.init(Some(first)).unwrap();
        assert_eq!(second, Producer::new(first.id, first.epoch + 1));
        // The response may have been lost, so a retry gets the same response.
        assert_eq!(harness.init(Some(first)), Ok(second));
        let third = harness.init(None).unwrap();
        assert_eq!(third.epoch, second.epoch + 1);
        for fenced in [first, second] {
            assert_eq!(harness.init(Some(fenced)), Err(ErrorCode::ProducerFenced));
        }
        let stranger = Producer::new(third.id + 5, 0);
        assert_eq!(harness.init(Some(stranger)), Err(ErrorCode::ProducerFenced));
    }
}

#[test]
fn a_fenced_producer_cannot_abort_its_successors_transaction() {
    for version in BOTH {
        let mut harness = Harness::new(version);
        let old = harness.init(None).unwrap();
        let new = harness.init(None).unwrap();
        harness.add(new, &[0]).unwrap();
        assert_eq!(harness.init(Some(old)), Err(ErrorCode::ProducerFenced));
        assert_eq!(harness.state(), Ongoing);
    }
}

#[test]
fn an_end_of_version_2_that_comes_late_never_touches_the_next_transaction() {
    for commit in [false, true] {
        let mut harness = Harness::new(TransactionVersion::EpochBump);
        let first = harness.init(None).unwrap();
        harness.add(first, &[0]).unwrap();
        let second = harness.end(first, commit).unwrap();
        assert_eq!(second.epoch, first.epoch + 1);
        harness.mark_all();
        harness.add(second, &[0]).unwrap();
        for late in [false, true] {
            assert_eq!(harness.end(first, late), Err(ErrorCode::ProducerFenced));
        }
        assert_eq!(harness.state(), Ongoing);
    }
}

#[test]
fn when_the_epochs_are_used_up_the_producer_gets_a_new_id() {
    let last = i16::MAX - 1;
    let mut harness = Harness::new(TransactionVersion::EpochBump);
    let mut producer = harness.init(None).unwrap();
    while producer.epoch < last {
        producer = harness.init(Some(producer)).unwrap();
    }
    harness.add(producer, &[0]).unwrap();
    let next = harness.end(producer, true).unwrap();
    assert!(next.id != producer.id && next.epoch == 0, "{next:?}");
    let marker = harness.endings[0].producer;
    assert_eq!(marker, Producer::new(producer.id, i16::MAX));
    // Both a retry and the next request are rejected until the markers are written.
    let early = Err(ErrorCode::ConcurrentTransactions);
    assert_eq!(harness.end(producer, true), early);
    assert_eq!(harness.end(next, false), early);
    assert_eq!(harness.add(next, &[0]).map(drop), early.map(drop));
    assert_eq!(harness.add(marker, &[0]), early.map(drop));
    harness.mark_all();
    // The client retries, because it may have missed the response with its new id.
    assert_eq!(harness.end(producer, true), Ok(next));
    assert_eq!(harness.init(Some(producer)).map(|again| again.id), Ok(next.id));
    harness.add(harness.described().producer, &[0]).unwrap();

    let mut classic = Harness::new(TransactionVersion::Classic);
    let mut producer = classic.init(None).unwrap();
    while producer.epoch < last {
        producer = classic.init(None).unwrap();
    }
    let next = classic.init(None).unwrap();
    assert!(next.id != producer.id && next.epoch == 0, "{next:?}");
}

#[test]
fn the_next_coordinator_completes_a_prepared_transaction() {
    for version in BOTH {
        for commit in [false, true] {
            let mut harness = Harness::new(version);
            let producer = harness.init(None).unwrap();
            harness.add(producer, &[3, 4]).unwrap();
            harness.end(producer, commit).unwrap();
            let decided = harness.endings.clone();
            harness.fail_over();
            assert_eq!(harness.endings, decided);
            harness.mark_all();
            let wanted = if commit { CompleteCommit } else { CompleteAbort };
            assert_eq!(harness.state(), wanted);
            harness.fail_over();
            assert!(harness.endings.is_empty());
        }
    }
}

#[test]
fn an_unused_id_expires_unless_its_transaction_is_open() {
    const DAY_MS: i64 = 24 * 60 * 60 * 1_000;
    let mut harness = Harness::new(TransactionVersion::EpochBump);
    let producer = harness.init(None).unwrap();
    harness.pass(6 * DAY_MS);
    harness.add(producer, &[0]).unwrap();
    harness.end(producer, true).unwrap();
    harness.pass(8 * DAY_MS);
    assert_eq!(harness.state(), PrepareCommit);
    harness.mark_all();
    harness.pass(6 * DAY_MS);
    assert_eq!(harness.transactions.len(), 1);
    harness.pass(2 * DAY_MS);
    assert!(harness.transactions.is_empty());
    harness.fail_over();
    assert!(harness.transactions.is_empty());
    assert_eq!(harness.transactions.next_deadline_ms(), None);
}

#[test]
fn ids_are_listed_by_state_producer_and_age() {
    let mut harness = Harness::new(TransactionVersion::EpochBump);
    let producer = harness.init(None).unwrap();
    harness.add(producer, &[0]).unwrap();
    harness.pass(5_000);
    let table = [
        (ListFilter::default(), 1),
        (ListFilter { states: vec![Ongoing, Empty], ..Default::default() }, 1),
        (ListFilter { states: vec![Empty], ..Default::default() }, 0),
        (ListFilter { producer_ids: vec![producer.id], ..Default::default() }, 1),
        (ListFilter { producer_ids: vec![producer.id + 1], ..Default::default() }, 0),
        (ListFilter { duration_ms: Some(4_999), ..Default::default() }, 1),
        (ListFilter { duration_ms: Some(5_000), ..Default::default() }, 0),
    ];
    for (filter, count) in table {
        let listed = harness.transactions.list(harness.now, &filter);
        assert_eq!(listed.len(), count, "{filter:?}");
    }
}

#[test]
fn a_producer_id_below_the_clusters_range_is_replaced_once() {
    for names_itself in [false, true] {
        let mut harness = Harness::new(TransactionVersion::EpochBump);
        let old = harness.take_over();
        harness.min_producer_id = old.id + 1;
        let new = Producer::new(old.id + 1, 0);
        assert_eq!(harness.init(names_itself.then_some(old)), Ok(new));
        let retried = names_itself.then_some(new).ok_or(ErrorCode::ProducerFenced);
        assert_eq!(harness.init(Some(old)), retried);
        assert_eq!(harness.add(old, &[0]), Err(ErrorCode::InvalidProducerIdMapping));
        assert_eq!(harness.take_over(), Producer::new(new.id, 1));
    }
}
