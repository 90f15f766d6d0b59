//! A histogram of durations that costs two atomic additions for each observation.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The inclusive upper bounds of the buckets, in microseconds. One more bucket holds longer durations.
pub const BOUNDS_US: [u64; 17] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000, 30_000_000,
];
const BUCKETS: usize = BOUNDS_US.len() + 1;

/// Counts durations in the buckets of [`BOUNDS_US`].
#[derive(Debug, Default)]
pub struct Histogram {
    buckets: [AtomicU64; BUCKETS],
    sum_us: AtomicU64,
}

impl Histogram {
    /// An empty histogram.
    pub const fn new() -> Self {
        Self { buckets: [const { AtomicU64::new(0) }; BUCKETS], sum_us: AtomicU64::new(0) }
    }

    /// Counts one duration.
    #[inline]
    pub fn observe(&self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_US.partition_point(|bound| *bound < micros);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(micros, Ordering::Relaxed);
    }

    /// The current counts.
    pub fn snapshot(&self) -> HistogramSnapshot {
        HistogramSnapshot {
            buckets: std::array::from_fn(|bucket| self.buckets[bucket].load(Ordering::Relaxed)),
            sum_us: self.sum_us.load(Ordering::Relaxed),
        }
    }
}

/// The counts of a [`Histogram`] at one moment, or during an interval.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HistogramSnapshot {
    /// The observations in each bucket; not cumulative.
    pub buckets: [u64; BUCKETS],
    /// The sum of all observations, in microseconds.
    pub sum_us: u64,
}

impl HistogramSnapshot {
    /// The number of observations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// The observations since `earlier`, a snapshot of the same histogram.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        self.combine(earlier, u64::saturating_sub)
    }

    /// The observations of both histograms.
    #[must_use]
    pub fn merged(&self, other: &Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    fn combine(&self, other: &Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            buckets: std::array::from_fn(|at| with(self.buckets[at], other.buckets[at])),
            sum_us: with(self.sum_us, other.sum_us),
        }
    }

    /// Estimates a quantile between 0 and 1 by linear interpolation within its bucket, as Prometheus does. Returns
    /// `None` if there are no observations.
    pub fn quantile(&self, quantile: f64) -> Option<Duration> {
        let rank = quantile.clamp(0.0, 1.0) * self.count() as f64;
        let (mut below, mut lower) = (0, 0);
        for (&count, upper) in self.buckets.iter().zip(BOUNDS_US) {
            if count > 0 && (below + count) as f64 >= rank {
                let within = (upper - lower) as f64 * (rank - below as f64) / count as f64;
                return Some(Duration::from_micros(lower + within.round() as u64));
            }
            (below, lower) = (below + count, upper);
        }
        (self.count() > 0).then(|| Duration::from_micros(lower))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_on_a_bound_belongs_to_the_lower_bucket() {
        let histogram = Histogram::new();
        for micros in [0, 100, 101, 30_000_000, 30_000_001] {
            histogram.observe(Duration::from_micros(micros));
        }
        let snapshot = histogram.snapshot();
        assert_eq!(snapshot.buckets[..3], [2, 1, 0]);
        assert_eq!(snapshot.buckets[BUCKETS - 2..], [1, 1]);
        assert_eq!((snapshot.count(), snapshot.sum_us), (5, 60_000_202));
    }

    #[test]
    fn quantiles_of_an_interval_are_interpolated_within_their_bucket() {
        let histogram = Histogram::new();
        histogram.observe(Duration::from_secs(60));
        let earlier = histogram.snapshot();
        assert_eq!(earlier.quantile(0.5), Some(Duration::from_secs(30)));
        assert_eq!(earlier.since(&earlier).quantile(0.5), None);
        (0..10).for_each(|_| histogram.observe(Duration::from_millis(7)));
        let interval = histogram.snapshot().since(&earlier);
        assert_eq!(interval.quantile(0.5), Some(Duration::from_micros(7_500)));
        assert_eq!(interval.merged(&earlier), histogram.snapshot());
    }
}
