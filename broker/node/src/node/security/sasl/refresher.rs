//! KeySetRefresher: keeps one listener's key set up to date.
//!
//! - **Supervised by** `Edge`; permanent.
//! - **Owns** the schedule: `sasl.oauthbearer.jwks.endpoint.refresh.ms`, with a backoff after a failure.
//! - **Receives** no messages. A login that meets an unknown key id demands a fetch through the listener's `KeySource`.
//! - **Publishes** each key set there. After a failed fetch, the last good one stays in use.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use odeon_actors::node::NodeHandle;
use odeon_gateway::login::ListenerSasl;
use odeon_kernel::clock::timeout;
use odeon_kernel::supervisor::{Backoff, ChildSpec};
use odeon_kernel::{Blocking, SharedClock, Stall, StallKind};
use odeon_security::sasl::jwt::Issuer;

use super::fetch::Endpoint;
use crate::NodeError;

/// The least time between two scheduled fetches, whatever the settings say.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

static FETCHING: StallKind = StallKind {
    symptom: "cannot fetch the identity provider's signing keys, so tokens with a new key are rejected",
    remedy: "Repair the provider or the access to sasl.oauthbearer.jwks.endpoint.url. The node retries by itself.",
};

/// The actor.
#[derive(Debug, Clone)]
pub(in crate::node) struct KeySetRefresher {
    sasl: Arc<ListenerSasl>,
    endpoint: Endpoint,
    interval: Duration,
    backoff: Backoff,
}

impl KeySetRefresher {
    pub(super) fn new(sasl: Arc<ListenerSasl>, endpoint: Endpoint, issuer: Issuer) -> Self {
        let duration = |ms| Duration::from_millis(ms).max(MIN_INTERVAL);
        Self {
            sasl,
            endpoint,
            interval: duration(issuer.refresh_ms),
            backoff: Backoff::new(
                duration(issuer.retry_backoff_ms),
                duration(issuer.retry_backoff_max_ms),
            ),
        }
    }

    /// Fetches the key set before the node serves. Blocks.
    pub(super) fn fetch_first(&self) -> Result<(), NodeError> {
        self.sasl.keys.fetched(self.endpoint.fetch_first()?);
        Ok(())
    }

    pub(in crate::node) fn child_spec(&self, node: &NodeHandle) -> ChildSpec {
        let (clock, blocking, stalls) = (&node.clock, node.blocking, node.stalls.clone());
        let (actor, clock) = (self.clone(), clock.clone());
        ChildSpec::task(format!("KeySet {}", self.sasl.name), move || {
            let stall = stalls.track(&FETCHING);
            actor.clone().run(clock.clone(), blocking, stall).map(Ok)
        })
        .backoff(self.backoff)
    }

    async fn run(self, clock: SharedClock, blocking: Blocking, mut stall: Stall) {
        let mut failures = u32::from(self.sasl.keys.is_empty());
        loop {
            let pause = match failures {
                0 => self.interval,
                _ => self.backoff.delay(failures).min(self.interval),
            };
            let _ = timeout(&*clock, pause, self.sasl.keys.demanded()).await;
            let endpoint = self.endpoint.clone();
            let fetched = blocking.run(move || endpoint.fetch()).await;
            stall.record(format_args!("listener {}", self.sasl.name), &fetched);
            failures = if fetched.is_ok() { 0 } else { failures.saturating_add(1) };
            if let Err(error) = &fetched
                && failures.is_power_of_two()
            {
                tracing::warn!(%error, failures, "failed to fetch a key set; any previous keys stay in use");
            }
            self.sasl.keys.fetched(fetched.ok());
        }
    }
}
