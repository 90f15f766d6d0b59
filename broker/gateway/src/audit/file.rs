//! The audit log's file: appended to, readable by its owner only, and rotated by size.
#![expect(
    clippy::disallowed_methods,
    reason = "the audit log is on the real file system even when the node's data is in memory"
)]

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The number of rotated files that are kept, as `NAME.1` (the newest) to `NAME.5`.
const OLD_FILES: u32 = 5;

/// The file is opened for each write, so another program may also rotate it.
#[derive(Debug)]
pub struct AuditFile {
    path: PathBuf,
    max_bytes: u64,
    /// Whether the last write failed and may have left half a line.
    last_write_failed: bool,
}

impl AuditFile {
    /// Creates the file if it does not exist.
    ///
    /// # Errors
    /// The file cannot be opened for writing.
    pub fn create(path: PathBuf, max_bytes: u64) -> io::Result<Self> {
        open(&path)?;
        Ok(Self { path, max_bytes, last_write_failed: false })
    }

    /// Appends whole lines. Blocks.
    pub(super) fn append(&mut self, lines: &str) -> io::Result<()> {
        let mut file = open(&self.path)?;
        let metadata = file.metadata()?;
        if metadata.is_file() && metadata.len() >= self.max_bytes {
            self.rotate()?;
            file = open(&self.path)?;
        }
        if std::mem::replace(&mut self.last_write_failed, true) {
            file.write_all(b"\n")?;
        }
        file.write_all(lines.as_bytes())?;
        self.last_write_failed = false;
        Ok(())
    }

    fn rotate(&self) -> io::Result<()> {
        let numbered = |number: u32| self.path.with_added_extension(number.to_string());
        for number in (1..OLD_FILES).rev() {
            match std::fs::rename(numbered(number), numbered(number + 1)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        std::fs::rename(&self.path, numbered(1))
    }
}

fn open(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.append(true).create(true).mode(0o600).open(path)
}
