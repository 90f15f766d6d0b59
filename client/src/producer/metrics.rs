//! What a producer counts.

use super::Producer;
use super::batch::Batch;

/// A producer's counters since it was created. The names in parentheses are the matching Java client metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ProducerMetrics {
    /// Records written (`record-send-total`).
    pub records: u64,
    /// Records that failed (`record-error-total`).
    pub failed_records: u64,
    /// Batches written.
    pub batches: u64,
    /// Bytes written, after compression.
    pub size_bytes: u64,
    /// Batch retries.
    pub retried_batches: u64,
    /// Free buffer memory in bytes; 0 while a caller is waiting for memory (`buffer-available-bytes`).
    pub free_bytes: u64,
}

impl ProducerMetrics {
    pub(super) fn note_end(&mut self, batch: &Batch, is_written: bool) {
        let records = u64::try_from(batch.len()).unwrap_or(0);
        if is_written {
            self.records += records;
            self.batches += 1;
            self.size_bytes += batch.size_bytes() as u64;
        } else {
            self.failed_records += records;
        }
    }
}

impl Producer {
    /// Returns the producer's current counters.
    pub fn metrics(&self) -> ProducerMetrics {
        ProducerMetrics {
            free_bytes: self.shared.memory.available_bytes(),
            ..self.shared.lock().metrics
        }
    }
}
