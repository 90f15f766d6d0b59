//! The only writer of an open log's files, and its thread. A change is durable before its callback runs.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use odeon_kernel::Blocking;
use odeon_kernel::disk::{DiskFile, OpenMode, SharedDisk, is_out_of_space};
use odeon_kernel::locks::lock;
use openraft::type_config::TypeConfigExt;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::end_mark;
use super::frame::{self, Body};
use super::hard_state::HardState;
use super::index::{Index, Location};
use super::recovery::segment_path;
use crate::space::Space;
use crate::types::{Entry, LogId, StoredEntry, Types, Vote};

/// The backoff of a change that is waiting for disk space.
const SPACE_BACKOFF: Duration = Duration::from_millis(200);

/// Called with the outcome once it is known; never twice.
pub(super) type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

/// A change of the log. Changes take effect in the order they are sent.
pub(super) enum Change {
    /// Appends entries.
    Append(Vec<Entry>),
    /// Replaces the vote.
    Vote(Vote),
    /// Removes all entries after this one, or all entries for `None`.
    Truncate(Option<u64>),
    /// Notes that nothing up to this entry is needed, and removes segments that hold no more.
    Purge(LogId),
    /// Completes when all earlier changes and the end mark are durable.
    Barrier,
}

impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Append(entries) => write!(f, "append {} entries", entries.len()),
            Self::Vote(vote) => write!(f, "vote {vote}"),
            Self::Truncate(after) => write!(f, "truncate after {after:?}"),
            Self::Purge(upto) => write!(f, "purge to {upto}"),
            Self::Barrier => write!(f, "barrier"),
        }
    }
}

/// A segment file.
#[derive(Debug)]
pub(super) struct Segment {
    /// The index of its first entry, and its name.
    pub(super) base: u64,
    /// The index of its last entry.
    pub(super) last: u64,
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) len: u64,
    /// Bytes at the start known to be durable.
    pub(super) synced: u64,
}

#[derive(Debug)]
pub(super) struct Writer {
    pub(super) disk: SharedDisk,
    pub(super) dir: PathBuf,
    pub(super) segment_bytes: u64,
    pub(super) segments: VecDeque<Segment>,
    pub(super) state: HardState,
    pub(super) index: Arc<Mutex<Index>>,
    /// Why nothing is written any more. A failed write or sync is never tried again, unless it lacked
    /// space: what the disk holds is unknown from then on.
    pub(super) failed: Option<String>,
    pub(super) space: Arc<Space>,
    /// Changes that have not been started.
    pub(super) queue: VecDeque<(Change, DoneBox)>,
    /// The entries of the appends in progress that are not durable yet, and the callbacks of those appends.
    pub(super) unwritten: VecDeque<Entry>,
    pub(super) waiting: Vec<DoneBox>,
}

impl Writer {
    /// Performs changes in order; consecutive appends share one sync. On a full disk, the rest stays queued for the
    /// next call.
    fn perform(&mut self, changes: impl IntoIterator<Item = (Change, DoneBox)>) {
        self.queue.extend(changes);
        loop {
            let next = self.queue.pop_front();
            if let Some((Change::Append(entries), done)) = next {
                self.unwritten.extend(entries);
                self.waiting.push(done);
                continue;
            }
            let is_appended = self.append_all();
            let Some((change, done)) = next else {
                break;
            };
            let outcome = is_appended.then(|| self.attempt(|writer| writer.apply(&change)));
            let Some(outcome) = outcome.flatten() else {
                self.queue.push_front((change, done));
                break;
            };
            done.0(outcome);
        }
    }

    /// Whether changes are waiting for disk space.
    fn is_stalled(&self) -> bool {
        !self.queue.is_empty() || !self.waiting.is_empty()
    }

    fn apply(&mut self, change: &Change) -> io::Result<()> {
        match *change {
            Change::Vote(vote) => self.vote(vote),
            Change::Truncate(after) => self.truncate(after),
            Change::Purge(upto) => self.purge(upto),
            Change::Barrier => end_mark::sync(&self.disk, &self.dir),
            Change::Append(_) => Ok(()),
        }
    }

    /// Completes the appends in progress. Returns false if they are waiting for disk space.
    fn append_all(&mut self) -> bool {
        if self.waiting.is_empty() {
            return true;
        }
        let Some(outcome) = self.attempt(Self::append) else {
            return false;
        };
        let is_synced = |segment: &Segment| segment.synced == segment.len;
        assert!(
            outcome.is_err()
                || (self.unwritten.is_empty() && self.segments.back().is_none_or(is_synced)),
            "an append would be confirmed before it is durable"
        );
        self.unwritten.clear();
        for DoneBox(done) in self.waiting.drain(..) {
            done(match &outcome {
                Ok(()) => Ok(()),
                Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
            });
        }
        true
    }

    /// Runs `work`, which must be safe to repeat after it lacked disk space. Returns `None` if it has to wait.
    fn attempt(&mut self, work: impl Fn(&mut Self) -> io::Result<()>) -> Option<io::Result<()>> {
        if let Some(why) = &self.failed {
            let why = format!("the Raft log failed earlier: {why}");
            return Some(Err(io::Error::other(why)));
        }
        let space = Arc::clone(&self.space);
        let outcome = space.reserve.retry(is_out_of_space, || work(self));
        match &outcome {
            Ok(()) => space.note_written(),
            Err(error) if space.may_wait(error) => {
                space.note_waiting(error);
                return None;
            }
            Err(error) => {
                tracing::error!(dir = %self.dir.display(), %error, "failed to write the metadata log");
                self.failed = Some(error.to_string());
            }
        }
        Some(outcome)
    }

    fn append(&mut self) -> io::Result<()> {
        while let Some(base) = self.unwritten.front().map(|first| first.log_id.index) {
            let is_full = |segment: &Segment| segment.len >= self.segment_bytes.max(1);
            if self.segments.back().is_none_or(is_full) {
                self.roll(base)?;
            }
            self.append_to_last_segment()?;
        }
        Ok(())
    }

    /// Writes and syncs as many entries as fit into the last segment.
    fn append_to_last_segment(&mut self) -> io::Result<()> {
        let segment = self.segments.back_mut().ok_or_else(|| io::Error::other("no segment"))?;
        let (base, mut placed, mut bytes) = (segment.base, Vec::new(), Vec::new());
        for entry in &self.unwritten {
            let position = segment.len + bytes.len() as u64;
            if position >= self.segment_bytes && !placed.is_empty() {
                break;
            }
            let body = Body { synced: segment.synced, entry: StoredEntry::from(entry.clone()) };
            let len = frame::encode(&mut bytes, base, position, &body)?;
            placed.push((entry.log_id, Location { base, position, len }));
        }
        let written = segment.file.write_all_at(&[IoSlice::new(&bytes)], segment.len);
        if let Err(error) = written.and_then(|()| segment.file.sync_data()) {
            if is_out_of_space(&error) {
                // The retry writes everything again, so it does not rely on pages whose sync failed.
                segment.file.set_len(segment.len)?;
            }
            return Err(error);
        }
        segment.len += bytes.len() as u64;
        segment.synced = segment.len;
        if let Some((last, _)) = placed.last() {
            end_mark::write(&self.disk, &self.dir, *last);
        }
        self.unwritten.drain(..placed.len());
        let mut index = lock(&self.index);
        for (id, location) in placed {
            segment.last = id.index;
            index.placed(id, location);
        }
        index.evict();
        Ok(())
    }

    fn roll(&mut self, base: u64) -> io::Result<()> {
        let path = segment_path(&self.dir, base);
        let file = self.disk.open(&path, OpenMode::CreateNew)?;
        if let Err(error) = self.disk.sync_dir(&self.dir) {
            // A retry creates it again.
            let _ = self.disk.remove_file(&path);
            return Err(error);
        }
        lock(&self.index).files.insert(base, Arc::clone(&file));
        self.segments.push_back(Segment { base, last: base, path, file, len: 0, synced: 0 });
        Ok(())
    }

    fn vote(&mut self, vote: Vote) -> io::Result<()> {
        self.state.vote = Some(vote.into());
        self.state.write(&self.disk, &self.dir)?;
        lock(&self.index).vote = Some(vote);
        Ok(())
    }

    /// Truncates from the end backward, so that a crash leaves no gap.
    fn truncate(&mut self, after: Option<u64>) -> io::Result<()> {
        // First, because after a crash a mark beyond the new end would look like a loss of synced entries.
        end_mark::remove(&self.disk, &self.dir)?;
        while let Some(segment) = self.segments.back_mut() {
            if after.is_some_and(|after| segment.last <= after) {
                break;
            }
            if let Some(after) = after.filter(|after| *after >= segment.base) {
                let end = end_of(&self.index, after)
                    .ok_or_else(|| io::Error::other(format!("entry {after} is not in the log")))?;
                segment.file.set_len(end)?;
                segment.file.sync_data()?;
                (segment.len, segment.synced, segment.last) = (end, end, after);
                break;
            }
            self.drop_back()?;
        }
        lock(&self.index).truncate_after(after);
        Ok(())
    }

    fn drop_back(&mut self) -> io::Result<()> {
        if let Some(segment) = self.segments.back() {
            lock(&self.index).files.remove(&segment.base);
            match self.disk.remove_file(&segment.path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => self.disk.sync_dir(&self.dir)?,
            }
            self.segments.pop_back();
        }
        Ok(())
    }

    fn purge(&mut self, upto: LogId) -> io::Result<()> {
        if self.state.purged.is_some_and(|purged| purged.index >= upto.index) {
            return Ok(());
        }
        // Noted before anything is removed: a start in between finds a log that is longer than
        // needed, never one that misses its beginning.
        let mut state = self.state.clone();
        state.purged = Some(upto.into());
        state.write(&self.disk, &self.dir)?;
        self.state = state;
        lock(&self.index).purge(upto);
        let mut removed = false;
        while let Some(segment) = self.segments.front().filter(|first| first.last <= upto.index) {
            lock(&self.index).files.remove(&segment.base);
            self.disk.remove_file(&segment.path)?;
            self.segments.pop_front();
            removed = true;
        }
        if removed {
            self.disk.sync_dir(&self.dir)?;
        }
        Ok(())
    }
}

/// Returns the position after an entry that is not the last of its segment. That is taken from the next entry, because
/// this one may be purged and no longer in the index.
fn end_of(index: &Mutex<Index>, entry: u64) -> Option<u64> {
    lock(index).location(entry + 1).map(|next| next.position)
}

/// A handle to the writer, which runs on its own thread, as a simulated task, or on the caller's thread.
#[derive(Debug, Clone)]
pub(super) enum WriterHandle {
    Thread(mpsc::Sender<(Change, DoneBox)>),
    Task(UnboundedSender<(Change, DoneBox)>),
    Inline(Arc<Mutex<Writer>>),
}

/// [`Done`] with a `Debug`.
pub(super) struct DoneBox(pub(super) Done);

impl fmt::Debug for DoneBox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DoneBox")
    }
}

/// The maximum number of changes in one batch.
const MAX_GROUP: usize = 4096;

impl WriterHandle {
    /// Starts the writer's thread. It ends after the last handle is dropped and all changes are performed.
    pub(super) fn thread(mut writer: Writer) -> io::Result<Self> {
        let (sender, receiver) = mpsc::channel::<(Change, DoneBox)>();
        std::thread::Builder::new().name("raft-log".into()).spawn(move || {
            odeon_kernel::system::prefer_this_thread();
            loop {
                let first = match writer.is_stalled() {
                    true => receiver.recv_timeout(SPACE_BACKOFF),
                    false => receiver.recv().map_err(RecvTimeoutError::from),
                };
                if matches!(first, Err(RecvTimeoutError::Disconnected)) {
                    break;
                }
                let group = first.into_iter().chain(receiver.try_iter());
                writer.perform(group.take(MAX_GROUP));
                writer.space.reserve.fill();
            }
        })?;
        Ok(Self::Thread(sender))
    }

    /// Starts a task instead of the thread.
    pub(super) fn task(mut writer: Writer, blocking: Blocking) -> Self {
        let (sender, mut receiver) = unbounded_channel::<(Change, DoneBox)>();
        odeon_kernel::spawn(async move {
            loop {
                let mut group = Vec::new();
                if writer.is_stalled() && !receiver.is_closed() {
                    Types::sleep(SPACE_BACKOFF).await;
                } else if let Some(first) = receiver.recv().await {
                    group.push(first);
                } else {
                    break;
                }
                group.extend(std::iter::from_fn(|| receiver.try_recv().ok()));
                let work = move || {
                    writer.perform(group);
                    writer.space.reserve.fill();
                    writer
                };
                writer = blocking.run(work).await;
            }
        });
        Self::Task(sender)
    }

    pub(super) fn inline(writer: Writer) -> Self {
        // The caller's thread cannot wait for disk space.
        writer.space.stop_waiting();
        Self::Inline(Arc::new(Mutex::new(writer)))
    }

    /// Queues a change without waiting. `done` receives the outcome.
    pub(super) fn send(&self, change: Change, done: Done) {
        match self {
            Self::Thread(sender) => {
                if let Err(mpsc::SendError((_, done))) = sender.send((change, DoneBox(done))) {
                    done.0(Err(io::Error::other("the Raft log's writer has stopped")));
                }
            }
            Self::Task(sender) => {
                if let Err(error) = sender.send((change, DoneBox(done))) {
                    let DoneBox(done) = error.0.1;
                    done(Err(io::Error::other("the Raft log's writer has stopped")));
                }
            }
            Self::Inline(writer) => {
                let mut writer = lock(writer);
                writer.perform([(change, DoneBox(done))]);
            }
        }
    }
}
