//! Explains a start that failed because the node may not write to its data directory.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use odeon_kernel::disk::OpenMode;
use odeon_kernel::{Disk, RealDisk};

use super::{absolute, mounts};
use crate::NodeError;
use crate::cli::Failure;
use crate::cli::secure::quoted;

/// Returns the owner and the group of the files that this process creates.
pub(in crate::cli) fn user_and_group() -> io::Result<(u32, u32)> {
    let pipe = File::from(OwnedFd::from(io::pipe()?.0)).metadata()?;
    Ok((pipe.uid(), pipe.gid()))
}

/// Returns the cause and the remedy if the metadata directory, or every log directory, is not writable.
pub(super) fn explain(
    error: &NodeError,
    metadata_dir: &str,
    log_dirs: &[String],
    is_image: bool,
) -> Option<Failure> {
    if !matches!(error, NodeError::Log(_) | NodeError::Quorum(_) | NodeError::Failed(_)) {
        return None;
    }
    let explain = |dir: &str| explain_directory(&absolute(Path::new(dir)), is_image);
    explain(metadata_dir).or_else(|| {
        let all: Option<Vec<_>> = log_dirs.iter().map(|dir| explain(dir)).collect();
        all?.into_iter().next()
    })
}

fn explain_directory(dir: &Path, is_image: bool) -> Option<Failure> {
    let (obstacle, kind) = obstacle(dir)?;
    let problem = format!("the node cannot write to its data directory {}", dir.display());
    if kind == ErrorKind::ReadOnlyFilesystem {
        let failure = Failure::new(format!("{problem}: the file system is read-only"));
        return Some(failure.hint("Mount a writable volume there."));
    }
    let (user, group) = user_and_group().ok()?;
    let file = obstacle.metadata().ok()?;
    let failure = Failure::new(format!(
        "{problem}: {} has the owner uid {}{} and the mode {:o}, and the node runs as the user with uid {user}",
        obstacle.display(),
        file.uid(),
        if file.uid() == 0 { " (root)" } else { "" },
        file.mode() & 0o7777,
    ));
    let [shown, parent] = [dir, obstacle.as_path()].map(|path| quoted(&path.to_string_lossy()));
    // A parent may hold the files of other programs, so it is never changed recursively.
    let command = match obstacle.starts_with(dir) {
        _ if file.uid() == user => format!("chmod u+rwX {parent}"),
        true => format!("chown -R {user}:{group} {shown}"),
        false if is_image => format!("chown {user}:{group} {parent}"),
        false => format!("install -d -o {user} -g {group} {shown}"),
    };
    Some(failure.hint(if !is_image {
        format!("Choose another directory with --data, or run `sudo {command}`.")
    } else if mounts::containing(&mounts::of_process().ok()?, &obstacle).is_none() {
        "No volume is mounted there. Set KAFKA_LOG_DIRS=/var/lib/kafka/data, which every user may write.".to_owned()
    } else {
        format!(
            "Run `docker compose run --rm --user root SERVICE {command}`,\n\
             or make the same change to the mounted directory on the host."
        )
    }))
}

/// Returns what denies a write to `dir`: the directory, its nearest existing parent, or its lock file.
fn obstacle(dir: &Path) -> Option<(PathBuf, ErrorKind)> {
    let existing = dir.ancestors().find(|path| path.exists())?;
    let (probe, lock) = (existing.join(".odeon-write-test"), dir.join(".lock"));
    let created = RealDisk.open(&probe, OpenMode::CreateNew);
    let created = created.and_then(|_| RealDisk.remove_file(&probe));
    let opened = RealDisk.open(&lock, OpenMode::ReadWrite).map(drop);
    [(existing.to_owned(), created), (lock, opened)]
        .into_iter()
        .filter_map(|(path, result)| Some((path, result.err()?.kind())))
        .find(|(_, kind)| {
            matches!(kind, ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem)
        })
}
