//! Compares a log with a list of all its records while it is compacted, written, truncated, rolled and restarted. A
//! `read_committed` consumer must find the latest record of each key, and producers must be able to continue.

use std::collections::BTreeMap;

use super::*;

#[derive(Debug, Clone, Copy)]
struct Entry {
    offset: i64,
    pair: Pair,
    producer: i64,
}

/// A producer's batch: its base offset, sequence and records.
type Sent = (i64, i32, Vec<Pair>);

struct Run {
    bed: Bed,
    rng: Rng,
    epoch: i32,
    entries: Vec<Entry>,
    /// Markers: offset, producer, whether it commits.
    markers: Vec<(i64, i64, bool)>,
    sent: BTreeMap<i64, Vec<Sent>>,
    cleaning: Option<Cleaning>,
    /// No record after this offset has been removed.
    clean_to: i64,
    cleanings: usize,
    values: i64,
}

/// Producers from this one on write transactions.
const TRANSACTIONAL: i64 = 3;

impl Run {
    fn new(seed: u64) -> Self {
        Self {
            bed: Bed::simulated(),
            rng: Rng::from_seed(seed),
            epoch: 0,
            entries: Vec::new(),
            markers: Vec::new(),
            sent: BTreeMap::new(),
            cleaning: None,
            clean_to: 0,
            cleanings: 0,
            values: 0,
        }
    }

    fn batch(&self, producer: i64, sequence: i32, records: &[Pair], codec: usize) -> PreparedBatch {
        let builder = BatchBuilder::new()
            .codec(Compression::ALL[codec])
            .producer(producer, 0, sequence)
            .transactional(producer >= TRANSACTIONAL);
        pairs(builder, records)
    }

    fn append(&mut self, writer: &mut LogWriter) {
        let producer = self.rng.below(6) as i64;
        if producer >= TRANSACTIONAL && self.rng.below(3) == 0 {
            let commits = self.rng.below(2) == 0;
            let staged = writer.stage(marker(producer, 0, commits), Origin::Coordinator);
            let offset = staged.unwrap().base_offset;
            self.markers.push((offset, producer, commits));
            writer.write().unwrap();
            return;
        }
        let records: Vec<Pair> = (0..=self.rng.below(4))
            .map(|_| {
                self.values += 1;
                let is_tombstone = self.rng.below(4) == 0;
                let value = (!is_tombstone).then_some(self.values);
                (self.rng.below(8) as u8, value)
            })
            .collect();
        let sequence = self.next_sequence(producer);
        let batch = self.batch(producer, sequence, &records, self.rng.below(5) as usize);
        let base = writer.stage(batch, Origin::Verified).unwrap().base_offset;
        writer.write().unwrap();
        for (at, pair) in records.iter().enumerate() {
            let offset = base + at as i64;
            self.entries.push(Entry { offset, pair: *pair, producer });
        }
        let sent = self.sent.entry(producer).or_default();
        sent.push((base, sequence, records));
    }

    fn next_sequence(&self, producer: i64) -> i32 {
        let last = self.sent.get(&producer).and_then(|sent| sent.last());
        last.map_or(0, |(_, sequence, records)| sequence + records.len() as i32)
    }

    /// Whether a record is committed; `None` while its transaction is open.
    fn outcome(&self, entry: &Entry) -> Option<bool> {
        if entry.producer < TRANSACTIONAL {
            return Some(true);
        }
        let mut later = self.markers.iter().filter(|marker| marker.0 > entry.offset);
        let end = later.find(|marker| marker.1 == entry.producer);
        end.map(|marker| marker.2)
    }

    /// Returns the records that a `read_committed` consumer gets.
    fn committed(&self, log: &Log, stable: i64) -> Vec<(i64, Pair)> {
        let (reader, mut offset) = (log.reader(), log.view().log_start());
        let mut found = Vec::new();
        while offset < stable {
            let max_bytes = self.rng.below(600) as usize;
            let read = reader.read(offset, max_bytes, stable, true).unwrap();
            if read.records.is_empty() {
                break;
            }
            let aborted = reader.aborted(offset..read.next_offset).unwrap();
            for (header, batch) in split_batches(read.records).map(Result::unwrap) {
                let is_aborted = header.is_transactional()
                    && aborted.iter().any(|txn| {
                        let range = txn.first_offset..txn.last_offset;
                        txn.producer_id == header.producer_id && range.contains(&header.base_offset)
                    });
                if !is_aborted && !header.is_control() {
                    found.extend(content(&batch));
                }
            }
            offset = read.next_offset;
        }
        found
    }

    fn check(&self, log: &Log) {
        let view = log.view();
        let stable = view.high_watermark().min(view.first_unstable_offset());
        let found = self.committed(log, stable);
        assert!(found.is_sorted_by(|a, b| a.0 < b.0));
        let below = self.entries.iter().filter(|entry| entry.offset < stable);
        let all: BTreeMap<i64, Pair> = below
            .filter(|entry| self.outcome(entry) == Some(true))
            .map(|entry| (entry.offset, entry.pair))
            .collect();
        for (offset, pair) in &found {
            assert_eq!(all.get(offset), Some(pair), "offset {offset}");
        }
        let untouched = all.range(self.clean_to..);
        let left = found.iter().filter(|(offset, _)| *offset >= self.clean_to);
        assert_eq!(left.count(), untouched.count(), "from {}", self.clean_to);
        let newest = |records: &mut dyn Iterator<Item = (i64, Pair)>| -> BTreeMap<u8, i64> {
            let mut newest = BTreeMap::new();
            for (offset, (key, value)) in records {
                match value {
                    Some(_) => newest.insert(key, offset),
                    None => newest.remove(&key),
                };
            }
            newest
        };
        let wanted = newest(&mut all.into_iter());
        assert_eq!(newest(&mut found.into_iter()), wanted);
    }

    /// Checks that each producer can continue after its last batch, and that a retry of that batch is a duplicate.
    fn check_producers(&self, writer: &mut LogWriter) {
        for (producer, sent) in &self.sent {
            let Some((base, sequence, records)) = sent.last() else {
                continue;
            };
            let again = self.batch(*producer, *sequence, records, 0);
            let again = writer.stage(again, Origin::Verified).unwrap();
            assert_eq!((again.duplicate, again.base_offset), (true, *base));
            let next = self.batch(*producer, self.next_sequence(*producer), &[(0, None)], 0);
            assert!(!writer.stage(next, Origin::Verified).unwrap().duplicate);
            writer.discard_staged().unwrap();
        }
    }

    /// Starts or continues a compaction pass.
    fn clean(&mut self, log: &Log) {
        let Some(cleaning) = &mut self.cleaning else {
            self.bed.manager().checkpoint();
            let dirt = log.dirt(clock().now_ms()).unwrap();
            if dirt.is_due {
                let limits = CleaningLimits { keys_bytes: self.rng.below(800), ..LIMITS };
                let begun = self.bed.manager().begin_cleaning(log, &dirt, limits);
                self.cleaning = Some(begun.unwrap());
                // A power loss may leave the pass partly done.
                self.clean_to = self.clean_to.max(dirt.offsets.end);
            }
            return;
        };
        match cleaning.step().unwrap() {
            CleaningStep::Went(_) => return,
            CleaningStep::Done(_) => self.cleanings += 1,
            CleaningStep::Overtaken => {}
        }
        self.cleaning = None;
    }

    fn step(&mut self, log: &Log, writer: &mut LogWriter) {
        let view = log.view();
        match self.rng.below(20) {
            0..=6 => self.append(writer),
            7..=8 => sync(writer),
            9 => view.set_high_watermark(view.flushed()),
            10 => drop(writer.roll().unwrap()),
            11 => self.bed.manager().checkpoint(),
            12 => drop(writer.run_deletions(std::time::Duration::MAX).unwrap()),
            13 => {
                let (from, to) = (view.high_watermark(), view.log_end());
                let to = from + self.rng.below((to - from) as u64 + 1) as i64;
                let end = writer.truncate_to(to).unwrap();
                self.forget(end);
            }
            _ => (0..self.rng.below(12)).for_each(|_| self.clean(log)),
        }
        self.check(log);
    }

    /// Truncates the model at `end`.
    fn forget(&mut self, end: i64) {
        self.entries.retain(|entry| entry.offset < end);
        self.markers.retain(|marker| marker.0 < end);
        for sent in self.sent.values_mut() {
            sent.retain(|(base, _, _)| *base < end);
        }
    }

    fn reload(&mut self, log: Log) -> Log {
        let acked = log.view().flushed();
        // A killed process cleans nothing up.
        std::mem::forget(self.cleaning.take());
        drop(log);
        let log = self.bed.end_somehow(&self.rng, eager());
        let end = log.view().log_end();
        assert!(end >= acked && end >= self.clean_to);
        self.forget(end);
        // The log no longer knows which markers were unreplicated. If they were truncated, a coordinator would write
        // them again, but this test has none.
        log.view().set_high_watermark(end);
        log
    }

    fn go(mut self) -> usize {
        let mut log = self.bed.create(eager());
        for _ in 0..5 {
            log.set_config(eager());
            self.epoch += 1;
            let mut writer = log.take_lease(lease(self.epoch)).unwrap();
            self.check(&log);
            self.check_producers(&mut writer);
            for _ in 0..self.rng.below(80) {
                self.step(&log, &mut writer);
            }
            drop(writer);
            log = self.reload(log);
        }
        self.cleanings
    }
}

#[test]
fn compaction_keeps_the_latest_committed_records_and_the_producer_state() {
    let mut cleanings = 0;
    for seed in 0..100 {
        let run = std::panic::catch_unwind(|| Run::new(seed).go());
        cleanings += run.unwrap_or_else(|_| panic!("seed {seed}"));
    }
    assert!(cleanings > 100, "{cleanings}");
}

/// Copies a few batches as a follower does. Returns whether the copy had to be emptied.
fn follow(source: &Log, writer: &mut LogWriter, max_bytes: usize) -> bool {
    if !writer.continue_from(source.reader().provenance()).unwrap() {
        writer.truncate_fully_and_start_at(0).unwrap();
        return true;
    }
    let from = writer.log().view().log_end();
    let read = source.reader().read(from, max_bytes, i64::MAX, true).unwrap();
    for (_, batch) in split_batches(read.records).map(Result::unwrap) {
        writer.stage(PreparedBatch::from_trusted(batch).unwrap(), Origin::Replica).unwrap();
    }
    writer.write().unwrap();
    false
}

#[test]
fn a_copy_that_lags_or_loses_its_tail_ends_with_the_committed_keys_of_its_source() {
    let mut rebuilds = 0;
    for seed in 0..40 {
        let (mut run, mut other) = (Run::new(seed), Bed::simulated());
        let lead = |log: Log| {
            log.set_config(eager());
            log.take_lease(lease(0)).unwrap()
        };
        let (mut source, mut copy) = (lead(run.bed.create(eager())), lead(other.create(eager())));
        for _ in 0..60 {
            (0..3).for_each(|_| run.append(&mut source));
            settle(&run.bed, &mut source);
            clean(&run.bed, &source.log());
            match run.rng.below(10) {
                0 => source = lead(run.bed.end_somehow(&run.rng, eager())),
                1 => copy = lead(other.end_somehow(&run.rng, eager())),
                2 => {
                    let end = copy.log().view().log_end().unsigned_abs();
                    copy.truncate_to(run.rng.below(end + 1) as i64).unwrap();
                }
                3 => {
                    settle(&other, &mut copy);
                    clean(&other, &copy.log());
                }
                _ => {
                    rebuilds +=
                        usize::from(follow(&source.log(), &mut copy, run.rng.below(2_000) as usize))
                }
            }
        }
        let end = source.log().view().log_end();
        let mut restarts = 0;
        while copy.log().view().log_end() < end {
            restarts += usize::from(follow(&source.log(), &mut copy, 300));
            assert!(restarts <= 1, "seed {seed}");
        }
        let table = |log: Log| {
            log.view().set_high_watermark(end);
            let stable = log.view().first_unstable_offset().min(end);
            let records = run.committed(&log, stable).into_iter();
            let mut table: BTreeMap<_, _> = records.map(|(_, pair)| pair).collect();
            table.retain(|_, value| value.is_some());
            (stable, table)
        };
        assert_eq!(table(copy.log()), table(source.log()), "seed {seed}");
    }
    assert!(rebuilds > 40, "{rebuilds}");
}
