//! Keeps an output from inheriting a header with the schema id of other bytes.
//!
//! Readers prefer such a header to a prefix, so a stale one makes them decode with the wrong schema. A header that a
//! processor adds is left alone.

use std::sync::Arc;

use super::Input;
use super::task::TaskState;
use crate::{RecordHeader, TopicId, TopicKind};

/// The headers for the key and for the value.
const NAMES: [&str; 2] = ["__key_schema_id", "__value_schema_id"];

/// The schema id headers of an input record.
#[derive(Debug)]
pub(crate) struct SchemaIds {
    /// Sorted by [`address`].
    headers: Vec<RecordHeader>,
    /// Of the key and the value. A store's cache holds this after the record is gone.
    checksums: [Option<u32>; 2],
}

impl SchemaIds {
    #[inline]
    pub(super) fn of(input: &Input) -> Option<Arc<Self>> {
        let is_id = |header: &&RecordHeader| NAMES.iter().any(|name| header.key == *name);
        input.headers.iter().find(is_id)?;
        let mut headers: Vec<_> = input.headers.iter().filter(is_id).cloned().collect();
        headers.sort_by_key(address);
        Some(Arc::new(Self {
            headers,
            checksums: [&input.key, &input.value].map(|part| part.as_deref().map(crc32fast::hash)),
        }))
    }

    fn contains(&self, header: &RecordHeader) -> bool {
        self.headers.binary_search_by_key(&address(header), address).is_ok()
    }
}

/// Distinguishes the input's header from an equal one that a processor added.
fn address(header: &RecordHeader) -> Option<*const u8> {
    header.value.as_deref().map(<[u8]>::as_ptr)
}

impl TaskState {
    /// Removes the input's schema ids from the last output, for each part that differs from the input's.
    pub(crate) fn remove_stale_schema_ids(&mut self, is_raw: bool) {
        let (Some(ids), Some(output)) = (&self.origin.schema_ids, self.open.outputs.last_mut())
        else {
            return;
        };
        let is_internal =
            |topic: TopicId| self.description.topics[topic].kind == TopicKind::Repartition;
        // A repartition topic wraps its values, so they cannot be compared.
        let keeps_value = is_internal(output.topic)
            || is_raw && self.origin.at.is_some_and(|at| is_internal(at.0));
        let parts = [output.key.clone(), output.value.clone()];
        for (index, range) in parts.into_iter().enumerate().take(if keeps_value { 1 } else { 2 }) {
            if range.map(|range| crc32fast::hash(&self.open.data[range])) != ids.checksums[index]
                && let Some(headers) = &mut output.headers
            {
                Arc::make_mut(headers)
                    .retain(|header| header.key != NAMES[index] || !ids.contains(header));
            }
        }
    }
}
