//! Operations that must be cheap, because a node may have tens of thousands of logs.

use std::sync::Mutex;
use std::time::Duration;

use odeon_kernel::Disk;
use odeon_kernel::sim::DiskOp;

use super::*;
use crate::format::checkpoint::LEADER_EPOCHS;

const LOGS: i32 = 3;
const FIRST_EPOCH: &[u8] = b"0\n1\n0 0\n";
const BOTH_EPOCHS: &[u8] = b"0\n2\n0 0\n1 10\n";

/// Killed with logs whose second epoch has records, and is in no file.
fn killed_in_a_new_epoch() -> (Bed, SimDisk) {
    let mut bed = Bed::simulated();
    for index in 0..LOGS {
        let partition = TopicPartition::new("t", index);
        let log = bed.manager().create(&partition, TOPIC_ID, LogConfig::default());
        append(&mut log.unwrap().take_lease(lease(0)).unwrap(), batch(10));
    }
    bed.manager().checkpoint();
    for log in bed.manager().logs() {
        append(&mut log.take_lease(lease(1)).unwrap(), batch(10));
    }
    bed.manager = None;
    let disk = bed.sim.clone().unwrap();
    disk.kill_process();
    (bed, disk)
}

/// Returns the writes, syncs and renames of epoch checkpoints during `work`.
fn done_to_epochs(disk: &SimDisk, work: impl FnOnce()) -> Vec<DiskOp> {
    let done: Arc<Mutex<Vec<DiskOp>>> = Arc::default();
    let noted = done.clone();
    disk.set_hook(Arc::new(move |op, path| {
        let changes = matches!(op, DiskOp::Write | DiskOp::SyncData | DiskOp::Rename);
        if changes && path.to_string_lossy().contains(LEADER_EPOCHS) {
            noted.lock().unwrap().push(op);
        }
        Ok(())
    }));
    work();
    disk.clear_faults();
    done.lock().unwrap().clone()
}

#[test]
fn a_start_writes_the_epochs_of_all_logs_before_it_waits_for_any() {
    let (mut bed, disk) = killed_in_a_new_epoch();
    let done = done_to_epochs(&disk, || drop(bed.load()));
    let steps = [DiskOp::Write, DiskOp::SyncData, DiskOp::Rename];
    assert_eq!(done, steps.map(|op| [op; LOGS as usize]).concat());
}

#[test]
fn a_power_cut_at_any_moment_of_a_start_neither_tears_nor_loses_an_epoch() {
    let (mut bed, disk) = killed_in_a_new_epoch();
    let is_change =
        |op, _: &Path| matches!(op, DiskOp::SyncData | DiskOp::SyncDir | DiskOp::Rename);
    let moments = forks_during(&disk, is_change, || {
        bed.load();
    });
    for (at, moment) in moments.iter().chain([&disk]).enumerate() {
        for seed in 0..8 {
            let cut = moment.fork();
            cut.power_cut(seed);
            for index in 0..LOGS {
                let path = bed.dir.path().join(format!("t-{index}/{LEADER_EPOCHS}"));
                let text = cut.read(&path).unwrap();
                assert!(text == FIRST_EPOCH || text == BOTH_EPOCHS, "{at}, {seed}");
            }
            bed.sim = Some(cut);
            assert_eq!(bed.load().loaded, LOGS as usize);
            for log in bed.manager().logs() {
                let epochs = [9, 10].map(|offset| log.reader().epoch_at(offset));
                assert_eq!(epochs, [Some(0), Some(1)], "{at}, {seed}");
            }
        }
    }
}

#[test]
fn an_epoch_without_records_costs_no_write_at_a_checkpoint_a_stop_or_a_start() {
    let (mut bed, disk) = killed_in_a_new_epoch();
    bed.load();
    let done = done_to_epochs(&disk, || {
        for log in bed.manager().logs() {
            log.take_lease(lease(2)).unwrap().begin_epoch().unwrap();
        }
        bed.manager().checkpoint();
        assert_eq!(bed.manager().shutdown(-1), 1);
        bed.manager = None;
        disk.kill_process();
        bed.load();
    });
    assert_eq!(done, []);
}

#[test]
fn a_log_is_at_rest_only_while_nothing_is_to_sync_to_expire_or_to_delete() {
    let bed = Bed::simulated();
    let log = bed.create(LogConfig {
        producer_id_expiration_ms: 1_000,
        retention_ms: 5_000,
        ..LogConfig::default()
    });
    let (reader, mut writer) = (log.reader(), log.take_lease(lease(0)).unwrap());
    assert!(reader.is_at_rest(1_000));
    writer.stage(batch(1), Origin::Client).unwrap();
    writer.write().unwrap();
    assert!(!reader.is_at_rest(1_000), "a record is not on disk");
    sync(&mut writer);
    assert!(reader.is_at_rest(1_000));

    append(&mut writer, idempotent(0, 0, 1));
    assert!(!reader.is_at_rest(1_000), "a producer's silence is not timed yet");
    writer.expire_producers(1_000).unwrap();
    assert!(reader.is_at_rest(1_999) && !reader.is_at_rest(2_000));
    writer.expire_producers(2_000).unwrap();

    assert!(reader.is_at_rest(6_000) && !reader.is_at_rest(6_001));
    writer.run_maintenance(6_001, Duration::ZERO, 2).unwrap();
    sync(&mut writer);
    assert!(!reader.is_at_rest(6_001), "files wait for their removal");
    writer.run_deletions(Duration::MAX).unwrap();
    assert!(reader.is_at_rest(6_001));
    log.close().unwrap();
    assert!(!reader.is_at_rest(6_001), "its writer has to find out");
}
