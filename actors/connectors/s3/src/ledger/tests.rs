use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

/// An offset of the log holds a record for a directory, or a transaction marker or a filtered record.
type Log = [Option<u8>];
/// Each object by directory and first offset, with the offsets in it.
type Bucket = BTreeMap<(Arc<str>, i64), (Extent, Vec<i64>)>;

/// A task. In place of a spool, each chain has the offsets of its records.
struct Task {
    ledger: Ledger<VecDeque<i64>>,
    is_rotating: bool,
}

impl Task {
    fn start(committed: i64) -> Self {
        let mut ledger = Ledger::new();
        ledger.advance(committed);
        Self { ledger, is_rotating: false }
    }

    fn consume(&mut self, log: &Log) {
        let offset = self.ledger.position();
        let Some(entry) = log.get(offset as usize) else {
            return;
        };
        if let Some(directory) = entry {
            let (chain, spool) =
                self.ledger.chains.entry(directory.to_string().into()).or_default();
            chain.push(offset, offset as u32);
            spool.push_back(offset);
        }
        self.ledger.advance(offset + 1);
        self.is_rotating = self.ledger.has_caught_up();
    }

    /// Takes one step of one chain, so that other tasks and crashes come between any two requests.
    fn rotate(&mut self, bucket: &mut Bucket, choice: usize) {
        let position = self.ledger.position();
        let chains = self.ledger.chains.iter_mut();
        let mut ready: Vec<_> =
            chains.filter(|(_, (chain, _))| chain.next(position) != Ok(None)).collect();
        self.is_rotating = !ready.is_empty();
        if ready.is_empty() {
            return self.ledger.rotated();
        }
        let (directory, (chain, spool)) = ready.swap_remove(choice % ready.len());
        match chain.next(position).unwrap().unwrap() {
            Step::Create(extent) => {
                let content = spool.iter().copied().take(extent.records).collect();
                let object = bucket.entry((Arc::clone(directory), extent.first));
                chain.stored(object.or_insert((extent, content)).0);
            }
            Step::Finish(extent, records) => {
                // Objects of keys and headers are written from these records.
                let released: Vec<_> = spool.drain(..records).collect();
                assert_eq!(released, bucket[&(Arc::clone(directory), extent.first)].1);
                chain.finished();
            }
        }
    }

    fn rotate_fully(&mut self, bucket: &mut Bucket) {
        self.rotate(bucket, 0);
        while self.is_rotating {
            self.rotate(bucket, 0);
        }
    }
}

fn stored(bucket: &Bucket) -> Vec<i64> {
    let mut offsets: Vec<_> = bucket.values().flat_map(|(_, offsets)| offsets).copied().collect();
    offsets.sort_unstable();
    offsets
}

fn records(log: &Log) -> Vec<i64> {
    (0..).zip(log).filter_map(|(offset, entry)| entry.map(|_| offset)).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, rng_seed: RngSeed::Fixed(35), ..ProptestConfig::default() })]

    /// Three tasks run concurrently, and each of them may commit, also an offset older than the last commit.
    #[test]
    fn every_record_is_in_one_object_despite_crashes_zombies_and_other_boundaries(
        log in prop::collection::vec(prop::option::weighted(0.8, 0..4_u8), 0..60),
        events in prop::collection::vec((0..3_usize, 0..20_usize), 0..500),
    ) {
        let (mut bucket, mut committed) = (Bucket::new(), 0);
        let mut tasks = [0; 3].map(Task::start);
        for (task, event) in events {
            let task = &mut tasks[task];
            match event {
                0 => *task = Task::start(committed),
                _ if task.is_rotating => task.rotate(&mut bucket, event),
                1..=3 => task.rotate(&mut bucket, event),
                4..=6 => {
                    committed = task.ledger.safe().unwrap_or(committed);
                    let below: Vec<_> = stored(&bucket).into_iter().filter(|offset| *offset < committed).collect();
                    prop_assert_eq!(below, records(&log[..committed as usize]));
                }
                _ => task.consume(&log),
            }
        }
        let mut last = Task::start(committed);
        log.iter().for_each(|_| last.consume(&log));
        last.rotate_fully(&mut bucket);
        prop_assert_eq!(last.ledger.safe(), Some(log.len() as i64));
        for zombie in &mut tasks {
            zombie.rotate_fully(&mut bucket);
        }
        prop_assert_eq!(stored(&bucket), records(&log));
    }
}

#[test]
fn nothing_inside_an_existing_object_is_committed() {
    let (log, mut bucket) = ([Some(0), Some(1), Some(0), Some(1), None], Bucket::new());
    let mut crashed = Task::start(0);
    (0..4).for_each(|_| crashed.consume(&log));
    crashed.rotate(&mut bucket, 0);

    let mut task = Task::start(0);
    (0..2).for_each(|_| task.consume(&log));
    task.rotate_fully(&mut bucket);
    assert_eq!(task.ledger.safe(), None);
    task.consume(&log);
    assert!(task.ledger.has_caught_up());
    task.rotate_fully(&mut bucket);
    assert_eq!((task.ledger.safe(), stored(&bucket)), (Some(3), vec![0, 1, 2]));
}

#[test]
fn an_object_with_other_or_too_few_records_is_a_conflict() {
    let mut chain = Chain::default();
    (0..3).for_each(|offset| chain.push(offset, 7));
    let object = Extent { first: 0, last: 2, records: 3, checksum: 7, last_checksum: None };
    for (found, conflict) in [
        (Extent { checksum: 8, ..object }, Conflict::OtherRecords),
        (Extent { last: -1, ..object }, Conflict::OtherRecords),
        (Extent { records: 2, ..object }, Conflict::MissingRecords),
    ] {
        chain.stored(found);
        assert_eq!(chain.next(3), Err((found, conflict)));
    }
    let before_compaction = Extent { records: 5, last: 9, ..object };
    chain.stored(before_compaction);
    assert_eq!(chain.next(10), Ok(Some(Step::Finish(before_compaction, 3))));
}
