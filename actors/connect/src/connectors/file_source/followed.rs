//! The state of one file, and its stored position.

use std::cmp::Reverse;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use odeon_kernel::SharedClock;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::Fingerprint;
use super::listing::{Entry, Stamp};
use super::rewrites::{Content, MAX_GROWING_BYTES};
use crate::access::Access;
use crate::api::{ConnectError, Position, Result, SourceBatch};
use crate::connectors::parser::{Cursor, End};

/// A moment by both clocks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Now {
    pub(super) monotonic: Duration,
    unix_ms: i64,
}

impl Now {
    pub(super) fn of(clock: &SharedClock) -> Self {
        Self { monotonic: clock.monotonic(), unix_ms: clock.now_ms() }
    }
}

#[derive(Debug, Default)]
pub(super) struct Followed {
    /// The path before rotation.
    pub(super) origin: PathBuf,
    pub(super) path: PathBuf,
    pub(super) stamp: Stamp,
    /// Distinguishes the positions of one origin. A file has none until some of it has been read.
    pub(super) generation: Option<u64>,
    pub(super) cursor: Cursor,
    /// The fingerprint of the bytes before the cursor.
    pub(super) read: Fingerprint,
    pub(super) content: Content,
    /// The file's modification time when it was last read. A copy of those bytes cannot be older.
    pub(super) read_modified: i64,
    /// The fingerprint of the file at the last scan, unless it has to be examined again.
    pub(super) seen: Option<Fingerprint>,
    /// When the stamp was last seen to change, by the monotonic clock.
    pub(super) changed_at: Duration,
    /// Since when no directory has had the file, by the monotonic clock.
    pub(super) missing_since: Option<Duration>,
    /// Whether the file is missing and not open either.
    pub(super) is_lost: bool,
    /// Whether the file has been seen under another path, or has been deleted.
    pub(super) was_moved: bool,
    /// Whether this rotated file changed during the last scan, so that its successors have to wait.
    pub(super) is_growing: bool,
    /// Whether the file is a copy of the start of the current file, which has not been truncated yet.
    pub(super) is_copy: bool,
    /// Whether the family has to wait for the next scan.
    pub(super) is_blocked: bool,
    /// Set if the rest of the file, with this kind of end, has been found to hold no record.
    pub(super) stalled: Option<End>,
    /// Set while the file begins with content that was rejected as a whole.
    pub(super) rejected: Option<Fingerprint>,
}

#[derive(Deserialize)]
struct Partition {
    filename: String,
    #[serde(default)]
    generation: u64,
}

/// An operator may leave out everything but `position`. It then applies to the file that is at the path now.
#[derive(Serialize, Deserialize)]
struct Offset {
    path: Option<String>,
    inode: Option<u64>,
    // Text, because many JSON tools round numbers of this size.
    created: Option<String>,
    #[serde(default)]
    modified_ms: i64,
    #[serde(default)]
    checksums: (u32, u32),
    /// The CRC-32 of all bytes before the position.
    crc: Option<u32>,
    /// Whether the file has to be compared with `crc`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    unverified: bool,
    #[serde(flatten)]
    cursor: Cursor,
}

impl Followed {
    pub(super) fn new(entry: &Entry, now: Now) -> Self {
        Self {
            origin: entry.origin.clone(),
            path: entry.path.clone(),
            stamp: entry.stamp,
            changed_at: now.monotonic,
            content: Content::new(Some(0), false),
            ..Self::default()
        }
    }

    pub(super) fn restore(position: &Position, access: &Access) -> Result<Self> {
        let invalid = |reason: &dyn std::fmt::Display| {
            let Position { partition, offset } = position;
            ConnectError::fatal(format!(
                "the stored offset {offset} of {partition} is invalid: {reason}"
            ))
        };
        let partition = Partition::deserialize(&position.partition).map_err(|it| invalid(&it))?;
        let offset = Offset::deserialize(&position.offset).map_err(|it| invalid(&it))?;
        if offset.cursor.position > u64::MAX / 4 {
            return Err(invalid(&"the position is too large"));
        }
        let needs_crc = offset.crc.is_none() && offset.cursor.position <= MAX_GROWING_BYTES;
        let mut file = Self {
            content: Content::new(offset.crc, offset.unverified || needs_crc),
            origin: access.absolute(&partition.filename),
            path: access.absolute(offset.path.unwrap_or(partition.filename)),
            generation: Some(partition.generation),
            stamp: Stamp {
                inode: offset.inode.unwrap_or(0),
                created: offset.created.and_then(|nanos| nanos.parse().ok()),
                ..Stamp::default()
            },
            read: Fingerprint {
                length: offset.cursor.position,
                head: offset.checksums.0,
                tail: offset.checksums.1,
            },
            read_modified: offset.modified_ms.saturating_mul(1_000_000),
            cursor: offset.cursor,
            ..Self::default()
        };
        if offset.inode.is_none()
            && let Ok(handle) = access.open(&file.path)
        {
            file.stamp = Stamp::of(&handle.metadata()?);
            file.read = Fingerprint::of(&handle, file.cursor.position)?
                .ok_or_else(|| invalid(&"the position is beyond the end of the file"))?;
        }
        Ok(file)
    }

    /// Adds the file's position to the batch, if it has one.
    pub(super) fn store(&self, access: &Access, batch: &mut SourceBatch) {
        let offset = Offset {
            path: Some(display(&self.path, access)),
            inode: Some(self.stamp.inode),
            created: self.stamp.created.map(|nanos| nanos.to_string()),
            modified_ms: self.read_modified / 1_000_000,
            checksums: (self.read.head, self.read.tail),
            crc: self.content.crc,
            unverified: self.content.is_unverified(),
            cursor: self.cursor.clone(),
        };
        if let Some(partition) = self.partition(access) {
            batch.set_position(partition, json!(offset));
        }
    }

    /// Adds the deletion of the file's position to the batch.
    pub(super) fn forget(&self, access: &Access, batch: &mut SourceBatch) {
        if let Some(partition) = self.partition(access) {
            batch.set_position(partition, Json::Null);
        }
    }

    fn partition(&self, access: &Access) -> Option<Json> {
        let filename = display(&self.origin, access);
        Some(match self.generation? {
            0 => json!({ "filename": filename }),
            generation => json!({ "filename": filename, "generation": generation }),
        })
    }

    /// Notes the file's current metadata. If it has changed, the file has to be examined again.
    pub(super) fn update(&mut self, stamp: Stamp, now: Now) {
        if stamp != self.stamp {
            // A stored position has milliseconds.
            let is_modified = stamp.modified / 1_000_000 != self.read_modified / 1_000_000;
            let has_grown = stamp.length > self.stamp.length.max(self.read.length);
            let is_log = has_grown && self.read.length > MAX_GROWING_BYTES;
            self.content.is_modified |= is_modified && self.read.has_gap() && !is_log;
            (self.stamp, self.changed_at) = (stamp, now.monotonic);
            (self.seen, self.stalled) = (None, None);
        }
    }

    pub(super) fn is_rotated(&self) -> bool {
        self.path != self.origin || self.missing_since.is_some()
    }

    /// The number of bytes that are still to be read.
    pub(super) fn unread(&self) -> u64 {
        if self.is_lost || self.is_copy || self.rejected.is_some() {
            return 0;
        }
        self.stamp.length.saturating_sub(self.cursor.position)
    }

    /// The time from one of the stamp's times to `now`. It also passes if the file system's clock is ahead.
    pub(super) fn time_since(&self, nanos: i64, now: Now) -> Duration {
        let ms = now.unix_ms.saturating_sub(nanos / 1_000_000);
        let observed = now.monotonic.saturating_sub(self.changed_at);
        observed.max(Duration::from_millis(ms.try_into().unwrap_or(0)))
    }

    /// Sorts by family, and then from the oldest file to the current one. File times are coarse, so ties are common.
    pub(super) fn order(&self) -> impl Ord + use<'_> {
        // `app.log.2` is older than `app.log.1`, but dates and timestamps ascend.
        let number = self.path.extension().and_then(OsStr::to_str);
        let number = number.and_then(|it| it.parse::<u16>().ok());
        (
            self.origin.as_os_str(),
            !self.is_rotated(),
            self.stamp.modified,
            self.generation.unwrap_or(u64::MAX),
            Reverse(number),
            self.path.as_os_str(),
        )
    }
}

/// Returns a path as operators write it: relative to the first allowed directory, if it is in there.
pub(super) fn display(path: &Path, access: &Access) -> String {
    let first = access.file_dirs().first();
    let relative = first.and_then(|dir| path.strip_prefix(dir).ok());
    relative.unwrap_or(path).to_string_lossy().into_owned()
}
