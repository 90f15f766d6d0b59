//! Reads and removes the journal that an earlier process left.
//!
//! A journal that may lack committed entries is *damaged*. Its remaining entries are replayed unless its fences are
//! unusable, and its files are quarantined instead of removed.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use odeon_kernel::disk::OpenMode;
use odeon_kernel::locks::lock;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_model::{Offset, TopicPartition};

use super::{Files, Journal, Phase};
use crate::error::{At, LogError, Result, UnlessCorrupt, later_if_full};
use crate::file_io::files::remove_if_there;
use crate::file_io::quarantine;
use crate::format::checkpoint;
use crate::format::journal::{
    Entry, FENCES, FILES, HEADER_BYTES, Header, LENGTH_BYTES, NoHeader, REMOVED, entries,
    secret_key,
};
use crate::format::meta::{MetaProperties, has_journal};

/// The maximum size of a file: half of the largest `odeon.log.journal.bytes`.
const FILE_BYTES_MAX: u64 = 512 << 20;
/// Each file takes at most this fraction of its disk.
const DISK_PARTS: u64 = 64;

impl Journal {
    /// Returns the valid entries of each partition, oldest first. `is_clean` is true after a clean shutdown. Blocks.
    ///
    /// # Errors
    /// `Corrupt` if a file is too large or of a later format; `Io`.
    pub(crate) fn read(&self, is_clean: bool) -> Result<BTreeMap<TopicPartition, Vec<Entry>>> {
        let (fences, found) = match self.disk.exists(&self.dir.join(REMOVED)) {
            true => Default::default(),
            false => self.read_files(is_clean)?,
        };
        // A log may be fenced while this journal still exists. That fence must cover every entry, and must not be lower
        // than an earlier fence.
        let sequences = fences.iter().filter(|(key, _)| **key != secret_key());
        let mut last_sequence = sequences.map(|(_, fence)| *fence).max().unwrap_or(0);
        let mut by_partition: BTreeMap<_, Vec<Entry>> = BTreeMap::new();
        for entry in found {
            last_sequence = last_sequence.max(entry.sequence);
            let fence = fences.get(&entry.partition).copied().unwrap_or(0);
            if entry.sequence > fence || is_planted(Bug::ReplayPastTruncation) {
                let partition = entry.partition.clone();
                by_partition.entry(partition).or_default().push(entry);
            }
        }
        *lock(&self.fences) = fences;
        let mut queue = lock(&self.queue);
        queue.phase = Phase::Replaying;
        queue.last_sequence = last_sequence;
        Ok(by_partition)
    }

    /// Returns the fences and all entries in order.
    fn read_files(&self, is_clean: bool) -> Result<(checkpoint::Table, Vec<Entry>)> {
        let fences =
            checkpoint::read_offsets(&self.disk, &self.dir.join(FENCES)).unless_corrupt()?;
        let secret = fences.as_ref().map(|fences| fences.get(&secret_key()).copied());
        let must_exist = !is_clean
            && (secret.flatten().is_some()
                || (!self.has_files() && MetaProperties::names_journal(&self.disk, &self.dir)?));
        let mut found = Vec::new();
        for path in FILES.map(|name| self.dir.join(name)) {
            let Some((header, file)) = self.read_file(&path, must_exist)? else {
                continue;
            };
            let (entries, is_damaged) = entries(header, &file);
            if secret != Some(header.secret()) {
                for entry in entries {
                    let mut queue = lock(&self.queue);
                    let end = queue.skipped_ends.entry(entry.partition).or_default();
                    *end = entry.end_offset.max(*end);
                }
                self.note_damage(&path, "its fences are missing, corrupt or of another journal");
                continue;
            }
            if is_damaged {
                self.note_damage(&path, "committed entries are corrupt or missing");
            }
            found.extend(entries);
        }
        found.sort_by_key(|entry| entry.sequence);
        Ok((fences.unwrap_or_default(), found))
    }

    fn note_damage(&self, path: &Path, reason: &str) {
        tracing::error!(
            path = %path.display(),
            reason,
            "a journal file is damaged; any log of its directory may lack acknowledged records"
        );
        lock(&self.queue).is_damaged = true;
        self.keep_files();
    }

    /// Returns whether committed entries may be missing.
    pub(crate) fn is_damaged(&self) -> bool {
        lock(&self.queue).is_damaged
    }

    /// If committed entries may be missing, returns an end offset that the partition may have had, or 0.
    pub(crate) fn lost_end(&self, partition: &TopicPartition) -> Option<Offset> {
        let queue = lock(&self.queue);
        queue.is_damaged.then(|| queue.skipped_ends.get(partition).copied().unwrap_or(0))
    }

    /// Makes [`Journal::remove`] quarantine the files of the earlier process.
    pub(crate) fn keep_files(&self) {
        lock(&self.queue).keeps_files = true;
    }

    /// Returns a file's header and content, if it has live entries.
    fn read_file(&self, path: &Path, must_exist: bool) -> Result<Option<(Header, Bytes)>> {
        let absent = || {
            if must_exist {
                self.note_damage(path, "it is missing or empty");
            }
            Ok(None)
        };
        let file = match self.disk.open(path, OpenMode::Read) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return absent(),
            opened => opened.at("opening", path)?,
        };
        let corrupt = |detail| {
            let path = path.to_owned();
            Err(LogError::Corrupt { path, detail })
        };
        let mut start = [0; HEADER_BYTES + LENGTH_BYTES];
        if file.read_at(&mut start, 0).at("reading", path)? == 0 {
            return absent();
        }
        match Header::parse(&start) {
            Ok(_) if file.len().at("reading the size of", path)? > FILE_BYTES_MAX => {
                corrupt(format!("a journal file has at most {FILE_BYTES_MAX} bytes"))
            }
            Ok(header) => Ok(Some((header, file.read().at("reading", path)?.into()))),
            Err(NoHeader::Unused) => Ok(None),
            Err(NoHeader::Invalid) => {
                self.note_damage(path, "its header is corrupt");
                Ok(None)
            }
            Err(NoHeader::Version(version)) => corrupt(format!(
                "the journal has version {version}, which only a later release can replay"
            )),
        }
    }

    /// Runs [`MetaProperties::mark_tiered`] under the lock with which the journal changes the same file.
    pub(crate) fn mark_tiered(&self) -> Result<()> {
        let _fences = lock(&self.fences);
        MetaProperties::mark_tiered(&self.disk, &self.dir)
    }

    pub(crate) fn has_files(&self) -> bool {
        has_journal(&self.disk, &self.dir)
    }

    /// Durably removes the files. No segment may depend on them, and the journal must not be enabled. Blocks.
    pub(crate) fn remove(&self, now_ms: i64) -> Result<()> {
        *lock(&self.files) = Files::default();
        let mut fences = lock(&self.fences);
        let existing = |names: &[&str]| -> Vec<_> {
            let paths = names.iter().map(|name| self.dir.join(name));
            paths.filter(|path| self.disk.exists(path)).collect()
        };
        // Any failure takes the directory offline, because a second attempt would find no files and skip the sync.
        let sync = || {
            self.disk.sync_dir(&self.dir).map_err(std::io::Error::other).at("syncing", &self.dir)
        };
        let rename = |from: &Path, to: &Path| {
            self.reserve.retry(LogError::is_out_of_room, || {
                self.disk.rename(from, to).at("renaming", from)
            })?;
            sync()
        };
        if std::mem::take(&mut lock(&self.queue).keeps_files) {
            self.has_quarantine.store(true, Ordering::Release);
            for path in existing(&FILES) {
                rename(&path, &quarantine::new_name(&self.disk, &path, now_ms).1)?;
            }
        }
        // One rename makes all files obsolete, so that an interrupted removal does not look like damage.
        if let Some(path) = existing(&[FENCES, FILES[0], FILES[1]]).first() {
            later_if_full(rename(path, &self.dir.join(REMOVED)))?;
        }
        let remove = |names: &[&str]| {
            let paths = existing(names);
            paths.iter().try_for_each(|path| remove_if_there(&self.disk, path))?;
            paths.first().map_or(Ok(()), |_| sync())
        };
        // The fences must outlive the entries.
        remove(&FILES)?;
        remove(&[FENCES])?;
        fences.clear();
        let mut queue = lock(&self.queue);
        queue.phase = Phase::Open;
        queue.retain_logs(|_, _| false);
        drop(queue);
        let update = || MetaProperties::update_version(&self.disk, &self.dir);
        let updated = self.reserve.retry(LogError::is_out_of_room, update);
        later_if_full(updated.and_then(|()| remove(&[REMOVED])))
    }

    /// Accepts entries from now on, unless `size_bytes` is 0. The files of an earlier process must have been removed.
    pub(crate) fn enable(&self, size_bytes: u64, secret: u32) {
        let space = self.disk.space_bytes(&self.dir);
        let share = space.map_or(u64::MAX, |(_, total)| total / DISK_PARTS);
        let limit_bytes = (size_bytes / 2).min(share).min(FILE_BYTES_MAX);
        *lock(&self.files) = Files::new(limit_bytes, secret);
        lock(&self.queue).is_enabled = limit_bytes > 0;
    }
}
