//! The cost of a durable acknowledgement, by how a file's blocks were allocated and by how many partitions one fsync
//! covers.

use std::cell::Cell;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;

use criterion::{Criterion, criterion_group, criterion_main};
use rustix::fs::{FallocateFlags, fallocate, syncfs};

const PARTITIONS: usize = 12;
/// The size of one partition's write. A busy producer sends twelve of them in a request.
const WRITE_BYTES: usize = 8 << 10;
/// The number of concurrent fsyncs in a log directory.
const THREADS: usize = 4;
/// At this size, writing wraps around to the file's start.
const FILE_BYTES: u64 = 512 << 20;

/// How the blocks after the write position were allocated.
#[derive(Debug, Clone, Copy)]
enum Blocks {
    /// Not allocated.
    None,
    /// Reserved, as the log does.
    Reserved,
    /// Written before, as in a segment that is used again.
    Written,
}

/// A file that is written sequentially.
struct Growing {
    file: File,
    end: Cell<u64>,
    data: Vec<u8>,
}

impl Growing {
    fn new(path: &Path, blocks: Blocks) -> Self {
        let mut options = OpenOptions::new();
        let file = options.create(true).truncate(true).write(true).open(path).expect("a file");
        match blocks {
            Blocks::None => {}
            Blocks::Reserved => {
                fallocate(&file, FallocateFlags::KEEP_SIZE, 0, FILE_BYTES).expect("there is room");
            }
            Blocks::Written => {
                let piece = vec![1; 1 << 20];
                for at in (0..FILE_BYTES).step_by(piece.len()) {
                    file.write_all_at(&piece, at).expect("there is room");
                }
                file.sync_all().expect("a disk");
            }
        }
        let data = vec![b'o'; WRITE_BYTES];
        Self { file, end: Cell::new(0), data }
    }

    fn write(&self, times: usize) {
        for _ in 0..times {
            let end = self.end.get();
            self.file.write_all_at(&self.data, end).expect("there is room");
            let next = end + self.data.len() as u64;
            self.end.set(if next + self.data.len() as u64 > FILE_BYTES { 0 } else { next });
        }
    }

    fn sync(&self) {
        self.file.sync_data().expect("a disk");
    }
}

fn one_partition(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("sync/1 partition");
    for (name, blocks) in [
        ("no blocks", Blocks::None),
        ("reserved blocks", Blocks::Reserved),
        ("written blocks", Blocks::Written),
    ] {
        let directory = tempfile::tempdir_in(".").expect("a directory");
        let file = Growing::new(&directory.path().join("0"), blocks);
        group.bench_function(name, |bench| {
            bench.iter(|| {
                file.write(1);
                file.sync();
            });
        });
    }
    group.finish();
}

fn many_partitions(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("sync/12 partitions");
    for (name, blocks) in [("reserved", Blocks::Reserved), ("written", Blocks::Written)] {
        let directory = tempfile::tempdir_in(".").expect("a directory");
        let file = |name: usize| Growing::new(&directory.path().join(name.to_string()), blocks);
        let files: Vec<Growing> = (0..PARTITIONS).map(file).collect();
        let write = || files.iter().for_each(|file| file.write(1));
        group.bench_function(format!("each, four at once, {name}"), |bench| {
            bench.iter(|| {
                write();
                let handles: Vec<&File> = files.iter().map(|file| &file.file).collect();
                thread::scope(|scope| {
                    for share in handles.chunks(PARTITIONS / THREADS) {
                        scope.spawn(move || {
                            share.iter().for_each(|file| file.sync_data().expect("a disk"));
                        });
                    }
                });
            });
        });
        group.bench_function(format!("the file system, {name}"), |bench| {
            bench.iter(|| {
                write();
                syncfs(&files[0].file).expect("a disk");
            });
        });
        // The data also goes to each partition's file, which the kernel writes back later.
        let journal = Growing::new(&directory.path().join("journal"), Blocks::Written);
        group.bench_function(format!("a journal of written blocks, {name}"), |bench| {
            bench.iter(|| {
                journal.write(PARTITIONS);
                journal.sync();
                write();
            });
        });
    }
    group.finish();
}

criterion_group!(group, one_partition, many_partitions);
criterion_main!(group);
