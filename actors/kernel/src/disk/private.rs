//! Directories and files that only their owner may use.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

pub(super) const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o700;

/// Restricts a directory and everything below it. Symbolic links in it are not followed.
#[expect(clippy::disallowed_methods, reason = "this is the real disk")]
pub(super) fn make_private(dir: &Path) -> io::Result<()> {
    fs::set_permissions(dir, Permissions::from_mode(DIR_MODE))?;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_dir() => make_private(&entry.path())?,
            kind if kind.is_file() => {
                fs::set_permissions(entry.path(), Permissions::from_mode(FILE_MODE))?
            }
            _ => {}
        }
    }
    Ok(())
}

/// Whether only the owner may enter the directory of `path`.
pub(super) fn is_in_private_dir(path: &Path) -> bool {
    let dir = path.parent().and_then(|dir| fs::metadata(dir).ok());
    dir.is_some_and(|dir| dir.permissions().mode() & 0o777 == DIR_MODE)
}
