//! A tiered log's `odeon-remote-anchors` file: the remote segments that are known to hold this log's records.
//!
//! ```text
//! version u16 = 1, (segment id u64, end offset i64) for each anchor, CRC-32C u32 of all that precedes
//! ```
//!
//! A segment's id is random, and a manifest never changes what precedes a segment, so an id identifies the history up
//! to it. An anchor is durable before the records below it are removed, and never ends after the log.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Buf, BufMut};
use crc_fast::crc32_iscsi as crc32c;
use odeon_kernel::locks::lock;
use odeon_model::Offset;

use crate::error::{At, Result, later_if_full};
use crate::partition::reader::LogReader;
use crate::partition::shared::Shared;

const ANCHORS: &str = "odeon-remote-anchors";
const VERSION: u16 = 1;
/// The older anchors show how much another version of the manifest shares with the log.
const KEPT: usize = 250;

/// States that the log has the same records as the store, up to an offset within or at the end of a remote segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Anchor {
    /// The random id of the segment.
    pub segment_id: u64,
    /// The offset up to which the records are the same.
    pub end: Offset,
}

/// A log's anchors, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Anchors {
    all: Mutex<Vec<Anchor>>,
    pub(crate) is_unsaved: AtomicBool,
    /// Held while the file is written.
    writing: Mutex<()>,
}

impl Anchors {
    /// Returns whether the anchor is new.
    pub(super) fn add(&self, anchor: Anchor) -> bool {
        let mut all = lock(&self.all);
        let covers = |one: &Anchor| one.segment_id == anchor.segment_id && one.end >= anchor.end;
        if all.iter().rev().any(covers) {
            return false;
        }
        all.retain(|one| one.segment_id != anchor.segment_id);
        if all.len() >= KEPT {
            all.remove(0);
        }
        all.push(anchor);
        self.is_unsaved.store(true, Ordering::Release);
        true
    }

    pub(super) fn needs_saving(&self) -> bool {
        self.is_unsaved.load(Ordering::Acquire) && !lock(&self.all).is_empty()
    }
}

impl LogReader {
    /// Returns the newest anchors, oldest first.
    pub fn anchors(&self) -> Vec<Anchor> {
        lock(&self.shared.head.anchors.all).clone()
    }

    /// Returns the tiered end and, if an anchor ends there, its segment's id.
    pub fn anchored_end(&self) -> Option<(Offset, Option<u64>)> {
        let end = self.view().tiered_end()?;
        let all = lock(&self.shared.head.anchors.all);
        let anchor = all.iter().rfind(|one| one.end == end);
        Some((end, anchor.map(|one| one.segment_id)))
    }
}

impl Shared {
    /// Reads the file. Without anchors, a leader compares all local records with the store.
    pub(crate) fn load_anchors(&self) {
        let place = self.place();
        let path = place.folder.join(ANCHORS);
        match place.disk.read(&path).map(|bytes| decode(&bytes)) {
            Ok(Some(all)) => *lock(&self.head.anchors.all) = all,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            _ => {
                tracing::warn!(path = %path.display(), "a tiered log's anchors are unreadable and are ignored")
            }
        }
        if let Err(error) = self.lower_anchors(self.view.log_end()) {
            tracing::warn!(%error, "failed to save a tiered log's anchors; log maintenance will retry");
        }
    }

    /// Durably limits the anchors to the records before `end`, because the later ones may be replaced.
    pub(super) fn lower_anchors(&self, end: Offset) -> Result<()> {
        let anchors = &self.head.anchors;
        for anchor in lock(&anchors.all).iter_mut().filter(|one| one.end > end) {
            anchor.end = end;
            anchors.is_unsaved.store(true, Ordering::Release);
        }
        later_if_full(self.dir().with_reserve(|| self.save_anchors()))
    }

    /// Writes the file durably if the anchors have changed.
    pub(super) fn save_anchors(&self) -> Result<()> {
        let anchors = &self.head.anchors;
        let _writing = lock(&anchors.writing);
        if !anchors.needs_saving() {
            return Ok(());
        }
        anchors.is_unsaved.store(false, Ordering::Release);
        let bytes = encode(&lock(&anchors.all));
        let place = self.place();
        let path = place.folder.join(ANCHORS);
        let written = place.disk.write_atomic(&path, &bytes).at("writing", &path);
        written.inspect_err(|_| anchors.is_unsaved.store(true, Ordering::Release))
    }
}

fn encode(anchors: &[Anchor]) -> Vec<u8> {
    let mut bytes = VERSION.to_be_bytes().to_vec();
    for anchor in anchors {
        bytes.put_u64(anchor.segment_id);
        bytes.put_i64(anchor.end);
    }
    bytes.put_u32(crc32c(&bytes));
    bytes
}

fn decode(bytes: &[u8]) -> Option<Vec<Anchor>> {
    let (mut body, checksum) = bytes.split_last_chunk()?;
    if crc32c(body) != u32::from_be_bytes(*checksum) || body.try_get_u16().ok()? != VERSION {
        return None;
    }
    let anchor = |mut bytes: &[u8]| Anchor { segment_id: bytes.get_u64(), end: bytes.get_i64() };
    Some(body.chunks_exact(16).map(anchor).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_10_is_read_and_any_flipped_bit_is_detected() {
        let stored = *b"\0\x01\x01\x02\x03\x04\x05\x06\x07\x08\0\0\0\0\0\0\0\x2a\x95\x60\x0c\x54";
        let anchors = [Anchor { segment_id: 0x0102_0304_0506_0708, end: 42 }];
        assert_eq!(encode(&anchors), stored);
        assert_eq!(decode(&stored).unwrap(), anchors);
        for bit in 0..stored.len() * 8 {
            let mut flipped = stored;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&flipped), None);
            assert_eq!(decode(&stored[..bit / 8]), None);
        }
    }
}
