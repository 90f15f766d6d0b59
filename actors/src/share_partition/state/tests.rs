//! Examples of the state machine, and a comparison with a model that keeps each record separately.

use proptest::prelude::*;

use super::AcknowledgeType::{Accept, GiveBack, Reject, Release, Renew};
use super::*;
use crate::group::share::ShareState;

/// A state machine with its log.
struct Queue {
    state: Deliveries,
    config: GroupConfig,
    batches: Vec<Range<Offset>>,
    log: Range<Offset>,
    now_ms: i64,
}

impl Queue {
    fn new(batches: &[(Offset, Offset)], log_end: Offset) -> Self {
        let config = GroupConfig {
            dead_letter_topic: Some("dlq.jobs".to_owned()),
            ..GroupConfig::default()
        };
        let batches = batches.iter().map(|(start, end)| *start..*end).collect();
        Self {
            state: Deliveries::restore(0, &[], &config),
            config,
            batches,
            log: 0..log_end,
            now_ms: 0,
        }
    }

    /// Returns the start, end and count of each delivery.
    fn fetch(
        &mut self,
        owner: Owner,
        max_records: i64,
        is_record_limit: bool,
    ) -> Vec<(Offset, Offset, i16)> {
        let from = self.state.next_offset(&self.config).unwrap_or(self.log.end);
        self.fetch_from(from, owner, max_records, is_record_limit)
    }

    fn fetch_from(
        &mut self,
        from: Offset,
        owner: Owner,
        max_records: i64,
        is_record_limit: bool,
    ) -> Vec<(Offset, Offset, i16)> {
        let from = from.clamp(self.log.start, self.log.end);
        let batches = self.batches.iter().filter(|batch| batch.end > from).cloned().collect();
        let scan = Scan { log_start: self.log.start, offsets: from..self.log.end, batches };
        let demand = Demand { max_records, acquired: 0, batch_size: max_records, is_record_limit };
        let acquired = self.state.acquire(owner, &scan, demand, self.now_ms, &self.config);
        acquired
            .deliveries
            .iter()
            .map(|one| (one.offsets.start, one.offsets.end, one.count))
            .collect()
    }

    fn acknowledge(&mut self, owner: Owner, offsets: Range<Offset>, kind: AcknowledgeType) -> bool {
        self.state.acknowledge(owner, &[(offsets, kind)], self.now_ms, &self.config).is_ok()
    }

    fn lag(&self) -> i64 {
        let stored = self.state.snapshot();
        self.log.end - stored.start_offset.unwrap() - stored.finished_count()
    }
}

#[test]
fn records_that_use_up_their_deliveries_without_a_dead_letter_topic_are_reported() {
    let mut queue = Queue::new(&[(0, 2)], 2);
    queue.config.dead_letter_topic = None;
    queue.fetch(1, 2, true);
    assert!(queue.acknowledge(1, 0..1, Reject));
    for _ in 0..5 {
        assert_eq!(queue.state.dropped, None);
        assert!(queue.acknowledge(1, 1..2, Release));
        queue.fetch(1, 2, true);
    }
    assert_eq!(queue.state.dropped, Some((1, 1)));
}

#[test]
fn record_limit_is_exact_and_batch_optimized_completes_the_batch() {
    let mut queue = Queue::new(&[(0, 10), (10, 20), (20, 30)], 30);
    assert_eq!(queue.fetch(1, 3, true), [(0, 3, 1)]);
    assert_eq!(queue.fetch(2, 3, false), [(3, 10, 1)]);
    assert_eq!(queue.fetch(2, 11, false), [(10, 30, 1)]);
}

#[test]
fn one_held_record_does_not_stall_the_partition() {
    let mut queue = Queue::new(&[(0, 1_000)], 1_000);
    queue.config.share_partition_max_record_locks = 100;
    queue.fetch(1, 1, true);
    for start in (1..900).step_by(99) {
        assert_eq!(queue.fetch(2, 500, true), [(start, start + 99, 1)]);
        assert_eq!(queue.state.next_offset(&queue.config), None);
        assert!(queue.acknowledge(2, start..start + 99, Accept));
    }
    assert_eq!((queue.lag(), queue.state.snapshot().ranges.len()), (10, 1));
}

#[test]
fn a_record_that_crashes_every_consumer_is_archived_alone() {
    for poison in 0..20 {
        let mut queue = Queue::new(&[(0, 20)], 20);
        for _ in 0..100 {
            let deliveries = queue.fetch(1, 500, false);
            let crashes = deliveries.iter().any(|(start, end, _)| (*start..*end).contains(&poison));
            for (start, end, _) in deliveries {
                assert!(queue.acknowledge(1, start..end, if crashes { Release } else { Accept }));
            }
        }
        let letters: Vec<_> = queue.state.dead_letters().collect();
        assert_eq!(letters, [DeadLetter { offset: poison, deliveries: 5, is_rejected: false }]);
        assert_eq!(queue.lag(), 1);
    }
}

#[test]
fn a_huge_batch_is_delivered_in_parts_whose_state_can_be_stored() {
    let mut queue = Queue::new(&[(0, 1_000_000)], 1_000_000);
    assert_eq!(queue.fetch(1, 1, false), [(0, MAX_UNFINISHED, 1)]);
    let alternating: Vec<_> =
        (0..MAX_UNFINISHED).map(|at| (at..at + 1, [Release, Accept][at as usize % 2])).collect();
    queue.state.acknowledge(1, &alternating, 0, &queue.config).unwrap();
    assert!(queue.state.snapshot().is_valid());
}

#[test]
fn released_records_that_compaction_has_removed_are_skipped() {
    let mut queue = Queue::new(&[(0, 5), (5, 10), (10, 15)], 15);
    queue.fetch(1, 500, false);
    assert!(queue.acknowledge(1, 0..15, Release));
    queue.batches.retain(|batch| batch.start == 5);
    assert_eq!(queue.fetch(1, 500, false), [(5, 10, 2)]);
    assert_eq!(queue.lag(), 5);
}

#[test]
fn offsets_that_a_truncated_log_reuses_are_delivered() {
    let mut queue = Queue::new(&[(0, 10)], 10);
    queue.fetch(1, 500, false);
    assert!(queue.acknowledge(1, 0..10, Accept) && queue.state.truncate(6));
    assert_eq!(queue.fetch(1, 500, false), [(6, 10, 1)]);
}

#[derive(Debug, Clone)]
enum Step {
    /// With an offset, the scan is stale.
    Fetch(Owner, i64, bool, Option<Offset>),
    /// Acknowledges some offsets from the nth record that the member holds.
    Acknowledge(Owner, usize, i64, AcknowledgeType),
    Close(Owner),
    Wait(i64),
    SetBackoff(i64),
    DeleteRecords(i64),
    WriteDeadLetters,
    Failover,
}

fn step() -> impl Strategy<Value = Step> {
    let kind = prop::sample::select(vec![Accept, Release, Release, Reject, Renew, GiveBack]);
    prop_oneof![
        8 => (0..3u64, 1..12i64, any::<bool>(), prop::option::weighted(0.2, 0..60i64))
            .prop_map(|(owner, max, exact, from)| Step::Fetch(owner, max, exact, from)),
        8 => (0..3u64, 0..4usize, 1..5i64, kind)
            .prop_map(|(owner, nth, len, kind)| Step::Acknowledge(owner, nth, len, kind)),
        2 => (0..3u64).prop_map(Step::Close),
        2 => (0..30_000i64).prop_map(Step::Wait),
        2 => (0..3i64).prop_map(|n| Step::SetBackoff(n * 7_001)),
        1 => (0..4i64).prop_map(Step::DeleteRecords),
        1 => Just(Step::WriteDeadLetters),
        1 => Just(Step::Failover),
    ]
}

#[derive(Debug, Clone, Copy, Default)]
struct Record {
    /// False for a gap, and once the record is accepted, rejected or exhausted.
    is_open: bool,
    is_dead_letter: bool,
    lock: Option<(Owner, i64)>,
    deliveries: i16,
    /// The end of its backoff, without rounding.
    due_ms: Option<i64>,
}

impl Record {
    fn backoff_end_ms(&self, queue: &Queue) -> Option<i64> {
        let wait_ms = (queue.config.share_retry_backoff_ms << self.deliveries) / 2;
        (wait_ms > 0).then_some(queue.now_ms + wait_ms.min(40_000))
    }

    fn unlock(&mut self, kind: AcknowledgeType, queue: &Queue) {
        self.is_dead_letter = kind == Reject || kind == Release && self.deliveries == 5;
        self.deliveries -= i16::from(kind == GiveBack);
        self.lock = None;
        self.is_open = matches!(kind, Release | GiveBack) && !self.is_dead_letter;
        self.due_ms = self.backoff_end_ms(queue).filter(|_| self.is_open && kind == Release);
    }
}

struct Model {
    queue: Queue,
    records: Vec<Record>,
    stored: ShareState,
}

impl Model {
    fn fetch(&mut self, owner: Owner, max: i64, exact: bool, from: Option<Offset>) -> Vec<Offset> {
        let deliveries = match from {
            Some(from) => self.queue.fetch_from(from, owner, max, exact),
            None => self.queue.fetch(owner, max, exact),
        };
        let (mut offsets, mut has_last_attempt) = (Vec::new(), false);
        for (start, end, count) in deliveries {
            for record in &mut self.records[start as usize..end as usize] {
                assert!(
                    record.is_open && record.lock.is_none() && count == record.deliveries + 1,
                    "{record:?}"
                );
                assert!(record.due_ms.take() <= Some(self.queue.now_ms));
                (record.lock, record.deliveries) =
                    (Some((owner, self.queue.now_ms + 30_000)), count);
            }
            offsets.extend(start..end);
            has_last_attempt |= count == 5;
        }
        assert!(
            offsets.is_sorted() && offsets.iter().all(|offset| self.queue.log.contains(offset))
        );
        assert!(!exact || offsets.len() as i64 <= max);
        assert!(!has_last_attempt || offsets.len() == 1);
        offsets
    }

    fn acknowledge(&mut self, owner: Owner, nth: usize, len: i64, kind: AcknowledgeType) {
        let is_held = |record: &Record| record.lock.is_some_and(|lock| lock.0 == owner);
        let Some(first) = (0..self.records.len()).filter(|at| is_held(&self.records[*at])).nth(nth)
        else {
            return;
        };
        let records = &mut self.records[first..first + len as usize];
        let is_valid = records.iter().all(is_held);
        assert_eq!(self.queue.acknowledge(owner, first as i64..first as i64 + len, kind), is_valid);
        for record in records.iter_mut().filter(|_| is_valid) {
            match kind {
                Renew => record.lock = Some((owner, self.queue.now_ms + 30_000)),
                _ => record.unlock(kind, &self.queue),
            }
        }
    }

    fn release(&mut self, selects: impl Fn(Owner, i64) -> bool) {
        self.queue.state.release(&selects, self.queue.now_ms, &self.queue.config);
        for record in &mut self.records {
            if record.lock.is_some_and(|(owner, until_ms)| selects(owner, until_ms)) {
                record.unlock(Release, &self.queue);
            }
        }
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Fetch(owner, max, exact, from) => drop(self.fetch(owner, max, exact, from)),
            Step::Acknowledge(owner, nth, len, kind) => self.acknowledge(owner, nth, len, kind),
            Step::Close(member) => self.release(|owner, _| owner == member),
            Step::Wait(ms) => {
                self.queue.now_ms += ms;
                let now_ms = self.queue.now_ms;
                self.release(|_, until_ms| until_ms <= now_ms);
            }
            Step::SetBackoff(ms) => {
                self.queue.config.share_retry_backoff_ms = ms;
                for record in &mut self.records {
                    record.due_ms = record.due_ms.min(record.backoff_end_ms(&self.queue));
                }
            }
            Step::DeleteRecords(count) => {
                self.queue.log.start = self.queue.log.end.min(self.queue.log.start + count)
            }
            Step::WriteDeadLetters => {
                let letters: Vec<_> = self.queue.state.dead_letters().collect();
                for letter in &letters {
                    let record = &mut self.records[letter.offset as usize];
                    assert!(
                        std::mem::take(&mut record.is_dead_letter)
                            && record.deliveries == letter.deliveries
                    );
                }
                assert!(self.records.iter().all(|record| !record.is_dead_letter));
                self.queue.state.archive(&letters);
            }
            Step::Failover => {
                let start = self.stored.start_offset.unwrap();
                self.queue.state =
                    Deliveries::restore(start, &self.stored.ranges, &self.queue.config);
                for record in &mut self.records {
                    record.deliveries -= i16::from(record.lock.take().is_some());
                    record.due_ms = None;
                }
            }
        }
        let now_ms = self.queue.now_ms;
        self.queue.state.end_waits(now_ms, &self.queue.config);
        let due_after = |ms| self.records.iter().filter(|one| one.due_ms > Some(ms)).count() as i64;
        assert!(
            (due_after(now_ms)..=due_after(now_ms - 100)).contains(&self.queue.state.waiting())
        );
        if std::mem::take(&mut self.queue.state.is_dirty) {
            self.stored = self.queue.state.snapshot();
            assert!(self.stored.is_valid(), "{:?}", self.stored);
        }
    }
}

proptest! {
    #[test]
    fn no_record_is_locked_twice_skipped_or_delivered_after_it_finished(
        log in prop::collection::vec((1..9i64, prop::bool::weighted(0.8)), 1..15),
        max_locks in 4..40i64,
        steps in prop::collection::vec(step(), 0..80),
    ) {
        let (mut batches, mut records) = (Vec::new(), Vec::new());
        for (len, is_open) in log {
            batches.extend(is_open.then_some((records.len() as i64, records.len() as i64 + len)));
            records.extend((0..len).map(|_| Record { is_open, ..Record::default() }));
        }
        let mut queue = Queue::new(&batches, records.len() as i64);
        queue.config.share_partition_max_record_locks = max_locks;
        queue.config.share_retry_backoff_max_ms = 40_000;
        // Acknowledgements may reach past the end of the log.
        records.extend([Record::default(); 5]);
        let mut model = Model { stored: queue.state.snapshot(), queue, records };
        for step in steps.into_iter().chain([Step::Wait(30_000), Step::Wait(40_100), Step::WriteDeadLetters]) {
            model.apply(step);
        }
        while let count @ 1.. = model.fetch(0, 7, true, None).len() {
            (0..count).for_each(|_| model.apply(Step::Acknowledge(0, 0, 1, Accept)));
        }
        model.apply(Step::Failover);
        model.apply(Step::Fetch(0, 1, true, None));
        let log = &model.queue.log;
        prop_assert!(model.records[log.start as usize..].iter().all(|record| !record.is_open));
        prop_assert_eq!(model.stored.start_offset, Some(log.end));
    }
}
