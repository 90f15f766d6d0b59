//! The directories, programs and hosts that connectors may use, and the secrets that they must not show.
#![expect(
    clippy::disallowed_methods,
    reason = "connectors use the operator's files, on threads of their own"
)]

mod hosts;
mod no_follow;
pub(crate) mod secrets;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use odeon_connect_data::ConfigError;

const FILE_DIRS: &str = "odeon.connect.file.dirs";
const MAX_PATH_BYTES: usize = 4096;

/// What the worker's configuration allows connectors to reach. The default allows nothing.
///
/// A relative path is relative to the first allowed directory. Symbolic links are followed, and the path that they
/// lead to must be allowed. Open files with [`open`](Self::open) and [`append`](Self::append): a path that was only
/// checked may have become a link since.
#[derive(Debug, Clone, Default)]
pub struct Access {
    file_dirs: Vec<PathBuf>,
    forbidden_dirs: Vec<PathBuf>,
    programs: BTreeMap<String, PathBuf>,
    /// The worker's setting that lists `file_dirs`, if it is not [`FILE_DIRS`].
    setting: Option<String>,
    has_machine_credentials: bool,
    http_hosts: Vec<hosts::HostPattern>,
}

impl Access {
    /// Allows the files below `file_dirs`, except those below `forbidden_dirs`, and the named `programs`.
    /// This touches no file.
    pub fn new(
        file_dirs: Vec<PathBuf>,
        forbidden_dirs: Vec<PathBuf>,
        programs: BTreeMap<String, PathBuf>,
    ) -> Self {
        let absolute = |dirs: Vec<PathBuf>| {
            let dirs = dirs.into_iter().filter(|dir| !dir.as_os_str().is_empty());
            dirs.map(|dir| std::path::absolute(&dir).unwrap_or(dir)).collect()
        };
        Self {
            file_dirs: absolute(file_dirs),
            forbidden_dirs: absolute(forbidden_dirs),
            programs,
            setting: None,
            has_machine_credentials: false,
            http_hosts: Vec::new(),
        }
    }

    /// Names another setting than `odeon.connect.file.dirs` in errors.
    pub(crate) fn named(mut self, setting: String) -> Self {
        self.setting = Some(setting);
        self
    }

    /// Allows connectors to log in to other systems as the worker's machine.
    #[must_use]
    pub fn with_machine_credentials(mut self, is_allowed: bool) -> Self {
        self.has_machine_credentials = is_allowed;
        self
    }

    /// Checks that a connector without credentials under `key` may use those of the worker's environment or cloud
    /// instance.
    ///
    /// # Errors
    /// The worker does not allow it. The message names the setting.
    pub fn check_machine_credentials(&self, key: &str) -> Result<(), ConfigError> {
        let message = format!(
            "{key} is not set. To use the credentials of the worker's machine instead, the worker needs \
             odeon.connect.machine.credentials=true, and on a cluster with ACLs the connector's owner needs Alter on \
             the cluster"
        );
        match self.has_machine_credentials {
            true => Ok(()),
            false => Err(ConfigError::new(key, message)),
        }
    }

    /// Allows only `subdirectory` of the first directory, no program, and none of the machine's credentials.
    /// The HTTP hosts stay allowed, because a request has only the connector's own credentials.
    pub(crate) fn confined(&self, subdirectory: &Path) -> Self {
        let first = self.file_dirs.iter().take(1);
        Self {
            file_dirs: first.map(|dir| dir.join(subdirectory)).collect(),
            programs: BTreeMap::new(),
            has_machine_credentials: false,
            ..self.clone()
        }
    }

    /// The allowed directories, as absolute paths.
    pub fn file_dirs(&self) -> &[PathBuf] {
        &self.file_dirs
    }

    /// Joins a relative path to the first allowed directory. This checks nothing.
    pub fn absolute(&self, path: impl AsRef<Path>) -> PathBuf {
        let base = self.file_dirs.first().map_or(Path::new("/"), |dir| dir);
        base.join(path).components().collect()
    }

    /// Returns the absolute path without links that `path` leads to now. The file need not exist.
    ///
    /// # Errors
    /// The path is not allowed. The message names the setting and the allowed directories.
    pub fn resolve(&self, path: impl AsRef<Path>) -> io::Result<PathBuf> {
        let path = path.as_ref();
        let bytes = path.as_os_str().as_encoded_bytes();
        if bytes.len() > MAX_PATH_BYTES || bytes.contains(&0) {
            let message = format!("a path must have at most {MAX_PATH_BYTES} bytes and no NUL");
            return Err(io::Error::new(ErrorKind::InvalidInput, message));
        }
        let denied = |message| Err(io::Error::new(ErrorKind::PermissionDenied, message));
        let Some(real) = real_path(&self.absolute(path)) else {
            return denied(format!("{path:?} has `..` after a directory that does not exist"));
        };
        let setting = self.setting.as_deref().unwrap_or(FILE_DIRS);
        let dirs = &self.file_dirs;
        if !dirs.iter().any(|dir| contains(dir, &real)) {
            return denied(format!(
                "{path:?} leads outside the directories that the worker's setting {setting} allows: {dirs:?}"
            ));
        }
        if self.is_forbidden(&real) {
            return denied(format!(
                "{path:?} leads into a broker's data directory, which connectors may never use; \
                 the worker's setting {setting} allows the rest of {dirs:?}"
            ));
        }
        Ok(real)
    }

    /// Checks the path that the connector's configuration has under `key`, for use in `validate`.
    ///
    /// # Errors
    /// The path is not allowed.
    pub fn check(&self, key: &str, path: impl AsRef<Path>) -> Result<PathBuf, ConfigError> {
        self.resolve(path).map_err(|error| {
            ConfigError::new(key, format!("Invalid value for configuration {key}: {error}"))
        })
    }

    /// Creates the allowed directory that contains `path`, if it does not exist yet.
    ///
    /// # Errors
    /// The path is not allowed, or the directory cannot be created.
    pub fn create_allowed_dir(&self, path: impl AsRef<Path>) -> io::Result<()> {
        let real = self.resolve(path)?;
        let mut dirs = self.file_dirs.iter();
        match dirs.find(|dir| contains(dir, &real)) {
            Some(dir) if !dir.exists() => {
                fs::create_dir_all(dir).map_err(|error| failed("create", dir, &error))
            }
            _ => Ok(()),
        }
    }

    /// Opens a regular file for reading.
    ///
    /// # Errors
    /// The path is not allowed, is not a regular file, or cannot be opened. The message names the path.
    pub fn open(&self, path: impl AsRef<Path>) -> io::Result<File> {
        self.open_with(path.as_ref(), OpenOptions::new().read(true))
    }

    /// Opens a regular file for reading and appending, and creates it if it does not exist.
    ///
    /// # Errors
    /// As for [`open`](Self::open). The file's directory must exist, unless it is an allowed directory itself.
    pub fn append(&self, path: impl AsRef<Path>) -> io::Result<File> {
        self.create_allowed_dir(&path)?;
        let mut options = OpenOptions::new();
        self.open_with(path.as_ref(), options.read(true).append(true).create(true))
    }

    /// Returns the path of the program that the worker's configuration has under `odeon.connect.programs.NAME`.
    ///
    /// # Errors
    /// There is no such program. The error is for `key` of the connector's configuration.
    pub fn program(&self, key: &str, name: &str) -> Result<&Path, ConfigError> {
        let path = self.programs.get(name).ok_or_else(|| {
            let names: Vec<_> = self.programs.keys().collect();
            let reason = format!(
                "expected a NAME that the worker's configuration allows with \
                 odeon.connect.programs.NAME=PATH; it allows {names:?}"
            );
            ConfigError::invalid(key, name, reason)
        })?;
        Ok(path)
    }

    fn open_with(&self, path: &Path, options: &mut OpenOptions) -> io::Result<File> {
        let real = self.resolve(path)?;
        let open = |options: &mut OpenOptions| {
            // Opening a device can have effects, so check before as well as after.
            if let Ok(metadata) = fs::metadata(&real) {
                regular(&metadata)?;
            } else if real.is_symlink() {
                let message = "it is a symbolic link to a file that does not exist";
                return Err(io::Error::new(ErrorKind::NotFound, message));
            }
            let file = no_follow::open(&real, options)?;
            regular(&file.metadata()?)?;
            Ok(file)
        };
        open(options).map_err(|error| failed("open", &self.absolute(path), &error))
    }

    /// Also compares inodes, because bind mounts and case-insensitive file systems give a directory several paths.
    fn is_forbidden(&self, real: &Path) -> bool {
        let identity = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
        // The log directory of any broker on this machine, which a separate worker does not know.
        let is_log_dir =
            |dir: &Path| dir.join("meta.properties").is_file() && dir.join(".lock").is_file();
        real.ancestors().any(is_log_dir)
            || self.forbidden_dirs.iter().any(|dir| {
                let is_ancestor = |dir| real.ancestors().any(|it| identity(it) == Some(dir));
                contains(dir, real) || identity(dir).is_some_and(is_ancestor)
            })
    }
}

fn contains(dir: &Path, real: &Path) -> bool {
    real_path(dir).is_some_and(|dir| real.starts_with(dir))
}

/// Resolves the links in the part of an absolute path that exists. Returns `None` if the rest contains `..`.
fn real_path(path: &Path) -> Option<PathBuf> {
    let mut missing = Vec::new();
    for ancestor in path.ancestors() {
        if let Ok(mut real) = fs::canonicalize(ancestor) {
            real.extend(missing.into_iter().rev());
            return Some(real);
        }
        missing.push(ancestor.file_name()?);
    }
    None
}

fn regular(metadata: &fs::Metadata) -> io::Result<()> {
    if metadata.is_file() {
        return Ok(());
    }
    let message = if metadata.is_dir() {
        "it is a directory, not a regular file"
    } else {
        "it is a pipe, socket or device, not a regular file"
    };
    Err(io::Error::new(ErrorKind::InvalidInput, message))
}

fn failed(action: &str, path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot {action} {path:?}: {error}"))
}
