//! Connections by address: each is made once, by the first that needs it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

use odeon_kernel::locks;
use odeon_model::config::HostPort;

use crate::ClientError;
use crate::connection::{Connection, ConnectionOptions};

/// The connection to an address, or why there is none.
#[derive(Debug, Default)]
struct Slot {
    connection: tokio::sync::Mutex<Option<Connection>>,
    /// How often none could be made, and what happened the last time.
    failures: Mutex<(u64, Option<ClientError>)>,
}

impl Slot {
    fn failures(&self) -> MutexGuard<'_, (u64, Option<ClientError>)> {
        locks::lock(&self.failures)
    }

    /// Whether the connection lives, or is being made.
    fn is_in_use(&self) -> bool {
        let connection = self.connection.try_lock();
        connection.map_or(true, |one| one.as_ref().is_some_and(|one| !one.is_closed()))
    }
}

/// Connections of one purpose. A broker answers a connection's requests one after the other, so
/// what may wait long (a fetch, a join) has a pool of its own.
pub(crate) struct Pool {
    options: ConnectionOptions,
    slots: Mutex<BTreeMap<(String, u16), Arc<Slot>>>,
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").finish_non_exhaustive()
    }
}

impl Pool {
    pub(crate) fn new(options: ConnectionOptions) -> Self {
        Self {
            options,
            slots: Mutex::default(),
        }
    }

    /// The connection to `address`, made now if there is none that lives.
    ///
    /// Cancel safe.
    pub(crate) async fn get(&self, address: &HostPort) -> Result<Connection, ClientError> {
        let slot = self.slot(address);
        let (before, _) = *slot.failures();
        let mut connection = slot.connection.lock().await;
        if let Some(connection) = connection.as_ref().filter(|one| !one.is_closed()) {
            return Ok(connection.clone());
        }
        if let (failures, Some(error)) = &*slot.failures()
            && *failures > before
        {
            // Somebody has just tried in vain, and for all who waited.
            return Err(error.clone());
        }
        *connection = None;
        match Connection::open(address, &self.options).await {
            Ok(opened) => Ok(connection.insert(opened).clone()),
            Err(error) => {
                let mut failures = slot.failures();
                *failures = (failures.0 + 1, Some(error.clone()));
                Err(error)
            }
        }
    }

    /// Any connection that lives; a throttled one only if all are.
    pub(crate) fn any_open(&self) -> Option<Connection> {
        let slots = locks::lock(&self.slots);
        let open = slots.values().filter_map(|slot| {
            let connection = slot.connection.try_lock().ok()?;
            connection.clone().filter(|one| !one.is_closed())
        });
        let now = self.options.clock.monotonic();
        open.min_by_key(|connection| connection.throttled_until().max(now))
    }

    /// Drops all connections. Each closes when its requests in flight have completed.
    pub(crate) fn clear(&self) {
        locks::lock(&self.slots).clear();
    }

    fn slot(&self, address: &HostPort) -> Arc<Slot> {
        let mut slots = locks::lock(&self.slots);
        let address = (address.host.clone(), address.port);
        if !slots.contains_key(&address) {
            // Addresses of brokers that are gone must not pile up.
            slots.retain(|_, slot| slot.is_in_use());
        }
        Arc::clone(slots.entry(address).or_default())
    }
}
