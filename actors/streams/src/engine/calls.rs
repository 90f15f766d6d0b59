//! The calls of `map_async`: they run concurrently, and their results are passed on in input order.

use std::collections::{BTreeMap, VecDeque};
use std::panic::AssertUnwindSafe;
use std::task::{Context, Poll};

use futures_util::future::{AbortHandle, BoxFuture, abortable};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};

use super::program::{FaultKind, Flow, NodeId, catch, panicked};
use super::task::{Origin, Raw, Task};
use crate::{Error, Stage};

/// What a call adds to the bundle's size, so that an operator that releases many records at once pauses.
const CALL_BYTES: usize = 256;

/// Passes the result of a call to the next operators.
pub(crate) type Delivery = Box<dyn FnOnce(&mut Task<'_>) -> Flow + Send>;

/// The limits of one operator's calls.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CallLimits {
    pub(crate) at_once: usize,
    pub(crate) timeout: i64,
}

enum State {
    Waiting(BoxFuture<'static, Flow<Delivery>>),
    Running { deadline: i64, abort: AbortHandle },
    Done(Flow<Delivery>),
}

struct Call {
    state: State,
    origin: Origin,
    raw: Option<Raw>,
}

/// The calls of one operator. The first `at_once` have been started.
struct Queue {
    limits: CallLimits,
    calls: VecDeque<Call>,
    /// How many calls have left the queue, which is the number of its first call.
    delivered: u64,
}

/// A call's operator and number, and its result unless it was aborted.
type Outcome = (NodeId, u64, Option<Flow<Delivery>>);

#[derive(Default)]
pub(crate) struct CallQueues {
    queues: BTreeMap<NodeId, Queue>,
    running: FuturesUnordered<BoxFuture<'static, Outcome>>,
    count: usize,
}

impl CallQueues {
    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    #[inline]
    pub(super) fn is_saturated(&self) -> bool {
        self.count > 0
            && self.queues.values().any(|queue| queue.calls.len() >= queue.limits.at_once)
    }

    /// Starts the call at an index of a queue, if it is within the limit.
    fn start(&mut self, node: NodeId, index: usize, now: i64) {
        let Some(queue) = self.queues.get_mut(&node).filter(|queue| index < queue.limits.at_once)
        else {
            return;
        };
        let Some(Call { state: state @ State::Waiting(_), .. }) = queue.calls.get_mut(index) else {
            return;
        };
        let State::Waiting(future) =
            std::mem::replace(state, State::Done(Ok(Box::new(|_| Ok(())))))
        else {
            return;
        };
        let (future, abort) = abortable(AssertUnwindSafe(future).catch_unwind());
        *state = State::Running { deadline: now.saturating_add(queue.limits.timeout), abort };
        let number = queue.delivered + index as u64;
        self.running.push(Box::pin(future.map(move |result| {
            let result =
                result.ok().map(|result| result.unwrap_or_else(|panic| Err(panicked(&*panic))));
            (node, number, result)
        })));
    }

    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while let Poll::Ready(Some((node, number, result))) = self.running.poll_next_unpin(context)
        {
            let call = self.queues.get_mut(&node).and_then(|queue| {
                let index = number.checked_sub(queue.delivered)?;
                queue.calls.get_mut(usize::try_from(index).ok()?)
            });
            if let Some((call, result)) = call.zip(result) {
                call.state = State::Done(result);
            }
        }
        let done = self.firsts().any(|call| matches!(call.state, State::Done(_)));
        if done { Poll::Ready(()) } else { Poll::Pending }
    }

    fn firsts(&self) -> impl Iterator<Item = &Call> {
        self.queues.values().filter_map(|queue| queue.calls.front())
    }

    pub(super) fn next_deadline(&self) -> Option<i64> {
        let deadline = |call: &Call| match call.state {
            State::Running { deadline, .. } => Some(deadline),
            _ => None,
        };
        self.firsts().filter_map(deadline).min()
    }

    /// Takes the first call of any queue that has ended or timed out, and starts one in its place.
    fn take_ended(&mut self, now: i64) -> Option<(NodeId, Call)> {
        let (node, queue) = self.queues.iter_mut().find(|(_, queue)| {
            queue.calls.front().is_some_and(|call| match call.state {
                State::Waiting(_) => false,
                State::Running { deadline, .. } => deadline <= now,
                State::Done(_) => true,
            })
        })?;
        let (node, call, last) = (*node, queue.calls.pop_front()?, queue.limits.at_once - 1);
        queue.delivered += 1;
        self.count -= 1;
        self.start(node, last, now);
        Some((node, call))
    }
}

/// Queues a call for the record in progress.
pub(crate) fn submit(
    task: &mut Task<'_>,
    node: NodeId,
    limits: CallLimits,
    call: BoxFuture<'static, Flow<Delivery>>,
) {
    let call =
        Call { state: State::Waiting(call), origin: task.origin.clone(), raw: task.raw.clone() };
    let now = task.now;
    let queue = task.calls.queues.entry(node);
    let queue = queue.or_insert_with(|| Queue { limits, calls: VecDeque::new(), delivered: 0 });
    queue.calls.push_back(call);
    let index = queue.calls.len() - 1;
    task.calls.count += 1;
    task.open.other_bytes += CALL_BYTES;
    task.calls.start(node, index, now);
}

/// Passes on the results that are next in order.
pub(super) fn deliver(task: &mut Task<'_>) -> Result<(), Error> {
    let now = task.now;
    while let Some((node, call)) = task.calls.take_ended(now) {
        (task.origin, task.raw) = (call.origin, call.raw);
        let result = match call.state {
            State::Done(result) => result.and_then(|delivery| catch(|| delivery(task))),
            State::Running { abort, .. } => {
                abort.abort();
                Err(Box::new(FaultKind::Record(
                    Stage::Timeout,
                    "the call did not end within its timeout".into(),
                )))
            }
            State::Waiting(_) => Ok(()),
        };
        if let Err(fault) = result {
            task.decide(node, *fault)?;
        }
        (task.origin, task.raw) = (Origin::default(), None);
    }
    Ok(())
}
