//! Chooses the next attempt among a task's calls with one name. It knows no store and no clock.
//!
//! A free slot goes to the actor with the fewest running attempts, and among those to the one that has waited longest.
//! Plain round-robin would not do: slots would collect at the actor whose attempts take longest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_kernel::locks;

use super::identity::digest;
use crate::time::millis;

/// How long before its slot of the rate limit an attempt is chosen, so that its commit does not lower the rate.
const LOOKAHEAD_MS: i64 = 50;
/// The due time of a call that this host cannot make.
pub(super) const NEVER: i64 = i64::MAX;

/// Hands out evenly spaced times.
#[derive(Debug, Default)]
pub(crate) struct Pacer(Mutex<Duration>);

impl Pacer {
    pub(crate) fn reserve(&self, now: Duration, interval: Duration) -> Duration {
        let mut next = locks::lock(&self.0);
        let slot = now.max(*next);
        *next = slot.saturating_add(interval);
        slot
    }
}

/// A hash of an actor's key. Two actors with the same hash only share a queue position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ActorId(u64);

impl ActorId {
    pub(super) fn of(key: &[u8]) -> Self {
        Self(digest(&[key]).as_u64_pair().1)
    }
}

/// The time and the sequence number in the key of a call's row.
pub(super) type RowId = (i64, u64);
pub(super) type CallId = (ActorId, RowId);

const FIRST: RowId = (i64::MIN, 0);
const LAST: RowId = (i64::MAX, u64::MAX);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum QueuePosition {
    Ready { running: u32, ticket: u64 },
    Later { due: i64 },
}

#[derive(Debug, Default)]
struct Actor {
    position: Option<QueuePosition>,
    running: u32,
    has_timed_out: bool,
    paused_until: i64,
}

#[derive(Debug, Default)]
pub(super) struct CallQueue {
    concurrency: usize,
    /// The least time between two attempts, and the pacer that the host's tasks share.
    rate: (Duration, Arc<Pacer>),
    /// The slot of the rate limit that the next attempt uses.
    reserved: Option<i64>,
    /// With their due times.
    waiting: BTreeSet<(ActorId, i64, RowId)>,
    /// With the sizes of their arguments.
    running: BTreeMap<CallId, usize>,
    running_bytes: usize,
    /// The attempts that continue without a slot.
    parked: BTreeSet<CallId>,
    actors: BTreeMap<ActorId, Actor>,
    positions: BTreeSet<(QueuePosition, ActorId)>,
    tickets: u64,
    /// The time of the last `pop`.
    now: i64,
}

impl CallQueue {
    pub(super) fn new(concurrency: usize, rate: (Duration, Arc<Pacer>)) -> Self {
        Self { concurrency, rate, ..Self::default() }
    }

    pub(super) fn push(&mut self, (actor, row): CallId, due: i64) {
        self.waiting.insert((actor, due, row));
        self.update(actor, |_| {});
    }

    /// Removes a call that waits for this time. Returns whether there was one.
    pub(super) fn remove(&mut self, (actor, row): CallId, due: i64) -> bool {
        let was_waiting = self.waiting.remove(&(actor, due, row));
        self.update(actor, |_| {});
        was_waiting
    }

    /// Starts no attempt of an actor before this time, for as long as it has calls.
    pub(super) fn pause(&mut self, actor: ActorId, until: i64) {
        self.update(actor, |actor| actor.paused_until = until);
    }

    /// When `pop` must be called next. `None` while it has to wait for a running attempt or a new call.
    pub(super) fn next_due(&self, max_bytes: usize) -> Option<i64> {
        let due = match self.positions.first()?.0 {
            QueuePosition::Ready { .. } => i64::MIN,
            QueuePosition::Later { due } => due,
        };
        let has_room = self.running.len() < self.concurrency && self.running_bytes <= max_bytes;
        has_room.then(|| due.max(self.reserved.unwrap_or(0)))
    }

    /// Removes the next call, if an attempt may start.
    pub(super) fn pop(&mut self, now: i64, max_bytes: usize) -> Option<CallId> {
        self.next_due(max_bytes).filter(|due| *due <= now)?;
        let (interval, pacer) = &self.rate;
        if !interval.is_zero() && self.reserved.is_none() {
            let slot = pacer.reserve(Duration::from_millis(now.unsigned_abs()), *interval);
            self.reserved = Some(millis(slot) - LOOKAHEAD_MS);
            self.reserved.filter(|slot| *slot <= now)?;
        }
        self.now = now;
        let later = (QueuePosition::Later { due: i64::MIN }, ActorId(0));
        while let Some(&(QueuePosition::Later { due }, actor)) =
            self.positions.range(later..).next()
            && due <= now
        {
            self.update(actor, |_| {});
        }
        let (_, actor) = *self.positions.first()?;
        let (due, row) = self.waiting_of(actor).next()?;
        self.waiting.remove(&(actor, due, row));
        self.update(actor, |actor| actor.position = None);
        Some((actor, row))
    }

    /// Gives a slot to a call that is not waiting.
    pub(super) fn start(&mut self, call: CallId, bytes: usize) {
        self.reserved = None;
        self.running.insert(call, bytes);
        self.running_bytes += bytes;
        self.update(call.0, |actor| actor.running += 1);
    }

    /// Frees the slot of an attempt that continues.
    pub(super) fn park(&mut self, call: CallId) {
        if self.finish(call, false) {
            self.parked.insert(call);
        }
    }

    /// Ends the attempt of a call. Returns whether it had one.
    pub(super) fn finish(&mut self, call: CallId, has_timed_out: bool) -> bool {
        let Some(bytes) = self.running.remove(&call) else {
            return self.parked.remove(&call);
        };
        self.running_bytes -= bytes;
        self.update(call.0, |actor| {
            actor.running -= 1;
            actor.has_timed_out = has_timed_out;
        });
        true
    }

    pub(super) fn running(&self) -> Vec<CallId> {
        self.running.keys().chain(&self.parked).copied().collect()
    }

    /// The running and the waiting calls of an actor.
    pub(super) fn calls_of(&self, actor: ActorId) -> Vec<RowId> {
        let running = self.running.range((actor, FIRST)..=(actor, LAST));
        let waiting = self.waiting_of(actor).map(|(_, row)| row);
        let parked = self.parked.range((actor, FIRST)..=(actor, LAST)).map(|call| call.1);
        running.map(|(call, _)| call.1).chain(parked).chain(waiting).collect()
    }

    fn waiting_of(&self, actor: ActorId) -> impl Iterator<Item = (i64, RowId)> {
        let calls = self.waiting.range((actor, i64::MIN, FIRST)..=(actor, NEVER, LAST));
        calls.map(|(_, due, row)| (*due, *row))
    }

    /// Changes an actor, and gives it the queue position that follows from its calls.
    fn update(&mut self, id: ActorId, change: impl FnOnce(&mut Actor)) {
        let first_due = self.waiting_of(id).next().map(|(due, _)| due);
        let actor = self.actors.entry(id).or_default();
        if let Some(position) = actor.position {
            self.positions.remove(&(position, id));
        }
        change(actor);
        self.tickets += 1;
        let ticket = match actor.position {
            Some(QueuePosition::Ready { ticket, .. }) => ticket,
            _ => self.tickets,
        };
        // Otherwise other actors, also of other partitions, would wait for a timeout before each attempt.
        let running = actor.running;
        let is_limited = actor.has_timed_out && running as usize >= self.concurrency.div_ceil(4);
        actor.position = match first_due.map(|due| due.max(actor.paused_until)) {
            _ if is_limited => None,
            None | Some(NEVER) => None,
            Some(due) if due <= self.now => Some(QueuePosition::Ready { running, ticket }),
            Some(due) => Some(QueuePosition::Later { due }),
        };
        self.positions.extend(actor.position.map(|position| (position, id)));
        if first_due.is_none() && running == 0 {
            self.actors.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn start_all(queue: &mut CallQueue, now: i64) -> Vec<CallId> {
        std::iter::from_fn(|| queue.pop(now, 0).inspect(|call| queue.start(*call, 0))).collect()
    }

    #[test]
    fn a_parked_attempt_frees_its_slot_and_can_still_be_found_and_ended_once() {
        let (mut queue, calls) =
            (CallQueue::new(1, Default::default()), [0, 1].map(|row| (ActorId(1), (0, row))));
        calls.iter().for_each(|call| queue.push(*call, 0));
        for call in calls {
            assert_eq!(start_all(&mut queue, 0), [call]);
            queue.park(call);
        }
        assert_eq!(queue.calls_of(ActorId(1)), [(0, 0), (0, 1)]);
        assert!(queue.finish(calls[0], false));
        queue.park(calls[0]);
        assert_eq!(queue.running(), [calls[1]]);
    }

    #[test]
    fn an_actor_gets_a_quarter_of_the_slots_after_a_timeout_until_an_attempt_ends_in_time() {
        let mut queue = CallQueue::new(8, Default::default());
        (0..99).for_each(|row| queue.push((ActorId(1), (0, row)), 0));
        for (expected, has_timed_out) in [(8, true), (2, true), (2, false), (8, false)] {
            let started = start_all(&mut queue, 0);
            assert_eq!(started.len(), expected);
            assert!(started.iter().all(|call| queue.finish(*call, has_timed_out)));
        }
    }

    #[test]
    fn the_tasks_of_a_host_alternate_under_a_shared_rate_limit() {
        let rate = (Duration::from_secs(1), Arc::default());
        let mut queues = [(); 2].map(|()| CallQueue::new(99, rate.clone()));
        let mut starts = Vec::new();
        for now in (0..6_000).step_by(100) {
            for (task, queue) in queues.iter_mut().enumerate() {
                queue.push((ActorId(1), (now, 0)), now);
                starts.extend(start_all(queue, now).iter().map(|_| (now / 1000, task)));
            }
        }
        assert_eq!(starts, [(0, 0), (1, 1), (2, 0), (3, 1), (4, 0), (5, 1)]);
    }

    proptest! {
        #[test]
        fn a_free_slot_goes_to_a_due_call_of_the_actor_with_the_fewest_attempts(
            steps in prop::collection::vec((0..4_u8, 0..4_u64, 0..9_i64), 0..99),
        ) {
            let (mut queue, mut waiting) = (CallQueue::new(5, Default::default()), BTreeMap::new());
            for (now, (step, actor, delay)) in (0_i64..).zip(steps) {
                let (actor, running) = (ActorId(actor), queue.running());
                let load = |actor| running.iter().filter(|call| call.0 == actor).count();
                if step < 2 {
                    queue.push((actor, (now, 0)), now + delay);
                    waiting.insert((actor, (now, 0)), now + delay);
                } else if step == 2 {
                    let due = waiting.iter().filter(|(_, due)| **due <= now && running.len() < 5);
                    let least = due.map(|(call, _)| load(call.0)).min();
                    let next = queue.pop(now, 0);
                    prop_assert_eq!(next.map(|call| load(call.0)), least);
                    if let Some(call) = next {
                        prop_assert!(waiting.remove(&call).unwrap() <= now);
                        queue.start(call, 0);
                    }
                } else if let Some(call) = queue.calls_of(actor).first().map(|row| (actor, *row)) {
                    prop_assert!(queue.finish(call, false) || queue.remove(call, waiting.remove(&call).unwrap()));
                }
            }
            prop_assert!(waiting.iter().all(|(call, due)| queue.remove(*call, *due)));
            prop_assert!(queue.running().iter().all(|call| queue.finish(*call, false)));
            prop_assert!(queue.actors.is_empty() && queue.positions.is_empty());
        }
    }
}
