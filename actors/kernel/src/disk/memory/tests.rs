use proptest::prelude::*;

use super::*;
use crate::clock::SystemClock;

fn disk(capacity_bytes: u64) -> MemoryDisk {
    MemoryDisk::new(Arc::new(SystemClock::new()), capacity_bytes)
}

fn write(disk: &MemoryDisk, path: &str, bytes: &[u8]) {
    let file = disk.open(Path::new(path), OpenMode::Create).unwrap();
    file.write_all_at(&[IoSlice::new(bytes)], 0).unwrap();
}

fn names(disk: &MemoryDisk, path: &str) -> Vec<String> {
    let entries = disk.read_dir(Path::new(path)).unwrap();
    entries.into_iter().map(|entry| entry.name).collect()
}

#[test]
fn a_directory_lists_what_it_holds_and_moves_with_it() {
    let disk = disk(1 << 20);
    disk.create_dir_all(Path::new("/data/a-0")).unwrap();
    disk.create_dir_all(Path::new("/data/a-0.b")).unwrap();
    write(&disk, "/data/a-0/log", b"one");
    write(&disk, "/data/a-0/index", b"two");
    assert_eq!(names(&disk, "/data"), ["a-0", "a-0.b"]);
    assert_eq!(names(&disk, "/"), ["data"]);
    let (from, to) = (Path::new("/data/a-0"), Path::new("/data/gone"));
    disk.rename(from, to).unwrap();
    assert_eq!(names(&disk, "/data"), ["a-0.b", "gone"]);
    assert_eq!(names(&disk, "/data/gone"), ["index", "log"]);
    assert_eq!(disk.read(Path::new("/data/gone/log")).unwrap(), b"one");
    disk.remove_dir_all(to).unwrap();
    assert_eq!(names(&disk, "/data"), ["a-0.b"]);
    assert_eq!(disk.space_bytes(to).unwrap(), (1 << 20, 1 << 20));
}

#[test]
fn creating_a_file_needs_its_directory() {
    let disk = disk(1 << 20);
    let path = Path::new("/none/file");
    let opened = disk.open(path, OpenMode::Create);
    assert_eq!(opened.unwrap_err().kind(), io::ErrorKind::NotFound);
}

#[test]
fn a_full_disk_rejects_writes_until_files_are_removed_and_closed() {
    let disk = disk(100_000);
    write(&disk, "a", &[1; 90_000]);
    let open = disk.open(Path::new("a"), OpenMode::Read).unwrap();
    let other = disk.open(Path::new("b"), OpenMode::Create).unwrap();
    let refused = other.write_all_at(&[IoSlice::new(&[2; 20_000])], 0);
    assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::StorageFull);
    disk.remove_file(Path::new("a")).unwrap();
    assert_eq!(open.len().unwrap(), 90_000);
    drop(open);
    other.write_all_at(&[IoSlice::new(&[2; 20_000])], 0).unwrap();
    assert_eq!(disk.space_bytes(Path::new("b")).unwrap().0, 80_000);
}

#[test]
fn a_lock_holds_until_it_is_dropped() {
    let disk = disk(1 << 20);
    let path = Path::new(".lock");
    let lock = disk.lock(path).unwrap();
    let refused = disk.clone().lock(path);
    assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::WouldBlock);
    drop(lock);
    disk.lock(path).unwrap();
}

#[derive(Debug, Clone)]
enum Change {
    Write(u64, Vec<u8>),
    SetLen(u64),
}

fn changes() -> impl Strategy<Value = Vec<Change>> {
    let bytes = prop_oneof![
        prop::collection::vec(any::<u8>(), 0..100),
        (any::<u8>(), 0_usize..150_000).prop_map(|(byte, len)| vec![byte; len]),
    ];
    let change = prop_oneof![
        3 => (0_u64..200_000, bytes).prop_map(|(at, bytes)| Change::Write(at, bytes)),
        1 => (0_u64..300_000).prop_map(Change::SetLen),
    ];
    prop::collection::vec(change, 1..12)
}

proptest! {
    #[test]
    fn a_file_is_what_was_written(changes in changes(), at in 0_u64..300_000, len in 0_usize..200_000) {
        let disk = disk(1 << 30);
        let file = disk.open(Path::new("file"), OpenMode::CreateNew).unwrap();
        let mut model: Vec<u8> = Vec::new();
        for change in changes {
            match change {
                Change::Write(at, bytes) => {
                    file.write_all_at(&[IoSlice::new(&bytes)], at).unwrap();
                    let (at, end) = (at as usize, at as usize + bytes.len());
                    if !bytes.is_empty() {
                        model.resize(model.len().max(end), 0);
                        model[at..end].copy_from_slice(&bytes);
                    }
                }
                Change::SetLen(len) => {
                    file.set_len(len).unwrap();
                    model.resize(len as usize, 0);
                }
            }
        }
        prop_assert_eq!(file.len().unwrap(), model.len() as u64);
        let mut read = vec![7; len];
        let count = file.read_at(&mut read, at).unwrap();
        let there = model.get(at as usize..).unwrap_or_default();
        prop_assert_eq!(&read[..count], &there[..there.len().min(len)]);
        drop(file);
        disk.remove_file(Path::new("file")).unwrap();
        prop_assert_eq!(disk.space_bytes(Path::new("file")).unwrap().0, 1 << 30);
    }
}
