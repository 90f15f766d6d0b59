//! `FileSource`: follows the files that match globs through rotation, exactly once.
//!
//! A file's *origin* is its path before rotation, and the files with one origin are a *family*, which is read oldest
//! first. A scan ([`scan`]) lists the files, matches them with positions, and takes a [`Fingerprint`] of each one's
//! current length. Reads go no further than that length and count only if the fingerprint still holds, so a rotation
//! after the scan cannot mix two files. A file has a position once some of it has been read; the order of the others
//! is derived from the directory, so that a restart finds the same order.

mod config;
mod copies;
pub(super) mod fingerprint;
mod followed;
mod handles;
mod listing;
mod rewrites;
mod scan;
mod writers;

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use odeon_connect_data::{ConfigError, Data};
use odeon_kernel::SharedClock;

use super::output::{Output, check_topic};
use super::parser::{CHUNK_BYTES, EXCERPT_BYTES, End, Format, Parser};
use crate::access::Access;
use crate::api::{ConnectError, Result, Source, SourceBatch, TaskContext};

use config::{FileSourceConfig, Key};
use fingerprint::Fingerprint;
use followed::{Followed, Now};
use handles::Handles;
use listing::{Listing, Patterns};
use writers::Writers;

/// How long a file must be unchanged to count as idle, unless `complete.after.ms` is set.
const IDLE_AFTER: Duration = Duration::from_secs(5);
/// How long a writer may pause inside a CSV row before that is a problem.
const REPORT_WRITER_AFTER: Duration = Duration::from_secs(600);
/// Each time this many more directory entries are listed, the time between scans grows by `poll.interval.ms`.
const ENTRIES_PER_INTERVAL: usize = 500;
/// What a file adds to a batch besides its text: a position, and the time to open it.
const BYTES_PER_FILE: usize = 1024;

#[derive(Debug)]
pub(crate) struct FileSource {
    task: TaskContext,
    config: FileSourceConfig,
    access: Arc<Access>,
    clock: SharedClock,
    patterns: Patterns,
    parser: Parser,
    output: Output,
    handles: Handles,
    writers: Writers,
    /// Sorted by origin, and then in the order of reading.
    files: Vec<Followed>,
    next_generation: u64,
    /// What the last scan listed, unless the next one has to examine the files even if nothing has changed.
    listing: Option<Listing>,
    scanned_at: Now,
    next_scan: Duration,
    /// The families with unread data, as ranges of `files`. They take turns.
    ready: VecDeque<Range<usize>>,
    /// The index in `files` after the family that was read last.
    turn: usize,
    lag: u64,
}

impl Source for FileSource {
    const NAME: &'static str = "FileSource";
    const HOST_BOUND: bool = true;
    type Config = FileSourceConfig;

    fn topics(config: &Self::Config) -> Vec<&str> {
        vec![&config.topic]
    }

    fn validate(config: &Self::Config, access: &Access) -> Result<(), ConfigError> {
        Patterns::new(config, access)?;
        config.parser()?;
        check_topic("topic", &config.topic)
    }

    async fn open(config: Self::Config, task: &TaskContext) -> Result<Self> {
        let access = Arc::clone(task.access());
        let patterns = Patterns::new(&config, &access).map_err(ConnectError::fatal)?;
        for base in patterns.bases() {
            access.create_allowed_dir(base)?;
        }
        let (mut files, mut next_generation) = (Vec::new(), 1);
        for position in task.positions().iter().filter(|it| !it.offset.is_null()) {
            let file = Followed::restore(position, &access)?;
            next_generation = next_generation.max(file.generation.unwrap_or(0).saturating_add(1));
            // The position of a file that `path` no longer selects is kept, in case it is selected again.
            if patterns.selects(&file.origin) || patterns.selects(&file.path) {
                files.push(file);
            }
        }
        let mut source = Self {
            task: task.clone(),
            parser: config.parser().map_err(ConnectError::fatal)?,
            output: Output::new(&config.topic, None),
            handles: Handles::new(Arc::clone(&access)),
            writers: Writers::default(),
            clock: Arc::clone(task.clock()),
            scanned_at: Now::of(task.clock()),
            config,
            access,
            patterns,
            files,
            next_generation,
            listing: None,
            next_scan: Duration::ZERO,
            ready: VecDeque::new(),
            turn: 0,
            lag: 0,
        };
        if source.list()?.entries.is_empty() {
            let (path, dirs) = (&source.config.path, source.access.file_dirs());
            tracing::warn!(?path, ?dirs, "no file matches `path` yet; waiting for one");
        }
        source.next_scan = source.scanned_at.monotonic;
        Ok(source)
    }

    async fn poll(&mut self) -> Result<SourceBatch> {
        if self.clock.monotonic() >= self.next_scan {
            let entries = self.scan()?;
            self.task.set_problems(self.problems());
            let intervals = (1 + entries / ENTRIES_PER_INTERVAL) as u32;
            let interval = Duration::from_millis(self.config.poll_interval_ms.into());
            self.next_scan = self.clock.monotonic() + interval * intervals;
        }
        self.find_rewrites()?;
        while !self.output.is_full()
            && let Some(family) = self.ready.pop_front()
        {
            self.turn = family.end;
            self.read_family(family.clone())?;
            if self.output.is_full() {
                self.ready.push_back(family);
            }
        }
        let mut batch = self.output.take();
        batch.set_lag(self.lag);
        Ok(batch)
    }
}

impl FileSource {
    /// Names the files that have been unchanged for `time`, and whose last line or JSON value is held back.
    fn unfinished(&self, time: Duration) -> impl Iterator<Item = String> {
        let waiting = self.files.iter().filter(move |file| {
            file.stalled.is_some()
                && file.unread() > 0
                && file.time_since(file.stamp.modified, self.scanned_at) >= time
        });
        waiting.filter_map(|file| {
            let name = followed::display(&file.path, &self.access);
            match self.parser.format {
                Format::Csv(_) => None,
                Format::Json => Some(format!(
                    "waiting for the end of the value after byte {} of {name:?}; if the file is complete, a closing \
                     bracket or quote is missing",
                    file.cursor.position
                )),
                _ => Some(format!(
                    "waiting for the newline of the last line of {name:?}; complete.after.ms sends it without one"
                )),
            }
        })
    }

    /// Names the CSV and JSON files that wait although they are idle.
    pub(super) fn problems(&self) -> Vec<String> {
        if matches!(self.parser.format, Format::Json) {
            return self.unfinished(REPORT_WRITER_AFTER).collect();
        }
        let Format::Csv(options) = &self.parser.format else { return Vec::new() };
        let knows_header = options.header_line.is_some()
            || !options.columns.is_empty()
            || self.files.iter().any(|file| file.cursor.csv.is_some());
        let problem = |file: &Followed| {
            let is_stuck = self.config.complete_after_ms.is_none_or(|ms| ms < 0)
                && file.time_since(file.stamp.modified, self.scanned_at) >= REPORT_WRITER_AFTER;
            let cause = match file.stalled? {
                End::Open if is_stuck => {
                    "waits for its writer to continue; set complete.after.ms to a time after which it is complete"
                }
                End::Idle | End::Complete if !knows_header => {
                    "has no row below its first, which is taken as the header; set csv.columns if it is data, or \
                     csv.header.line=1 if it is the header"
                }
                _ => return None,
            };
            Some(format!("{:?} {cause}", followed::display(&file.path, &self.access)))
        };
        self.files.iter().filter(|file| file.unread() > 0).filter_map(problem).collect()
    }

    /// Reads a family's files in order, until the batch is full or a file has to wait.
    fn read_family(&mut self, family: Range<usize>) -> io::Result<()> {
        for index in family.clone() {
            let end = self.end_of(index, family.end);
            let file = &self.files[index];
            if file.unread() > 0 && file.stalled != Some(end) {
                let before = file.cursor.position;
                let result = self.read_file(index, end);
                let file = &mut self.files[index];
                if file.cursor.position > before {
                    if file.generation.is_none() {
                        file.generation = Some(self.next_generation);
                        self.next_generation += 1;
                    }
                    file.store(&self.access, &mut self.output.batch);
                    self.lag = self.lag.saturating_sub(file.cursor.position - before);
                }
                if !result? {
                    (file.seen, self.listing) = (None, None);
                    return Ok(());
                }
            }
            let file = &self.files[index];
            let is_finished = file.unread() == 0 || file.stalled == Some(End::Complete);
            let is_unverified = file.seen.is_none() && !file.is_lost;
            if !is_finished || file.is_growing || is_unverified || self.output.is_full() {
                break;
            }
        }
        Ok(())
    }

    /// Decides whether the last line of a file may be sent without its terminator.
    fn end_of(&self, index: usize, family_end: usize) -> End {
        let (file, successors) = (&self.files[index], &self.files[index + 1..family_end]);
        let unwritten = file.time_since(file.stamp.modified, self.scanned_at);
        let untouched = file.time_since(file.stamp.changed, self.scanned_at);
        let wait = Duration::from_millis(self.config.rotation_wait_ms.into());
        // A writer may finish its line after the rename. It has moved on once the successor has data.
        let is_rotated = file.is_rotated() && (file.was_moved || !successors.is_empty());
        let has_moved_on = || successors.iter().any(|next| next.stamp.length > 0);
        if is_rotated && (untouched >= wait || (unwritten >= wait && has_moved_on())) {
            return End::Complete;
        }
        match self.config.complete_after_ms.map(u64::try_from) {
            Some(Ok(ms)) if unwritten >= Duration::from_millis(ms) => End::Complete,
            None if unwritten >= IDLE_AFTER => End::Idle,
            _ => End::Open,
        }
    }

    /// Reads a file up to the length that the scan saw. Returns false if the file is no longer what the scan saw.
    fn read_file(&mut self, index: usize, end: End) -> io::Result<bool> {
        let file = &mut self.files[index];
        let handle = self.handles.open(&file.path, &file.stamp)?;
        let (Some(seen), Some(handle)) = (file.seen, handle) else {
            return Ok(false);
        };
        let name = followed::display(&file.path, &self.access);
        self.output.template.key = match self.config.key {
            Key::None => Data::NULL,
            Key::Name => {
                Data::from(&*file.origin.file_name().unwrap_or_default().to_string_lossy())
            }
            Key::Path => followed::display(&file.origin, &self.access).into(),
        };
        let mut size = CHUNK_BYTES;
        while file.unread() > 0 && !self.output.is_full() {
            let start = file.cursor.position;
            let Some(chunk) = seen.read(&handle, start, size)? else {
                return Ok(false);
            };
            let text = chunk.text();
            let is_last = start + text.len() as u64 == seen.length;
            let is_paused = is_last
                && end == End::Idle
                && matches!(self.parser.format, Format::Csv(_))
                && !matches!(text[..], [.., b'\n' | b'\r'] | [.., b'\n' | b'\r', 0])
                && self.writers.have_open(&file.path, &file.stamp, self.scanned_at.monotonic);
            let end = if is_paused { End::Open } else { end };
            let chunk_end = if is_last { end } else { End::Open };
            let (cursor, output) = (&mut file.cursor, &mut self.output);
            if let Err(reason) = self.parser.parse(&name, cursor, &text, chunk_end, output) {
                let reason = format!("cannot read {name:?}: {reason}; `exclude` leaves files out");
                if output.reject(text.slice(..text.len().min(EXCERPT_BYTES)), reason) {
                    self.lag = self.lag.saturating_sub(file.unread());
                    file.rejected = Some(seen);
                }
            } else if file.cursor.position > start {
                file.content.extend(&text[..(file.cursor.position - start) as usize]);
                file.read = chunk.fingerprint(file.cursor.position);
                (file.read_modified, size) = (file.stamp.modified, CHUNK_BYTES);
            } else if !is_last && size < self.parser.window() {
                size = self.parser.window();
            } else if !output.is_full() {
                file.stalled = Some(end);
                break;
            }
        }
        self.output.count_bytes(BYTES_PER_FILE);
        Ok(true)
    }
}
