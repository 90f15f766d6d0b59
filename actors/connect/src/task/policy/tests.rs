use odeon_client::{Reject, RetryAfter};
use odeon_connect_data::Record;
use odeon_kernel::Rng;

use super::*;
use crate::api::{ConnectError, SinkRecord};

const SECOND: Duration = Duration::from_secs(1);

fn policy(is_function: bool) -> Policy {
    let mut policy = Policy::new(Retries::of(&BTreeMap::new()));
    policy.opened(is_function, 30 * SECOND);
    policy
}

fn record(offset: i64) -> ConsumedRecord {
    SinkRecord::new(Record::to("t").offset(offset)).original().clone()
}

/// The target limits a request's size, rejects some records, and fails at random. Odd seeds buffer.
#[test]
fn exactly_the_rejected_records_are_bad_and_the_others_commit_in_order() {
    let log = Vec::from_iter((0..200).map(record));
    for seed in 0..300 {
        let rng = Rng::from_seed(seed);
        let bad = BTreeSet::from_iter((0..rng.below(30)).map(|_| rng.below(200) as usize));
        let largest = 1 << rng.below(9);
        let mut policy = policy(seed % 2 == 0);
        // For each record that is delivered, whether it was skipped.
        let (mut skipped, mut committed, mut calls) = (Vec::new(), 0, 0);
        while let pending @ [first, ..] = &log[skipped.len()..] {
            calls += 1;
            assert!(calls < 30 + 20 * bad.len() + 1_500 / largest.min(20), "seed {seed}");
            let Batch { count, is_suspect, rejection, .. } = policy.next_batch(pending);
            if is_suspect || policy.records_until_flush() == 0 {
                policy.flushed(Ok(Offsets::new()), &Offsets::new(), SECOND).unwrap();
                (policy.unflushed, committed) = (0, skipped.len());
            }
            let end = skipped.len() + count;
            let error: ConnectError = match rejection.is_none().then(|| rng.below(20)) {
                Some(0) => RetryAfter::new(SECOND, "429").into(),
                Some(dice) if dice == 1 || count > largest => ConnectError::retriable("503 or 413"),
                Some(_) if bad.range(skipped.len()..end).count() > 0 => Reject::new("400").into(),
                _ => {
                    skipped.resize(end, rejection.is_some());
                    policy.delivered(&first.partition, end as i64, count);
                    continue;
                }
            };
            let failure = Failure::from(error);
            let delay = match policy.put_failed(first, (count, end as i64), failure.clone(), SECOND)
            {
                Ok(Retry::Wait(delay) | Retry::Pause(delay, _)) => Some(delay),
                Err(ended) => {
                    assert!(!policy.is_function && ended.cause != Cause::Fatal);
                    skipped.truncate(committed);
                    policy.opened(false, 30 * SECOND);
                    ended.delay()
                }
            };
            assert!(delay >= failure.delay());
            assert!(count == 1 || policy.next_batch(pending).count <= count.div_ceil(2));
        }
        assert!((0..200).all(|offset| skipped[offset] == bad.contains(&offset)), "seed {seed}");
    }
}

#[test]
fn batches_settle_at_a_size_that_meets_the_deadline_despite_a_fixed_latency() {
    let settle = |first: usize, fixed_ms: usize, each_ms: usize| {
        (0..20).fold(first, |limit, _| {
            let needed = Duration::from_millis((fixed_ms + each_ms * limit) as u64);
            let elapsed = needed.min(30 * SECOND);
            policy(false).resized(limit, limit, elapsed, elapsed == needed).min(10_000)
        })
    };
    assert_eq!([0, 5, 1_000, 20_000].map(|each_ms| settle(500, 0, each_ms)), [10_000, 600, 20, 1]);
    assert_eq!([1_000, 5_000].map(|fixed_ms| settle(1, fixed_ms, 0)), [10_000, 500]);
    assert_eq!([settle(500, 20_000, 0), settle(10_000, 0, 5)], [500, 1_000]);
}

#[test]
fn a_partition_is_set_aside_with_backoff_until_a_commit_passes_it() {
    let assigned = ["a", "b"].map(|topic| TopicPartition::new(topic, 0));
    let mut policy = policy(false);
    for (now, due) in [(0, 1), (2, 4)] {
        policy.pause((&assigned[0], 5), Failure::fatal("no"), None, now * SECOND);
        assert!(policy.wake(now * SECOND) >= Some(due * SECOND));
        assert_eq!(policy.wake((due + 1) * SECOND), None);
    }
    assert_eq!(policy.check(&assigned[..1], SECOND), Err(Failure::fatal("no")));
    assert_eq!(policy.check(&assigned, 10 * SECOND), Ok(Some("no".into())));
    for (offset, problems) in [(5, 1), (6, 0)] {
        policy.committed(&[(assigned[0].clone(), offset)].into(), SECOND);
        assert_eq!(policy.check(&assigned, 10 * SECOND), Ok(None));
        assert_eq!(policy.problems().count(), problems);
    }
    for error in [ConnectError::retriable("503"), RetryAfter::new(SECOND, "429").into()] {
        policy.pause((&assigned[0], 6), error.clone().into(), Some(SECOND), SECOND);
        assert_eq!(policy.is_paused(&assigned[1]), error.retry_hint().is_some());
    }
}

#[test]
fn a_failed_flush_halves_the_batch_and_buffering_it_again_is_no_recovery() {
    let at = |offset| Offsets::from([(TopicPartition::new("t", 0), offset)]);
    let mut policy = policy(false);
    policy.unflushed = 8;
    policy.flushed(Err(Failure::crash("no")), &at(8), SECOND).unwrap_err();
    assert_eq!(policy.window, 4);
    for (safe, failures) in [(0, 1), (0, 1), (2, 0)] {
        policy.flushed(Ok(at(safe)), &at(8), SECOND).unwrap();
        assert_eq!(policy.failures, failures);
    }
    // The rejected record may be any in the buffer.
    policy.unflushed = 0;
    let rejected = ConnectError::from(Reject::new("400")).into();
    let ended = policy.put_failed(&record(8), (1, 9), rejected, SECOND).err().unwrap();
    assert!(ended.cause == Cause::Connector && policy.bad.is_empty());
}
