//! Counts and logs logins.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use odeon_kernel::locks;

use super::pending::Pending;
use super::{Identity, ListenerSasl, LoginError};
use crate::audit::{AuditEvent, Origin};
use crate::context::GatewayState;

/// Problems with one address are logged at most once in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The most addresses that are logged in that time.
const LOGGED_ADDRESSES: usize = 1_024;
/// How much of a user's name is logged.
const NAME_BYTES: usize = 200;

#[derive(Debug, Default)]
pub(super) struct Report {
    successes: AtomicU64,
    failures: AtomicU64,
    /// The start of the current interval, and the kinds of problems that were logged in it for each address.
    logged: Mutex<(Duration, HashMap<String, u8>)>,
}

/// The kinds of problems, each of which is logged once per interval and address.
#[derive(Clone, Copy)]
enum Problem {
    Failure = 1,
    Misuse = 2,
}

/// What is known of a login before its result.
pub(super) struct Attempt<'a> {
    pub(super) sasl: &'a ListenerSasl,
    /// The client's address.
    pub(super) host: &'a str,
    pub(super) mechanism: &'static str,
    /// The name that the client gave; empty if it gave none.
    pub(super) user: &'a str,
}

impl Attempt<'_> {
    /// Counts and logs the result. After a failure, waits for `connection.failed.authentication.delay.ms`.
    pub(super) async fn conclude(
        &self,
        gateway: &GatewayState,
        result: Result<&Identity, &LoginError>,
    ) {
        let (report, clock) = (&gateway.logins.report, &gateway.node.clock);
        let (listener, host, mechanism) = (&*self.sasl.name, self.host, self.mechanism);
        self.audit(gateway, result);
        match result {
            Ok(Identity { principal, .. }) => {
                report.successes.fetch_add(1, Ordering::Relaxed);
                tracing::debug!(listener, host, mechanism, ?principal, "a client logged in");
            }
            Err(reason) => {
                report.failures.fetch_add(1, Ordering::Relaxed);
                if report.is_due(Problem::Failure, host, clock.monotonic()) {
                    let user = &self.user[..self.user.floor_char_boundary(NAME_BYTES)];
                    tracing::warn!(listener, host, mechanism, ?user, %reason, "a client failed to log in");
                }
                clock.sleep(self.sasl.settings.failure_delay).await;
            }
        }
    }

    fn audit(&self, gateway: &GatewayState, result: Result<&Identity, &LoginError>) {
        let origin = Origin {
            principal: result.map_or("User:ANONYMOUS", |identity| &identity.principal),
            host: self.host,
            listener: &self.sasl.name,
            client_id: "",
        };
        let event = AuditEvent::new("login", origin).with("mechanism", self.mechanism);
        gateway.audit.record(match result {
            Ok(_) => event,
            Err(reason) => event.with("user", self.user).failed(reason),
        });
    }
}

/// Logs why a client that is not configured for this listener is disconnected.
pub(super) fn misuse(gateway: &GatewayState, sasl: &ListenerSasl, host: &str, reason: &str) {
    let now = gateway.node.clock.monotonic();
    if gateway.logins.report.is_due(Problem::Misuse, host, now) {
        let listener = &*sasl.name;
        tracing::warn!(listener, host, reason, "closed a connection to a SASL listener");
    }
}

impl Report {
    fn is_due(&self, problem: Problem, host: &str, now: Duration) -> bool {
        let (since, hosts) = &mut *locks::lock(&self.logged);
        if now >= *since + LOG_INTERVAL {
            *since = now;
            hosts.clear();
        }
        if hosts.len() >= LOGGED_ADDRESSES {
            return false;
        }
        let logged = hosts.entry(host.to_owned()).or_default();
        let is_new = *logged & problem as u8 == 0;
        *logged |= problem as u8;
        is_new
    }

    pub(super) fn prometheus(&self, pending: &Pending) -> String {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let rows = [
            (
                "odeon_logins_total",
                "counter",
                "Successful logins and re-authentications.",
                load(&self.successes),
            ),
            (
                "odeon_login_failures_total",
                "counter",
                "Logins that were rejected.",
                load(&self.failures),
            ),
            (
                "odeon_logins_pending",
                "gauge",
                "Connections that have not finished their TLS handshake and login.",
                pending.len() as u64,
            ),
            (
                "odeon_logins_dropped_total",
                "counter",
                "Connections closed before their login, after 10 s or at the limit on their number.",
                load(&pending.dropped),
            ),
        ];
        let mut out = String::new();
        for (name, kind, help, value) in rows {
            out.push_str(&crate::metrics::single(name, kind, help, &value));
        }
        out
    }
}
