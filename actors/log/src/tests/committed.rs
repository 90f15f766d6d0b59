//! Compares what a `read_committed` consumer sees with a list of all batches. Several producers write transactions
//! across rolls, retention, truncations, changes of the high watermark, restarts and power losses.

use std::collections::BTreeMap;
use std::time::Duration;

use super::transactions::{marker, unnumbered};
use super::*;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Plain,
    /// Of the transaction that this producer has open.
    Data(i64),
    Marker {
        producer_id: i64,
        commits: bool,
    },
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    base: i64,
    end: i64,
    kind: Kind,
}

struct Run {
    bed: Bed,
    rng: Rng,
    config: LogConfig,
    entries: Vec<Entry>,
    epoch: i32,
    /// No transaction that ended beyond the high watermark was forgotten to have been open.
    is_exact: bool,
    /// How far readers got.
    seen: i64,
}

/// The committed batches of a fetch, as a client finds them.
fn filter(records: Bytes, aborted: &[AbortedTxn]) -> Vec<i64> {
    let mut waiting: BTreeMap<i64, i64> =
        aborted.iter().map(|txn| (txn.first_offset, txn.producer_id)).collect();
    let (mut dropped, mut found) = (Vec::new(), Vec::new());
    for batch in split_batches(records) {
        let (header, _) = batch.unwrap();
        let later = waiting.split_off(&(header.last_offset() + 1));
        dropped.extend(std::mem::replace(&mut waiting, later).into_values());
        let id = header.producer_id;
        if header.is_control() {
            dropped.retain(|dropped| *dropped != id);
        } else if !header.is_transactional() || !dropped.contains(&id) {
            found.push(header.base_offset);
        }
    }
    found
}

impl Run {
    fn new(seed: u64) -> Self {
        let config = LogConfig {
            segment_bytes: 800,
            index_interval_bytes: 200,
            retention_ms: -1,
            file_delete_delay_ms: 0,
            ..LogConfig::default()
        };
        Self {
            bed: Bed::simulated(),
            rng: Rng::from_seed(seed),
            config,
            entries: Vec::new(),
            epoch: 0,
            is_exact: true,
            seen: 0,
        }
    }

    fn append(&mut self, writer: &mut LogWriter) {
        for _ in 0..=self.rng.below(4) {
            let (producer_id, count) = (self.rng.below(4) as i64, self.rng.below(3) as usize + 1);
            let commits = self.rng.below(2) == 0;
            let (kind, batch) = match self.rng.below(8) {
                0 => (Kind::Plain, batch(count)),
                1..=4 => (Kind::Data(producer_id), unnumbered(producer_id, count)),
                _ => (Kind::Marker { producer_id, commits }, marker(producer_id, 0, commits)),
            };
            let staged = writer.stage(batch, Origin::Coordinator).unwrap();
            self.entries.push(Entry {
                base: staged.base_offset,
                end: staged.last_offset + 1,
                kind,
            });
        }
        if self.rng.below(10) == 0 {
            let end = writer.log().view().log_end();
            writer.discard_staged().unwrap();
            self.entries.retain(|entry| entry.end <= end);
        }
        writer.write().unwrap();
    }

    /// The marker that ended an entry's transaction, and whether it committed it.
    fn outcome(&self, at: usize) -> Option<(i64, bool)> {
        let Kind::Data(id) = self.entries[at].kind else {
            return Some((-1, true));
        };
        self.entries[at..].iter().find_map(|entry| match entry.kind {
            Kind::Marker { producer_id, commits } if producer_id == id => {
                Some((entry.base, commits))
            }
            _ => None,
        })
    }

    fn check(&mut self, log: &Log) {
        let view = log.view();
        let (start, high_watermark) = (view.log_start(), view.high_watermark());
        let stable = view.first_unstable_offset().min(high_watermark).max(start);
        let first = |is_open: &dyn Fn(usize) -> bool| {
            let open = (0..self.entries.len()).find(|at| is_open(*at));
            let open = open.map_or(i64::MAX, |at| self.entries[at].base);
            open.min(high_watermark).max(start)
        };
        let undecided = first(&|at| self.outcome(at).is_none());
        let unreplicated = first(&|at| {
            let outcome = self.outcome(at);
            outcome.is_none_or(|(marker, _)| marker >= high_watermark)
        });
        assert!(stable <= undecided, "{stable} passes {undecided}");
        assert!(stable >= unreplicated, "{stable} is behind {unreplicated}");
        if self.is_exact {
            assert_eq!(stable, unreplicated);
            assert!(stable >= self.seen, "{stable} after {}", self.seen);
        }
        self.seen = stable;
        let from = start + self.rng.below((stable - start) as u64 + 1) as i64;
        let wanted: Vec<_> = (0..self.entries.len())
            .filter(|at| self.entries[*at].end > from && self.entries[*at].end <= stable)
            .filter(|at| !matches!(self.entries[*at].kind, Kind::Marker { .. }))
            .filter(|at| self.outcome(*at).expect("it is decided").1)
            .map(|at| self.entries[at].base)
            .collect();
        let (reader, mut offset, mut found) = (log.reader(), from, Vec::new());
        while offset < stable {
            let max_bytes = self.rng.below(600) as usize;
            let read = reader.read(offset, max_bytes, stable, true).unwrap();
            if read.records.is_empty() {
                break;
            }
            let aborted = reader.aborted(offset..read.next_offset).unwrap();
            found.extend(filter(read.records, &aborted));
            offset = read.next_offset;
        }
        assert_eq!(found, wanted, "from {from} to {stable}");
    }

    fn step(&mut self, log: &Log, writer: &mut LogWriter) {
        let view = log.view();
        match self.rng.below(20) {
            0..=8 => self.append(writer),
            9..=10 => sync(writer),
            11..=13 => {
                let (from, to) = (view.high_watermark(), view.flushed());
                let moved = self.rng.below((to - from).max(0) as u64 + 1) as i64;
                view.set_high_watermark(from + moved);
            }
            14 => drop(writer.roll().unwrap()),
            15 => self.bed.manager().checkpoint(),
            16 => {
                let size = i64::try_from(log.reader().size_bytes()).unwrap();
                log.set_config(LogConfig {
                    retention_bytes: size * self.rng.below(4) as i64 / 3,
                    ..self.config.clone()
                });
                let high_watermark = view.high_watermark();
                let retained = writer.apply_retention(0, Duration::ZERO, high_watermark);
                retained.unwrap();
                writer.run_deletions(Duration::ZERO).unwrap();
                log.set_config(self.config.clone());
            }
            17 => {
                let (from, to) = (view.high_watermark(), view.log_end());
                let to = from + self.rng.below((to - from) as u64 + 1) as i64;
                let end = writer.truncate_to(to).unwrap();
                self.entries.retain(|entry| entry.end <= end);
            }
            18 => {
                let (from, to) = (view.log_start(), view.high_watermark());
                let to = from + self.rng.below((to - from) as u64 + 1) as i64;
                writer.delete_records(to, view.high_watermark()).unwrap();
            }
            _ => writer.trim().unwrap(),
        }
        self.check(log);
    }

    fn reload(&mut self, log: Log) -> Log {
        let acked = log.view().flushed();
        drop(log);
        let log = self.bed.end_somehow(&self.rng, self.config.clone());
        assert!(log.view().log_end() >= acked);
        self.entries.retain(|entry| entry.end <= log.view().log_end());
        (self.is_exact, self.seen) = (false, 0);
        log
    }

    fn go(mut self) {
        let mut log = self.bed.create(self.config.clone());
        for _ in 0..4 {
            log.set_config(self.config.clone());
            self.epoch += 1;
            let mut writer = log.take_lease(lease(self.epoch)).unwrap();
            self.check(&log);
            for _ in 0..self.rng.below(40) {
                self.step(&log, &mut writer);
            }
            drop(writer);
            log = self.reload(log);
        }
    }
}

#[test]
fn a_reader_of_committed_records_sees_what_was_committed_and_nothing_else() {
    for seed in 0..300 {
        let run = std::panic::catch_unwind(|| Run::new(seed).go());
        assert!(run.is_ok(), "seed {seed}");
    }
}

#[test]
fn what_was_aborted_in_a_segment_that_was_just_closed_is_known_after_a_power_cut() {
    let mut bed = Bed::simulated();
    let log = bed.create(LogConfig::default());
    let mut writer = log.take_lease(lease(0)).unwrap();
    for batch in [unnumbered(1, 2), marker(1, 0, false)] {
        writer.stage(batch, Origin::Coordinator).unwrap();
    }
    writer.write().unwrap();
    sync(&mut writer);
    bed.manager().checkpoint();
    writer.roll().unwrap();
    let aborted = log.reader().aborted(0..3).unwrap();
    assert_eq!(aborted.len(), 1);
    // The new names are there, the content of the index is not.
    let sim = bed.sim.clone().unwrap();
    odeon_kernel::Disk::sync_dir(&sim, &bed.folder()).unwrap();
    drop((log, writer));
    bed.manager = None;
    sim.power_cut_losing_all();
    bed.load();
    let log = bed.manager().get(&partition()).unwrap();
    assert_eq!(log.reader().aborted(0..3).unwrap(), aborted);
}
