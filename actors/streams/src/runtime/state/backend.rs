//! Lets redb store its pages on the kernel's disk, real or simulated, and verifies them.
//!
//! redb verifies its own checksums only while it opens a file, for which it reads every page in use. From then on, a
//! page must match the checksum that it had when it was first read or last written.

use std::io::{self, IoSlice};
use std::sync::{Arc, Mutex};

use odeon_kernel::{DiskFile, locks};
use redb::{BackendError, StorageBackend};

const PAGE_BYTES: usize = 4096;
/// The checksum of a page that has not been read or written as a whole.
const UNKNOWN: u32 = 0;

#[derive(Debug)]
pub(super) struct Backend {
    file: Arc<dyn DiskFile>,
    checksums: Mutex<Vec<u32>>,
}

impl Backend {
    pub(super) fn new(file: Arc<dyn DiskFile>) -> Self {
        Self { file, checksums: Mutex::default() }
    }

    /// Compares the whole pages in `data` with their checksums, and records those that are unknown.
    fn verify(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let first = (offset as usize).div_ceil(PAGE_BYTES);
        let aligned = data.get(first * PAGE_BYTES - offset as usize..).unwrap_or_default();
        for (index, page) in (first..).zip(aligned.as_chunks::<PAGE_BYTES>().0) {
            let checksum = crc32fast::hash(page).max(UNKNOWN + 1);
            let mut checksums = locks::lock(&self.checksums);
            if checksums.len() <= index {
                checksums.resize(index + 1, UNKNOWN);
            }
            if ![UNKNOWN, checksum].contains(&checksums[index]) {
                let reason = format!("page {index} does not match its checksum");
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
            checksums[index] = checksum;
        }
        Ok(())
    }
}

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if self.file.read_at(out, offset)? < out.len() {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        Ok(self.verify(offset, out)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        locks::lock(&self.checksums).truncate(len as usize / PAGE_BYTES);
        Ok(self.file.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.file.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let (first, end) =
            (offset as usize / PAGE_BYTES, (offset as usize + data.len()).div_ceil(PAGE_BYTES));
        locks::lock(&self.checksums)
            .iter_mut()
            .take(end)
            .skip(first)
            .for_each(|page| *page = UNKNOWN);
        self.file.write_all_at(&[IoSlice::new(data)], offset)?;
        Ok(self.verify(offset, data)?)
    }
}
