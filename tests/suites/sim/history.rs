//! Everything that happened in a run, in order, as lines that another run can be compared with.

use std::path::Path;
use std::sync::{Arc, Mutex};

use odeon_kernel::Clock;
use odeon_kernel::sim::{SimClock, SimDisk};
use odeon_kernel::{Disk, OpenMode};

/// An append-only list of events. Clones share it.
#[derive(Debug, Clone)]
pub struct History {
    clock: SimClock,
    lines: Arc<Mutex<Vec<String>>>,
}

impl History {
    pub fn new(clock: SimClock) -> Self {
        let lines = Arc::default();
        Self { clock, lines }
    }

    pub fn note(&self, what: String) {
        let at = self.clock.monotonic().as_micros();
        self.lines.lock().unwrap().push(format!("{at} {what}"));
    }

    pub fn lines(&self) -> Vec<String> {
        std::mem::take(&mut self.lines.lock().unwrap())
    }
}

/// A checksum that is the same in every process, and fast on megabytes in a debug build.
pub fn digest(bytes: &[u8]) -> u64 {
    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum().into()
}

/// A digest of all names and bytes below `dir`.
pub fn digest_of(disk: &SimDisk, dir: &Path) -> u64 {
    let mut seen = String::new();
    for entry in disk.read_dir(dir).unwrap() {
        let path = dir.join(&entry.name);
        let inside = if entry.is_dir {
            digest_of(disk, &path)
        } else {
            let file = disk.open(&path, OpenMode::Read).unwrap();
            let mut bytes = vec![0; file.len().unwrap() as usize];
            file.read_at(&mut bytes, 0).unwrap();
            digest(&bytes)
        };
        seen += &format!("{}={inside} ", entry.name);
    }
    digest(seen.as_bytes())
}
