//! Estimates how much an update adds to a row, without encoding every row after every update.

/// At least this many updates pass between two samples.
const MIN_INTERVAL: usize = 64;
/// Large rows are sampled less often, so that an update costs about this many encoded bytes at most.
const BYTES_PER_UPDATE: usize = 16;

/// A moving average of the growth of sampled updates.
#[derive(Debug, Default)]
pub(crate) struct Growth {
    /// In encoded bytes. `None` before the first sample.
    mean: Option<isize>,
    until_sample: usize,
}

impl Growth {
    /// Counts an update, and returns whether to measure it.
    #[inline]
    pub(crate) fn is_sample(&mut self) -> bool {
        let is_sample = self.until_sample == 0;
        self.until_sample = self.until_sample.saturating_sub(1);
        is_sample
    }

    /// Takes the encoded sizes of a row before and after an update.
    pub(crate) fn record(&mut self, before: usize, after: usize) {
        let growth = after.cast_signed() - before.cast_signed();
        self.mean = Some(self.mean.map_or(growth, |mean| (3 * mean + growth) / 4));
        self.until_sample = MIN_INTERVAL.max((before + after) / BYTES_PER_UPDATE);
    }

    /// The estimate for one update, in encoded bytes.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.mean.unwrap_or(0).max(0).cast_unsigned()
    }
}
