//! Measures requests for `request_percentage`.
//!
//! A request is charged for the time in which the connection's task works on it, and not for the time in which it
//! waits. The step that sends a response is charged after it, so it delays the client's next response.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::Ordering;

use super::Kind;
use crate::connection::Started;
use crate::context::RequestContext;
use crate::dispatch::Request;
use crate::offload::Job;

/// Starts a request with `start`, and charges the client for its time if the client has such a quota.
pub(crate) async fn timed<F: Future<Output = Started>>(
    request: Request,
    start: fn(Request) -> F,
) -> Started {
    if request.context.account(Kind::RequestTime).is_none() {
        return start(request).await;
    }
    let context = request.context.clone();
    context.gateway.quotas.has_timed.store(true, Ordering::Relaxed);
    let mut starting = pin!(start(request));
    let started = poll_fn(|task| charged(&context, || starting.as_mut().poll(task))).await;
    let mut outcome = started.outcome;
    let outcome = poll_fn(move |task| charged(&context, || outcome.as_mut().poll(task)));
    Started { outcome: Box::pin(outcome), ..started }
}

impl RequestContext {
    /// Runs work that decompresses on another thread, and charges the client for its time.
    pub(crate) async fn decompress<T: Send + 'static>(
        &self,
        job: Job,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let context = self.clone();
        let work = move || charged(&context, || work(&context));
        self.gateway.decompress(job, work).await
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
