//! One connection between two nodes, from the handshake until it closes: the state that its stream, its calls and its
//! supervisor share.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::Duration;

use odeon_kernel::locks::lock;
use odeon_kernel::{ByteBudget, Permit, watch};
use odeon_model::NodeId;
use ractor::{ActorRef, ActorStatus};
use tokio::sync::Semaphore;

use super::data::Connections;
use super::gate::{self, GateMessage};
use super::heartbeats::Heartbeats;
use super::{ClusterOptions, Secret};
use crate::Incarnation;

/// Messages of at least this size are bulk messages, which are charged to the link's budget. Smaller messages overtake
/// those that are waiting for the budget.
pub(super) const BULK_BYTES: usize = 16 << 10;
/// A charged message that has not been written within this time is assumed to have been discarded.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(5);

/// Whether a link carries traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Passage {
    Open,
    /// A test's network partition: no bytes pass, and neither end is notified.
    Stalled,
    Closed,
}

#[derive(Debug)]
pub(super) struct Link {
    pub(super) number: u64,
    pub(super) peer: NodeId,
    pub(super) incarnation: Incarnation,
    /// The key that both ends proved.
    pub(super) secret: Secret,
    passage: watch::Sender<Passage>,
    /// Whether the peer has responded at the address that this node has for it.
    pub(super) seen: AtomicBool,
    /// Limits the outgoing calls that are waiting for a reply.
    pub(super) calls: Arc<Semaphore>,
    /// Limits the incoming calls that are being handled.
    pub(super) answers: Arc<Semaphore>,
    /// Limits the bytes of bulk messages that this side has queued but not yet written to the socket.
    pub(super) budget: ByteBudget,
    queued: Mutex<VecDeque<(Duration, Permit)>>,
    /// The peer's gate and the node server's number of the session, once it is ready.
    gate: Mutex<Option<(u64, ActorRef<GateMessage>)>>,
    pub(super) data: Connections,
    heartbeats: watch::Sender<Heartbeats>,
    /// The task that waits for the deadline, which moves closer when monitoring starts.
    reader: Mutex<Waker>,
    read_bytes: AtomicU64,
    written_bytes: AtomicU64,
}

impl Link {
    pub(super) fn new(
        number: u64,
        peer: NodeId,
        incarnation: Incarnation,
        secret: Secret,
        options: &ClusterOptions,
        now: Duration,
    ) -> Self {
        Self {
            number,
            peer,
            incarnation,
            secret,
            passage: watch::Sender::new(Passage::Open),
            seen: AtomicBool::new(false),
            calls: Arc::new(Semaphore::new(options.max_calls_per_link)),
            // Twice the caller's limit: the handlers of calls that the peer abandoned may still be running.
            answers: Arc::new(Semaphore::new(options.max_calls_per_link.saturating_mul(2))),
            budget: ByteBudget::new(options.link_budget_bytes),
            queued: Mutex::default(),
            gate: Mutex::default(),
            data: Connections::default(),
            heartbeats: watch::Sender::new(Heartbeats::new(now)),
            reader: Mutex::new(Waker::noop().clone()),
            read_bytes: AtomicU64::new(0),
            written_bytes: AtomicU64::new(0),
        }
    }

    /// Closes the link, which fails its calls and ends its stream. Returns false if it was already closed.
    pub(super) fn close(&self) -> bool {
        self.data.close();
        self.passage.send_replace(Passage::Closed) != Passage::Closed
    }

    pub(super) fn is_closed(&self) -> bool {
        *self.passage.borrow() == Passage::Closed
    }

    /// Completes when it is closed.
    pub(super) async fn closed(&self) {
        let mut passage = self.passage.subscribe();
        // This cannot fail, because `self` owns the sender.
        drop(passage.wait_for(|now| *now == Passage::Closed).await);
    }

    pub(super) fn is_open(&self) -> bool {
        *self.passage.borrow() == Passage::Open
    }

    /// Completes when it is closed or stalled.
    pub(super) async fn interrupted(&self) {
        drop(self.passage().wait_for(|now| *now != Passage::Open).await);
    }

    /// Stalls or resumes the link, unless it is closed.
    pub(super) fn stall(&self, stalled: bool) {
        let next = if stalled { Passage::Stalled } else { Passage::Open };
        self.passage.send_if_modified(|now| {
            let changes = *now != Passage::Closed && *now != next;
            if changes {
                *now = next;
            }
            changes
        });
    }

    pub(super) fn passage(&self) -> watch::Receiver<Passage> {
        self.passage.subscribe()
    }

    /// Looks up the peer's gate through this session. Returns whether it was found.
    pub(super) fn find_gate(&self, session: u64) -> bool {
        let found = gate::find(self.peer, self.incarnation, session);
        let mut gate = lock(&self.gate);
        *gate = found.map(|found| (session, found));
        gate.is_some()
    }

    /// The peer's gate; looked up again when it was restarted.
    pub(super) fn gate(&self) -> Option<ActorRef<GateMessage>> {
        let (session, gate) = lock(&self.gate).clone()?;
        if matches!(gate.get_status(), ActorStatus::Stopping | ActorStatus::Stopped) {
            self.find_gate(session);
            return lock(&self.gate).clone().map(|(_, gate)| gate);
        }
        Some(gate)
    }

    /// Monitors the link from now on. Notices are sent under the lock, so that they keep their order.
    pub(super) fn note_use(&self, now: Duration) {
        let starts = self.heartbeats.send_if_modified(|heartbeats| {
            let starts = heartbeats.note_use(now);
            if starts {
                self.cast(GateMessage::Monitoring(self.number, true));
            }
            starts
        });
        if starts {
            lock(&self.reader).wake_by_ref();
        }
    }

    /// Sends a heartbeat, or the notice that this end has stopped monitoring the link.
    pub(super) fn beat(&self, now: Duration, idle_limit: Duration) {
        self.heartbeats.send_if_modified(|heartbeats| {
            self.cast(match heartbeats.end_if_unused(now, idle_limit) {
                true => GateMessage::Monitoring(self.number, false),
                false => GateMessage::Beat,
            });
            false
        });
    }

    fn cast(&self, message: GateMessage) {
        if let Some(gate) = self.gate() {
            let _ = gate.cast(message);
        }
    }

    pub(super) fn set_peer_monitors(&self, monitors: bool) {
        self.heartbeats.send_modify(|heartbeats| heartbeats.peer_monitors = monitors);
    }

    /// Completes when either end monitors the link, or it is closed.
    pub(super) async fn monitored(&self) {
        let mut heartbeats = self.heartbeats.subscribe();
        let frequent = async { drop(heartbeats.wait_for(Heartbeats::are_frequent).await) };
        tokio::select! {
            biased;
            () = frequent => {}
            () = self.closed() => {}
        }
    }

    /// Returns when the link counts as lost unless more bytes arrive. Wakes `reader` if that time moves closer.
    pub(super) fn deadline(
        &self,
        last_read: Duration,
        idle_limit: Duration,
        reader: &Waker,
    ) -> Duration {
        lock(&self.reader).clone_from(reader);
        self.heartbeats.borrow().deadline(last_read, idle_limit)
    }

    /// Holds a bulk message's permit until the message has been written.
    pub(super) fn queue(&self, now: Duration, permit: Permit) {
        lock(&self.queued).push_back((now, permit));
    }

    /// Releases the oldest permit, because a bulk message has been written.
    pub(super) fn left(&self) {
        lock(&self.queued).pop_front();
    }

    /// Releases the permits of messages that were never written, because their callers had given up by the time they
    /// reached the front of the queue.
    pub(super) fn tidy(&self, now: Duration) {
        let mut queued = lock(&self.queued);
        while queued.front().is_some_and(|(since, _)| now.saturating_sub(*since) > FORGOTTEN_AFTER)
        {
            queued.pop_front();
        }
    }

    pub(super) fn count_read(&self, bytes: usize) {
        self.read_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn count_written(&self, bytes: usize) {
        self.written_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Bytes read and written so far.
    pub(super) fn traffic(&self) -> (u64, u64) {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        (read(&self.read_bytes), read(&self.written_bytes))
    }
}
