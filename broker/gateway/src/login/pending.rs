//! Connections that have not finished their TLS handshake and login: how many there may be, and for how long.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_kernel::{SharedClock, locks};
use tokio::sync::oneshot;

/// The time for the TLS handshake and the login together.
const DEADLINE: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Pending {
    limit: usize,
    clock: SharedClock,
    table: Mutex<Table>,
    /// Connections that were closed at the deadline or the limit.
    pub(super) dropped: AtomicU64,
}

#[derive(Debug, Default)]
struct Table {
    /// Each address's connections, oldest first. Dropping a sender evicts its connection.
    by_address: BTreeMap<IpAddr, BTreeMap<u64, oneshot::Sender<()>>>,
    len: usize,
    next_id: u64,
}

impl Table {
    fn remove(&mut self, address: IpAddr, id: u64) {
        let Some(connections) = self.by_address.get_mut(&address) else {
            return;
        };
        self.len -= usize::from(connections.remove(&id).is_some());
        if connections.is_empty() {
            self.by_address.remove(&address);
        }
    }

    /// Evicts the oldest connection of the address that has the most.
    fn evict(&mut self) {
        let oldest = self.by_address.iter().filter_map(|(address, connections)| {
            let (id, _) = connections.first_key_value()?;
            Some((connections.len(), Reverse(*id), *address))
        });
        if let Some((_, Reverse(id), address)) = oldest.max() {
            self.remove(address, id);
        }
    }
}

impl Pending {
    pub(super) fn new(limit: usize, clock: SharedClock) -> Self {
        Self { limit, clock, table: Mutex::default(), dropped: AtomicU64::new(0) }
    }

    pub(super) fn len(&self) -> usize {
        locks::lock(&self.table).len
    }

    pub(super) fn admit(self: &Arc<Self>, address: IpAddr) -> PendingLogin {
        let (sender, evicted) = oneshot::channel();
        let mut table = locks::lock(&self.table);
        if table.len >= self.limit {
            table.evict();
        }
        let id = table.next_id;
        table.next_id += 1;
        table.len += 1;
        table.by_address.entry(address).or_default().insert(id, sender);
        PendingLogin {
            pending: Arc::clone(self),
            address,
            id,
            deadline: self.clock.monotonic() + DEADLINE,
            evicted: Some(evicted),
        }
    }
}

/// A connection's entry among those that have not logged in. Dropping it removes the entry.
#[derive(Debug)]
pub struct PendingLogin {
    pending: Arc<Pending>,
    address: IpAddr,
    id: u64,
    /// Monotonic.
    deadline: Duration,
    /// `None` once the connection was evicted or ran out of time.
    evicted: Option<oneshot::Receiver<()>>,
}

impl PendingLogin {
    /// Runs one phase of a connection's setup. Returns `None` if the deadline passes or the connection is evicted
    /// first; the caller must then close the connection.
    pub async fn guard<T>(&mut self, phase: impl Future<Output = T>) -> Option<T> {
        let clock = &self.pending.clock;
        let (evicted, left) =
            (self.evicted.as_mut()?, self.deadline.saturating_sub(clock.monotonic()));
        let reason = tokio::select! {
            biased;
            _ = evicted => "odeon.connections.max.unauthenticated is reached",
            () = clock.sleep(left) => "it took longer than 10 s",
            output = phase => return Some(output),
        };
        self.evicted = None;
        self.pending.dropped.fetch_add(1, Ordering::Relaxed);
        tracing::debug!(address = %self.address, reason, "closed a connection before its login");
        None
    }
}

impl Drop for PendingLogin {
    fn drop(&mut self) {
        locks::lock(&self.pending.table).remove(self.address, self.id);
    }
}
