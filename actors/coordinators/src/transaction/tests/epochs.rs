//! Tests producer epochs and fencing.

use odeon_model::ErrorCode;

use super::harness::{Bench, TIMEOUT_MS};
use crate::producer_ids::Producer;
use crate::transaction::message::TransactionState::*;
use crate::transaction::message::{ListFilter, TransactionVersion};

const BOTH: [TransactionVersion; 2] = [TransactionVersion::Classic, TransactionVersion::EpochBump];

#[test]
fn a_new_producer_fences_the_old_one_and_aborts_its_transaction() {
    for version in BOTH {
        let mut bench = Bench::new(version);
        let old = bench.init(None).unwrap();
        bench.add(old, &[0, 1]).unwrap();
        assert_eq!(bench.init(None), Err(ErrorCode::ConcurrentTransactions));
        assert_eq!(bench.state(), PrepareAbort);
        assert_eq!(bench.endings.len(), 1);
        let ending = bench.endings[0].clone();
        assert!(!ending.commit && ending.partitions.len() == 2);
        let markers = ending.producer;
        assert!(markers.epoch > old.epoch, "markers shut the old one out");
        assert_eq!(bench.add(old, &[2]), Err(ErrorCode::ProducerFenced));
        assert_eq!(bench.end(old, true), Err(ErrorCode::ProducerFenced));
        let new = bench.take_over();
        assert!(new.epoch > markers.epoch, "nobody has the epoch of the markers");
        assert_eq!(bench.end(old, true), Err(ErrorCode::ProducerFenced));
        bench.add(new, &[0]).unwrap();
    }
}

#[test]
fn a_transaction_that_takes_too_long_is_aborted_and_cannot_be_committed() {
    for version in BOTH {
        let mut bench = Bench::new(version);
        let producer = bench.init(None).unwrap();
        bench.add(producer, &[0]).unwrap();
        bench.pass(i64::from(TIMEOUT_MS) - 10_000);
        assert_eq!(bench.state(), Ongoing);
        bench.pass(20_001);
        assert_eq!(bench.state(), PrepareAbort);
        assert_eq!(bench.end(producer, true), Err(ErrorCode::ProducerFenced));
        bench.mark_all();
        assert_eq!(bench.state(), CompleteAbort);
        assert_eq!(bench.end(producer, true), Err(ErrorCode::ProducerFenced));
        assert_eq!(bench.add(producer, &[0]), Err(ErrorCode::ProducerFenced));
        // In version 2, the producer can continue by aborting the transaction too.
        let aborted = bench.end(producer, false);
        match version {
            TransactionVersion::Classic => assert_eq!(aborted, Err(ErrorCode::ProducerFenced)),
            TransactionVersion::EpochBump => bench.add(aborted.unwrap(), &[0]).unwrap(),
        }
    }
}

#[test]
fn a_timeout_at_the_last_epoch_fences_the_producer() {
    let mut bench = Bench::new(TransactionVersion::EpochBump);
    let mut producer = bench.init(None).unwrap();
    while producer.epoch < i16::MAX - 1 {
        producer = bench.init(Some(producer)).unwrap();
    }
    bench.add(producer, &[0]).unwrap();
    bench.pass(i64::from(TIMEOUT_MS) + 10_001);
    bench.mark_all();
    assert_eq!(bench.state(), CompleteAbort);
    assert_eq!(bench.end(producer, false), Err(ErrorCode::ProducerFenced));
    let next = bench.init(None).unwrap();
    assert!(next.id != producer.id && next.epoch == 0, "{next:?}");
}

#[test]
fn a_producer_that_lost_its_sequence_goes_on_with_a_newer_epoch() {
    for version in BOTH {
        let mut bench = Bench::new(version);
        let first = bench.init(None).unwrap();
        let second = bench.init(Some(first)).unwrap();
        assert_eq!(second, Producer::new(first.id, first.epoch + 1));
        // The response may have been lost, so a retry gets the same response.
        assert_eq!(bench.init(Some(first)), Ok(second));
        let third = bench.init(None).unwrap();
        assert_eq!(third.epoch, second.epoch + 1);
        for fenced in [first, second] {
            assert_eq!(bench.init(Some(fenced)), Err(ErrorCode::ProducerFenced));
        }
        let stranger = Producer::new(third.id + 5, 0);
        assert_eq!(bench.init(Some(stranger)), Err(ErrorCode::ProducerFenced));
    }
}

#[test]
fn a_fenced_producer_cannot_abort_its_successors_transaction() {
    for version in BOTH {
        let mut bench = Bench::new(version);
        let old = bench.init(None).unwrap();
        let new = bench.init(None).unwrap();
        bench.add(new, &[0]).unwrap();
        assert_eq!(bench.init(Some(old)), Err(ErrorCode::ProducerFenced));
        assert_eq!(bench.state(), Ongoing);
    }
}

#[test]
fn an_end_of_version_2_that_comes_late_never_touches_the_next_transaction() {
    for commit in [false, true] {
        let mut bench = Bench::new(TransactionVersion::EpochBump);
        let first = bench.init(None).unwrap();
        bench.add(first, &[0]).unwrap();
        let second = bench.end(first, commit).unwrap();
        assert_eq!(second.epoch, first.epoch + 1);
        bench.mark_all();
        bench.add(second, &[0]).unwrap();
        for late in [false, true] {
            assert_eq!(bench.end(first, late), Err(ErrorCode::ProducerFenced));
        }
        assert_eq!(bench.state(), Ongoing);
    }
}

#[test]
fn when_the_epochs_are_used_up_the_producer_gets_a_new_id() {
    let last = i16::MAX - 1;
    let mut bench = Bench::new(TransactionVersion::EpochBump);
    let mut producer = bench.init(None).unwrap();
    while producer.epoch < last {
        producer = bench.init(Some(producer)).unwrap();
    }
    bench.add(producer, &[0]).unwrap();
    let next = bench.end(producer, true).unwrap();
    assert!(next.id != producer.id && next.epoch == 0, "{next:?}");
    let marker = bench.endings[0].producer;
    assert_eq!(marker, Producer::new(producer.id, i16::MAX));
    // Both a retry and the next request are rejected until the markers are written.
    let early = Err(ErrorCode::ConcurrentTransactions);
    assert_eq!(bench.end(producer, true), early);
    assert_eq!(bench.end(next, false), early);
    assert_eq!(bench.add(next, &[0]).map(drop), early.map(drop));
    assert_eq!(bench.add(marker, &[0]), early.map(drop));
    bench.mark_all();
    // The client retries, because it may have missed the response with its new id.
    assert_eq!(bench.end(producer, true), Ok(next));
    assert_eq!(bench.init(Some(producer)).map(|again| again.id), Ok(next.id));
    bench.add(bench.described().producer, &[0]).unwrap();

    let mut classic = Bench::new(TransactionVersion::Classic);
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
            let mut bench = Bench::new(version);
            let producer = bench.init(None).unwrap();
            bench.add(producer, &[3, 4]).unwrap();
            bench.end(producer, commit).unwrap();
            let decided = bench.endings.clone();
            bench.fail_over();
            assert_eq!(bench.endings, decided);
            bench.mark_all();
            let wanted = if commit { CompleteCommit } else { CompleteAbort };
            assert_eq!(bench.state(), wanted);
            bench.fail_over();
            assert!(bench.endings.is_empty());
        }
    }
}

#[test]
fn an_id_that_nobody_uses_is_forgotten_and_an_open_one_is_not() {
    const DAY_MS: i64 = 24 * 60 * 60 * 1_000;
    let mut bench = Bench::new(TransactionVersion::EpochBump);
    let producer = bench.init(None).unwrap();
    bench.pass(6 * DAY_MS);
    bench.add(producer, &[0]).unwrap();
    bench.end(producer, true).unwrap();
    bench.pass(8 * DAY_MS);
    assert_eq!(bench.state(), PrepareCommit);
    bench.mark_all();
    bench.pass(6 * DAY_MS);
    assert_eq!(bench.transactions.len(), 1);
    bench.pass(2 * DAY_MS);
    assert!(bench.transactions.is_empty());
    bench.fail_over();
    assert!(bench.transactions.is_empty());
    assert_eq!(bench.transactions.next_deadline_ms(), None);
}

#[test]
fn ids_are_listed_by_state_producer_and_age() {
    let mut bench = Bench::new(TransactionVersion::EpochBump);
    let producer = bench.init(None).unwrap();
    bench.add(producer, &[0]).unwrap();
    bench.pass(5_000);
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
        let listed = bench.transactions.list(bench.now, &filter);
        assert_eq!(listed.len(), count, "{filter:?}");
    }
}

#[test]
fn a_producer_id_below_the_clusters_range_is_replaced_once() {
    for names_itself in [false, true] {
        let mut bench = Bench::new(TransactionVersion::EpochBump);
        let old = bench.take_over();
        bench.min_producer_id = old.id + 1;
        let new = Producer::new(old.id + 1, 0);
        assert_eq!(bench.init(names_itself.then_some(old)), Ok(new));
        let retried = names_itself.then_some(new).ok_or(ErrorCode::ProducerFenced);
        assert_eq!(bench.init(Some(old)), retried);
        assert_eq!(bench.add(old, &[0]), Err(ErrorCode::InvalidProducerIdMapping));
        assert_eq!(bench.take_over(), Producer::new(new.id, 1));
    }
}
