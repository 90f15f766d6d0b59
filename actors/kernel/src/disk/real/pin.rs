//! Keeps a closed file's inode in Linux's memory by mapping one page of it, which takes no descriptor.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::sync::LazyLock;
use std::{io, ptr};

use crate::disk::FilePin;
use crate::system::address_space_limit;
use crate::{ByteBudget, Permit};

/// Linux's default for `vm.max_map_count`.
const DEFAULT_MAPPINGS: u64 = 65_530;
/// Pages of 4 KiB thus take at most a 32nd of a limited address space.
const ADDRESS_SPACE_PER_PIN: u64 = 128 << 10;

/// A permit for each pin. Half of the process's mappings are left to the allocator and to stacks.
static PINS: LazyLock<ByteBudget> = LazyLock::new(|| {
    let setting = std::fs::read_to_string("/proc/sys/vm/max_map_count").ok();
    let mappings = setting.and_then(|text| text.trim().parse::<u64>().ok());
    let affordable = address_space_limit().unwrap_or(u64::MAX) / ADDRESS_SPACE_PER_PIN;
    ByteBudget::new(affordable.min(mappings.unwrap_or(DEFAULT_MAPPINGS) / 2))
});

#[derive(Debug)]
struct Mapping {
    address: usize,
    _permit: Permit,
}

impl FilePin for Mapping {}

#[expect(unsafe_code, reason = "mmap has no safe binding")]
pub(super) fn pin(file: &File) -> io::Result<Box<dyn FilePin>> {
    let _permit = PINS.try_acquire(1).ok_or(io::ErrorKind::OutOfMemory)?;
    // Updating the access time could wait for the file system's journal. Only the file's owner may turn that off.
    let _ = rustix::fs::fcntl_setfl(file, rustix::fs::OFlags::NOATIME);
    // SAFETY: the kernel chooses an unused address, and the page is never accessed.
    let page = unsafe {
        libc::mmap(ptr::null_mut(), 1, libc::PROT_NONE, libc::MAP_PRIVATE, file.as_raw_fd(), 0)
    };
    if page == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    Ok(Box::new(Mapping { address: page.addr(), _permit }))
}

impl Drop for Mapping {
    #[expect(unsafe_code, reason = "munmap has no safe binding")]
    fn drop(&mut self) {
        // SAFETY: this value owns the mapping, and nothing refers to its page.
        unsafe { libc::munmap(ptr::without_provenance_mut(self.address), 1) };
    }
}
