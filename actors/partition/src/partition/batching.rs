//! Lets the partitions of one request share a journal commit, a replication response and a fetch response.
//!
//! A request becomes one message for each partition's actor, and the first actor to finish would start the next step
//! alone. Each such message therefore carries a ticket, and the sender holds one while it sends them. The next step
//! waits in [`Batcher::settled`] until those tickets are dropped.
//!
//! Only efficiency depends on this. A step waits for work that has already arrived, never for a further request, and
//! at most for [`MAX_WAIT`].

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_kernel::locks::lock;
use odeon_kernel::{SharedClock, spawn};
use tokio::sync::oneshot;

#[cfg(test)]
mod tests;

/// The longest time for which a blocked actor can delay a step of other partitions.
pub const MAX_WAIT: Duration = Duration::from_millis(5);
/// Larger work gets no ticket, because waiting for it would take longer than the step that this saves.
const MAX_BYTES: usize = 128 << 10;
/// A waiter outlasts the tickets of three rounds: the previous one, the current one, which has the sender's ticket,
/// and the next one, which has the rest of that sender's messages.
const ROUNDS: u64 = 3;

/// Tracks the messages that a node's replicas have not handled yet. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct Batcher(Arc<Mutex<Rounds>>);

/// Tickets are counted by round, so that a constant stream of new ones cannot starve a waiter.
#[derive(Debug, Default)]
struct Rounds {
    round: u64,
    /// The number of live tickets of this round.
    current: usize,
    /// The number of live tickets of the previous round. A new round can start when there are none.
    previous: usize,
    /// Each waiter's last round, in ascending order. Dropping the sender wakes it.
    waiters: VecDeque<(u64, oneshot::Sender<()>)>,
    has_timer: bool,
}

impl Rounds {
    fn advance(&mut self) {
        while self.previous == 0 && !self.waiters.is_empty() {
            self.round += 1;
            self.previous = std::mem::take(&mut self.current);
            let due = self.waiters.partition_point(|(last, _)| *last <= self.round);
            self.waiters.drain(..due);
        }
    }
}

/// Marks work as unfinished until it is dropped.
#[derive(Debug)]
pub(crate) struct Ticket {
    batcher: Batcher,
    round: u64,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut rounds = lock(&self.batcher.0);
        match rounds.round - self.round {
            0 => rounds.current -= 1,
            1 => rounds.previous -= 1,
            _ => return,
        }
        rounds.advance();
    }
}

/// When it is dropped, wakes all waiters and forgets the tickets that they wait for.
struct Expiry(Batcher);

impl Drop for Expiry {
    fn drop(&mut self) {
        let mut rounds = lock(&self.0.0);
        rounds.has_timer = false;
        if !rounds.waiters.is_empty() {
            *rounds = Rounds { round: rounds.round + ROUNDS, ..Rounds::default() };
        }
    }
}

impl Batcher {
    pub(crate) fn ticket(&self) -> Ticket {
        let mut rounds = lock(&self.0);
        rounds.current += 1;
        Ticket { batcher: self.clone(), round: rounds.round }
    }

    /// Returns a ticket for work on records of this size, unless they are large.
    pub(crate) fn ticket_for(&self, size_bytes: usize) -> Option<Ticket> {
        (size_bytes <= MAX_BYTES).then(|| self.ticket())
    }

    /// Runs a future that sends a request's appends. It delays other steps only while it runs, not while it waits.
    pub async fn sending<F: Future>(
        &self,
        size_bytes: usize,
        mut future: Pin<&mut F>,
    ) -> F::Output {
        poll_fn(|context| {
            let _sending = self.ticket_for(size_bytes);
            future.as_mut().poll(context)
        })
        .await
    }

    /// Waits until the replicas have handled the messages that are queued or being sent now. Cancel safe.
    pub async fn settled(&self, clock: &SharedClock) {
        let (woken, has_timer) = {
            let mut rounds = lock(&self.0);
            if rounds.current + rounds.previous == 0 {
                return;
            }
            let ((wake, woken), last) = (oneshot::channel(), rounds.round + ROUNDS);
            rounds.waiters.push_back((last, wake));
            rounds.advance();
            (woken, std::mem::replace(&mut rounds.has_timer, true))
        };
        // All waiters share one timer, because setting a short timer wakes a thread.
        if !has_timer {
            let (sleep, expiry) = (clock.sleep(MAX_WAIT), Expiry(self.clone()));
            spawn(async move {
                sleep.await;
                drop(expiry);
            });
        }
        let _ = woken.await;
    }
}
