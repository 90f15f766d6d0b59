//! Group commit: one write and one fsync for all submitted entries. One commit runs at a time, and it makes a prefix of
//! its entries durable.

use std::io::IoSlice;
use std::sync::Arc;

use odeon_kernel::SharedClock;
use odeon_kernel::locks::lock;
use odeon_kernel::sim::{Bug, is_planted};

use super::rotation::ActiveFile;
use super::{Journal, Submitted};
use crate::error::{At, Result};
use crate::file_io::dir::DirState;
use crate::format::journal::{FILES, Header};

/// A file grows by at most this number of zeros at a time. An fsync of blocks that were written before needs no
/// commit of the file system's own journal, which halves its time.
const GROWTH_BYTES: u64 = 256 << 10;
static ZEROS: [u8; 4096] = [0; 4096];

/// The pending commit of a journal's submitted entries, which its holder must run. A journal has at most one.
#[derive(Debug)]
#[must_use = "entries wait until the commit has run"]
pub struct JournalCommit {
    /// `None` once the results have been reported.
    dir: Option<Arc<DirState>>,
    clock: SharedClock,
}

/// The result of a [`JournalCommit`].
#[derive(Debug)]
#[must_use = "the logs wait for their results"]
pub struct CommittedEntries {
    commit: JournalCommit,
    entries: Vec<Submitted>,
    /// The number of entries, from the first, that are durable. The others were declined.
    durable: usize,
}

impl JournalCommit {
    pub(crate) fn new(dir: Arc<DirState>, clock: SharedClock) -> Self {
        Self { dir: Some(dir), clock }
    }

    /// Writes and syncs the submitted entries. Those for which there is no space are declined. Any other failure
    /// takes the directory offline. Blocks.
    pub fn run(self) -> CommittedEntries {
        let (mut entries, mut durable) = (Vec::new(), 0);
        if let Some(dir) = &self.dir {
            entries = std::mem::take(&mut lock(&dir.journal.queue).submitted);
            let began = self.clock.monotonic();
            durable = dir.journal.commit(dir, &entries).unwrap_or_else(|error| {
                dir.check_io(&error);
                0
            });
            let bytes = entries[..durable].iter().map(|one| one.entry.size_bytes() as u64);
            dir.note_sync(began, self.clock.monotonic(), bytes.sum());
        }
        CommittedEntries { commit: self, entries, durable }
    }
}

impl Drop for JournalCommit {
    /// Lets the next entry start a commit if this one's task was cancelled.
    fn drop(&mut self) {
        let Some(dir) = &self.dir else {
            return;
        };
        lock(&dir.journal.queue).has_committer = false;
        if std::thread::panicking() {
            dir.fail("a commit of the journal panicked");
        }
    }
}

impl CommittedEntries {
    /// Reports the results to the logs. Returns the next commit if more entries have been submitted. Does no I/O.
    pub fn notify(self) -> Option<JournalCommit> {
        let mut commit = self.commit;
        for (index, submitted) in self.entries.into_iter().enumerate() {
            (submitted.on_commit)(index < self.durable);
        }
        let dir = commit.dir.take()?;
        let has_more = {
            let mut queue = lock(&dir.journal.queue);
            queue.has_committer = !queue.submitted.is_empty();
            queue.has_committer
        };
        has_more.then(|| JournalCommit::new(dir, commit.clock.clone()))
    }
}

/// Lists the bytes of a commit without copying its batches. `heads` has `header_bytes` of the file's header, and then
/// the head of each entry.
fn interleave<'a>(
    mut heads: &'a [u8],
    mut header_bytes: usize,
    entries: &'a [Submitted],
) -> Vec<IoSlice<'a>> {
    let mut slices = Vec::with_capacity(2 * entries.len());
    for Submitted { entry, .. } in entries {
        let head;
        (head, heads) = heads.split_at(std::mem::take(&mut header_bytes) + entry.head_bytes());
        slices.extend([IoSlice::new(head), IoSlice::new(&entry.batches)]);
    }
    slices
}

impl Journal {
    /// Returns the number of entries, from the first, that it made durable.
    fn commit(&self, dir: &DirState, entries: &[Submitted]) -> Result<usize> {
        let mut files = lock(&self.files);
        dir.check()?;
        let Some(first) = entries.first().filter(|_| lock(&self.queue).is_enabled) else {
            return Ok(0);
        };
        let size_bytes: usize = entries.iter().map(|one| one.entry.size_bytes()).sum();
        let limit = files.limit_bytes;
        let sequence = first.entry.sequence;
        let Some(active) = self.file_for(&mut files, sequence, size_bytes as u64)? else {
            return Ok(0);
        };
        let mut heads = Vec::new();
        if active.position == 0 {
            active.header.encode(&mut heads);
        }
        let (header_bytes, mut count) = (heads.len(), 0);
        let mut end = active.position + header_bytes as u64;
        for Submitted { entry, .. } in entries {
            end += entry.size_bytes() as u64;
            if end > limit {
                break;
            }
            let salt = active.header.salt;
            // The complement marks the start of a commit. Only the last commit can be torn, so an invalid entry before
            // such a mark is corruption.
            entry.encode_head(if count == 0 { !salt } else { salt }, &mut heads);
            // Also if the write fails, because some of it may reach the file.
            active.last_sequence = entry.sequence;
            count += 1;
        }
        if count > 0 {
            let slices = interleave(&heads, header_bytes, &entries[..count]);
            self.write(dir, active, slices, limit)?;
        }
        Ok(count)
    }

    fn write(
        &self,
        dir: &DirState,
        active: &mut ActiveFile,
        mut slices: Vec<IoSlice<'_>>,
        limit: u64,
    ) -> Result<()> {
        let (slot, path) = (&mut active.slot, &self.dir);
        let end = active.position + slices.iter().map(|slice| slice.len() as u64).sum::<u64>();
        let mut len = slot.len;
        let header = Header { synced_len: Some(len as u32), ..active.header };
        if header != active.header {
            // The previous commit extended the file.
            let mut bytes = Vec::new();
            header.encode(&mut bytes);
            slot.file
                .write_all_at(&[IoSlice::new(&bytes)], 0)
                .at("writing the journal in", path)?;
            active.header = header;
        }
        if end > len {
            len = (end + end.min(GROWTH_BYTES)).min(limit);
            let space = || self.disk.space_bytes(path);
            let taken = dir.headroom.take(len - slot.len, space);
            taken.at("extending the journal in", path)?;
            for start in (end..len).step_by(ZEROS.len()) {
                let count = ZEROS.len().min((len - start) as usize);
                slices.push(IoSlice::new(&ZEROS[..count]));
            }
        }
        let written = slot.file.write_all_at(&slices, active.position);
        written.at("writing the journal in", path)?;
        slot.len = len;
        if !is_planted(Bug::UnsyncedJournal) {
            let synced = slot.file.sync_data();
            self.check_synced(dir, FILES[slot.index], synced)?;
        }
        active.position = end;
        Ok(())
    }

    /// Takes the directory offline after a failed fsync, whatever its code: a later one would skip the pages.
    pub(super) fn check_synced(
        &self,
        dir: &DirState,
        name: &str,
        synced: std::io::Result<()>,
    ) -> Result<()> {
        synced.or_else(|error| {
            let failed = Err(error).at("syncing", &self.dir.join(name));
            failed.inspect_err(|error| dir.fail(&format!("fsync failed: {error}")))
        })
    }
}
