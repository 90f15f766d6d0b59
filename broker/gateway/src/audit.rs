//! The audit log: logins, denied requests and administrative changes, as JSON lines.
//!
//! Recording an event only adds it to a bounded queue in memory, so a slow disk delays no request. The
//! writer drains the queue. Without `odeon.audit.log.file`, only denials are recorded, in the node's log.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use odeon_kernel::{SharedClock, locks};
use tokio::sync::Notify;

mod event;
mod file;
mod queue;
mod writer;

pub use event::{AuditEvent, Origin};
pub use file::AuditFile;
use queue::Queue;

/// Where a node's audit events go.
#[derive(Debug)]
pub enum AuditSink {
    /// No event is recorded.
    Nowhere,
    /// Denials go to the node's log.
    NodeLog,
    /// All events go to a file.
    File(Mutex<AuditFile>),
}

/// A node's audit log.
#[derive(Debug)]
pub struct AuditLog {
    sink: AuditSink,
    clock: SharedClock,
    queue: Mutex<Queue>,
    wake_writer: Notify,
    denials: AtomicU64,
    lost: AtomicU64,
}

impl AuditLog {
    /// An empty log. Unless the sink is [`AuditSink::Nowhere`], it needs its [`writer`](Self::writer).
    pub fn new(sink: AuditSink, clock: SharedClock) -> Self {
        Self {
            sink,
            clock,
            queue: Mutex::default(),
            wake_writer: Notify::new(),
            denials: AtomicU64::new(0),
            lost: AtomicU64::new(0),
        }
    }

    /// Whether any event is recorded.
    pub fn is_enabled(&self) -> bool {
        !matches!(self.sink, AuditSink::Nowhere)
    }

    /// Whether logins and changes are recorded, and not only denials.
    pub fn records_changes(&self) -> bool {
        matches!(self.sink, AuditSink::File(_))
    }

    /// Records a login or a change. Identical logins and failures are summed up. Never blocks.
    pub fn record(&self, event: AuditEvent) {
        if self.records_changes() {
            self.enqueue(event);
        }
    }

    /// Counts a denial, and records the event that `describe` makes.
    pub(crate) fn record_denial(&self, describe: impl FnOnce() -> AuditEvent) {
        self.denials.fetch_add(1, Ordering::Relaxed);
        if self.is_enabled() {
            self.enqueue(describe().summed());
        }
    }

    fn enqueue(&self, event: AuditEvent) {
        let now_ms = self.clock.now_ms();
        if !locks::lock(&self.queue).push(event, now_ms) {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
        self.wake_writer.notify_one();
    }

    /// The log's metrics in the Prometheus text format.
    pub fn prometheus(&self) -> String {
        let counters = [
            (
                "odeon_authorization_denials_total",
                "Operations that the authorizer denied, including those that were only logged.",
                &self.denials,
            ),
            (
                "odeon_audit_events_lost_total",
                "Audit events that were dropped because of a flood or a failed write.",
                &self.lost,
            ),
        ];
        let mut out = String::new();
        for (name, help, value) in counters {
            let value = value.load(Ordering::Relaxed);
            out.push_str(&crate::metrics::single(name, "counter", help, &value));
        }
        out
    }
}
