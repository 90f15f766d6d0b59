//! A call to a service of another node, or of this one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::clock::timeout;
use odeon_model::NodeId;
use tokio::sync::oneshot;

use super::Inner;
use super::gate::{self, GateMessage};
use super::link::{BULK_BYTES, Link};
use crate::MeshError;

type Answer = Result<Bytes, MeshError>;

/// No node offers this service, so every release rejects a call to it immediately.
const PROBE: &str = "probe";
/// A request of this size may take a noticeable time to arrive.
const PROBED_BYTES: usize = 4 << 10;
/// The longest time for one transfer on a link: 1 MiB at 28 kbit/s.
const TRANSFER_MAX: Duration = Duration::from_secs(300);

/// Performs a call whose deadline does not run while the link is busy.
///
/// A link keeps the order of its messages, and closes if no bytes arrive. So while a probe has no reply, earlier
/// messages are making progress.
pub(super) async fn transfer(
    inner: &Arc<Inner>,
    to: NodeId,
    service: &'static str,
    request: Bytes,
    deadline: Duration,
) -> Answer {
    let (clock, limit) = (&*inner.clock, deadline.saturating_add(TRANSFER_MAX));
    let probe = || async move {
        let started = clock.monotonic();
        drop(Box::pin(call(inner, to, PROBE, Bytes::new(), limit)).await);
        clock.monotonic().saturating_sub(started)
    };
    let is_large = request.len() >= PROBED_BYTES;
    let stalled = async {
        if is_large {
            probe().await;
        }
        loop {
            clock.sleep(deadline).await;
            if probe().await <= deadline / 2 {
                break;
            }
        }
    };
    tokio::select! {
        biased;
        answer = call(inner, to, service, request, limit) => answer,
        _ = timeout(clock, limit, stalled) => Err(MeshError::DeadlineExceeded),
    }
}

/// Performs a call. The caller enforces the deadline by dropping the future.
pub(super) async fn call(
    inner: &Arc<Inner>,
    to: NodeId,
    service: &'static str,
    request: Bytes,
    deadline: Duration,
) -> Answer {
    inner.check_size(&request)?;
    if to == inner.options.node {
        return call_here(inner, service, request).await;
    }
    let started = inner.clock.monotonic();
    let link = inner.link_to(to).ok_or(MeshError::Unreachable(to))?;
    link.note_use(started);
    let admitted = admit(inner, &link, request.len());
    let _slot = tokio::select! {
        biased;
        slot = admitted => slot,
        () = link.closed() => return Err(MeshError::Unreachable(to)),
    };
    let gate = link.gate().filter(|_| !link.is_closed());
    let gate = gate.ok_or(MeshError::Unreachable(to))?;
    let waited = inner.clock.monotonic().saturating_sub(started);
    let (reply, answer) = oneshot::channel();
    let body = gate::request(link.number, service, &request);
    let message = GateMessage::Request(body, (reply, deadline.saturating_sub(waited)).into());
    if gate.cast(message).is_err() {
        return Err(MeshError::Unreachable(to));
    }
    tokio::select! {
        biased;
        answer = answer => match answer {
            Ok(reply) => gate::decode(reply.into()),
            // The session has ended.
            Err(_) => Err(MeshError::LinkLost(to)),
        },
        () = link.closed() => Err(MeshError::LinkLost(to)),
    }
}

/// Waits for a permit for one call in flight and, for a bulk message, for bytes from the link's budget.
async fn admit(inner: &Inner, link: &Link, bytes: usize) -> tokio::sync::OwnedSemaphorePermit {
    let slot = Arc::clone(&link.calls).acquire_owned().await;
    let slot = slot.expect("the semaphore is never closed");
    if bytes >= BULK_BYTES {
        let permit = link.budget.acquire(bytes as u64).await;
        link.queue(inner.clock.monotonic(), permit);
    }
    slot
}

async fn call_here(inner: &Arc<Inner>, service: &'static str, request: Bytes) -> Answer {
    let (reply, answer) = oneshot::channel();
    let here = Arc::clone(inner);
    // Use a separate task, so that the handler continues if the caller drops the call.
    inner.runtime.spawn(async move {
        let answer = here.handle(here.options.node, service, request).await;
        drop(reply.send(answer));
    });
    let lost = || MeshError::Failed("the service's task stopped".to_owned());
    answer.await.unwrap_or_else(|_| Err(lost()))
}
