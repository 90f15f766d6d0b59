//! Bounds the memory of responses that clients have not read (`odeon.queued.max.response.bytes`).
//!
//! The budget is divided into pools, and a connection draws from the pool that matches how it has read so far. Slow
//! and new readers therefore cannot take the memory of clients that keep up. A connection that stalls stays in its
//! pool until it is closed.
//!
//! Invariants:
//! - While a response is written, all of it but `UNCHARGED_BYTES` is charged. A small response never waits.
//! - A connection that waits for memory holds none, so waiting connections cannot block each other.
//! - A response that is larger than its pool is admitted alone.
//! - A slow connection is closed only if it holds memory that is scarce.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_kernel::budget::{ByteBudget, Permit};
use odeon_kernel::locks::lock;

#[cfg(test)]
mod tests;

/// The bytes of responses that each connection may hold outside the budget.
const UNCHARGED_BYTES: usize = 64 << 10;
/// The records that a fetch may always read. The other half is for the rest of its response.
pub(crate) const SMALL_BYTES: usize = UNCHARGED_BYTES / 2;
/// A fetch takes at most this fraction of its pool's free memory, so responses shrink as the pool fills.
const FETCH_DIVISOR: u64 = 8;
/// A client that needs this long for a response is slow. One that reads nothing for this long has stalled.
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// How long a response may hold scarce memory. This is the default request timeout of clients.
const MAX_HOLD: Duration = Duration::from_secs(30);
/// A client is fast after reading this much without being slow. It exceeds what socket buffers take unread.
const FAST_AFTER_BYTES: u64 = 2 << 20;

/// How a connection has read its responses. It is the index of the connection's pool.
#[derive(Debug, Clone, Copy, Default)]
enum Reader {
    #[default]
    New,
    Fast,
    Slow,
}

/// What one connection holds of the budget. Dropping it releases the memory.
#[derive(Debug, Default)]
pub struct Account(Mutex<AccountState>);

#[derive(Debug, Default)]
struct AccountState {
    reader: Reader,
    /// The bytes that the client has read since it was last slow.
    fast_bytes: u64,
    permit: Option<Permit>,
    overflow: Option<Permit>,
}

impl AccountState {
    fn held_bytes(&self) -> u64 {
        self.permit.as_ref().map_or(0, Permit::bytes)
    }
}

impl Account {
    /// Releases the memory of records that were dropped without being sent.
    pub(crate) fn release(&self) {
        lock(&self.0).permit = None;
    }

    /// Releases the memory of a response that was sent in `elapsed`, and classifies the client.
    pub(crate) fn sent(&self, bytes: usize, elapsed: Duration) {
        let mut state = lock(&self.0);
        (state.permit, state.overflow) = (None, None);
        state.fast_bytes += bytes as u64;
        if elapsed >= SLOW_AFTER {
            (state.reader, state.fast_bytes) = (Reader::Slow, 0);
        } else if state.fast_bytes >= FAST_AFTER_BYTES {
            state.reader = Reader::Fast;
        }
    }
}

#[derive(Debug)]
struct Pool {
    bytes: ByteBudget,
    /// Each waiting request holds a clone, so that a cancelled one stops counting.
    waiters: Arc<()>,
}

impl Pool {
    fn waiting(&self) -> usize {
        Arc::strong_count(&self.waiters) - 1
    }
}

/// A node's budget for responses.
#[derive(Debug)]
pub struct ResponseBudget {
    pools: [Pool; 3],
    /// For responses that do not fit into their pool. Half of it is kept for those that cannot be built again.
    overflow: ByteBudget,
    closed: AtomicU64,
}

impl ResponseBudget {
    /// Divides `bytes` among the pools.
    pub fn new(bytes: u64) -> Self {
        Self {
            pools: [3, 3, 1].map(|eighths| Pool {
                bytes: ByteBudget::new(bytes / 8 * eighths),
                waiters: Arc::default(),
            }),
            overflow: ByteBudget::new(bytes / 8),
            closed: AtomicU64::new(0),
        }
    }

    fn pool(&self, state: &AccountState) -> &Pool {
        &self.pools[state.reader as usize]
    }

    /// Replaces the account's reservation with one for a fetch of up to `max_bytes`. Returns how much it may read.
    pub(crate) fn reserve(&self, account: &Account, max_bytes: usize) -> usize {
        let mut state = lock(&account.0);
        state.permit = None;
        let pool = &self.pool(&state).bytes;
        let bytes = (pool.available_bytes() / FETCH_DIVISOR).min(max_bytes as u64);
        state.permit = pool.try_acquire(bytes);
        max_bytes.min(SMALL_BYTES.max(state.held_bytes() as usize))
    }

    /// Waits until the account has `bytes`. A smaller reservation is released first and must be unused. Cancel safe.
    pub(crate) async fn wait_for(&self, account: &Account, bytes: usize) {
        let pool = {
            let mut state = lock(&account.0);
            if bytes <= SMALL_BYTES || bytes as u64 <= state.held_bytes() {
                return;
            }
            state.permit = None;
            let pool = self.pool(&state);
            state.permit = pool.bytes.try_acquire(bytes as u64);
            if state.permit.is_some() {
                return;
            }
            pool
        };
        let _waiter = Arc::clone(&pool.waiters);
        let permit = pool.bytes.acquire(bytes as u64).await;
        lock(&account.0).permit = Some(permit);
    }

    /// Whether requests wait for the account's pool.
    pub(crate) fn is_contended(&self, account: &Account) -> bool {
        self.pool(&lock(&account.0)).waiting() > 0
    }

    /// Adjusts the account's reservation to a response of `bytes`. Returns false if its pool lacks the memory.
    pub(crate) fn try_charge(&self, account: &Account, bytes: usize) -> bool {
        let mut state = lock(&account.0);
        let (held, needed) = (state.held_bytes(), bytes.saturating_sub(UNCHARGED_BYTES) as u64);
        state.permit = match &mut state.permit {
            _ if needed == 0 => None,
            Some(permit) if needed > held => return permit.try_grow(needed - held),
            Some(permit) => Some(permit.split(needed)),
            None => self.pool(&state).bytes.try_acquire(needed),
        };
        state.held_bytes() == needed
    }

    /// Whether half of the overflow would stay free after a response of `bytes`.
    pub(crate) fn has_spare_overflow(&self, bytes: usize) -> bool {
        self.overflow.available_bytes() >= self.overflow.capacity_bytes() / 2 + bytes as u64
    }

    /// Like [`Self::try_charge`], but may use the overflow. If it returns false, the connection must be closed.
    pub(crate) fn charge(&self, account: &Account, bytes: usize) -> bool {
        if self.try_charge(account, bytes) {
            return true;
        }
        let mut state = lock(&account.0);
        let missing = (bytes - UNCHARGED_BYTES) as u64 - state.held_bytes();
        state.overflow = self.overflow.try_acquire(missing);
        state.overflow.is_some()
    }

    /// Whether to close a connection that has been writing for `elapsed`, and for `stalled` without progress.
    pub(crate) fn must_close(
        &self,
        account: &Account,
        elapsed: Duration,
        stalled: Duration,
    ) -> bool {
        let state = lock(&account.0);
        let (pool, holds) = (self.pool(&state), state.permit.is_some());
        let overflows = state.overflow.is_some();
        let is_needed = holds && pool.waiting() > 0 || overflows && self.overflow.is_scarce();
        let is_scarce = is_needed || overflows || holds && pool.bytes.is_scarce();
        is_needed && stalled >= SLOW_AFTER || is_scarce && elapsed >= MAX_HOLD
    }

    /// Counts a connection that was closed to keep the budget.
    pub(crate) fn count_closed(&self) {
        self.closed.fetch_add(1, Ordering::Relaxed);
    }

    /// How many connections were closed to keep the budget.
    pub fn closed_connections(&self) -> u64 {
        self.closed.load(Ordering::Relaxed)
    }

    /// How many requests wait for memory.
    pub fn waiting_requests(&self) -> usize {
        self.pools.iter().map(Pool::waiting).sum()
    }

    /// The bytes that are charged now.
    pub fn used_bytes(&self) -> u64 {
        let pools = self.pools.iter().map(|pool| &pool.bytes).chain([&self.overflow]);
        pools.map(|pool| pool.capacity_bytes() - pool.available_bytes()).sum()
    }
}
