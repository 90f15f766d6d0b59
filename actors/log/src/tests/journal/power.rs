//! Random histories of several partitions that share the journals of two directories.
//!
//! A process ends between two steps or at any disk operation, including those of its own recovery. It is killed or
//! loses power, sometimes after a failed fsync or on a full disk. The model is updated pessimistically before each
//! step, because the step may be interrupted.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use odeon_kernel::sim::{Bug, DiskFault, DiskOp, SimClock, plant};

use super::model::Model;
use super::*;

const PARTITIONS: u64 = 4;
const DIRS: [&str; 2] = ["/one", "/two"];

/// A sync that has not finished.
enum InFlight {
    Direct(SyncJob, Sender<SyncDone>),
    Commit(JournalCommit),
    Committed(CommittedEntries),
}

struct Replica {
    log: Log,
    writer: LogWriter,
    results: (Sender<SyncDone>, Receiver<SyncDone>),
}

struct Run {
    disk: SimDisk,
    rng: Rng,
    config: LogConfig,
    journal_bytes: u64,
    models: BTreeMap<i32, Model>,
    epoch: i32,
    stamp: i64,
    /// The number of logs that a start found journal entries for.
    replayed: usize,
}

/// One process.
struct Process<'a> {
    run: &'a mut Run,
    manager: LogManager,
    replicas: BTreeMap<i32, Replica>,
    in_flight: Vec<InFlight>,
}

impl Process<'_> {
    fn lead(&mut self, index: i32) -> Result<()> {
        let run = &mut *self.run;
        // The id is the same if a replica is assigned to the node again, and new if the topic is created again.
        let id = Uuid([1 + run.rng.below(2) as u8; 16]);
        let new = || Model { id, ..Model::default() };
        let id = run.models.entry(index).or_insert_with(new).id;
        let log = self.manager.create(&name(index), id, run.config.clone())?;
        run.epoch += 1;
        let (writer, results) = (log.take_lease(lease(run.epoch))?, channel());
        self.replicas.insert(index, Replica { log, writer, results });
        Ok(())
    }

    fn append(&mut self, index: i32) -> Result<()> {
        let run = &mut *self.run;
        let model = run.models.get_mut(&index).unwrap();
        let writer = &mut self.replicas.get_mut(&index).unwrap().writer;
        let is_large = run.config.segment_bytes > 200_000 && run.rng.below(40) == 0;
        let (count, value) = match is_large {
            true => (1, vec![b'L'; 140_000]),
            // Equal sizes let a stale entry line up with newer batches.
            false => (1 + run.rng.below(2) as i64, vec![b's'; 100]),
        };
        run.stamp += 1;
        let mut builder = BatchBuilder::new().producer(42, 0, model.end as i32);
        for _ in 0..count {
            builder.push(run.stamp, None, Some(&value), &[]).unwrap();
        }
        let batch = PreparedBatch::from_trusted(builder.build().unwrap().into()).unwrap();
        let staged = writer.stage(batch, Origin::Client)?;
        assert_eq!((staged.base_offset, staged.duplicate), (model.end, false));
        model.batches.push((model.end, model.end + count, run.stamp));
        model.end += count;
        let deferral = [Deferral::Allowed, Deferral::Forbidden][usize::from(run.rng.below(8) == 0)];
        match writer.write_with(deferral) {
            Err(error) if error.is_out_of_room() => {
                model.batches.pop();
                model.end -= count;
                Ok(())
            }
            other => other.map(drop),
        }
    }

    /// Starts a sync as a partition's actor does.
    fn begin_sync(&mut self, index: i32) -> Result<()> {
        let Replica { writer, results, .. } = self.replicas.get_mut(&index).unwrap();
        let sender = results.0.clone();
        match writer.sync_in_journal(move |done| drop(sender.send(done)))? {
            Journaled::Queued => {}
            Journaled::Commit(commit) => self.in_flight.push(InFlight::Commit(commit)),
            Journaled::No => {
                let direct = |job| InFlight::Direct(job, results.0.clone());
                self.in_flight.extend(writer.sync_job()?.map(direct));
            }
        }
        Ok(())
    }

    fn advance_sync(&mut self) {
        if self.in_flight.is_empty() {
            return;
        }
        let at = self.run.rng.below(self.in_flight.len() as u64) as usize;
        let next = match self.in_flight.swap_remove(at) {
            InFlight::Direct(job, sender) => {
                drop(sender.send(job.run()));
                None
            }
            InFlight::Commit(commit) => Some(InFlight::Committed(commit.run())),
            InFlight::Committed(entries) => entries.notify().map(InFlight::Commit),
        };
        self.in_flight.extend(next);
    }

    fn acknowledge(&mut self) -> Result<()> {
        for (index, Replica { writer, results, .. }) in &mut self.replicas {
            for done in results.1.try_iter() {
                let model = self.run.models.get_mut(index).unwrap();
                model.acknowledged = model.acknowledged.max(writer.complete_sync(done)?);
            }
        }
        Ok(())
    }

    /// Changes a log other than by an append.
    fn change(&mut self, index: i32) -> Result<()> {
        let (rng, manager) = (&self.run.rng, &self.manager);
        let model = self.run.models.get_mut(&index).unwrap();
        let Replica { log, writer, .. } = self.replicas.get_mut(&index).unwrap();
        match rng.below(13) {
            0..=3 => {
                let mut bases = model.batches.iter().rev().map(|batch| batch.0);
                let base = bases.nth(rng.below(4) as usize);
                if let Some(to) = base.filter(|base| *base >= model.start) {
                    model.acknowledged = model.acknowledged.min(to);
                    model.end = writer.truncate_to(to)?;
                    model.batches.retain(|batch| batch.0 < to);
                    // Different records at the same offset always have different leader epochs.
                    self.lead(index)?;
                }
            }
            4 => {
                model.may_be_reset = true;
                let at = rng.below(2) as i64 * model.end;
                writer.truncate_fully_and_start_at(at)?;
                *model = Model { id: model.id, start: at, end: at, ..Model::default() };
                self.lead(index)?;
            }
            5 => {
                let flushed = log.view().flushed();
                model.start = model.start.max(flushed - rng.below(4) as i64);
                writer.delete_records(model.start.min(flushed), flushed)?;
                writer.save_log_start()?;
                writer.run_maintenance(0, Duration::ZERO, flushed)?;
            }
            6 => drop(writer.roll()?),
            7 => {
                model.may_be_reset = true;
                manager.delete(&name(index))?;
                // Files in a failed directory stay there.
                manager.directories().try_for_each(|dir| dir.check())?;
                self.run.models.remove(&index);
                self.replicas.remove(&index);
            }
            8 | 9 => {
                let target = DIRS[rng.below(2) as usize];
                manager.begin_move(&name(index), Path::new(target))?;
                for _ in 0..rng.below(6) {
                    manager.advance_move(&name(index), 1 << 20)?;
                }
            }
            10 => {
                let sync = [SyncMode::Durable, SyncMode::PageCache][usize::from(rng.below(3) == 0)];
                log.set_config(LogConfig { sync, ..self.run.config.clone() });
            }
            11 => self.lead(index)?,
            _ => manager.checkpoint(),
        }
        Ok(())
    }

    fn step(&mut self) -> Result<()> {
        let index = self.run.rng.below(PARTITIONS) as i32;
        let Some(replica) = self.replicas.get(&index) else {
            return self.lead(index);
        };
        let dir = replica.log.directory();
        match self.run.rng.below(40) {
            0 => self.append(index)?,
            // A log must be busy before its appends are deferred.
            1 => (0..10).try_for_each(|_| self.append(index))?,
            2..=11 => self.append(index).and_then(|()| self.begin_sync(index))?,
            12 => self.begin_sync(index)?,
            13..=25 => self.advance_sync(),
            26..=32 => self.acknowledge()?,
            33..=35 => drop(self.manager.retire_journal_step(&dir)),
            36 => drop(self.manager.sync_journaled(&dir)),
            37 if self.run.rng.below(3) == 0 => self.manager.rotate_journal(&dir),
            37 => drop(dir.write_oldest_tails()),
            _ => self.change(index)?,
        }
        Ok(())
    }
}

impl Run {
    fn new(seed: u64) -> Self {
        let rng = Rng::from_seed(seed);
        let config = LogConfig {
            segment_bytes: [3_000, 20_000, 400_000][rng.below(3) as usize],
            retention_ms: -1,
            file_delete_delay_ms: 0,
            ..LogConfig::default()
        };
        Self {
            disk: SimDisk::new(Arc::new(SimClock::new(1_000))),
            journal_bytes: [3_000, 10_000, 100_000][rng.below(3) as usize],
            rng,
            config,
            models: BTreeMap::new(),
            epoch: 0,
            stamp: 0,
            replayed: 0,
        }
    }

    fn open(&self) -> Result<(LogManager, LoadSummary)> {
        open_dirs(&self.disk, &DIRS, self.journal_bytes, self.rng.next_u64())
    }

    /// Fails every disk operation after the next `operations`, as if the process had ended there.
    fn end_after(&self, operations: u64) {
        let left = AtomicI64::new(operations as i64);
        self.disk.set_hook(Arc::new(move |_, _| match left.fetch_sub(1, Ordering::Relaxed) {
            1.. => Ok(()),
            _ => Err(std::io::Error::other("the process has ended")),
        }));
    }

    fn crash(&self) {
        match self.rng.below(3) {
            0 => self.disk.kill_process(),
            _ => self.disk.power_cut(self.rng.next_u64()),
        }
        self.disk.clear_faults();
        self.disk.set_capacity_bytes(1 << 40);
    }

    /// Injects one fault; returns whether it did.
    fn inject_fault(&self) -> bool {
        match self.rng.below(8) {
            0..=2 => self.end_after(self.rng.below(40)),
            3 | 4 => self.disk.fail(DiskFault {
                path_contains: ["odeon-journal-", ".log"][self.rng.below(2) as usize].to_owned(),
                ..DiskFault::next(DiskOp::SyncData)
            }),
            5 => self.disk.fail(DiskFault {
                path_contains: "odeon-journal-".to_owned(),
                times: 1 + self.rng.below(3),
                error: std::io::ErrorKind::StorageFull,
                ..DiskFault::next(DiskOp::Write)
            }),
            _ => return false,
        }
        true
    }

    fn recover(&mut self) -> std::result::Result<LogManager, String> {
        while self.rng.below(3) == 0 {
            self.end_after(self.rng.below(150));
            drop(self.open());
            self.crash();
        }
        let (manager, summary) = self.open().map_err(|error| error.to_string())?;
        let offline = manager.directories().find_map(|dir| dir.offline_reason());
        if offline.is_some() || !summary.failed.is_empty() {
            return Err(format!("failed to load: {offline:?}, {:?}", summary.failed));
        }
        self.replayed += summary.journaled;
        for index in 0..PARTITIONS as i32 {
            match (manager.get(&name(index)), self.models.get_mut(&index)) {
                (Some(log), Some(model)) => model.check(&log)?,
                (Some(_), None) => return Err(format!("wrong records: {index} was deleted")),
                (None, Some(model)) if model.acknowledged > model.start && !model.may_be_reset => {
                    return Err(format!("lost records: all of {model:?}"));
                }
                (None, _) => drop(self.models.remove(&index)),
            }
        }
        match manager.losses().as_slice() {
            [] => Ok(manager),
            losses => Err(format!("reported as lost: {losses:?}")),
        }
    }

    /// Returns the number of logs that were replayed.
    fn go(mut self) -> std::result::Result<usize, String> {
        for _ in 0..4 {
            let manager = self.recover()?;
            let (steps, last_steps) = (self.rng.below(300), self.rng.below(60));
            let mut process = Process {
                run: &mut self,
                manager,
                replicas: BTreeMap::new(),
                in_flight: Vec::new(),
            };
            let ran = (0..steps).try_for_each(|_| process.step());
            ran.map_err(|error| format!("failed without a fault: {error}"))?;
            let is_faulty = process.run.inject_fault();
            let ran = (0..last_steps).try_for_each(|_| process.step());
            if let Some(error) = ran.err().filter(|_| !is_faulty) {
                return Err(format!("failed without a fault: {error}"));
            }
            if process.run.rng.below(6) == 0 && process.manager.shutdown(-1) == DIRS.len() {
                let has_journal = |dir| !journal_files(&process.run.disk, dir).is_empty();
                process.run.disk.clear_faults();
                assert!(!DIRS.into_iter().any(has_journal));
            }
            drop(process);
            self.crash();
        }
        self.recover().map(|_| self.replayed)
    }
}

#[test]
fn crashes_and_disk_faults_lose_no_acknowledged_record_and_restore_no_removed_one() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let (first, seeds) = (number("ODEON_POWER_FIRST", 0), number("ODEON_POWER_SEEDS", 60));
    let (mut replayed, mut failures) = (0, Vec::new());
    for seed in first..first + seeds {
        match Run::new(seed).go() {
            Ok(logs) => replayed += logs,
            Err(what) => failures.push(format!("seed {seed}: {what}")),
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
    eprintln!("{seeds} seeds replayed {replayed} logs");
    assert!(replayed as u64 > seeds, "{replayed}");
}

#[test]
fn injected_journal_bugs_are_found() {
    for (bug, symptom) in [
        (Bug::UnsyncedJournal, "lost records"),
        (Bug::EarlyJournalReuse, "lost records"),
        (Bug::ReplayPastTruncation, "wrong records"),
    ] {
        let _bug = plant(bug);
        let shows = |seed: &u64| Run::new(*seed).go().is_err_and(|what| what.starts_with(symptom));
        let seed = (0..100).find(shows);
        eprintln!("{bug:?} is found by seed {seed:?}");
        assert!(seed.is_some(), "{bug:?}");
    }
}
