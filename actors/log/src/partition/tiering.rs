//! The local part of a tiered log.
//!
//! ```text
//! log start ......... local start ......... tiered end ......... log end
//!     only in the store         in both places        only on disk
//! ```
//!
//! 1. The local start advances only up to a tiered end that was reported for the topic's current owner.
//! 2. A [`LogHead`] is durable before a segment is removed. Recovery completes the removal, and takes segments that
//!    are missing without a head for damage.
//! 3. A head of another owner refers to deleted objects, so the log then starts at its local start.

use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use odeon_kernel::locks::{lock, read};
use odeon_model::config::Tiering;
use odeon_model::{Offset, Uuid};

use crate::error::{At, LogError, Result};
use crate::file_io::files::remove_if_there;
use crate::format::epoch_cache::EpochEntry;
use crate::format::head::{LOG_HEAD, LogHead};
use crate::format::producer_snapshot;
use crate::partition::anchors::{Anchor, Anchors};
use crate::partition::log::{Log, LogView};
use crate::partition::reader::{LogRead, LogReader, ReadRequest, Source};
use crate::partition::recovery::{producers_at, restore_snapshot};
use crate::partition::shared::Shared;
use crate::partition::writer::LogWriter;

/// The state of a log's head file and its anchors.
#[derive(Debug, Default)]
pub(crate) struct HeadFile {
    /// Held while the file changes. It is taken under the log's `core` lock, which may be released first.
    pub(crate) writing: Mutex<()>,
    /// The owner in the file, if there is a file.
    pub(crate) owner: Mutex<Option<Uuid>>,
    pub(crate) anchors: Anchors,
}

/// A local segment that receives no more appends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClosedSegment {
    /// The offset in its file name.
    pub base_offset: Offset,
    /// The base offset of the next segment.
    pub end_offset: Offset,
    /// The size of its batches.
    pub size_bytes: u64,
    /// The time from which its retention counts, in milliseconds since the Unix epoch.
    pub newest_ms: i64,
    /// Whether both that time and its last append are longer ago than `retention.ms`. All earlier records were then
    /// appended that long ago too, whatever their timestamps.
    pub is_aged_out: bool,
}

impl LogView {
    /// The first offset that can be read from this node's disk. It equals the log start unless the log is tiered.
    pub fn local_start(&self) -> Offset {
        self.head_end.load(Ordering::Acquire).max(self.log_start())
    }

    /// The offset up to which the remote store has the log; `None` until [`Log::set_tiered_end`] is called.
    pub fn tiered_end(&self) -> Option<Offset> {
        Some(self.tiered_end.load(Ordering::Acquire)).filter(|end| *end >= 0)
    }
}

impl Log {
    /// Notes that a committed manifest of `owner` has this log's records up to `end`, the last of them in the segment
    /// `segment_id`. Returns whether that is news. Does no I/O.
    pub fn set_tiered_end(&self, owner: Uuid, end: Offset, segment_id: Option<u64>) -> bool {
        if self.shared.owner() != Some(owner) {
            return false;
        }
        let end = end.min(self.view().log_end());
        let add = |segment_id| self.shared.head.anchors.add(Anchor { segment_id, end });
        let is_new = segment_id.is_some_and(add);
        self.view().tiered_end.swap(end, Ordering::AcqRel) != end || is_new
    }
}

impl LogReader {
    /// Returns the current settings of tiered storage.
    pub fn tiering(&self) -> Option<Tiering> {
        read(&self.shared.config).tiering
    }

    /// Returns all leader epochs, oldest first.
    pub fn epochs(&self) -> Vec<EpochEntry> {
        read(&self.shared.epochs).entries().to_vec()
    }

    /// Returns whether this log reaches `tiered_end` with the same history as a manifest that has `epochs`.
    pub fn continues(&self, epochs: &[EpochEntry], tiered_end: Offset) -> bool {
        let last = epochs.iter().rfind(|entry| entry.start_offset < tiered_end);
        let is_same = last.is_none_or(|last| self.epoch_at(tiered_end - 1) == Some(last.epoch));
        tiered_end <= self.view().log_start() || (is_same && tiered_end <= self.view().log_end())
    }

    /// Returns the offset at which a new replica can start: the last segment boundary that the store has reached.
    /// `None` if the replica must copy the whole log.
    pub fn tail_start(&self) -> Option<Offset> {
        let (view, segments) = (self.view(), self.shared.segments());
        let reached = view.tiered_end().unwrap_or(0).max(view.local_start());
        let count = segments.partition_point(|segment| segment.base_offset <= reached);
        Some(segments[..count].last()?.base_offset).filter(|start| *start > view.log_start())
    }

    /// Returns the closed segments that end after the local start, oldest first.
    ///
    /// # Errors
    /// `Corrupt`, `Io`, `Closed`, `Offline`.
    pub fn closed_segments(&self, now_ms: i64) -> Result<Vec<ClosedSegment>> {
        self.read_consistently(None, |_| {
            let (segments, config) = (self.shared.segments(), self.shared.config());
            let (start, mut closed) = (self.view().local_start(), Vec::new());
            for pair in segments.windows(2).filter(|pair| pair[1].base_offset > start) {
                // The manifest keeps the time. This limit makes batches without a timestamp count from the start.
                let is_pending =
                    self.view().tiered_end().is_some_and(|end| end < pair[1].base_offset);
                let limit_ms = match is_pending {
                    true => now_ms.saturating_sub(pair[0].modified_ms()?),
                    false => config.retention_ms,
                };
                let newest_ms = pair[0].newest_ms(now_ms, limit_ms, &config)?;
                let is_old =
                    |ms: i64| (0..now_ms.saturating_sub(ms)).contains(&config.retention_ms);
                closed.push(ClosedSegment {
                    base_offset: pair[0].base_offset,
                    end_offset: pair[1].base_offset,
                    size_bytes: pair[0].size(),
                    newest_ms,
                    is_aged_out: is_old(newest_ms) && is_old(pair[0].modified_ms()?),
                });
            }
            Ok(closed)
        })
    }

    /// As [`LogReader::read`] with `min_one_batch`, but verifies every batch.
    ///
    /// # Errors
    /// As [`LogReader::read`].
    pub fn read_verified(
        &self,
        offset: Offset,
        max_bytes: usize,
        upper: Offset,
    ) -> Result<LogRead> {
        let wanted = ReadRequest { offset, max_bytes, upper, min_one_batch: true };
        self.read_from(wanted, Source::Scrub).map(Option::unwrap_or_default)
    }

    /// Returns the producer snapshot at the batch boundary `offset`.
    ///
    /// # Errors
    /// As [`LogReader::read`].
    pub fn producers_at(&self, offset: Offset) -> Result<Vec<u8>> {
        self.read_consistently(Some(offset), |_| self.shared.snapshot_at(offset))
    }

    /// Returns the head for a copy of this log that starts at the batch boundary `offset`.
    ///
    /// # Errors
    /// As [`LogReader::read`].
    pub fn head_at(&self, owner: Uuid, offset: Offset) -> Result<LogHead> {
        self.read_consistently(Some(offset), |_| self.shared.head_at(owner, offset))
    }

    /// Fails if only the remote store has `offset`.
    pub(super) fn check_local(&self, offset: Offset) -> Result<()> {
        if offset < self.view().head_end.load(Ordering::Acquire) {
            let partition = self.shared.partition.clone();
            return Err(LogError::Tiered { partition, offset });
        }
        Ok(())
    }
}

impl LogWriter {
    /// Removes the local segments up to any damage that lies in tiered segments, so that the store serves those
    /// records. `now` is the monotonic time. Blocks.
    ///
    /// # Errors
    /// `Fenced`, `Io`, `Closed`, `Offline`.
    pub fn evict_damage(&mut self, now: Duration) -> Result<()> {
        let shared = &*self.shared;
        while let Some(damage) = shared.damage() {
            let (owner, segments) = (shared.owner(), shared.segments());
            let count = segments.partition_point(|segment| segment.base_offset <= damage);
            let is_tiered = |end| Some(end) <= shared.view.tiered_end();
            if !segments.get(count).is_some_and(|next| is_tiered(next.base_offset)) {
                break;
            }
            let evict = || self.remove_oldest(&segments[..=count], owner, now);
            shared.check_io(shared.dir().with_reserve(evict))?;
            if shared.view.local_start() <= damage {
                break;
            }
            tracing::warn!(
                partition = %shared.partition,
                offset = damage,
                "removed damaged local segments; remote storage has their records"
            );
            shared.reset_damage();
            if shared.damage().is_some_and(|next| next <= damage) {
                break;
            }
        }
        Ok(())
    }
}

impl Shared {
    /// Returns the owner in the topic's settings.
    pub(crate) fn owner(&self) -> Option<Uuid> {
        read(&self.config).tiering.map(|tiering| tiering.owner)
    }

    fn snapshot_at(&self, offset: Offset) -> Result<Vec<u8>> {
        let producers = producers_at(&self.place(), &self.segments(), offset)?;
        Ok(producer_snapshot::encode(&producers))
    }

    pub(super) fn head_at(&self, owner: Uuid, offset: Offset) -> Result<LogHead> {
        let mut epochs = read(&self.epochs).clone();
        epochs.truncate_end(offset);
        Ok(LogHead {
            owner,
            log_start: self.view.log_start().min(offset),
            local_start: offset,
            epochs: epochs.entries().to_vec(),
            producers: self.snapshot_at(offset)?,
        })
    }

    /// Durably replaces or removes the head file, and publishes the local start.
    pub(super) fn save_head(
        &self,
        _writing: &MutexGuard<'_, ()>,
        head: Option<&LogHead>,
    ) -> Result<()> {
        let (place, exists) = (self.place(), lock(&self.head.owner).is_some());
        let path = place.folder.join(LOG_HEAD);
        if let Some(head) = head {
            self.dir().journal.mark_tiered()?;
            if !exists {
                place.sync_made()?;
            }
            place.disk.write_atomic(&path, &head.encode()).at("writing", &path)?;
        } else if exists {
            remove_if_there(&place.disk, &path)?;
            place.sync_folder()?;
        }
        *lock(&self.head.owner) = head.map(|head| head.owner);
        let end = head.map_or(0, |head| head.local_start);
        self.view.head_end.store(end, Ordering::Release);
        head.map_or(Ok(()), |head| restore_snapshot(&place, head))
    }

    /// Gives up the records before the local start if tiering was disabled since they were uploaded.
    pub(super) fn drop_disowned_records(&self) {
        let saved = *lock(&self.head.owner);
        if saved.is_some() && saved != self.owner() {
            self.raise_log_start(self.view.local_start());
        }
    }

    /// Returns whether a tiered log's active segment must be closed, so that it can be uploaded.
    pub(super) fn is_roll_due(&self, now_ms: i64) -> Result<bool> {
        let (config, segments) = (self.config(), self.segments());
        let active = segments.last().filter(|active| active.size() > 0);
        let (Some(tiering), Some(active)) = (config.tiering, active) else {
            return Ok(false);
        };
        let (age_ms, limit_ms) = (active.age_ms(now_ms)?, tiering.local_retention_ms);
        Ok(age_ms >= tiering.roll_ms
            || ((0..age_ms).contains(&limit_ms)
                && now_ms.saturating_sub(active.newest_ms(now_ms, limit_ms, &config)?) > limit_ms))
    }
}
