//! Adds records for other topics to the open bundle, and checks the sizes of records and rows.

use super::bundle::{OutputEntry, header_weight};
use super::program::{Flow, failed};
use super::task::TaskState;
use crate::{BoxError, StoreId, TopicId};

/// What a batch adds to its only record, rounded up.
const BATCH_OVERHEAD: usize = 100;

impl TaskState {
    /// Fails the record in progress if a row does not fit into a changelog record.
    #[inline]
    pub(crate) fn check_row(&self, store: StoreId, key: &[u8], value_bytes: usize) -> Flow {
        let size = key.len() + value_bytes + BATCH_OVERHEAD;
        let limit = self.config.max_record_bytes;
        if size <= limit {
            return Ok(());
        }
        let store = &self.description.stores[store].name;
        let key = key[..key.len().min(100)].escape_ascii();
        Err(failed(format!(
            "the row \"{key}\" of store {store} takes {size} bytes, but `max_record_bytes` is {limit}"
        )))
    }

    /// Like [`check_row`](Self::check_row) for the bytes of a key and a value, with an error in the user's terms.
    pub(crate) fn check_size(&self, what: impl std::fmt::Display, bytes: usize) -> Flow {
        let (size, limit) = (bytes + BATCH_OVERHEAD, self.config.max_record_bytes);
        if size <= limit {
            return Ok(());
        }
        Err(failed(format!(
            "{what} is too large: it takes {size} bytes, but `max_record_bytes` is {limit}"
        )))
    }

    /// Adds an output with the current headers. `key` writes the key and returns the hash that places the
    /// record, and `value` writes the value and returns whether there is one.
    #[inline]
    pub(crate) fn write(
        &mut self,
        (topic, timestamp): (TopicId, i64),
        key: impl FnOnce(&mut Vec<u8>) -> Placement,
        value: impl FnOnce(&mut Vec<u8>) -> Result<bool, BoxError>,
    ) -> Flow {
        let data = &mut self.open.data;
        let start = data.len();
        let Placement { has_key, hash } = key(data);
        let middle = data.len();
        let has_value = value(data).map_err(failed)?;
        let headers = self.origin.headers.as_ref();
        let headers = headers.map_or(0, |headers| headers.iter().map(header_weight).sum());
        let (size, limit) =
            (data.len() - start + headers + BATCH_OVERHEAD, self.config.max_record_bytes);
        if size > limit {
            data.truncate(start);
            let topic = &self.description.topics[topic].name;
            return Err(failed(format!(
                "a record for topic {topic} takes {size} bytes, but `max_record_bytes` is {limit}"
            )));
        }
        let entry = OutputEntry {
            topic,
            timestamp,
            key: has_key.then_some(start..middle),
            value: has_value.then_some(middle..data.len()),
            partition: (hash.unwrap_or(self.id.partition.cast_unsigned())
                % self.partitions.of_topic(topic))
            .cast_signed(),
            headers: self.origin.headers.clone(),
        };
        self.open.outputs.push(entry);
        self.open.other_bytes += headers;
        Ok(())
    }
}

/// Whether an output has a key, and the number that chooses its partition. Without a number the record goes
/// to the task's own partition.
pub(crate) struct Placement {
    pub(crate) has_key: bool,
    pub(crate) hash: Option<u32>,
}

impl Placement {
    /// Writes a key that is already encoded.
    pub(crate) fn of_bytes(key: Option<&[u8]>, data: &mut Vec<u8>) -> Self {
        data.extend_from_slice(key.unwrap_or_default());
        Self { has_key: key.is_some(), hash: key.map(key_hash) }
    }
}

/// The hash with which Java's producer places a key.
#[inline]
pub(crate) fn key_hash(key: &[u8]) -> u32 {
    odeon_client::partitioner::murmur2(key).cast_unsigned() & 0x7fff_ffff
}
