//! A process that is killed, or loses power, while segments are replaced.

use odeon_kernel::Disk;
use odeon_kernel::sim::DiskOp;

use super::*;

/// Returns copies of the disk from before each name change or sync of a compaction pass.
fn moments() -> (Bed, Vec<SimDisk>, Vec<(i64, Pair)>) {
    let bed = Bed::simulated();
    let log = bed.create(eager());
    let mut writer = log.take_lease(lease(0)).unwrap();
    for value in 0..120 {
        let key = (value % 11) as u8;
        let batch = pairs(BatchBuilder::new().producer(5, 0, value), &[(key, Some(value.into()))]);
        writer.stage(batch, Origin::Client).unwrap();
        writer.write().unwrap();
    }
    settle(&bed, &mut writer);
    let newest: Vec<_> = all_content(&log).into_iter().skip(109).collect();
    let sim = bed.sim.clone().unwrap();
    let is_change = |op, _: &Path| {
        matches!(op, DiskOp::Rename | DiskOp::Remove | DiskOp::SyncDir | DiskOp::SyncData)
    };
    let moments = forks_during(&sim, is_change, || {
        clean(&bed, &log).unwrap();
        writer.run_deletions(std::time::Duration::MAX).unwrap();
        assert_eq!(all_content(&log), newest);
    });
    (bed, moments, newest)
}

fn check(bed: &mut Bed, newest: &[(i64, Pair)], when: &str) {
    let summary = bed.load();
    assert!(summary.failed.is_empty(), "{when}: {:?}", summary.failed);
    let log = bed.manager().get(&partition()).unwrap();
    assert_eq!(log.view().log_end(), 120, "{when}");
    let found = all_content(&log);
    let offsets: Vec<_> = found.iter().map(|(offset, _)| *offset).collect();
    assert!(offsets.is_sorted_by(|a, b| a < b), "{when}: {offsets:?}");
    assert!(found.ends_with(newest), "{when}: {found:?}");
    let names = bed.sim.as_ref().unwrap().read_dir(&bed.folder()).unwrap();
    let is_left = |name: &str| name.ends_with(".swap") || name.ends_with(".cleaned");
    assert!(!names.iter().any(|entry| is_left(&entry.name)), "{names:?}");
    // The log is still usable.
    log.set_config(eager());
    let mut writer = log.take_lease(lease(9)).unwrap();
    let next = pairs(BatchBuilder::new().producer(5, 0, 120), &[(0, Some(7))]);
    assert_eq!(append(&mut writer, next).base_offset, 120, "{when}");
    settle(bed, &mut writer);
    clean(bed, &log).unwrap();
    let found = all_content(&log);
    assert_eq!(found.len(), 11, "{when}: {found:?}");
}

#[test]
fn a_kill_during_compaction_loses_no_keys() {
    let (mut bed, moments, newest) = moments();
    assert!(moments.len() > 20);
    for (at, disk) in moments.into_iter().enumerate() {
        disk.kill_process();
        bed.manager = None;
        bed.sim = Some(disk);
        check(&mut bed, &newest, &format!("moment {at}"));
    }
}

#[test]
fn power_loss_during_compaction_or_recovery_loses_no_keys() {
    let (mut bed, moments, newest) = moments();
    for (at, disk) in moments.into_iter().enumerate() {
        for seed in 0..12 {
            let disk = disk.fork();
            disk.power_cut(seed);
            bed.manager = None;
            bed.sim = Some(disk.clone());
            if seed % 2 == 0 {
                // Recovery is interrupted as well.
                let is_change = |op, path: &Path| {
                    matches!(op, DiskOp::Rename | DiskOp::Remove)
                        && path.to_string_lossy().contains("orders-3")
                };
                let starts = forks_during(&disk, is_change, || {
                    bed.load();
                });
                let Some(cut) = starts.into_iter().nth(seed as usize / 2) else {
                    continue;
                };
                cut.power_cut(seed);
                bed.manager = None;
                bed.sim = Some(cut);
            }
            check(&mut bed, &newest, &format!("moment {at}, seed {seed}"));
        }
    }
}
