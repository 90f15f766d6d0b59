//! Ends the wait for a broker that the cluster has fenced, long before the request would time out.
//!
//! A broker that hangs or is cut off does not close its connections, but the other brokers stop listing it.
//!
//! Invariants:
//! - A request to an address that is still listed waits for its full timeout.
//! - All waiting requests of a client share one check.
//!
//! The client also prefers another broker's metadata to one that names no controller or no brokers.

use std::collections::BTreeMap;
use std::sync::{Mutex, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_kernel::{Clock, locks};
use odeon_model::NodeId;
use odeon_model::config::HostPort;
use odeon_protocol::ApiKey;

use super::refresh::request;
use super::{Client, Inner};
use crate::Cluster;

/// How long a request waits before each check. A check's own requests time out sooner, so they start no check.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// How long the result of a check is reused.
const RESULT_LIFETIME: Duration = Duration::from_secs(1);
/// The most brokers that are remembered after they have left.
const MAX_REMEMBERED: usize = 10_000;

/// A client's state for the checks.
#[derive(Debug, Default)]
pub(super) struct Departures {
    /// The last address of each broker that was ever listed.
    seen: Mutex<BTreeMap<NodeId, HostPort>>,
    /// Until when the last successful check is valid. Locked during a check.
    valid_until: tokio::sync::Mutex<Duration>,
}

impl Departures {
    pub(super) fn note_listed(&self, cluster: &Cluster) {
        let mut seen = locks::lock(&self.seen);
        if seen.len() > MAX_REMEMBERED {
            seen.clear();
        }
        seen.extend(cluster.brokers.values().map(|one| (one.id, one.address.clone())));
    }
}

/// A connection's access to the checks of its client. The default never reports a departure.
#[derive(Debug, Clone, Default)]
pub(crate) struct DepartureWatch(pub(super) Weak<Inner>);

impl DepartureWatch {
    /// The client, unless it has been dropped.
    pub(crate) fn client(&self) -> Option<Client> {
        self.0.upgrade().map(|inner| Client { inner })
    }

    /// Runs `work`, which waits for the broker at `address`. Returns a reason instead if that broker leaves first.
    pub(crate) async fn guard<T>(
        &self,
        clock: &dyn Clock,
        address: &str,
        api: ApiKey,
        work: impl Future<Output = T>,
    ) -> Result<T, &'static str> {
        let departed = async {
            loop {
                clock.sleep(CHECK_INTERVAL).await;
                if let Some(client) = self.client()
                    && has_departed(client, address, api).await
                {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            output = work => Ok(output),
            () = departed => Err("the broker does not respond, and the cluster does not list it"),
        }
    }
}

/// Whether a request is harmless to repeat on another broker.
pub(crate) fn is_lookup(api: ApiKey) -> bool {
    matches!(api, ApiKey::Metadata | ApiKey::FindCoordinator)
}

// Boxed, because the check's own request is guarded too.
fn has_departed(client: Client, address: &str, api: ApiKey) -> BoxFuture<'_, bool> {
    Box::pin(async move {
        let state = &client.inner.departures;
        let was_listed = locks::lock(&state.seen).values().any(|one| one.to_string() == address);
        // A bootstrap address may be another name of a live broker.
        if !was_listed && !is_lookup(api) {
            return false;
        }
        let mut valid_until = state.valid_until.lock().await;
        if client.clock().monotonic() >= *valid_until {
            let brokers_only = request(Some(Vec::new()), false);
            if client.metadata_from_other(address, &brokers_only).await.is_none() {
                return false;
            }
            *valid_until = client.clock().monotonic() + RESULT_LIFETIME;
        }
        !client.cluster().brokers.values().any(|one| one.address.to_string() == address)
    })
}
