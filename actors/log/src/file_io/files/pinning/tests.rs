use std::path::Path;

use odeon_kernel::RealDisk;
use odeon_kernel::disk::OpenMode;

use super::*;
use crate::file_io::files::{FileCache, FileSlot};
use crate::file_io::tail::Tails;

fn slots(dir: &Path, count: u32) -> (Arc<FileCache>, Vec<Arc<FileSlot>>) {
    let disk: SharedDisk = Arc::new(RealDisk);
    let (cache, folder) = (FileCache::new(8), Folder::new(dir.to_owned()));
    let slot = |number: u32| FileSlot::new(&folder, number.to_string(), &disk, &cache).with_tail();
    let slots = (0..count).map(slot).collect();
    (cache, slots)
}

/// The number of pins that the kernel has for files in `dir`.
fn pins(dir: &Path) -> usize {
    let mappings = std::fs::read_to_string("/proc/self/maps").unwrap();
    mappings.matches(dir.file_name().unwrap().to_str().unwrap()).count()
}

fn write(file: &dyn DiskFile) {
    file.write_all_at(&[IoSlice::new(b"x")], 0).unwrap();
}

#[test]
fn an_evicted_dirty_file_is_pinned_once_until_it_is_synced_or_removed() {
    let dir = tempfile::tempdir().unwrap();
    let (cache, slots) = slots(dir.path(), 20);
    for slot in slots.iter().chain(&slots) {
        write(&*slot.create().unwrap());
        assert!(cache.open_files() <= 8);
    }
    cache.close_idle();
    assert_eq!((cache.open_files(), pins(dir.path())), (0, 20));
    slots[0].get().unwrap().sync_data().unwrap();
    slots[1].get().unwrap().read().unwrap();
    cache.close_idle();
    assert_eq!(pins(dir.path()), 19);
    slots[1].remove().unwrap();
    assert_eq!(pins(dir.path()), 18);
    drop(slots);
    assert_eq!(pins(dir.path()), 0);
}

#[test]
fn a_tail_that_is_written_after_the_eviction_pins_its_file_unless_that_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let (cache, slots) = slots(dir.path(), 2);
    let tails = Tails::default();
    for slot in &slots {
        slot.create().unwrap();
        assert!(slot.defer(&[IoSlice::new(b"x")], 0, &tails).unwrap());
    }
    cache.close_idle();
    slots[0].remove().unwrap();
    assert_eq!(pins(dir.path()), 0);
    tails.release(2).unwrap();
    assert_eq!(pins(dir.path()), 1);
}

#[test]
fn without_a_pin_no_sync_succeeds_before_one_of_the_file_system() {
    let dir = tempfile::tempdir().unwrap();
    let disk: SharedDisk = Arc::new(RealDisk);
    // A missing directory fails the sync of the file system, where the kernel has one.
    let can_check = disk.tree(dir.path()).unwrap().is_some();
    let state = PinState::new(&disk, &Folder::new(dir.path().join("missing")));
    let open = |path: &Path| PinningFile {
        file: disk.open(path, OpenMode::Create).unwrap(),
        state: state.clone(),
    };
    let file = open(&dir.path().join("file"));
    file.sync_data().unwrap();
    // This device cannot be mapped.
    write(&open(Path::new("/dev/null")));
    assert!(state.missed_pin.load(Ordering::Acquire));
    for _ in 0..2 {
        assert_eq!(file.sync_data().is_err(), can_check);
    }
}
