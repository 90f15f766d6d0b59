//! The key set of a listener's identity provider. An actor of the node fetches it; logins only read it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_kernel::clock::timeout;
use odeon_kernel::{Clock, View, locks, watch};
use odeon_security::sasl::jwt::KeySet;

/// Tokens with unknown key ids cause at most one fetch in this time.
const DEMAND_INTERVAL: Duration = Duration::from_secs(10);
/// How long a login waits for that fetch.
const DEMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// The newest key set that was fetched, and the demand for a newer one.
#[derive(Debug)]
pub struct KeySource {
    keys: View<KeySet>,
    /// True from a demand until the end of the next fetch.
    is_demanded: watch::Sender<bool>,
    demanded_at: Mutex<Option<Duration>>,
}

impl KeySource {
    /// Starts with the given keys.
    pub fn new(keys: KeySet) -> Self {
        Self {
            keys: View::new(keys),
            is_demanded: watch::Sender::new(false),
            demanded_at: Mutex::default(),
        }
    }

    /// Waits until a login has met an unknown key id. Cancel safe.
    pub async fn demanded(&self) {
        let _ = self.is_demanded.subscribe().wait_for(|is| *is).await;
    }

    /// Reports the end of a fetch. After a failure, given as `None`, the previous keys stay in use.
    pub fn fetched(&self, keys: Option<KeySet>) {
        if let Some(keys) = keys {
            self.keys.publish(keys);
        }
        self.is_demanded.send_replace(false);
    }

    /// Returns whether no fetch has succeeded yet.
    pub fn is_empty(&self) -> bool {
        self.keys.get().is_empty()
    }

    pub(super) fn get(&self) -> Arc<KeySet> {
        self.keys.get()
    }

    /// Demands a fetch unless there was a recent demand, and waits for a fetch that is pending.
    pub(super) async fn demand(&self, clock: &dyn Clock) {
        {
            let (now, mut demanded_at) = (clock.monotonic(), locks::lock(&self.demanded_at));
            if demanded_at.is_none_or(|at| now >= at + DEMAND_INTERVAL) {
                *demanded_at = Some(now);
                self.is_demanded.send_replace(true);
            }
        }
        let mut is_demanded = self.is_demanded.subscribe();
        let fetched = async { is_demanded.wait_for(|is| !*is).await.is_ok() };
        let _ = timeout(clock, DEMAND_TIMEOUT, fetched).await;
    }
}
