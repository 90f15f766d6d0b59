use odeon_kernel::{Rng, locks};
use odeon_model::TopicPartition;

use super::*;
use crate::ConsumedRecord;
use crate::share::LockId;
use crate::subscription::BlockedRecords;

const SECOND: Duration = Duration::from_secs(1);
const GROUP: GroupSettings =
    GroupSettings { delivery_limit: 5, has_dead_letters: false, starts_at_earliest: false };

fn acquired(offset: Offset, delivery_count: u16) -> AcquiredRecord {
    let record = ConsumedRecord {
        partition: TopicPartition::new("t", 0),
        offset,
        timestamp_ms: 0,
        key: None,
        value: None,
        headers: Vec::new(),
    };
    AcquiredRecord { record, delivery_count, lock: LockId::of_offset(offset) }
}

#[test]
fn every_job_leaves_once_after_its_backoff_and_only_with_a_delivery_to_spare() {
    for seed in 0..100 {
        let (rng, mut retries) = (Rng::from_seed(seed), Retries::default());
        let (mut open, mut now) = (BTreeMap::new(), Duration::ZERO);
        for step in 0..300 {
            now += SECOND * rng.below(3) as u32;
            let is_settling = step >= 200;
            if !is_settling {
                let retry = [Retry::Here, Retry::Anywhere, Retry::Counted][rng.below(3) as usize];
                let job = retries.recall(acquired(step, 1 + rng.below(5) as u16));
                let due_at = now + SECOND * rng.below(30) as u32;
                retries.push(job, retry, due_at);
                open.insert(step, (retry, due_at));
                retries.charge(SECOND * (rng.below(10) / 9) as u32);
            }
            let is_idle = is_settling || rng.below(4) == 0;
            while let Some((job, action)) = retries.pop(now, is_idle, &GROUP) {
                let (retry, due_at) = open.remove(&job.acquired.record.offset).unwrap();
                assert!(due_at <= now);
                assert_eq!(action == Action::Release, retry == Retry::Counted);
                assert!(action != Action::Run || is_idle);
                assert!(action != Action::GiveBack || job.acquired.delivery_count <= 2);
            }
            retries.tick(now, is_idle);
        }
        assert_eq!((open.len(), retries.bytes), (0, 0), "seed {seed}");
    }
}

#[test]
fn slow_failures_postpone_retries_until_new_jobs_have_had_as_much_time() {
    let mut retries = Retries::default();
    let job = retries.recall(acquired(0, 1));
    retries.push(job, Retry::Here, Duration::ZERO);
    retries.charge(2 * SECOND);
    for _ in 0..2 {
        assert!(retries.pop(SECOND, true, &GROUP).is_none());
        retries.credit(SECOND);
    }
    assert!(retries.pop(SECOND, true, &GROUP).is_some());
}

#[test]
fn a_worker_that_is_mostly_idle_between_short_jobs_soon_retries_after_a_slow_failure() {
    let mut retries = Retries::default();
    let job = retries.recall(acquired(0, 1));
    retries.push(job, Retry::Here, Duration::ZERO);
    retries.charge(300 * SECOND);
    for now in (0..310).map(|step| step * SECOND / 10) {
        retries.tick(now, false);
        retries.tick(now + SECOND / 1000, true);
    }
    assert!(retries.pop(31 * SECOND, true, &GROUP).is_some());
}

#[test]
fn the_memory_of_waiting_and_departed_jobs_is_limited() {
    let (mut retries, blocked) = (Retries::default(), BlockedRecords::default());
    for offset in 0..=MAX_RECORDS as Offset {
        let mut job = retries.recall(acquired(offset, 1));
        job.history.attempts = 7;
        let listing = Listing::new(&blocked, &job.acquired.record);
        job.history.listing.insert(listing).update("fails");
        retries.remember(job, Duration::ZERO);
    }
    assert_eq!(retries.recall(acquired(0, 1)).history.attempts, 0);
    let mut returned = retries.recall(acquired(1, 1));
    assert_eq!(returned.history.attempts, 7);
    retries.tick(LISTING_GRACE, false);
    assert_eq!(locks::lock(&blocked).len(), 1);

    assert!(!retries.is_full());
    returned.acquired.record.value = Some(vec![0; MAX_BYTES].into());
    retries.push(returned, Retry::Here, SECOND);
    assert!(retries.is_full());
}
