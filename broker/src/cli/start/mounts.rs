//! The file systems that are mounted in a container.

use std::path::{Path, PathBuf};

use crate::cli::{Failure, text_file};

const TABLE: &str = "/proc/self/mountinfo";
const MAX_TABLE_BYTES: usize = 64 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Mount {
    pub(super) point: PathBuf,
    pub(super) is_read_only: bool,
    /// Whether it is an anonymous volume or in memory, so that a new container starts without its files.
    pub(super) is_temporary: bool,
}

/// Returns this process's mounts other than the root. Only Linux lists any.
pub(super) fn of_process() -> Result<Vec<Mount>, Failure> {
    match cfg!(target_os = "linux") {
        true => Ok(parse(&text_file::read_up_to(Path::new(TABLE), MAX_TABLE_BYTES)?)),
        false => Ok(Vec::new()),
    }
}

/// Parses the format of proc_pid_mountinfo(5).
pub(super) fn parse(table: &str) -> Vec<Mount> {
    let is_generated =
        |name: &str| name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    let mount = |line: &str| {
        let mut fields = line.split(' ').skip(3);
        let (source, point, options) = (fields.next()?, fields.next()?, fields.next()?);
        let name = source.trim_end_matches("/_data").rsplit('/').next()?;
        (point != "/").then(|| Mount {
            point: point.replace(r"\040", " ").into(),
            is_read_only: options.split(',').any(|option| option == "ro"),
            is_temporary: is_generated(name) || (source == "/" && line.contains(" - tmpfs ")),
        })
    };
    table.lines().filter_map(mount).collect()
}

/// Returns the innermost mount that contains an absolute path.
pub(super) fn containing<'a>(mounts: &'a [Mount], path: &Path) -> Option<&'a Mount> {
    let outer = mounts.iter().filter(|mount| path.starts_with(&mount.point));
    outer.max_by_key(|mount| mount.point.as_os_str().len())
}
