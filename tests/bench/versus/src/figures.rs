//! The results of a load.

use std::fs;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::Result;

/// Figures of one run, printed as a line of JSON.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Figures {
    /// Records acknowledged or read.
    pub(crate) records: u64,
    /// Records that were rejected, lost or expired.
    pub(crate) failed: u64,
    /// The payload bytes of `records`.
    pub(crate) size_bytes: u64,
    /// The time from the first request to the last response.
    pub(crate) seconds: f64,
    /// This process's user and system CPU time during the run.
    pub(crate) client_cpu_s: f64,
    /// The most memory that this process had so far, in 10^6 bytes.
    pub(crate) client_peak_mb: f64,
    /// The Unix time of the last response.
    pub(crate) ended_unix_s: f64,
    /// The time until the first record was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) first_s: Option<f64>,
    #[serde(flatten)]
    pub(crate) latency: Option<Latency>,
}

/// Percentiles of a latency.
#[derive(Debug, Serialize)]
pub(crate) struct Latency {
    p50_ms: f64,
    p99_ms: f64,
    p999_ms: f64,
    max_ms: f64,
    /// The p99 of the first half second, if the other percentiles exclude it.
    #[serde(skip_serializing_if = "Option::is_none")]
    start_p99_ms: Option<f64>,
}

impl Figures {
    pub(crate) fn print(mut self) -> Result<()> {
        self.client_peak_mb = peak_mb();
        println!("{}", serde_json::to_string(&self)?);
        Ok(())
    }
}

/// The period of one-time work: connections, the first batches and the first segment.
const START: Duration = Duration::from_millis(500);

/// Latencies of up to ten minutes, to three digits.
///
/// The warm-up is excluded, but its first [`START`] is reported separately.
#[derive(Debug, Clone)]
pub(crate) struct Latencies {
    pub(crate) began: Instant,
    warm: Duration,
    start: Histogram<u64>,
    steady: Histogram<u64>,
}

impl Latencies {
    /// Empty histograms for a load that starts now.
    pub(crate) fn new(warm: Duration) -> Self {
        let empty = || {
            let bounds = Histogram::new_with_bounds(1, 600_000_000, 3);
            bounds.expect("the bounds are in order")
        };
        Self { began: Instant::now(), warm, start: empty(), steady: empty() }
    }

    /// Records the time since `due`.
    pub(crate) fn record(&mut self, due: Instant) {
        let micros = u64::try_from(due.elapsed().as_micros()).unwrap_or(u64::MAX);
        let histogram = match due.duration_since(self.began) {
            after if after >= self.warm => &mut self.steady,
            after if after < START => &mut self.start,
            _ => return,
        };
        histogram.saturating_record(micros.max(1));
    }

    pub(crate) fn add(&mut self, other: &Self) {
        let added = self.start.add(&other.start);
        let added = added.and_then(|()| self.steady.add(&other.steady));
        added.expect("all have the same bounds");
    }

    /// The latencies recorded since `earlier`, which is an older clone of this value.
    pub(crate) fn since(&self, earlier: &Self) -> Self {
        let mut later = self.clone();
        let taken = later.steady.subtract(&earlier.steady);
        taken.expect("nothing is taken back");
        later
    }

    /// None if nothing was recorded.
    pub(crate) fn percentiles(&self) -> Option<Latency> {
        #[allow(clippy::cast_precision_loss)] // Ten minutes in microseconds are exact.
        let at = |latencies: &Histogram<u64>, quantile| {
            latencies.value_at_quantile(quantile) as f64 / 1e3
        };
        (!self.steady.is_empty()).then(|| Latency {
            p50_ms: at(&self.steady, 0.5),
            p99_ms: at(&self.steady, 0.99),
            p999_ms: at(&self.steady, 0.999),
            max_ms: at(&self.steady, 1.0),
            start_p99_ms: (!self.start.is_empty()).then(|| at(&self.start, 0.99)),
        })
    }
}

/// User and system time of this process so far, all threads together.
pub(crate) fn cpu() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    let (seconds, nanos) = (u64::try_from(time.tv_sec), u32::try_from(time.tv_nsec));
    Duration::new(seconds.unwrap_or(0), nanos.unwrap_or(0))
}

/// This process's peak resident memory, or 0 if the kernel does not report it.
fn peak_mb() -> f64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
    kib.map_or(0.0, |kib: f64| kib * 1024.0 / 1e6)
}

/// The current Unix time.
pub(crate) fn unix_s() -> f64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0.0, |since| since.as_secs_f64())
}
