//! Lists the files that the globs select, with their origins.

use std::collections::{BTreeSet, HashSet};
use std::ffi::OsStr;
use std::fs::{self, DirEntry, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use glob::{MatchOptions, Pattern};
use odeon_connect_data::ConfigError;
use regex_lite::Regex;

use super::config::FileSourceConfig;
use crate::access::Access;

/// The most directory entries that one scan examines.
const MAX_ENTRIES: usize = 200_000;
const MAX_GLOBS: usize = 100;
/// As in a shell, a wildcard does not match a leading dot. Tools such as rsync write hidden temporary files.
const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: true,
};

/// The metadata of a file. Times are in nanoseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Stamp {
    /// Zero in a stored position, because device numbers change when a machine restarts.
    pub(super) device: u64,
    pub(super) inode: u64,
    /// Distinguishes a reused inode from the old file, on file systems that record it.
    pub(super) created: Option<i64>,
    pub(super) length: u64,
    pub(super) modified: i64,
    /// The time of the last write or rename.
    pub(super) changed: i64,
}

impl Stamp {
    pub(super) fn of(metadata: &Metadata) -> Self {
        let nanos =
            |seconds: i64, nanos| seconds.saturating_mul(1_000_000_000).saturating_add(nanos);
        let created = metadata.created().ok();
        let created = created.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Self {
            device: metadata.dev(),
            inode: metadata.ino(),
            created: created.and_then(|time| time.as_nanos().try_into().ok()),
            length: metadata.len(),
            modified: nanos(metadata.mtime(), metadata.mtime_nsec()),
            changed: nanos(metadata.ctime(), metadata.ctime_nsec()),
        }
    }

    pub(super) fn id(&self) -> (u64, u64) {
        (self.device, self.inode)
    }

    /// Whether this file may be the one that had the stamp `earlier`. Only the content can confirm it.
    pub(super) fn is_same_file(&self, earlier: &Self) -> bool {
        // macOS moves the creation time back when the modification time is set to an earlier one.
        let is_not_newer = self.created.zip(earlier.created).is_none_or(|(a, b)| a <= b);
        self.inode == earlier.inode && [0, self.device].contains(&earlier.device) && is_not_newer
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) path: PathBuf,
    /// The path before rotation.
    pub(super) origin: PathBuf,
    pub(super) stamp: Stamp,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Listing {
    /// Each file once, even if several paths lead to it.
    pub(super) entries: Vec<Entry>,
    /// The number of directory entries that were examined.
    pub(super) examined: usize,
}

/// The keys `path`, `exclude` and `rotation.suffix`.
#[derive(Debug)]
pub(super) struct Patterns {
    globs: Vec<Glob>,
    exclude: Vec<Pattern>,
    suffix: Option<Regex>,
}

#[derive(Debug)]
struct Glob {
    /// The directory before the first wildcard.
    base: PathBuf,
    dirs: Vec<Pattern>,
    name: Pattern,
    /// The directories and the name together.
    below_base: Pattern,
}

impl Glob {
    fn new(text: &str, access: &Access) -> Result<Self, ConfigError> {
        let invalid = |reason: &str| ConfigError::invalid("path", text, reason);
        let has_wildcard = |part: &OsStr| part.to_string_lossy().contains(['*', '?', '[']);
        let mut parts: Vec<_> = Path::new(text).iter().collect();
        if parts.last().is_some_and(|last| *last == "**") {
            parts.push(OsStr::new("*"));
        }
        let first_wildcard = parts.iter().position(|part| has_wildcard(part));
        if first_wildcard.is_none() && access.check("path", text)?.is_dir() {
            return Err(invalid("it is a directory; add /* to read the files in it"));
        }
        let (base, rest) = parts.split_at(first_wildcard.unwrap_or(parts.len().saturating_sub(1)));
        if rest.iter().any(|part| *part == "..") {
            return Err(invalid("`..` may not follow a wildcard"));
        }
        let base = access.absolute(PathBuf::from_iter(base));
        access.check("path", &base)?;
        let pattern =
            |part: &OsStr| Pattern::new(&part.to_string_lossy()).map_err(|it| invalid(it.msg));
        let mut dirs = rest.iter().map(|part| pattern(part)).collect::<Result<Vec<_>, _>>()?;
        if dirs.iter().filter(|dir| dir.as_str() == "**").count() > 1 {
            return Err(invalid("a glob may have only one `**`"));
        }
        // Matching backtracks, and takes the name's length to the power of the number of wildcards.
        if dirs.iter().any(is_too_complex) {
            return Err(invalid("a name may have at most four `*`"));
        }
        Ok(Self {
            name: dirs.pop().ok_or_else(|| invalid("it is empty"))?,
            below_base: pattern(PathBuf::from_iter(rest).as_os_str())?,
            base,
            dirs,
        })
    }

    /// Returns the directories that match. `**` does not follow links to directories, which could form a cycle.
    fn directories(&self, access: &Access, examined: &mut usize) -> io::Result<BTreeSet<PathBuf>> {
        let mut found = BTreeSet::new();
        let mut pending = vec![(self.base.clone(), &self.dirs[..])];
        while let Some((dir, parts)) = pending.pop() {
            let Some((part, rest)) = parts.split_first() else {
                found.insert(dir);
                continue;
            };
            let is_recursive = part.as_str() == "**";
            for entry in read_dir(&dir, dir == self.base, access, examined)? {
                let Ok(kind) = entry.file_type() else {
                    continue;
                };
                let name = entry.file_name();
                let name = name.to_string_lossy();
                if is_recursive && kind.is_dir() && !name.starts_with('.') {
                    pending.push((entry.path(), parts));
                } else if !is_recursive && !kind.is_file() && part.matches_with(&name, OPTIONS) {
                    pending.push((entry.path(), rest));
                }
            }
            if is_recursive {
                pending.push((dir, rest));
            }
        }
        Ok(found)
    }
}

fn is_too_complex(pattern: &Pattern) -> bool {
    pattern.as_str().matches('*').count() > 4
}

impl Patterns {
    pub(super) fn new(config: &FileSourceConfig, access: &Access) -> Result<Self, ConfigError> {
        for (key, globs) in [("path", &config.path), ("exclude", &config.exclude)] {
            if globs.len() > MAX_GLOBS {
                let message = format!("{key} may have at most {MAX_GLOBS} globs");
                return Err(ConfigError::new(key, message));
            }
        }
        let exclude = config.exclude.iter().map(|text| match Pattern::new(text) {
            Ok(pattern) if !text.contains('/') && !is_too_complex(&pattern) => Ok(pattern),
            Ok(_) => {
                let reason =
                    "expected a glob for a file's name, without `/` and with at most four `*`";
                Err(ConfigError::invalid("exclude", text, reason))
            }
            Err(error) => Err(ConfigError::invalid("exclude", text, error.msg)),
        });
        let suffix = &config.rotation_suffix;
        let regex = (!suffix.is_empty()).then(|| Regex::new(suffix)).transpose();
        let globs = config.path.iter().map(|text| Glob::new(text, access));
        Ok(Self {
            globs: globs.collect::<Result<_, _>>()?,
            exclude: exclude.collect::<Result<_, _>>()?,
            suffix: regex
                .map_err(|error| ConfigError::invalid("rotation.suffix", suffix, error))?,
        })
    }

    pub(super) fn bases(&self) -> impl Iterator<Item = &Path> {
        self.globs.iter().map(|glob| &*glob.base)
    }

    /// Whether a glob matches the path, and its name is not excluded.
    pub(super) fn selects(&self, path: &Path) -> bool {
        let matches = |glob: &Glob| {
            let below = path.strip_prefix(&glob.base);
            below.is_ok_and(|it| glob.below_base.matches_with(&it.to_string_lossy(), OPTIONS))
        };
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        self.globs.iter().any(matches) && !self.excludes(&name)
    }

    fn excludes(&self, name: &str) -> bool {
        self.exclude.iter().any(|pattern| pattern.matches(name))
    }

    /// Returns the name before rotation, if `name` is that of a rotated file.
    fn unrotated(&self, name: &str) -> Option<String> {
        let found = self.suffix.as_ref()?.find(name)?;
        let rest = [&name[..found.start()], &name[found.end()..]].concat();
        (!found.is_empty() && !matches!(&*rest, "" | "." | "..")).then_some(rest)
    }

    pub(super) fn list(&self, access: &Access) -> io::Result<Listing> {
        let (mut found, mut examined) = (Vec::new(), 0);
        for glob in &self.globs {
            for dir in glob.directories(access, &mut examined)? {
                for entry in read_dir(&dir, dir == glob.base, access, &mut examined)? {
                    let name = entry.file_name();
                    let name = name.to_string_lossy();
                    let unrotated = self.unrotated(&name);
                    let names = [&*name, unrotated.as_deref().unwrap_or(&name)];
                    if !names.iter().any(|name| glob.name.matches_with(name, OPTIONS))
                        || names.iter().any(|name| self.excludes(name))
                    {
                        continue;
                    }
                    let Some((stamp, is_link)) = examine(&entry, access) else {
                        continue;
                    };
                    let path = entry.path();
                    let origin = unrotated.map_or_else(|| path.clone(), |name| dir.join(name));
                    found.push((is_link, Entry { path, origin, stamp }));
                }
            }
        }
        found.sort_by(|a, b| (a.0, a.1.path.as_os_str()).cmp(&(b.0, b.1.path.as_os_str())));
        let mut ids = HashSet::new();
        let entries = found.into_iter().map(|(_, entry)| entry);
        let entries = entries.filter(|entry| ids.insert(entry.stamp.id())).collect();
        Ok(Listing { entries, examined })
    }
}

/// Returns all regular files of a directory, whatever their names.
pub(super) fn all_files(dir: &Path, access: &Access) -> io::Result<Vec<(PathBuf, Stamp)>> {
    let entries = read_dir(dir, false, access, &mut 0)?.into_iter();
    let files = entries.filter_map(|entry| Some((entry.path(), examine(&entry, access)?.0)));
    Ok(files.collect())
}

/// Returns the stamp of a regular file that may be read, and whether the entry is a link to it.
fn examine(entry: &DirEntry, access: &Access) -> Option<(Stamp, bool)> {
    let mut metadata = entry.metadata().ok()?;
    let is_link = metadata.is_symlink();
    if is_link {
        let real = access.resolve(entry.path()).inspect_err(|error| {
            tracing::debug!(%error, "skipping a link");
        });
        metadata = fs::metadata(real.ok()?).ok()?;
    }
    metadata.is_file().then(|| (Stamp::of(&metadata), is_link))
}

/// A directory that does not exist is empty. So is one that may not be read, unless the configuration names it.
fn read_dir(
    dir: &Path,
    is_named: bool,
    access: &Access,
    examined: &mut usize,
) -> io::Result<Vec<DirEntry>> {
    let limit = MAX_ENTRIES.saturating_sub(*examined);
    let entries = access.resolve(dir).and_then(|_| fs::read_dir(dir));
    let entries = entries.and_then(|it| it.take(limit + 1).collect::<io::Result<Vec<_>>>());
    match entries {
        Ok(entries) if entries.len() > limit => Err(io::Error::other(format!(
            "the directories that `path` selects have more than {MAX_ENTRIES} entries"
        ))),
        Ok(entries) => {
            *examined += entries.len();
            Ok(entries)
        }
        Err(error) => match error.kind() {
            ErrorKind::NotFound | ErrorKind::NotADirectory => Ok(Vec::new()),
            ErrorKind::PermissionDenied if !is_named => Ok(Vec::new()),
            _ if !is_named && !dir.is_dir() => Ok(Vec::new()),
            kind => Err(io::Error::new(kind, format!("cannot list {dir:?}: {error}"))),
        },
    }
}
