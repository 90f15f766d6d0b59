//! Damages a node's files at random, on a simulated disk or a real one.
//!
//! Every change is synced, so a later power loss does not undo it.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use odeon_kernel::{Disk, OpenMode, Rng};

/// A copy of a directory, without what a node never reads: reserved space, and files that were set aside as corrupt.
#[derive(Debug)]
pub struct Backup {
    root: PathBuf,
    /// The bytes of each file, and `None` for each directory.
    entries: BTreeMap<PathBuf, Option<Vec<u8>>>,
}

impl Backup {
    /// Copies `root`, which must not change meanwhile.
    ///
    /// # Errors
    /// The disk fails.
    pub fn take(disk: &dyn Disk, root: &Path) -> io::Result<Self> {
        let (mut entries, mut pending) = (BTreeMap::new(), vec![root.to_owned()]);
        while let Some(directory) = pending.pop() {
            for entry in disk.read_dir(&directory)? {
                if entry.name.starts_with(".reserve-") || entry.name.ends_with(".corrupt") {
                    continue;
                }
                let path = directory.join(entry.name);
                let bytes = (!entry.is_dir).then(|| disk.read(&path)).transpose()?;
                pending.extend(entry.is_dir.then(|| path.clone()));
                entries.insert(path, bytes);
            }
        }
        let root = root.to_owned();
        Ok(Self { root, entries })
    }

    /// The files and their bytes, sorted by path.
    pub fn files(&self) -> impl Iterator<Item = (&Path, &[u8])> {
        let entries = self.entries.iter();
        entries.filter_map(|(path, bytes)| Some((path.as_path(), bytes.as_deref()?)))
    }

    /// Makes the directory on `disk` a copy of this one. It may be another node's disk, or an empty one.
    ///
    /// # Errors
    /// The disk fails.
    pub fn put_back(&self, disk: &dyn Disk) -> io::Result<()> {
        if disk.exists(&self.root) {
            disk.remove_dir_all(&self.root)?;
        }
        disk.create_dir_all(&self.root)?;
        disk.sync_dir(self.root.parent().expect("it is not the disk's root"))?;
        self.restore(disk, &self.root)
    }

    /// Removes the entries at and below `target` from the disk.
    fn remove(&self, disk: &dyn Disk, target: &Path) -> io::Result<()> {
        let entries = self.entries.iter().rev();
        for (path, bytes) in entries.filter(|(path, _)| path.starts_with(target)) {
            match bytes {
                Some(_) => disk.remove_file(path)?,
                None => disk.remove_dir_all(path)?,
            }
            disk.sync_dir(path.parent().expect("it is below the root"))?;
        }
        Ok(())
    }

    /// Writes the entries at and below `target` to the disk.
    fn restore(&self, disk: &dyn Disk, target: &Path) -> io::Result<()> {
        let entries = self.entries.iter();
        for (path, bytes) in entries.filter(|(path, _)| path.starts_with(target)) {
            match bytes {
                Some(bytes) => write(disk, path, bytes, 0)?,
                None => disk.create_dir_all(path)?,
            }
            disk.sync_dir(path.parent().expect("it is below the root"))?;
        }
        Ok(())
    }
}

/// A kind of damage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// One bit of a file changes.
    FlipBit,
    /// A file loses its end.
    Truncate,
    /// A file is removed.
    DeleteFile,
    /// A directory is removed.
    DeleteDirectory,
    /// A file is replaced by its backup.
    RollBackFile,
    /// A directory is replaced by its backup.
    RollBackDirectory,
    /// The whole backup is restored.
    RollBackAll,
}

impl Damage {
    /// Chooses a kind.
    pub fn random(rng: &Rng) -> Self {
        match rng.below(12) {
            0..3 => Self::FlipBit,
            3 => Self::Truncate,
            4 | 5 => Self::DeleteFile,
            6 => Self::DeleteDirectory,
            7 => Self::RollBackFile,
            8 => Self::RollBackDirectory,
            _ => Self::RollBackAll,
        }
    }

    /// Damages one of the paths below the backup's root that `is_allowed` accepts. Returns a description, or `None`
    /// if no path qualifies.
    ///
    /// # Errors
    /// The disk fails.
    pub fn apply(
        self,
        disk: &dyn Disk,
        backup: &Backup,
        rng: &Rng,
        is_allowed: impl Fn(&Path) -> bool,
    ) -> io::Result<Option<String>> {
        let now = Backup::take(disk, &backup.root)?;
        let candidates = now.entries.iter().filter(|&(path, bytes)| {
            let old = backup.entries.get(path);
            is_allowed(path)
                && match self {
                    Self::FlipBit | Self::Truncate => used_bytes(bytes.as_deref()) > 0,
                    Self::DeleteFile => bytes.is_some(),
                    Self::DeleteDirectory => bytes.is_none(),
                    Self::RollBackFile => old.is_some_and(|old| old != bytes),
                    Self::RollBackDirectory => old == Some(&None),
                    Self::RollBackAll => false,
                }
        });
        let chosen = choose(candidates.map(|(path, _)| path.as_path()), rng);
        let Some(path) = chosen.or((self == Self::RollBackAll).then_some(&*backup.root)) else {
            return Ok(None);
        };
        let mut description = format!("{self:?} {}", path.display());
        match self {
            Self::FlipBit | Self::Truncate => {
                let bytes = now.entries[path].as_deref().unwrap_or_default();
                let position = rng.below(used_bytes(Some(bytes)));
                description += &format!(" at byte {position} of {}", bytes.len());
                if self == Self::FlipBit {
                    let byte = bytes[position as usize] ^ (1_u8 << rng.below(8));
                    write(disk, path, &[byte], position)?;
                } else {
                    let file = disk.open(path, OpenMode::ReadWrite)?;
                    file.set_len(position)?;
                    file.sync_data()?;
                }
            }
            Self::DeleteFile | Self::DeleteDirectory => now.remove(disk, path)?,
            Self::RollBackFile | Self::RollBackDirectory | Self::RollBackAll => {
                now.remove(disk, path)?;
                backup.restore(disk, path)?;
            }
        }
        Ok(Some(description))
    }
}

/// The length of a file without the zeros at its end, which are usually preallocated.
fn used_bytes(bytes: Option<&[u8]>) -> u64 {
    let last = bytes.and_then(|bytes| bytes.iter().rposition(|byte| *byte != 0));
    last.map_or(0, |last| last as u64 + 1)
}

/// Chooses a kind of name first and then a path, so that a kind with few files is hit too. Half of the choices are
/// limited to the files that hold records.
fn choose<'a>(paths: impl Iterator<Item = &'a Path>, rng: &Rng) -> Option<&'a Path> {
    let mut kinds: BTreeMap<String, Vec<&Path>> = BTreeMap::new();
    for path in paths {
        let kind = path.file_name()?.to_str()?.replace(char::is_numeric, "");
        kinds.entry(kind).or_default().push(path);
    }
    let has_records = |kind: &String| [".log", ".raft", "odeon-journal-"].contains(&kind.as_str());
    if rng.below(2) == 0 && kinds.keys().any(has_records) {
        kinds.retain(|kind, _| has_records(kind));
    }
    let paths = kinds.values().nth(rng.below(kinds.len() as u64) as usize)?;
    Some(paths[rng.below(paths.len() as u64) as usize])
}

fn write(disk: &dyn Disk, path: &Path, bytes: &[u8], position: u64) -> io::Result<()> {
    let file = disk.open(path, OpenMode::Create)?;
    file.write_all_at(&[IoSlice::new(bytes)], position)?;
    file.sync_data()
}
