//! Estimates the memory of a coordinator's state from its records: the state is the newest record of each key.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use bytes::Bytes;

use super::CoordinatorRecord;

/// The memory overhead of one record, in addition to twice its size.
const RECORD_BYTES: usize = 256;

/// The estimated memory of the records that have not been replaced or deleted.
#[derive(Debug, Default)]
pub(crate) struct Footprint {
    /// By the hash of the key. A collision only makes the estimate lower.
    sizes: BTreeMap<u64, u32>,
    bytes: u64,
}

impl Footprint {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Counts a record in place of the previous one with its key.
    pub(crate) fn note(&mut self, key: &Bytes, value: Option<&Bytes>) {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(key);
        let replaced = match value {
            Some(value) => {
                let size = RECORD_BYTES + 2 * (key.len() + value.len());
                let size = u32::try_from(size).unwrap_or(u32::MAX);
                self.bytes += u64::from(size);
                self.sizes.insert(hash, size)
            }
            None => self.sizes.remove(&hash),
        };
        self.bytes -= u64::from(replaced.unwrap_or(0));
    }

    pub(crate) fn note_all(&mut self, records: &[CoordinatorRecord]) {
        for record in records {
            self.note(&record.key, record.value.as_ref());
        }
    }
}
