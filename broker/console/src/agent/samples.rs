//! A node's recent throughput and latency.
//!
//! Samples end at multiples of [`INTERVAL_MS`] on the wall clock, so that those of several nodes can be added up.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use odeon_gateway::GatewayState;
use odeon_gateway::metrics::Totals;
use odeon_kernel::histogram::HistogramSnapshot;
use odeon_kernel::{SharedClock, locks};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) const INTERVAL_MS: i64 = 5_000;
/// The length of every history: 15 minutes.
pub(crate) const MAX_POINTS: usize = 180;

pub(super) type Samples = VecDeque<Sample>;

/// What happened in one interval. Rates are per second.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Sample {
    pub(crate) time_ms: i64,
    pub(crate) bytes_in: f64,
    pub(crate) bytes_out: f64,
    records_in: f64,
    requests: f64,
    /// The buckets of the histogram of produce latency.
    produce: Vec<u64>,
}

impl Sample {
    fn between(old: &Totals, new: &Totals, elapsed: Duration, time_ms: i64) -> Self {
        let seconds = elapsed.as_secs_f64().max(0.001);
        let rate = |old: u64, new: u64| new.saturating_sub(old) as f64 / seconds;
        Self {
            time_ms,
            bytes_in: rate(old.bytes_in, new.bytes_in),
            bytes_out: rate(old.bytes_out, new.bytes_out),
            records_in: rate(old.records_in, new.records_in),
            requests: rate(old.requests, new.requests),
            produce: new.produce.since(&old.produce).buckets.to_vec(),
        }
    }

    /// Adds another node's sample of the same interval.
    pub(crate) fn add(&mut self, other: &Self) {
        self.time_ms = other.time_ms;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.records_in += other.records_in;
        self.requests += other.requests;
        self.produce = self.latency().merged(&other.latency()).buckets.to_vec();
    }

    fn latency(&self) -> HistogramSnapshot {
        HistogramSnapshot {
            buckets: self.produce[..].try_into().unwrap_or_default(),
            ..HistogramSnapshot::default()
        }
    }

    fn quantile_ms(&self, quantile: f64) -> Option<f64> {
        Some(self.latency().quantile(quantile)?.as_micros() as f64 / 1e3)
    }

    pub(crate) fn json(&self) -> Value {
        json!({
            "time_ms": self.time_ms,
            "bytes_in_per_s": rounded(self.bytes_in),
            "bytes_out_per_s": rounded(self.bytes_out),
            "records_in_per_s": rounded(self.records_in),
            "requests_per_s": rounded(self.requests),
            "produce_p50_ms": self.quantile_ms(0.5),
            "produce_p99_ms": self.quantile_ms(0.99),
        })
    }
}

/// A rate with one decimal place.
pub(crate) fn rounded(rate: f64) -> f64 {
    (rate * 10.0).round() / 10.0
}

/// Adds a sample at the end of each interval, until the node has stopped.
pub(super) async fn record(
    gateway: Weak<GatewayState>,
    clock: SharedClock,
    samples: Arc<Mutex<Samples>>,
) {
    let read = || Some((gateway.upgrade()?.totals(), clock.monotonic()));
    let mut previous = read();
    while let Some((old, since)) = previous {
        // A timer may end slightly early, and a very short interval says little.
        let now_ms = clock.now_ms();
        let end_ms = ((now_ms + INTERVAL_MS / 10) / INTERVAL_MS + 1) * INTERVAL_MS;
        let left = Duration::from_millis(end_ms.abs_diff(now_ms));
        clock.sleep(left).await;
        previous = read();
        if let Some((new, now)) = &previous {
            let mut samples = locks::lock(&samples);
            if samples.len() == MAX_POINTS {
                samples.pop_front();
            }
            samples.push_back(Sample::between(&old, new, *now - since, end_ms));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_come_from_the_buckets_of_all_nodes() {
        let of = |bucket: usize, count| {
            let mut histogram = HistogramSnapshot::default();
            histogram.buckets[bucket] = count;
            Sample { bytes_in: 1.5, produce: histogram.buckets.to_vec(), ..Sample::default() }
        };
        let mut sum = Sample::default();
        assert_eq!(sum.quantile_ms(0.5), None);
        sum.add(&of(0, 98));
        sum.add(&of(6, 2));
        assert_eq!(sum.bytes_in, 3.0);
        assert_eq!(sum.quantile_ms(0.49), Some(0.05));
        assert_eq!(sum.quantile_ms(0.99), Some(7.5));
    }
}
