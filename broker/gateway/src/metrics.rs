//! Metrics of requests, connections and writes, in Prometheus' text format.

use std::fmt::{Display, Write as _};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use odeon_kernel::histogram::{Histogram, HistogramSnapshot};
use odeon_log::LogManager;
use odeon_model::ErrorCode;
use odeon_protocol::ApiKey;

use crate::GatewayState;
use crate::response::errors::{CODES, ErrorSet};

/// The highest API key with a metrics row.
const KEYS: usize = 128;

/// Counters of one API. Times are sums in microseconds.
#[derive(Debug, Default)]
struct ApiCounters {
    errors: AtomicU64,
    request_bytes: AtomicU64,
    response_bytes: AtomicU64,
    queue_us: AtomicU64,
    /// Also counts the requests.
    durations: Histogram,
    /// Responses by error code. Allocated at the API's first error.
    codes: OnceLock<Box<[AtomicU64]>>,
}

/// The durations and errors of one API's requests since the node's start.
#[derive(Debug)]
#[non_exhaustive]
pub struct ApiMetrics {
    /// The API's name, such as `Produce`.
    pub api: &'static str,
    /// The time from a request's last byte until its response was ready.
    pub durations: HistogramSnapshot,
    /// For each code that has occurred, the number of responses that contained it.
    pub errors: Vec<(ErrorCode, u64)>,
}

/// A node's main counters since its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Totals {
    /// Bytes of the batches that producers have written, without replication and internal topics.
    pub bytes_in: u64,
    /// Bytes of the batches returned to consumers, likewise.
    pub bytes_out: u64,
    /// Records that producers have written.
    pub records_in: u64,
    /// Requests of all APIs.
    pub requests: u64,
    /// Requests whose response had an error.
    pub errors: u64,
    /// The durations of Produce requests.
    pub produce: HistogramSnapshot,
    /// The durations of Fetch requests, which include the wait for new records.
    pub fetch: HistogramSnapshot,
}

impl GatewayState {
    /// The node's main counters. Reads only atomics: a few for each API and each topic.
    pub fn totals(&self) -> Totals {
        let (traffic, apis) = (self.node.routing.traffic().total(), &self.metrics.apis);
        let durations = |api| self.metrics.row(api).map(|row| row.durations.snapshot());
        Totals {
            bytes_in: traffic.bytes_in,
            bytes_out: traffic.bytes_out,
            records_in: traffic.records_in,
            requests: apis.iter().map(ApiCounters::requests).sum(),
            errors: apis.iter().map(|row| load(&row.errors)).sum(),
            produce: durations(ApiKey::Produce).unwrap_or_default(),
            fetch: durations(ApiKey::Fetch).unwrap_or_default(),
        }
    }
}

impl ApiCounters {
    fn requests(&self) -> u64 {
        self.durations.snapshot().count()
    }
}

fn load(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

/// Request counters by API, and connection counters.
#[derive(Debug)]
pub struct RequestMetrics {
    apis: Vec<ApiCounters>,
    /// Connections open now.
    pub connections_open: AtomicU64,
    /// Connections accepted since the start.
    pub connections_accepted: AtomicU64,
    /// Connections refused by a limit since the start.
    pub connections_refused: AtomicU64,
    /// Connections closed because of a broken frame or an unknown API.
    pub protocol_errors: AtomicU64,
}

impl Default for RequestMetrics {
    fn default() -> Self {
        Self {
            apis: (0..KEYS).map(|_| ApiCounters::default()).collect(),
            connections_open: AtomicU64::new(0),
            connections_accepted: AtomicU64::new(0),
            connections_refused: AtomicU64::new(0),
            protocol_errors: AtomicU64::new(0),
        }
    }
}

/// One answered request.
#[derive(Debug, Clone, Copy)]
pub struct Answered {
    /// The API called.
    pub api: ApiKey,
    /// Whether the response carries an error code.
    pub error: bool,
    /// Bytes of the request's frame.
    pub request_bytes: u64,
    /// Bytes of the response's frame.
    pub response_bytes: u64,
    /// Time from the frame's last byte to the start of its handler: requests before it on the same
    /// connection, mostly.
    pub queue: Duration,
    /// Time from the frame's last byte to the response.
    pub total: Duration,
}

impl RequestMetrics {
    fn row(&self, api: ApiKey) -> Option<&ApiCounters> {
        self.apis.get(usize::try_from(api as i16).ok()?)
    }

    /// Counts the error codes of one response. Returns whether there are any.
    #[inline]
    pub(crate) fn record_errors(&self, api: ApiKey, errors: ErrorSet) -> bool {
        if errors.is_empty() {
            return false;
        }
        if let Some(row) = self.row(api) {
            let new = || (0..CODES).map(|_| AtomicU64::new(0)).collect();
            let codes = row.codes.get_or_init(new);
            for slot in errors.slots() {
                codes[slot].fetch_add(1, Ordering::Relaxed);
            }
        }
        true
    }

    /// The durations and errors of each API that has had a request.
    pub fn by_api(&self) -> Vec<ApiMetrics> {
        let of = |(key, row): (i16, &ApiCounters)| {
            let codes = row.codes.get().into_iter().flatten().map(load).enumerate();
            let errors = codes.filter(|(_, count)| *count > 0);
            Some(ApiMetrics {
                api: ApiKey::from_code(key)?.name(),
                durations: row.durations.snapshot(),
                errors: (errors.map(|(slot, count)| (ErrorSet::code(slot), count))).collect(),
            })
        };
        let apis = (0..).zip(&self.apis).filter_map(of);
        apis.filter(|api| api.durations.count() > 0).collect()
    }

    /// Counts one answered request.
    pub fn record(&self, answered: &Answered) {
        let Some(row) = self.row(answered.api) else {
            return;
        };
        let add = |counter: &AtomicU64, value: u64| counter.fetch_add(value, Ordering::Relaxed);
        add(&row.errors, u64::from(answered.error));
        add(&row.request_bytes, answered.request_bytes);
        add(&row.response_bytes, answered.response_bytes);
        add(&row.queue_us, u64::try_from(answered.queue.as_micros()).unwrap_or(u64::MAX));
        row.durations.observe(answered.total);
    }

    /// Requests answered for one API since the start.
    pub fn requests(&self, api: ApiKey) -> u64 {
        self.row(api).map_or(0, ApiCounters::requests)
    }

    /// All counters in the Prometheus text format.
    pub fn prometheus(&self) -> String {
        let mut out = String::new();
        type Column = (&'static str, &'static str, f64, fn(&ApiCounters) -> u64);
        let columns: [Column; 6] = [
            ("odeon_requests_total", "Requests handled.", 1.0, ApiCounters::requests),
            (
                "odeon_request_errors_total",
                "Requests whose response has at least one error.",
                1.0,
                |c| load(&c.errors),
            ),
            ("odeon_request_bytes_total", "Bytes of requests.", 1.0, |c| load(&c.request_bytes)),
            ("odeon_response_bytes_total", "Bytes of responses.", 1.0, |c| load(&c.response_bytes)),
            (
                "odeon_request_queue_seconds_total",
                "Time that requests waited for earlier requests of the same connection.",
                1e6,
                |c| load(&c.queue_us),
            ),
            ("odeon_request_seconds_total", "Time until the response was ready.", 1e6, |c| {
                c.durations.snapshot().sum_us
            }),
        ];
        for (name, help, scale, column) in columns {
            out.push_str(&header(name, "counter", help));
            for (key, row) in self.apis.iter().enumerate() {
                if row.requests() == 0 {
                    continue;
                }
                let api = i16::try_from(key).ok().and_then(ApiKey::from_code);
                let value = column(row) as f64 / scale;
                let api_name = api.map_or("unknown", |api| api.name());
                let _ = writeln!(out, "{name}{{api=\"{api_name}\"}} {value}");
            }
        }
        let mut gauge = |name: &str, kind: &str, help: &str, value: &AtomicU64| {
            let value = value.load(Ordering::Relaxed);
            out.push_str(&single(name, kind, help, &value));
        };
        gauge("odeon_connections", "gauge", "Open connections.", &self.connections_open);
        gauge(
            "odeon_connections_accepted_total",
            "counter",
            "Connections accepted.",
            &self.connections_accepted,
        );
        gauge(
            "odeon_connections_refused_total",
            "counter",
            "Connections rejected by a limit.",
            &self.connections_refused,
        );
        gauge(
            "odeon_protocol_errors_total",
            "counter",
            "Connections closed because of a malformed frame or an unknown API.",
            &self.protocol_errors,
        );
        out
    }
}

/// The counters of a node's log directories, together, in the Prometheus text format.
pub fn of_logs(logs: &LogManager) -> String {
    let name = "odeon_log_slow_writes_total";
    let help = "Writes to the page cache that took more than 5 ms.";
    let count: u64 = logs.directories().map(|dir| dir.stalls().count()).sum();
    single(name, "counter", help, &count)
}

/// The lines that precede a metric's samples in the Prometheus text format.
pub(crate) fn header(name: &str, kind: &str, help: &str) -> String {
    format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")
}

/// A metric without labels in the Prometheus text format.
pub(crate) fn single(name: &str, kind: &str, help: &str, value: &dyn Display) -> String {
    format!("{}{name} {value}\n", header(name, kind, help))
}
