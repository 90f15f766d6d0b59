//! The batches in a fetch response, and which of them a reader sees.

use std::collections::HashSet;
use std::ops::Range;

use bytes::Bytes;
use odeon_protocol::messages::fetch_response::AbortedTransaction;
use odeon_records::{
    ControlRecord, Limits, RecordView, RecordsError, check_crc, records, split_batches,
};

#[derive(Debug)]
pub(super) struct Batch {
    pub(super) offsets: Range<i64>,
    bytes: Bytes,
    /// False for a transaction's marker, and for the records of an aborted one.
    is_visible: bool,
}

/// Returns the whole batches of a partition, up to one that is corrupt. `aborted` is empty for `read_uncommitted`.
pub(super) fn split(
    bytes: Bytes,
    mut aborted: Vec<AbortedTransaction>,
) -> (Vec<Batch>, Option<RecordsError>) {
    aborted.sort_by_key(|one| std::cmp::Reverse(one.first_offset));
    let (mut batches, mut aborting) = (Vec::new(), HashSet::new());
    for batch in split_batches(bytes) {
        let (header, bytes) = match batch {
            Ok(batch) => batch,
            // A response may end within a batch.
            Err(RecordsError::Truncated { .. }) => break,
            Err(error) => return (batches, Some(error)),
        };
        while let Some(one) = aborted.pop_if(|one| one.first_offset <= header.last_offset()) {
            aborting.insert(one.producer_id);
        }
        let is_aborted = header.is_transactional() && aborting.contains(&header.producer_id);
        if is_aborted && header.is_control() && is_abort_marker(&bytes) {
            aborting.remove(&header.producer_id);
        }
        batches.push(Batch {
            offsets: header.base_offset..header.next_offset(),
            bytes,
            is_visible: !is_aborted && !header.is_control(),
        });
    }
    (batches, None)
}

fn is_abort_marker(batch: &Bytes) -> bool {
    records(batch, Limits::default()).flatten().any(|record| {
        let control = ControlRecord::parse(record.key.as_deref(), record.value.as_deref());
        matches!(control, Ok(ControlRecord::Abort { .. }))
    })
}

impl Batch {
    pub(super) fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Passes the visible records to `each`, until it returns `false`.
    pub(super) fn decode(
        &self,
        max_decompressed_bytes: usize,
        each: &mut dyn FnMut(RecordView) -> bool,
    ) -> Result<(), RecordsError> {
        if !self.is_visible {
            return Ok(());
        }
        check_crc(&self.bytes)?;
        let limits = Limits {
            max_decompressed_bytes,
            ..Limits::default()
        };
        for record in records(&self.bytes, limits) {
            if !each(record?) {
                break;
            }
        }
        Ok(())
    }
}
