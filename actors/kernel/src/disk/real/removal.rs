//! Removes a large file in steps. Freeing and discarding all its blocks in one call stalls the syncs of other files.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// A multiple of the page cache's folio size, so that a truncation changes no page that a socket is still sending.
const STEP_BYTES: u64 = 4 << 20;
/// Linux's `F_SETSIG`, which `libc` lacks.
const SET_SIGNAL: libc::c_int = 10;

/// The name is removed first, so that no program can open a partial file.
pub(super) fn remove_file(path: &Path) -> io::Result<()> {
    let is_large = fs::symlink_metadata(path).is_ok_and(|metadata| metadata.len() > STEP_BYTES);
    let file = is_large.then(|| File::options().write(true).open(path));
    fs::remove_file(path)?;
    if let Some(Ok(file)) = file {
        // After a failure, closing the file frees the rest.
        let _ = empty_if_unused(&file);
    }
    Ok(())
}

/// Keeps a file that has another name or a reader, as during a backup.
fn empty_if_unused(file: &File) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.nlink() == 0 && is_only_descriptor(file) {
        for step in (0..metadata.len().div_ceil(STEP_BYTES)).rev() {
            file.set_len(step * STEP_BYTES)?;
        }
    }
    Ok(())
}

/// Linux grants a write lease only if the file is not open elsewhere.
#[expect(unsafe_code, reason = "rustix has no binding for leases")]
fn is_only_descriptor(file: &File) -> bool {
    // SAFETY: these commands take an integer, and the descriptor is open.
    let set =
        |command, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) == 0 };
    // The default signal for a broken lease would end the process.
    set(SET_SIGNAL, libc::SIGURG)
        && set(libc::F_SETLEASE, libc::F_WRLCK)
        && set(libc::F_SETLEASE, libc::F_UNLCK)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::OpenOptionsExt;

    use super::*;

    #[test]
    fn a_removed_file_is_emptied_only_if_it_has_no_other_name_and_no_reader() {
        let dir = tempfile::tempdir().unwrap();
        let (path, link) = (dir.path().join("segment"), dir.path().join("backup"));
        let len = 2 * STEP_BYTES + 1;
        File::create(&path).unwrap().set_len(len).unwrap();
        fs::hard_link(&path, &link).unwrap();
        remove_file(&path).unwrap();
        let reader = File::open(&link).unwrap();
        remove_file(&link).unwrap();
        assert!(!path.exists() && !link.exists());
        assert_eq!(reader.metadata().unwrap().len(), len);

        // This kind of descriptor shows the size without being a reader.
        File::create(&path).unwrap().set_len(len).unwrap();
        let handle = File::options().read(true).custom_flags(libc::O_PATH).open(&path).unwrap();
        remove_file(&path).unwrap();
        assert_eq!(handle.metadata().unwrap().len(), 0);
    }
}
