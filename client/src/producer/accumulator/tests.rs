use odeon_kernel::ByteBudget;
use odeon_records::{BatchHeader, Codec, check_crc};

use super::*;
use crate::producer::batch::next_sequence;

const NODE: Target = Target::Node(1);
const ME: Option<Identity> = Some(identity(7));

const fn identity(producer_id: i64) -> Identity {
    Identity { producer_id, epoch: 0, transactions: None }
}

fn written() -> Result<BatchWritten, ClientError> {
    Ok(BatchWritten::at(0, -1))
}

fn rules() -> Rules {
    Rules {
        batch_bytes: 200,
        linger: Duration::from_millis(5),
        delivery_timeout: Duration::from_secs(120),
        max_in_flight: 5,
        max_request_bytes: 1000,
    }
}

/// Nothing lingers in it.
fn in_a_hurry() -> Accumulator {
    Accumulator { urgent: 1, ..Default::default() }
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn add(accumulator: &mut Accumulator, index: i32, bytes: usize, now: Duration) -> Delivery {
    let record = Record::to("t").value(vec![7; bytes]);
    let permit = ByteBudget::new(1 << 20).try_acquire(1).unwrap();
    let mut reservation = Some(Reservation { permit, now });
    match accumulator.append(index, &record, &rules(), 0, &mut reservation) {
        Ok(Appended::Done { delivery, .. }) => delivery,
        other => panic!("{other:?}"),
    }
}

/// Drains and builds; returns the batches sent with their first sequence numbers.
fn send(accumulator: &mut Accumulator, now: Duration, who: Option<Identity>) -> Vec<(i32, Batch)> {
    let drained = accumulator.drain(now, &rules(), who, |_| NODE);
    let batches = drained.requests.into_values().flatten();
    let built = batches.map(|(mut batch, stamp)| {
        let bytes = batch.bytes(stamp, Codec::default()).unwrap();
        check_crc(&bytes).unwrap();
        batch.attempts += 1;
        (BatchHeader::parse(&bytes).unwrap().base_sequence, batch)
    });
    built.collect()
}

/// In a hurry, and partition 0 knows its producer by a record.
fn acquainted() -> Accumulator {
    let mut accumulator = in_a_hurry();
    add(&mut accumulator, 0, 10, ms(0));
    let (_, first) = send(&mut accumulator, ms(0), ME).remove(0);
    accumulator.finish(first, written());
    accumulator
}

#[test]
fn a_batch_waits_for_more_records_until_it_lingered_or_is_full() {
    let mut accumulator = Accumulator::default();
    add(&mut accumulator, 0, 10, ms(0));
    let drained = accumulator.drain(ms(4), &rules(), None, |_| NODE);
    assert!(drained.requests.is_empty());
    assert_eq!(drained.wake, Some(ms(5)));
    add(&mut accumulator, 0, 10, ms(4));
    let sent = send(&mut accumulator, ms(5), None);
    assert_eq!(sent.len(), 1);
    assert_eq!(sent[0].1.len(), 2);

    add(&mut accumulator, 1, 300, ms(10));
    assert_eq!(send(&mut accumulator, ms(10), None).len(), 1, "a full batch does not linger");

    add(&mut accumulator, 2, 10, ms(20));
    accumulator.urgent = 1;
    assert_eq!(send(&mut accumulator, ms(20), None).len(), 1, "a flush does not linger");
}

#[test]
fn without_memory_no_batch_is_made() {
    let mut accumulator = Accumulator::default();
    let record = Record::to("t").value("x");
    let result = accumulator.append(0, &record, &rules(), 0, &mut None);
    assert!(matches!(result, Ok(Appended::NeedsMemory(_))));
    accumulator.closed = true;
    let result = accumulator.append(0, &record, &rules(), 0, &mut None);
    assert!(matches!(result, Err(ClientError::Closed)));
}

#[test]
fn a_batch_takes_more_memory_as_it_grows() {
    let rules = Rules { batch_bytes: 100_000, ..rules() };
    let budget = ByteBudget::new(1 << 20);
    let (mut accumulator, record) = (Accumulator::default(), Record::to("t").value(vec![7; 1000]));
    let (mut reservation, mut taken) = (None, Vec::new());
    for _ in 0..90 {
        let mut append = || accumulator.append(0, &record, &rules, 0, &mut reservation);
        if let Ok(Appended::NeedsMemory(bytes)) = append() {
            taken.push(bytes);
            reservation =
                budget.try_acquire(bytes as u64).map(|permit| Reservation { permit, now: ms(0) });
            let added = accumulator.append(0, &record, &rules, 0, &mut reservation);
            assert!(matches!(added, Ok(Appended::Done { .. })));
        }
    }
    assert_eq!(taken, [16_384, 16_384, 32_768, 34_464]);
    accumulator.urgent = 1;
    let sent = send(&mut accumulator, ms(0), None);
    assert_eq!(sent.len(), 1);
    drop(sent);
    assert_eq!(budget.available_bytes(), 1 << 20);
}

#[test]
fn sequence_numbers_count_the_records_of_a_partition() {
    let mut accumulator = in_a_hurry();
    for round in 0..3 {
        add(&mut accumulator, 0, 10, ms(0));
        add(&mut accumulator, 0, 10, ms(0));
        let (sequence, batch) = send(&mut accumulator, ms(0), ME).remove(0);
        assert_eq!(sequence, round * 2);
        accumulator.finish(batch, written());
    }
    add(&mut accumulator, 1, 10, ms(0));
    assert_eq!(send(&mut accumulator, ms(0), ME)[0].0, 0);
}

#[test]
fn sequence_numbers_go_round_at_their_end() {
    assert_eq!(next_sequence(i32::MAX, 1), 0);
    assert_eq!(next_sequence(i32::MAX - 1, 1), i32::MAX);
    assert_eq!(next_sequence(i32::MAX - 1, 5), 3);
}

#[test]
fn batches_that_failed_go_again_in_order_and_one_at_a_time() {
    let mut accumulator = acquainted();
    let mut flying = Vec::new();
    for _ in 0..3 {
        add(&mut accumulator, 0, 10, ms(0));
        flying.extend(send(&mut accumulator, ms(0), ME));
    }
    assert!(accumulator.has_earlier(&flying[2].1));
    assert!(!accumulator.has_earlier(&flying[0].1));
    let third = flying.pop().unwrap().1;
    accumulator.requeue(third);
    assert!(send(&mut accumulator, ms(0), ME).is_empty(), "two are still in flight");
    let first = flying.remove(0).1;
    accumulator.requeue(first);
    let second = flying.remove(0).1;
    accumulator.requeue(second);
    add(&mut accumulator, 0, 10, ms(0));
    for sequence in 1..5 {
        let mut sent = send(&mut accumulator, ms(0), ME);
        assert_eq!(sent.len(), 1);
        assert_eq!(sent[0].0, sequence, "the old numbers, in order");
        if sequence < 3 {
            assert!(send(&mut accumulator, ms(0), ME).is_empty(), "alone in flight");
        }
        let (_, batch) = sent.remove(0);
        accumulator.finish(batch, written());
    }
    assert!(accumulator.is_idle() && accumulator.unfinished().is_empty());
}

#[test]
fn a_new_identity_restarts_the_sequence_numbers() {
    let mut accumulator = in_a_hurry();
    add(&mut accumulator, 0, 10, ms(0));
    let lost = send(&mut accumulator, ms(0), ME).remove(0).1;
    accumulator.finish(lost, Err(ClientError::Closed));
    add(&mut accumulator, 0, 10, ms(0));
    let (sequence, mut again) = send(&mut accumulator, ms(0), ME).remove(0);
    assert_eq!(sequence, 1);
    again.is_unwritten = true;
    accumulator.requeue(again);
    accumulator.restart_sequences();
    let other = Some(identity(8));
    let (sequence, batch) = send(&mut accumulator, ms(0), other).remove(0);
    assert_eq!(sequence, 0);
    let header = BatchHeader::parse(batch.built().unwrap()).unwrap();
    assert_eq!((header.producer_id, header.record_count), (8, 1));
}

#[test]
fn a_batch_that_may_have_been_written_keeps_its_numbers_under_a_new_identity() {
    let mut accumulator = in_a_hurry();
    add(&mut accumulator, 0, 10, ms(0));
    let (_, unheard) = send(&mut accumulator, ms(0), ME).remove(0);
    accumulator.requeue(unheard);
    accumulator.restart_sequences();
    add(&mut accumulator, 0, 10, ms(0));
    let other = Some(identity(8));
    for expected in [ME, other] {
        let (sequence, batch) = send(&mut accumulator, ms(0), other).remove(0);
        let stamp = batch.stamp.unwrap();
        assert_eq!((sequence, Some(stamp.identity)), (0, expected));
        accumulator.finish(batch, written());
    }
}

#[test]
fn nothing_overtakes_a_batch_that_goes_under_an_older_identity() {
    let mut accumulator = acquainted();
    let mut flying = Vec::new();
    for _ in 0..2 {
        add(&mut accumulator, 0, 10, ms(0));
        flying.extend(send(&mut accumulator, ms(0), ME));
    }
    let (_, unheard) = flying.remove(1);
    let (_, mut refused) = flying.remove(0);
    refused.is_unwritten = true;
    accumulator.requeue(unheard);
    accumulator.requeue(refused);
    accumulator.restart_sequences();
    let other = Some(identity(8));
    let (_, first) = send(&mut accumulator, ms(0), other).remove(0);
    assert_eq!(first.stamp.map(|stamp| stamp.identity), other);
    accumulator.finish(first, written());
    // The partition knows the new identity; the next batch in line still has the old one.
    add(&mut accumulator, 0, 10, ms(0));
    let (_, older) = send(&mut accumulator, ms(0), other).remove(0);
    assert_eq!(older.stamp.map(|stamp| stamp.identity), ME);
    assert!(send(&mut accumulator, ms(0), other).is_empty());
    accumulator.finish(older, written());
    assert_eq!(send(&mut accumulator, ms(0), other).len(), 1);
}

#[test]
fn later_batches_wait_until_a_producers_first_batch_is_written() {
    let mut accumulator = in_a_hurry();
    add(&mut accumulator, 0, 300, ms(0));
    add(&mut accumulator, 0, 300, ms(0));
    let (_, first) = send(&mut accumulator, ms(0), ME).remove(0);
    assert!(send(&mut accumulator, ms(0), ME).is_empty());
    accumulator.requeue(first);
    let (sequence, first) = send(&mut accumulator, ms(0), ME).remove(0);
    assert_eq!(sequence, 0, "the one that was refused");
    accumulator.finish(first, written());
    let second = send(&mut accumulator, ms(0), ME).remove(0);
    add(&mut accumulator, 0, 300, ms(0));
    let third = send(&mut accumulator, ms(0), ME).remove(0);
    assert_eq!((second.0, third.0), (1, 2));
}

#[test]
fn no_more_than_five_batches_of_a_partition_are_in_flight() {
    let mut accumulator = acquainted();
    let mut sent = 0;
    for _ in 0..8 {
        add(&mut accumulator, 0, 300, ms(0));
    }
    while !send(&mut accumulator, ms(0), ME).is_empty() {
        sent += 1;
    }
    assert_eq!(sent, 5);
}

#[test]
fn no_more_than_four_batches_are_written_after_one_that_may_be_retried() {
    let mut accumulator = acquainted();
    for _ in 0..8 {
        add(&mut accumulator, 0, 300, ms(0));
    }
    let acknowledge_all = |accumulator: &mut Accumulator| {
        let mut sequences = Vec::new();
        while let Some((sequence, batch)) = send(accumulator, ms(0), ME).pop() {
            sequences.push(sequence);
            accumulator.finish(batch, written());
        }
        sequences
    };
    let (_, delayed) = send(&mut accumulator, ms(0), ME).remove(0);
    assert_eq!(acknowledge_all(&mut accumulator), [2, 3, 4, 5]);
    accumulator.requeue(delayed);
    let (sequence, retry) = send(&mut accumulator, ms(0), ME).remove(0);
    assert_eq!(sequence, 1);
    assert!(acknowledge_all(&mut accumulator).is_empty());
    accumulator.finish(retry, written());
    let pipelined = (0..3).flat_map(|_| send(&mut accumulator, ms(0), ME));
    assert_eq!(pipelined.count(), 3);
}

#[test]
fn a_request_stays_within_its_limit_and_no_partition_starves() {
    let mut accumulator = Accumulator::default();
    for index in 0..10 {
        add(&mut accumulator, index, 250, ms(0));
    }
    let mut seen = Vec::new();
    for _ in 0..4 {
        let sent = send(&mut accumulator, ms(0), None);
        assert!(sent.len() <= 3, "{}", sent.len());
        seen.extend(sent.into_iter().map(|(_, batch)| batch.partition.partition));
    }
    seen.sort_unstable();
    assert_eq!(seen, (0..10).collect::<Vec<_>>());
}

#[test]
fn a_batch_that_finds_no_way_expires() {
    let mut accumulator = Accumulator::default();
    let delivery = add(&mut accumulator, 0, 10, ms(0));
    let drained = accumulator.drain(ms(6), &rules(), None, |_| Target::Unknown);
    assert!(drained.unknown.contains("t"));
    assert!(accumulator.expire(ms(119_999), &rules()).is_empty());
    let expired = accumulator.expire(ms(120_000), &rules());
    assert_eq!(expired.len(), 1);
    for batch in expired {
        accumulator.finish(batch, Err(ClientError::Closed));
    }
    assert!(delivery.now().unwrap().is_err());
    assert!(accumulator.is_idle() && accumulator.unfinished().is_empty());
}

/// Adds records to partition 0 that have 109 bytes each, and have room in one batch.
fn fill(accumulator: &mut Accumulator, count: usize) -> Vec<Delivery> {
    let rules = Rules { batch_bytes: 10_000, ..rules() };
    let record = Record::to("t").value(vec![7; 100]);
    let added = (0..count).map(|_| {
        let permit = ByteBudget::new(1 << 20).try_acquire(10_000).unwrap();
        let now = ms(0);
        let mut reservation = Some(Reservation { permit, now });
        match accumulator.append(0, &record, &rules, 0, &mut reservation) {
            Ok(Appended::Done { delivery, .. }) => delivery,
            other => panic!("{other:?}"),
        }
    });
    added.collect()
}

/// What becomes of a batch that was too large.
fn split(accumulator: &mut Accumulator, mut batch: Batch) {
    let limit = accumulator.narrow(&batch);
    let parts = batch.split(limit).unwrap();
    accumulator.replace(batch, parts);
}

#[test]
fn an_oversized_batch_is_resent_in_parts_before_later_batches() {
    let mut accumulator = acquainted();
    let deliveries = fill(&mut accumulator, 8);
    let (_, whole) = send(&mut accumulator, ms(0), ME).remove(0);
    add(&mut accumulator, 0, 10, ms(0));
    let (_, behind) = send(&mut accumulator, ms(0), ME).remove(0);
    split(&mut accumulator, whole);
    assert!(accumulator.has_earlier(&behind));
    accumulator.requeue(behind);
    let mut offset = 100;
    for expected in [(1, 3), (4, 3), (7, 2), (9, 1)] {
        let (sequence, part) = send(&mut accumulator, ms(0), ME).remove(0);
        assert_eq!((sequence, part.len()), expected);
        let written = BatchWritten::at(offset, -1);
        offset += i64::from(part.len());
        accumulator.finish(part, Ok(written));
    }
    for (expected, delivery) in (100..108).zip(deliveries) {
        assert_eq!(delivery.now().unwrap().unwrap().offset, expected);
    }
    assert!(accumulator.is_idle() && accumulator.unfinished().is_empty());
}

#[test]
fn a_size_that_was_too_large_is_not_tried_again() {
    let mut accumulator = acquainted();
    fill(&mut accumulator, 8);
    let (_, whole) = send(&mut accumulator, ms(0), ME).remove(0);
    split(&mut accumulator, whole);
    fill(&mut accumulator, 8);
    let mut records = Vec::new();
    while let Some((_, batch)) = send(&mut accumulator, ms(0), ME).pop() {
        records.push(batch.len());
        accumulator.finish(batch, written());
    }
    assert_eq!(records, [3, 3, 2, 3, 3, 2]);
}

#[test]
fn a_transaction_without_one_of_its_batches_takes_no_more_records() {
    let mut accumulator = in_a_hurry();
    accumulator.transaction = Some(Ongoing::new(identity(7)));
    add(&mut accumulator, 0, 10, ms(0));
    let sent = send(&mut accumulator, ms(0), ME).remove(0).1;
    let queued = add(&mut accumulator, 0, 10, ms(0));
    let refused = ClientError::refused("write", 10, None);
    accumulator.finish(sent, Err(refused));
    let refusal = accumulator.transaction.as_ref().unwrap().refusal().unwrap();
    accumulator.give_up_queued(&refusal);
    assert!(accumulator.is_idle() && accumulator.unfinished().is_empty());
    let record = Record::to("t").value("x");
    let refused = accumulator.append(0, &record, &rules(), 0, &mut None);
    for error in [queued.now().unwrap().unwrap_err(), refused.unwrap_err()] {
        assert!(matches!(error, ClientError::TransactionAborted { .. }), "{error}");
    }
}
