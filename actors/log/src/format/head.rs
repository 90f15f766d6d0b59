//! A partition's `odeon-log-head` file: what a tiered log knows about the records that only the remote store has.
//!
//! ```text
//! version u16 = 1, CRC-32C u32 of all that follows, owner 16 bytes, log start i64, local start i64,
//! epoch count u32, (epoch i32, start offset i64) for each, a producer snapshot or nothing
//! ```
//!
//! A leader sends the same bytes to a new replica.

use bytes::{Buf, BufMut};
use crc_fast::crc32_iscsi as crc32c;
use odeon_model::{Offset, Uuid};

use crate::format::epoch_cache::{EpochCache, EpochEntry};
use crate::format::producer_snapshot;
use crate::format::producer_state::ProducerStates;

pub(crate) const LOG_HEAD: &str = "odeon-log-head";

const VERSION: u16 = 1;

/// All that a log needs in place of its records before `local_start`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogHead {
    /// The owner of the manifest that lists those records.
    pub owner: Uuid,
    /// The first offset of the whole log.
    pub log_start: Offset,
    /// The base offset of the first local segment; at least `log_start`.
    pub local_start: Offset,
    /// The leader epochs before `local_start`, oldest first.
    pub epochs: Vec<EpochEntry>,
    /// The producer snapshot at `local_start`. It may be empty if there are no producers.
    pub producers: Vec<u8>,
}

impl LogHead {
    /// Returns the encoded form.
    pub fn encode(&self) -> Vec<u8> {
        let mut body = self.owner.0.to_vec();
        body.put_i64(self.log_start);
        body.put_i64(self.local_start);
        body.put_u32(self.epochs.len() as u32);
        for entry in &self.epochs {
            body.put_i32(entry.epoch);
            body.put_i64(entry.start_offset);
        }
        body.put_slice(&self.producers);
        [&VERSION.to_be_bytes()[..], &crc32c(&body).to_be_bytes()[..], &body[..]].concat()
    }

    /// Returns `None` if the bytes have another version, a wrong checksum or invalid values.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let (version, checksum) = (bytes.try_get_u16().ok()?, bytes.try_get_u32().ok()?);
        if version != VERSION || checksum != crc32c(bytes) {
            return None;
        }
        let mut head = Self {
            owner: Uuid(bytes.try_get_u128().ok()?.to_be_bytes()),
            log_start: bytes.try_get_i64().ok()?,
            local_start: bytes.try_get_i64().ok()?,
            ..Self::default()
        };
        for _ in 0..bytes.try_get_u32().ok()? {
            head.epochs.push(EpochEntry {
                epoch: bytes.try_get_i32().ok()?,
                start_offset: bytes.try_get_i64().ok()?,
            });
        }
        head.producers = bytes.to_vec();
        head.is_valid().then_some(head)
    }

    /// Returns whether the offsets are in order and the producer snapshot is intact.
    pub fn is_valid(&self) -> bool {
        (0..=self.local_start).contains(&self.log_start)
            && self.local_start < Offset::MAX / 2
            && self.producer_states().is_some()
    }

    /// Decodes the producer snapshot. Returns `None` if it is corrupt.
    pub fn producer_states(&self) -> Option<ProducerStates> {
        match self.producers.is_empty() {
            true => Some(ProducerStates::default()),
            false => producer_snapshot::decode(&self.producers).ok(),
        }
    }

    /// Returns the head's epochs, followed by those of `later` from the local start on.
    pub(crate) fn epochs_with(&self, later: &[EpochEntry]) -> EpochCache {
        let is_remote = |entry: &&EpochEntry| entry.start_offset < self.local_start;
        let local = later.iter().filter(|entry| !is_remote(entry));
        let mut epochs = EpochCache::default();
        for entry in self.epochs.iter().filter(is_remote).chain(local) {
            epochs.assign(entry.epoch, entry.start_offset);
        }
        epochs.truncate_start(self.log_start);
        epochs
    }
}
