//! Damages every file of a log directory in every way, after a clean stop, a kill and a power loss.
//!
//! Each log must serve only correct batches, be complete or know that it is not, and become whole again either from
//! a peer or by accepting the loss.

use std::io::IoSlice;
use std::time::Duration;

use odeon_kernel::sim::{Bug, plant};
use odeon_kernel::{Disk, OpenMode};
use odeon_records::BatchHeader;

use super::super::journal::{DIR, name, restart, sync_together};
use super::super::transactions::{marker, unnumbered};
use super::*;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Harm {
    FlipBit,
    /// In a field of a batch that its CRC does not cover, or at the start of another file.
    FlipHeaderBit,
    Truncate,
    Delete,
    RollBack,
}

/// Everything that a log serves.
#[derive(Debug, PartialEq)]
struct Content {
    batches: Vec<(BatchHeader, Bytes)>,
    aborted: Vec<AbortedTxn>,
    epochs: Vec<Option<i32>>,
    by_time: Vec<Option<FoundTimestamp>>,
    last_sequence: Option<i32>,
}

/// Reads from `offset` to the end or the first corruption.
fn batches(log: &Log, mut offset: i64) -> Vec<(BatchHeader, Bytes)> {
    let mut found = Vec::new();
    while let Ok(read) = log.reader().read(offset, 400, i64::MAX, true)
        && !read.records.is_empty()
    {
        found.extend(split_batches(read.records).map(|batch| batch.unwrap()));
        offset = read.next_offset;
    }
    found
}

fn content(log: &Log) -> Content {
    let (reader, offsets) = (log.reader(), log.view().log_start()..log.view().log_end());
    Content {
        batches: batches(log, offsets.start),
        aborted: reader.aborted(offsets.clone()).unwrap(),
        epochs: offsets.map(|offset| reader.epoch_at(offset)).collect(),
        by_time: (2_000..2_050)
            .step_by(5)
            .map(|time| reader.offset_for_timestamp(time, i64::MAX).unwrap())
            .collect(),
        last_sequence: reader.producers().get(42).map(ProducerEntry::last_sequence),
    }
}

/// A stopped node, an earlier state of its disk, and what its first log has acknowledged.
struct History {
    disk: SimDisk,
    earlier: SimDisk,
    expected: Content,
}

fn history(seed: u64) -> History {
    let (disk, rng) = (SimDisk::new(clock()), Rng::from_seed(seed));
    let (manager, _) = restart(&disk);
    let config = LogConfig {
        retention_ms: -1,
        segment_bytes: 1 << 20,
        file_delete_delay_ms: 0,
        ..small_segments()
    };
    let logs = [0, 1].map(|index| manager.create(&name(index), TOPIC_ID, config.clone()).unwrap());
    let (mut earlier, mut writers) = (disk.fork(), Vec::new());
    for step in 0..50 {
        if step % 12 == 0 {
            writers = logs.iter().map(|log| log.take_lease(lease(step / 4)).unwrap()).collect();
        }
        let next = match step % 5 {
            0 => unnumbered(7, 2),
            1 => idempotent(0, step / 5, 1),
            2 => marker(7, 0, rng.below(3) == 0),
            _ => batch_at(&[2_000 + i64::from(step); 2], rng.below(100) as usize),
        };
        for (writer, batch) in writers.iter_mut().zip([next, batch(1)]) {
            writer.stage(batch, Origin::Coordinator).unwrap();
            writer.write().unwrap();
        }
        sync_together(&mut writers).unwrap();
        if step % 10 == 9 && step < 49 {
            writers[0].roll().unwrap();
        }
        if step == 25 {
            manager.checkpoint();
            earlier = disk.fork();
            let start = logs[0].reader().segments()[1].base_offset;
            writers[0].delete_records(start, start).unwrap();
            writers[0].run_maintenance(0, Duration::ZERO, start).unwrap();
        }
    }
    manager.checkpoint();
    // Damage to the journal's last commits looks like a crash, so they are not the first log's.
    for _ in 0..2 {
        writers[1].stage(batch_at(&[1], 20_000), Origin::Client).unwrap();
        writers[1].write().unwrap();
        sync_together(&mut writers).unwrap();
    }
    let expected = content(&logs[0]);
    if seed.is_multiple_of(3) {
        assert_eq!(manager.shutdown(-1), 1);
    }
    match seed % 3 {
        1 => disk.kill_process(),
        _ => disk.power_cut_losing_all(),
    }
    History { disk, earlier, expected }
}

impl History {
    fn targets(&self) -> Vec<PathBuf> {
        let list = |dir: PathBuf| {
            self.disk.read_dir(&dir).unwrap().into_iter().map(move |entry| dir.join(entry.name))
        };
        let all = list(DIR.into()).chain(list(Path::new(DIR).join("orders-0")));
        all.filter(|path| !path.ends_with("meta.properties") && !path.ends_with("orders-1"))
            .collect()
    }

    /// Returns a damaged copy of the disk, unless the harm does not apply to the target.
    fn harm(&self, path: &Path, harm: Harm, rng: &Rng) -> Option<SimDisk> {
        let disk = self.disk.fork();
        let put = |path: &Path, bytes: &[u8]| {
            let file = disk.open(path, OpenMode::CreateNew).unwrap();
            file.write_all_at(&[IoSlice::new(bytes)], 0).unwrap();
            file.sync_data().unwrap();
        };
        if path.ends_with("orders-0") {
            disk.remove_dir_all(path).unwrap();
            if harm == Harm::RollBack {
                disk.create_dir_all(path).unwrap();
                for entry in self.earlier.read_dir(path).unwrap() {
                    let file = path.join(entry.name);
                    put(&file, &self.earlier.read(&file).unwrap());
                }
            }
            return Some(disk);
        }
        let mut bytes = disk.read(path).ok().filter(|bytes| !bytes.is_empty())?;
        let mut at = rng.below(bytes.len().min(20_000) as u64) as usize;
        disk.remove_file(path).unwrap();
        match harm {
            Harm::FlipBit => bytes[at] ^= 1 << rng.below(8),
            Harm::FlipHeaderBit => {
                let sizes = split_batches(bytes.clone().into())
                    .map_while(|batch| Some(batch.ok()?.1.len()));
                at = sizes.take(rng.below(10) as usize).sum::<usize>() + rng.below(16) as usize;
                *bytes.get_mut(at)? ^= 1 << rng.below(8);
            }
            Harm::Truncate => bytes.truncate(at * rng.below(4).min(1) as usize),
            Harm::Delete => return Some(disk),
            // This equals an earlier crash, which only a comparison with a peer can show.
            Harm::RollBack if path.ends_with("odeon-journal-0") => return None,
            Harm::RollBack => bytes = self.earlier.read(path).ok()?,
        }
        put(path, &bytes);
        Some(disk)
    }

    fn check(&self, disk: &SimDisk, path: &Path, rng: &Rng) {
        let expected = &self.expected.batches;
        let (start, end) =
            (expected[0].0.base_offset, expected[expected.len() - 1].0.next_offset());
        let (mut manager, mut log) = open(disk);
        for _ in 0..5 {
            let offset = start + rng.below((end - start) as u64) as i64;
            let first = expected.partition_point(|(header, _)| header.last_offset() < offset);
            assert!(
                expected[first..].starts_with(&batches(&log, offset)),
                "wrong records from {offset}"
            );
        }
        let served = batches(&log, start);
        assert!(expected.starts_with(&served), "wrong records");
        if log.is_whole() {
            assert_eq!(content(&log), self.expected, "unreported loss");
            return;
        }
        let file = path.to_string_lossy();
        assert!(
            file.ends_with(".log") || file.ends_with("orders-0") || file.contains("journal"),
            "false alarm"
        );
        if rng.below(2) == 0 {
            assert_eq!(manager.shutdown(-1), 1);
            (manager, log) = open(disk);
            assert!(manager.losses().contains(&(name(0), TOPIC_ID)), "forgotten loss");
        }
        let mut writer = log.take_lease(lease(20)).unwrap();
        if rng.below(2) == 0 {
            writer.truncate_to(log.damage().unwrap_or(end)).unwrap();
            if log.view().log_end() < start {
                writer.truncate_fully_and_start_at(start).unwrap();
            }
            for (_, batch) in
                expected.iter().filter(|(header, _)| header.base_offset >= log.view().log_end())
            {
                writer
                    .stage(PreparedBatch::from_trusted(batch.clone()).unwrap(), Origin::Replica)
                    .unwrap();
            }
            writer.write().unwrap();
            log.mark_repaired().unwrap();
            assert_eq!(content(&log), self.expected, "wrong repair");
        } else {
            writer.accept_loss().unwrap();
            let (served, lost) = (batches(&log, start), log.lost_ranges());
            for batch in expected.iter().filter(|batch| !served.contains(batch)) {
                let offset = batch.0.base_offset;
                let is_listed = lost.iter().any(|range| range.contains(&offset));
                // A damaged journal does not tell how far the log went.
                let is_in_tail = file.ends_with("journal-0")
                    && offset >= log.view().log_end()
                    && !lost.is_empty();
                assert!(is_listed || is_in_tail, "{offset} is not in {lost:?}");
            }
        }
        let state = (true, batches(&log, start), log.lost_ranges());
        assert!(log.is_whole());
        drop(manager);
        disk.power_cut(rng.next_u64());
        let (_manager, log) = open(disk);
        assert_eq!((log.is_whole(), batches(&log, start), log.lost_ranges()), state);
    }
}

fn open(disk: &SimDisk) -> (LogManager, Log) {
    disk.kill_process();
    let (manager, _) = restart(disk);
    let log = manager.create(&name(0), TOPIC_ID, LogConfig::default()).unwrap();
    (manager, log)
}

#[test]
fn a_log_with_any_damaged_file_is_complete_or_knows_that_it_is_not() {
    let seeds = std::env::var("ODEON_DAMAGE_SEEDS").map_or(3, |text| text.parse().unwrap());
    let mut failures = Vec::new();
    for seed in 0..seeds {
        let (history, rng) = (history(seed), Rng::from_seed(seed));
        for path in history.targets() {
            for harm in
                [Harm::FlipBit, Harm::FlipHeaderBit, Harm::Truncate, Harm::Delete, Harm::RollBack]
            {
                let check = || {
                    history.harm(&path, harm, &rng).map(|disk| history.check(&disk, &path, &rng))
                };
                if std::panic::catch_unwind(std::panic::AssertUnwindSafe(check)).is_err() {
                    failures.push(format!("seed {seed}: {harm:?} {}", path.display()));
                }
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
#[should_panic(expected = "unreported loss")]
fn the_check_fails_if_losses_are_not_reported() {
    let (history, rng, path) = (history(0), Rng::from_seed(0), Path::new(DIR).join("orders-0"));
    let _bug = plant(Bug::UnreportedLoss);
    history.check(&history.harm(&path, Harm::Delete, &rng).unwrap(), &path, &rng);
}
