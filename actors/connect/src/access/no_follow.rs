//! Opens a path that was resolved earlier, and fails if any part of it has become a symbolic link since.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Opening a FIFO does not wait for its other end, and a terminal does not become the controlling one.
const FLAGS: i32 = libc::O_NONBLOCK | libc::O_NOCTTY;

#[cfg(target_os = "macos")]
pub(super) fn open(real: &Path, options: &mut OpenOptions) -> io::Result<File> {
    options.custom_flags(FLAGS | libc::O_NOFOLLOW_ANY).open(real)
}

/// Opens the directory, asks the kernel which one it is, and opens the file through that descriptor.
#[cfg(not(target_os = "macos"))]
pub(super) fn open(real: &Path, options: &mut OpenOptions) -> io::Result<File> {
    use std::os::fd::AsRawFd;

    let (Some(parent), Some(name)) = (real.parent(), real.file_name()) else {
        return Err(io::ErrorKind::IsADirectory.into());
    };
    let dir = OpenOptions::new()
        .read(true)
        .custom_flags(libc::O_PATH | libc::O_DIRECTORY)
        .open(parent)?;
    let pinned = Path::new("/proc/self/fd").join(dir.as_raw_fd().to_string());
    let opened = std::fs::read_link(&pinned)
        .map_err(|error| io::Error::other(format!("file connectors need /proc: {error}")))?;
    if opened != parent {
        let message = "its directory was moved or replaced by a link";
        return Err(io::Error::new(io::ErrorKind::NotFound, message));
    }
    options.custom_flags(FLAGS | libc::O_NOFOLLOW).open(pinned.join(name))
}
