//! Measures requests for `request_percentage`.
//!
//! A request is charged for the time in which the connection's task works on it, and not for the time in which it
//! waits. The step that sends a response is charged after it, so it delays the client's next response.

use std::future::poll_fn;
use std::sync::atomic::Ordering;

use super::Kind;
use crate::connection::Started;
use crate::context::RequestContext;
use crate::dispatch::Request;

/// Starts a request with `start`, and charges the client for its time if the client has such a quota.
pub(crate) fn timed(request: Request, start: fn(Request) -> Started) -> Started {
    if request.context.account(Kind::RequestTime).is_none() {
        return start(request);
    }
    let context = request.context.clone();
    context
        .gateway
        .quotas
        .has_timed
        .store(true, Ordering::Relaxed);
    let started = charged(&context, || start(request));
    let mut outcome = started.outcome;
    let outcome = poll_fn(move |task| charged(&context, || outcome.as_mut().poll(task)));
    Started {
        outcome: Box::pin(outcome),
        ..started
    }
}

fn charged<T>(context: &RequestContext, work: impl FnOnce() -> T) -> T {
    let clock = &context.node().clock;
    let began = clock.monotonic();
    let result = work();
    let seconds = clock.monotonic().saturating_sub(began).as_secs_f64();
    context.charge(Kind::RequestTime, seconds * 100.0);
    result
}
