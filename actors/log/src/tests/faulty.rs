use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Mutex;

use odeon_kernel::disk::{DirEntry, DirLock, Disk, DiskFile, OpenMode};
use odeon_kernel::sim::{DiskFault, DiskOp};

use super::*;

/// A disk that fails the operations on a path.
#[derive(Debug, Default)]
pub(super) struct FaultyDisk {
    pub(super) faults: Arc<Mutex<Faults>>,
}

#[derive(Debug)]
pub(super) struct Faults {
    pub(super) writes: Option<(PathBuf, io::ErrorKind)>,
    pub(super) syncs: Option<PathBuf>,
    pub(super) reads: Vec<PathBuf>,
    /// The prefetches, and the reads that the last prefetch does not cover.
    pub(super) device_reads: usize,
    pub(super) prefetched: Range<u64>,
    /// Whether every read misses the page cache.
    pub(super) cold: bool,
    /// A name exists if it does in lower case.
    pub(super) ignores_case: bool,
    /// Files that are open, and how many may be.
    pub(super) open: usize,
    pub(super) open_max: usize,
}

impl Default for Faults {
    fn default() -> Self {
        Self {
            writes: None,
            syncs: None,
            reads: Vec::new(),
            device_reads: 0,
            prefetched: 0..0,
            cold: false,
            ignores_case: false,
            open: 0,
            open_max: usize::MAX,
        }
    }
}

#[derive(Debug)]
struct FaultyFile {
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    faults: Arc<Mutex<Faults>>,
}

impl FaultyDisk {
    /// Whether one more file may be open.
    fn count(&self) -> io::Result<()> {
        const EMFILE: i32 = 24;
        let faults = self.faults.lock().unwrap();
        match faults.open < faults.open_max {
            true => Ok(()),
            false => Err(io::Error::from_raw_os_error(EMFILE)),
        }
    }

    fn check_path(faults: &Mutex<Faults>, path: &Path) -> io::Result<()> {
        match &faults.lock().unwrap().writes {
            Some((prefix, kind)) if path.starts_with(prefix) => Err((*kind).into()),
            _ => Ok(()),
        }
    }
}

impl Drop for FaultyFile {
    fn drop(&mut self) {
        self.faults.lock().unwrap().open -= 1;
    }
}

impl Disk for FaultyDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        if mode != OpenMode::Read && !path.exists() {
            Self::check_path(&self.faults, path)?;
        }
        self.count()?;
        let file = RealDisk.open(path, mode)?;
        self.faults.lock().unwrap().open += 1;
        Ok(Arc::new(FaultyFile { path: path.to_owned(), file, faults: self.faults.clone() }))
    }
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        Self::check_path(&self.faults, path)?;
        RealDisk.create_dir_all(path)
    }
    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        RealDisk.read_dir(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        Self::check_path(&self.faults, from)?;
        RealDisk.rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_file(path)
    }
    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_dir_all(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.count()?;
        RealDisk.sync_dir(path)
    }
    fn exists(&self, path: &Path) -> bool {
        let lower = || path.with_file_name(path.file_name().unwrap().to_ascii_lowercase());
        RealDisk.exists(path) || self.faults.lock().unwrap().ignores_case && lower().exists()
    }
    fn space_bytes(&self, path: &Path) -> io::Result<(u64, u64)> {
        RealDisk.space_bytes(path)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        RealDisk.lock(path)
    }
}

impl DiskFile for FaultyFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut faults = self.faults.lock().unwrap();
        faults.reads.push(self.path.clone());
        let Range { start, end } = faults.prefetched;
        faults.device_reads += usize::from(offset < start || offset + buf.len() as u64 > end);
        self.file.read_at(buf, offset)
    }
    fn prefetch(&self, offset: u64, len: u64) {
        let mut faults = self.faults.lock().unwrap();
        faults.prefetched = offset..offset + len;
        faults.device_reads += 1;
    }
    fn read_cached_at(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        if self.faults.lock().unwrap().cold {
            return Ok(None);
        }
        self.file.read_cached_at(buf, offset)
    }
    fn write_all_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        // Half of it gets through.
        let half = FaultyDisk::check_path(&self.faults, &self.path);
        if half.is_err() {
            self.file.write_all_at(&slices[..slices.len() / 2], offset)?;
        }
        half?;
        self.file.write_all_at(slices, offset)
    }
    fn sync_data(&self) -> io::Result<()> {
        let fails = self.faults.lock().unwrap().syncs.clone();
        match fails {
            Some(prefix) if self.path.starts_with(&prefix) => Err(io::Error::other("sync")),
            _ => self.file.sync_data(),
        }
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.file.allocate(offset, len)
    }
    fn modified_ms(&self) -> io::Result<i64> {
        self.file.modified_ms()
    }
}

#[test]
fn topics_that_differ_in_case_do_not_share_a_directory_where_case_is_ignored() {
    let (dir, disk) = (tempfile::tempdir().unwrap(), FaultyDisk::default());
    disk.faults.lock().unwrap().ignores_case = true;
    let manager = manager_on(Arc::new(disk), dir.path());
    let create = |topic, id| {
        let partition = TopicPartition::new(topic, 0);
        manager.create(&partition, Uuid([id; 16]), LogConfig::default())
    };
    create("orders", 1).unwrap();
    let error = create("Orders", 2).unwrap_err().to_string();
    assert!(error.contains("differs only in case"), "{error}");
    create("Payments", 3).unwrap();
}

#[test]
fn a_directory_that_cannot_be_listed_is_not_used_for_a_new_log() {
    let disk = SimDisk::new(clock());
    let manager = manager_on(Arc::new(disk.clone()), Path::new("/data"));
    disk.create_dir_all(Path::new("/data/t-0")).unwrap();
    disk.fail(DiskFault { path_contains: "t-0".to_owned(), ..DiskFault::next(DiskOp::ReadDir) });
    let created = manager.create(&TopicPartition::new("t", 0), Uuid::ONE, LogConfig::default());
    assert!(matches!(created, Err(LogError::Io { .. })));
    assert!(!disk.exists(Path::new("/data/t-0/partition.metadata")));
}
