//! Bounds what the compressed batches of one Produce request can turn into.

/// How much recompression for a topic's `compression.type` may add to one request before further batches are rejected.
const MAX_GROWTH_BYTES: usize = 64 << 20;
/// A request that grows by more than this multiple of its size is inflated.
const INFLATION: u64 = 32;
/// How many invalid records one response lists. Beyond that, it lists one for each rejected batch.
const MAX_RECORD_ERRORS: usize = 10_000;

/// What the batches of a request have cost so far.
#[derive(Debug, Default)]
pub(super) struct ProduceCost {
    growth_bytes: usize,
    record_errors: usize,
}

impl ProduceCost {
    /// Counts a batch that is stored with another size than it was sent with.
    pub(super) fn add_batch(&mut self, sent_bytes: usize, stored_bytes: usize) {
        self.growth_bytes += stored_bytes.saturating_sub(sent_bytes);
    }

    /// Whether further batches must be rejected.
    pub(super) fn is_exhausted(&self) -> bool {
        self.growth_bytes > MAX_GROWTH_BYTES
    }

    /// Whether the request takes far more memory than the byte budgets have charged for it.
    pub(super) fn is_inflated(&self, request_bytes: u64) -> bool {
        self.growth_bytes as u64 > INFLATION * request_bytes
    }

    /// Counts the invalid records of a batch, and drops those that the response does not list.
    pub(super) fn add_record_errors(&mut self, errors: &mut Vec<(i32, String)>) {
        errors.truncate(MAX_RECORD_ERRORS.saturating_sub(self.record_errors).max(1));
        errors.shrink_to_fit();
        self.record_errors += errors.len();
    }
}
