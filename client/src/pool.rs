//! A pool of connections, opened on demand. Each address has at most one connection or connection attempt.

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
    /// The number of failed connection attempts, and the last error.
    failures: Mutex<(u64, Option<ClientError>)>,
}

impl Slot {
    fn failures(&self) -> MutexGuard<'_, (u64, Option<ClientError>)> {
        locks::lock(&self.failures)
    }

    /// Whether the connection is open or being opened.
    fn is_in_use(&self) -> bool {
        let connection = self.connection.try_lock();
        connection.map_or(true, |one| one.as_ref().is_some_and(|one| !one.is_closed()))
    }
}

/// Connections for one purpose. A broker handles a connection's requests in order, so requests that may wait long,
/// such as fetches and joins, have their own pools.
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
        Self { options, slots: Mutex::default() }
    }

    /// Returns the connection to `address`, and opens it if necessary.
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
            // The attempt that this call waited for has failed.
            return Err(error.clone());
        }
        *connection = None;
        match Connection::open(address, &self.options).await {
            Ok(opened) => Ok(connection.insert(opened).clone()),
            Err(mut error) => {
                if let ClientError::Connect { reason, .. } = &mut error
                    && let Some(client) = self.options.departures.client()
                    && let Some(note) = client.advertised_address_note(address)
                {
                    *reason = format!("{reason}; {note}").into();
                }
                let mut failures = slot.failures();
                *failures = (failures.0 + 1, Some(error.clone()));
                Err(error)
            }
        }
    }

    /// Any open connection, preferably one whose broker has current metadata and does not throttle it.
    pub(crate) fn any_open(&self) -> Option<Connection> {
        let slots = locks::lock(&self.slots);
        let open = slots.values().filter_map(|slot| {
            let connection = slot.connection.try_lock().ok()?;
            connection.clone().filter(|one| !one.is_closed())
        });
        let now = self.options.clock.monotonic();
        open.min_by_key(|one| (one.is_stale(), one.throttled_until().max(now)))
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
