//! A histogram of latencies that is accurate to 1 % in a few kilobytes.

/// Each power of two is divided into `2^PRECISION_BITS` buckets.
const PRECISION_BITS: u32 = 7;

#[derive(Debug, Default)]
pub(super) struct Latencies {
    buckets: Vec<u64>,
    pub(super) count: u64,
    max_us: u64,
}

impl Latencies {
    pub(super) fn record(&mut self, micros: u64) {
        let shift = (micros | 1).ilog2().saturating_sub(PRECISION_BITS);
        self.add(((u64::from(shift) << PRECISION_BITS) + (micros >> shift)) as usize, 1);
        self.max_us = self.max_us.max(micros);
    }

    fn add(&mut self, bucket: usize, count: u64) {
        if self.buckets.len() <= bucket {
            self.buckets.resize(bucket + 1, 0);
        }
        self.buckets[bucket] += count;
        self.count += count;
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (bucket, count) in other.buckets.iter().enumerate() {
            self.add(bucket, *count);
        }
        self.max_us = self.max_us.max(other.max_us);
    }

    /// Returns the upper bound of the bucket that holds a quantile, or 0 without latencies.
    pub(super) fn quantile_us(&self, quantile: f64) -> u64 {
        let (rank, mut seen) = (((self.count as f64 * quantile).ceil() as u64).max(1), 0);
        let bucket = self.buckets.iter().position(|count| {
            seen += count;
            seen >= rank
        });
        let bucket = bucket.unwrap_or(0) as u64;
        let shift = (bucket >> PRECISION_BITS).saturating_sub(1);
        let lowest = (bucket - (shift << PRECISION_BITS)) << shift;
        (lowest | ((1 << shift) - 1)).min(self.max_us)
    }
}

#[cfg(test)]
mod tests {
    use odeon_kernel::Rng;

    use super::*;

    #[test]
    fn quantiles_are_at_most_one_percent_too_high() {
        let rng = Rng::from_seed(1);
        let mut values: Vec<u64> = (0..10_000).map(|_| rng.next_u64() >> rng.below(64)).collect();
        let (mut all, mut half) = (Latencies::default(), Latencies::default());
        values[..5_000].iter().for_each(|value| all.record(*value));
        values[5_000..].iter().for_each(|value| half.record(*value));
        all.merge(&half);
        values.sort_unstable();
        for rank in (625..=10_000).step_by(625) {
            let (exact, found) = (values[rank - 1], all.quantile_us(rank as f64 / 10_000.0));
            assert!(found >= exact && found - exact <= exact / 100, "{found} for {exact}");
        }
        assert_eq!(Latencies::default().quantile_us(0.5), 0);
    }
}
