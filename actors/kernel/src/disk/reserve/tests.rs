use std::path::Path;
use std::sync::Arc;

use super::*;
use crate::disk::Disk;
use crate::sim::{SimClock, SimDisk, SpaceLimit};

fn filled() -> (SimDisk, SpaceReserve) {
    let disk = SimDisk::new(Arc::new(SimClock::default()));
    disk.set_capacity_bytes(1 << 20);
    let reserve = SpaceReserve::new(Arc::new(disk.clone()), "/".into());
    assert!(reserve.fill());
    (disk, reserve)
}

#[test]
fn a_write_succeeds_with_the_reserve_whatever_ran_out() {
    for limit in SpaceLimit::ALL {
        let (disk, reserve) = filled();
        disk.exhaust(limit);
        let write = || disk.write_atomic(Path::new("/vote"), b"term 7");
        assert!(write().is_err_and(|error| is_out_of_space(&error)));
        reserve.retry(is_out_of_space, write).unwrap();
        assert_eq!(disk.read(Path::new("/vote")).unwrap(), b"term 7");
        assert!(!reserve.is_complete(), "{limit:?}");
        disk.lift_limits();
        assert!(reserve.fill(), "{limit:?}");
    }
}

#[test]
fn an_operation_that_cannot_succeed_leaves_the_reserve_complete() {
    let (disk, reserve) = filled();
    disk.exhaust(SpaceLimit::Blocks);
    let hopeless = || Err::<(), _>(io::Error::from(io::ErrorKind::StorageFull));
    assert!(reserve.retry(is_out_of_space, hopeless).is_err());
    assert!(reserve.is_complete());
    assert_eq!(disk.space_bytes(Path::new("/")).unwrap().0, 0);
}

/// These are the files that preallocation leaves on ZFS.
#[test]
fn sparse_files_are_filled_with_blocks_that_all_differ() {
    let dir = tempfile::tempdir().unwrap();
    let disk: SharedDisk = Arc::new(crate::RealDisk);
    let reserve = SpaceReserve::new(disk.clone(), dir.path().to_owned());
    for index in 0..FILES {
        let file = disk.open(&reserve.path(index), OpenMode::Create).unwrap();
        file.set_len(FILE_BYTES).unwrap();
    }
    assert!(reserve.fill());
    let mut blocks = std::collections::HashSet::new();
    for index in 0..FILES {
        let content = disk.read(&reserve.path(index)).unwrap();
        blocks.extend(content.chunks(512).map(<[u8]>::to_vec));
    }
    assert_eq!(blocks.len() as u64 * 512, SpaceReserve::MAX_BYTES);
}
