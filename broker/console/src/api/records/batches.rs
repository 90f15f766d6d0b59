//! The batches in a fetch response, and the outcomes of their transactions.
//!
//! Every record that the console reads is decoded here. Its secrets are hidden before a filter can match them.

use std::collections::HashSet;
use std::ops::Range;

use bytes::Bytes;
use odeon_protocol::messages::fetch_response::AbortedTransaction;
use odeon_records::{
    ControlRecord, Limits, RecordView, RecordsError, check_crc, records, split_batches,
};

/// What became of the transaction that wrote a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Transaction {
    Committed,
    Aborted,
    /// At or after the last stable offset: this transaction or an earlier one is still open.
    Pending,
}

#[derive(Debug)]
pub(super) struct Batch {
    pub(super) offsets: Range<i64>,
    bytes: Bytes,
    pub(super) transaction: Option<Transaction>,
    /// False for a transaction's marker, and for aborted records unless they are requested.
    is_visible: bool,
}

/// Returns the whole batches of a partition, up to one that is corrupt. `aborted` is `None` for `read_uncommitted`.
pub(super) fn split(
    bytes: Bytes,
    aborted: Option<Vec<AbortedTransaction>>,
    shows_aborted: bool,
) -> (Vec<Batch>, Option<RecordsError>) {
    let (is_stable, mut aborted) = (aborted.is_some(), aborted.unwrap_or_default());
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
            transaction: header.is_transactional().then_some(match (is_stable, is_aborted) {
                (false, _) => Transaction::Pending,
                (true, true) => Transaction::Aborted,
                (true, false) => Transaction::Committed,
            }),
            is_visible: (shows_aborted || !is_aborted) && !header.is_control(),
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
        let limits = Limits { max_decompressed_bytes, ..Limits::default() };
        for record in records(&self.bytes, limits) {
            let mut record = record?;
            crate::hide_secrets(&mut record);
            if !each(record) {
                break;
            }
        }
        Ok(())
    }
}
