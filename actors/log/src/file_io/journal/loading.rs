//! Reading the journal that an earlier process left, and removing it.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use odeon_kernel::disk::OpenMode;
use odeon_kernel::locks::lock;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_model::TopicPartition;

use super::{Files, Journal, Phase};
use crate::error::{At, LogError, Result, later_if_full};
use crate::file_io::files::remove_if_there;
use crate::format::checkpoint;
use crate::format::journal::{Entry, FENCES, FILES, HEADER_BYTES, Header, NoHeader, entries};
use crate::format::meta::{MetaProperties, has_journal};

/// The maximum size of a file: half of the largest `odeon.log.journal.bytes`.
const FILE_BYTES_MAX: u64 = 512 << 20;
/// Each file takes at most this fraction of its disk.
const DISK_PARTS: u64 = 64;

impl Journal {
    /// Returns the valid entries of each partition, oldest first. Blocks.
    ///
    /// # Errors
    /// `Corrupt` if the fences are unreadable, or a file is too large or of a later format; `Io`.
    pub(crate) fn read(&self) -> Result<BTreeMap<TopicPartition, Vec<Entry>>> {
        let mut found = Vec::new();
        for name in FILES {
            found.extend(self.read_file(&self.dir.join(name))?);
        }
        found.sort_by_key(|(header, _)| header.first_sequence);
        let fences = match found.is_empty() {
            true => checkpoint::Table::new(),
            false => checkpoint::read_offsets(&self.disk, &self.dir.join(FENCES))?,
        };
        let mut last_sequence = fences.values().copied().max().unwrap_or(0);
        let mut by_partition: BTreeMap<_, Vec<Entry>> = BTreeMap::new();
        for entry in found
            .iter()
            .flat_map(|(header, file)| entries(*header, file))
        {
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

    /// Returns a file's header and content, if it has live entries.
    fn read_file(&self, path: &Path) -> Result<Option<(Header, Bytes)>> {
        let file = match self.disk.open(path, OpenMode::Read) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            opened => opened.at("opening", path)?,
        };
        let corrupt = |detail| {
            let path = path.to_owned();
            Err(LogError::Corrupt { path, detail })
        };
        let mut start = [0; HEADER_BYTES];
        file.read_at(&mut start, 0).at("reading", path)?;
        match Header::parse(&start) {
            Ok(_) if file.len().at("reading the size of", path)? > FILE_BYTES_MAX => {
                corrupt(format!("a journal file has at most {FILE_BYTES_MAX} bytes"))
            }
            Ok(header) => Ok(Some((header, file.read().at("reading", path)?.into()))),
            Err(NoHeader::Unused) => Ok(None),
            Err(NoHeader::Invalid) => {
                tracing::warn!(
                    path = %path.display(),
                    "ignoring a journal file whose header is incomplete or corrupt"
                );
                Ok(None)
            }
            Err(NoHeader::Version(version)) => corrupt(format!(
                "the journal has version {version}, which only a later release can replay"
            )),
        }
    }

    pub(crate) fn has_files(&self) -> bool {
        has_journal(&self.disk, &self.dir)
    }

    /// Durably removes the files. No segment may depend on them, and the journal must not be enabled. Blocks.
    pub(crate) fn remove(&self) -> Result<()> {
        let mut fences = lock(&self.fences);
        *lock(&self.files) = Files::default();
        // The fences must outlive the entries.
        for names in [&FILES[..], &[FENCES]] {
            let paths = names.iter().map(|name| self.dir.join(name));
            let paths: Vec<_> = paths.filter(|path| self.disk.exists(path)).collect();
            for path in &paths {
                remove_if_there(&self.disk, path)?;
            }
            if !paths.is_empty() {
                // A second attempt would find no files and skip this sync.
                let synced = self.disk.sync_dir(&self.dir).map_err(std::io::Error::other);
                synced.at("syncing", &self.dir)?;
            }
        }
        fences.clear();
        let mut queue = lock(&self.queue);
        queue.phase = Phase::Open;
        queue.logs.clear();
        drop(queue);
        let update = || MetaProperties::update_version(&self.disk, &self.dir);
        later_if_full(self.reserve.retry(LogError::is_out_of_room, update))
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
