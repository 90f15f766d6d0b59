//! A disk saturates and recovers, so that its directory switches to direct syncs and back.

use std::sync::atomic::{AtomicU64, Ordering};

use odeon_kernel::sim::{Bug, plant};

use super::*;

/// It bypasses the journal only on a saturated disk.
const MEDIUM_BYTES: usize = 31_000;

struct Switching {
    node: Node,
    clock: SimClock,
    sync_ms: Arc<AtomicU64>,
    acknowledged: Vec<i64>,
}

impl Switching {
    /// The process ends after this number of writes and syncs.
    fn new(operations: u64) -> Self {
        let clock = SimClock::new(clock().now_ms());
        let node = Node::with_clock(3, 1 << 20, clock.clone());
        let sync_ms = Arc::new(AtomicU64::new(0));
        let (time, delay, count) = (clock.clone(), sync_ms.clone(), AtomicU64::new(0));
        let mut run = Self { node, clock, sync_ms, acknowledged: Vec::new() };
        // A busy log keeps its tail in memory.
        (0..17).for_each(|_| drop(run.round(10).unwrap()));
        run.node.disk.set_hook(Arc::new(move |operation, _| {
            if operation == DiskOp::SyncData {
                time.advance(Duration::from_millis(delay.load(Ordering::Relaxed)));
            }
            let is_step = matches!(operation, DiskOp::Write | DiskOp::SyncData);
            match is_step && count.fetch_add(1, Ordering::Relaxed) >= operations {
                true => Err(std::io::Error::other("the process has ended")),
                false => Ok(()),
            }
        }));
        run
    }

    /// Appends a record to each log, a small one to the last. Returns which logs used the journal.
    fn round(&mut self, value_bytes: usize) -> Result<Vec<bool>> {
        let writers = &mut self.node.writers;
        for (writer, bytes) in writers.iter_mut().zip([value_bytes, value_bytes, 10]) {
            writer.stage(batch_at(&[1_000], bytes), Origin::Client)?;
            writer.write_with(Deferral::Allowed)?;
        }
        let synced = sync_together(writers);
        let logs = self.node.manager.logs();
        self.acknowledged = logs.iter().map(|log| log.view().durable_end()).collect();
        synced?;
        Ok(logs.iter().map(|log| log.view().recovery_point() < log.view().log_end()).collect())
    }

    fn switch_and_return(&mut self) -> Result<()> {
        let dir = self.node.dir();
        self.sync_ms.store(500, Ordering::Relaxed);
        for _ in 0..2 {
            assert_eq!(self.round(MEDIUM_BYTES)?, [true; 3]);
        }
        assert_eq!(dir.sync_permits(Lane::Prompt), 1);
        assert_eq!(self.round(MEDIUM_BYTES)?, [false, false, true]);
        assert_eq!(self.round(10)?, [true; 3]);
        self.node.retire();
        self.sync_ms.store(0, Ordering::Relaxed);
        self.clock.advance(Duration::from_secs(5));
        assert_eq!(self.round(MEDIUM_BYTES)?, [false, false, true]);
        assert_eq!(self.round(MEDIUM_BYTES)?, [true; 3]);
        self.node.retire();
        assert_eq!((dir.write_path_switches(), dir.sync_permits(Lane::Prompt)), (2, 16));
        dir.check()
    }
}

/// Returns the first step after which a power loss costs an acknowledged record.
fn first_loss(bug: Option<Bug>) -> Option<u64> {
    (0..).find_map(|steps| {
        let mut run = Switching::new(steps);
        let planted = bug.map(plant);
        let is_complete = run.switch_and_return().is_ok();
        drop(planted);
        let disk = &run.node.disk;
        disk.clear_faults();
        let torn = disk.fork();
        torn.power_cut(steps);
        let is_short = |ends: &Vec<i64>| (0..3).any(|log| ends[log] < run.acknowledged[log]);
        match [ends(&restart(&torn).0), ends_after_power_loss(disk)].iter().any(is_short) {
            true => Some(Some(steps)),
            false => is_complete.then_some(None),
        }
    })?
}

#[test]
fn a_power_loss_at_any_step_of_a_switch_loses_no_acknowledged_record() {
    assert_eq!(first_loss(None), None);
}

#[test]
fn a_switch_without_one_of_its_syncs_loses_records() {
    for bug in [Bug::UnsyncedSegment, Bug::UnsyncedJournal, Bug::EarlyJournalReuse] {
        assert!(first_loss(Some(bug)).is_some(), "{bug:?}");
    }
}
