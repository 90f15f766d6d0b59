//! Counts, audits and logs failed handshakes. An address is logged at most once a minute, because a misconfigured
//! client retries many times a second.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_kernel::{SharedClock, locks};

use crate::audit::{AuditEvent, AuditLog, Origin};

const INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of addresses that are logged in one interval.
const MAX_HOSTS: usize = 256;

#[derive(Debug)]
pub(super) struct FailureLog {
    clock: SharedClock,
    audit: Arc<AuditLog>,
    interval: Mutex<Interval>,
    pub(super) count: AtomicU64,
}

#[derive(Debug, Default)]
struct Interval {
    ends: Duration,
    logged: HashSet<String>,
}

impl Interval {
    fn admits(&mut self, host: &str, now: Duration) -> bool {
        if now >= self.ends {
            self.ends = now + INTERVAL;
            self.logged.clear();
        }
        self.logged.len() < MAX_HOSTS && self.logged.insert(host.to_owned())
    }
}

impl FailureLog {
    pub(super) fn new(clock: SharedClock, audit: Arc<AuditLog>) -> Self {
        Self { clock, audit, interval: Mutex::default(), count: AtomicU64::new(0) }
    }

    pub(super) fn report(&self, listener: &str, host: &str, cause: &str) {
        self.count.fetch_add(1, Ordering::Relaxed);
        let origin = Origin { principal: "User:ANONYMOUS", host, listener, client_id: "" };
        self.audit.record(AuditEvent::new("tls_handshake", origin).failed(cause));
        if locks::lock(&self.interval).admits(host, self.clock.monotonic()) {
            tracing::warn!(listener, host, cause, "TLS handshake failed");
        } else {
            tracing::debug!(listener, host, cause, "TLS handshake failed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_logged_once_per_interval_and_their_number_is_limited() {
        let mut interval = Interval::default();
        let at = Duration::from_secs;
        assert!(interval.admits("a", at(1)) && !interval.admits("a", at(60)));
        let others = (0..1000).filter(|host| interval.admits(&host.to_string(), at(60)));
        assert_eq!(others.count(), MAX_HOSTS - 1);
        assert!(interval.admits("a", at(61)));
    }
}
