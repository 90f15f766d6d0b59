//! File operations that only Linux has. Each one is an optimization; `real.rs` has the portable fallbacks.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{Advice, AtFlags, CWD, FallocateFlags, Mode, OFlags};
use rustix::io::{Errno, ReadWriteFlags};

use super::RealFile;
use crate::disk::{DiskFile, DiskTree, SpareFile};

/// More than two blocks of any file system.
const APART_BYTES: u64 = 256 << 10;
/// How much one step of a write-back sends to the device.
const WRITE_BACK_STEP_BYTES: u64 = 1 << 20;
/// How much of a file's end is written back in steps: what a journal file of the default size can cover.
const WRITE_BACK_BYTES: u64 = 64 << 20;
/// Linux silently shortens a prefetch to the device's readahead or its largest request. This is the default readahead.
const PREFETCH_STEP_BYTES: usize = 128 << 10;
/// `TMPFS_MAGIC` and `RAMFS_MAGIC`.
const MEMORY_FILE_SYSTEMS: [u32; 2] = [0x0102_1994, 0x8584_58f6];

/// The file system of a directory, for syncing it as a whole.
#[derive(Debug)]
struct RealTree(File);

impl DiskTree for RealTree {
    // Linux reports to each descriptor the write-back errors that occurred since it was opened.
    fn sync_all(&self) -> io::Result<()> {
        Ok(super::timed(|| rustix::fs::syncfs(&self.0))?)
    }
}

/// Whether `syncfs` reports failed writes in a kernel release such as `5.15.0-91-generic`. It does since Linux 5.8.
fn syncfs_reports_errors(release: &str) -> bool {
    let mut parts = release.split(|letter: char| !letter.is_ascii_digit());
    let mut number = || parts.next()?.parse::<u32>().ok();
    number().zip(number()) >= Some((5, 8))
}

pub(super) fn tree(path: &Path) -> io::Result<Option<Arc<dyn DiskTree>>> {
    if !syncfs_reports_errors(&rustix::system::uname().release().to_string_lossy()) {
        return Ok(None);
    }
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_type()?.is_symlink() && entry.path().is_dir() {
            // The link's target may be on another disk, which would not be synced.
            return Ok(None);
        }
    }
    Ok(Some(Arc::new(RealTree(File::open(path)?))))
}

pub(super) fn spare(folder: &Path, size_bytes: u64) -> io::Result<Box<dyn SpareFile>> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    let file = rustix::fs::open(folder, flags, Mode::from_raw_mode(0o666))?;
    let file = RealFile::new(file.into());
    allocate(&file.file, 0, size_bytes)?;
    // ext4 keeps four extents in the inode and more in a block, which it would allocate and free again with each
    // sync while appends wait. With five more extents that lie apart, the block stays.
    for extent in 1..=5 {
        allocate(&file.file, size_bytes + extent * APART_BYTES, 1)?;
    }
    Ok(Box::new(file))
}

impl SpareFile for RealFile {
    fn name(&self, path: &Path) -> io::Result<()> {
        // Linking the descriptor itself needs a privilege.
        let from = format!("/proc/self/fd/{}", self.file.as_raw_fd());
        let follows = AtFlags::SYMLINK_FOLLOW;
        Ok(rustix::fs::linkat(CWD, from, CWD, path, follows)?)
    }
}

pub(super) fn allocate(file: &File, offset: u64, len: u64) -> io::Result<()> {
    let flags = FallocateFlags::KEEP_SIZE;
    Ok(rustix::fs::fallocate(file, flags, offset, len)?)
}

pub(super) fn send_at(
    file: &File,
    socket: BorrowedFd<'_>,
    mut offset: u64,
    len: usize,
) -> io::Result<usize> {
    Ok(rustix::fs::sendfile(socket, file, Some(&mut offset), len)?)
}

/// See [`DiskFile::prefetch`]. Each call names the whole rest, so that the device gets requests as large as it takes.
pub(super) fn prefetch(file: &File, offset: u64, len: u64) {
    for done in (0..len).step_by(PREFETCH_STEP_BYTES) {
        let rest = NonZeroU64::new(len - done);
        // The read that follows reports a failing disk.
        let _ = rustix::fs::fadvise(file, offset + done, rest, Advice::WillNeed);
    }
}

pub(super) fn read_cached_at(
    real: &RealFile,
    buf: &mut [u8],
    offset: u64,
) -> io::Result<Option<usize>> {
    let len = buf.len();
    let flags = ReadWriteFlags::NOWAIT;
    match rustix::io::preadv2(&real.file, &mut [IoSliceMut::new(buf)], offset, flags) {
        Ok(read) if read == len => Ok(Some(read)),
        // Only a part is in memory, or the file ends here.
        Ok(_) | Err(Errno::AGAIN | Errno::INTR) => Ok(None),
        // The file system rejects the flag. On tmpfs no read waits for a device; on overlayfs any read may.
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => {
            let is_in_memory = real.is_in_memory.get_or_init(|| is_in_memory(&real.file));
            is_in_memory.then(|| real.read_at(buf, offset)).transpose()
        }
        Err(error) => Err(error.into()),
    }
}

fn is_in_memory(file: &File) -> bool {
    rustix::fs::fstatfs(file).is_ok_and(|stat| MEMORY_FILE_SYSTEMS.contains(&(stat.f_type as u32)))
}

/// See [`DiskFile::write_back`]. The last step is left to the sync that follows.
#[expect(unsafe_code, reason = "rustix has no binding for sync_file_range")]
pub(super) fn write_back(file: &File, len: u64) -> io::Result<()> {
    let flags = libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    let step = WRITE_BACK_STEP_BYTES;
    for index in len.saturating_sub(WRITE_BACK_BYTES) / step..len / step {
        let offset = (index * step) as i64;
        // SAFETY: the call takes no pointer, and the descriptor is open.
        if unsafe { libc::sync_file_range(file.as_raw_fd(), offset, step as i64, flags) } != 0 {
            let error = io::Error::last_os_error();
            // Some sandboxes lack the call. Any other error must be reported, because the kernel reports it only once.
            return match error.raw_os_error() {
                Some(libc::ENOSYS) => Ok(()),
                _ => Err(error),
            };
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_back_reports_the_kernels_error() {
        let len = 3 * WRITE_BACK_STEP_BYTES;
        let file = tempfile::tempfile().unwrap();
        file.set_len(len).unwrap();
        write_back(&file, len).unwrap();
        let pipe = File::from(rustix::pipe::pipe().unwrap().1);
        let error = write_back(&pipe, len).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::ESPIPE));
    }

    /// procfs rejects `RWF_NOWAIT` as overlayfs does, and needs no privilege to mount.
    #[test]
    fn a_file_system_that_rejects_nowait_is_not_read_on_the_callers_thread() {
        let file = RealFile::new(File::open("/proc/self/status").unwrap());
        let mut name = [0; 4];
        assert_eq!(read_cached_at(&file, &mut name, 0).unwrap(), None);
        assert_eq!(file.read_at(&mut name, 0).unwrap(), 4);
        assert_eq!(&name, b"Name");
    }

    #[test]
    fn a_file_in_memory_is_read_on_the_callers_thread() {
        let memory = rustix::fs::memfd_create("test", rustix::fs::MemfdFlags::CLOEXEC).unwrap();
        let file = RealFile::new(memory.into());
        file.write_all_at(&[io::IoSlice::new(b"abcd")], 0).unwrap();
        let mut read = [0; 2];
        assert_eq!(read_cached_at(&file, &mut read, 1).unwrap(), Some(2));
        assert_eq!(&read, b"bc");
    }

    #[test]
    fn syncfs_is_trusted_only_from_linux_5_8_on() {
        for release in ["5.8.0", "5.10-rc1", "6.1.0-18-amd64", "10.0"] {
            assert!(syncfs_reports_errors(release), "{release}");
        }
        for release in ["5.7.19", "4.18.0-553.el8_10.x86_64", "6", "", "unknown"] {
            assert!(!syncfs_reports_errors(release), "{release}");
        }
    }
}
