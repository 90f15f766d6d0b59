use std::sync::atomic::AtomicUsize;

use super::*;
use crate::clock::SystemClock;
use crate::sim::{DiskFault, DiskOp, SimDisk};

/// Counts instead of syncing.
#[derive(Debug, Default)]
struct CountingTree(AtomicUsize);

impl DiskTree for CountingTree {
    fn sync_all(&self) -> io::Result<()> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

fn disks() -> (SimDisk, SyncBatchingDisk) {
    let sim = SimDisk::new(Arc::new(SystemClock::new()));
    (sim.clone(), SyncBatchingDisk::new(Arc::new(sim)))
}

/// Writes and syncs `count` files and their directory.
fn write_files(disk: &SyncBatchingDisk, count: usize) {
    for at in 0..count {
        let path = PathBuf::from(format!("/file-{at}"));
        let file = disk.open(&path, OpenMode::Create).unwrap();
        file.write_all_at(&[IoSlice::new(b"bytes")], 0).unwrap();
        file.sync_data().unwrap();
    }
    disk.sync_dir(Path::new("/")).unwrap();
}

#[test]
fn deferred_syncs_are_durable_only_after_the_batch() {
    let (sim, disk) = disks();
    disk.defer_syncs(None);
    write_files(&disk, 100);
    assert!(!sim.is_synced());
    disk.sync_deferred(None).unwrap();
    sim.power_cut_losing_all();
    for at in 0..100 {
        let path = PathBuf::from(format!("/file-{at}"));
        assert_eq!(sim.read(&path).unwrap(), b"bytes");
    }
}

#[test]
fn a_sync_outside_a_batch_is_immediate() {
    let (sim, disk) = disks();
    disk.defer_syncs(None);
    disk.sync_deferred(None).unwrap();
    write_files(&disk, 1);
    assert!(sim.is_synced());
}

#[test]
fn a_few_are_synced_one_by_one_and_many_with_the_tree() {
    for (files, trees) in [(MANY - 2, 0), (MANY + 1, 1)] {
        let (sim, disk) = disks();
        let tree = CountingTree::default();
        disk.defer_syncs(Some(&tree));
        write_files(&disk, files);
        disk.sync_deferred(Some(&tree)).unwrap();
        assert_eq!(tree.0.load(Ordering::Relaxed), trees);
        assert_eq!(sim.is_synced(), trees == 0);
    }
}

#[test]
fn a_failed_sync_fails_the_batch() {
    let (sim, disk) = disks();
    disk.defer_syncs(None);
    write_files(&disk, 3);
    sim.fail(DiskFault::next(DiskOp::SyncData));
    assert!(disk.sync_deferred(None).is_err());
}
