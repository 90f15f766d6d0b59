//! Data connections, which carry the calls to data services past the node server and the mesh's runtime.
//!
//! A connection belongs to a link and closes with it. It carries one call at a time, which the caller's own task writes
//! and reads. A call that fails or is dropped closes its connection. A call that finds no idle connection uses the link
//! and starts a dial, so no call waits for a handshake or depends on its success.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::locks::lock;
use odeon_kernel::{Backoff, Stall, StallKind, TaskGuard};
use odeon_model::NodeId;

use super::channel::Wire;
use super::handshake::{HandshakeError, Proved, Purpose};
use super::link::Link;
use super::peer::{Outcome, dial};
use super::{Inner, call, gate};
use crate::{Chunk, MAX_DATA_BYTES, MeshError, ReplyLimits, services};

mod connection;

use connection::Connection;

/// The most connections that a node serves for one peer. A further one replaces the oldest, which the peer may have
/// abandoned without this node noticing.
const MAX_SERVED: usize = 8;
/// The backoff between dials, until a connection is stable.
const REDIAL: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(60));
/// A connection is stable if a call succeeds at this age. Earlier calls prove little: a network with a wrong MTU
/// carries small replies and loses large ones.
const STABLE_AFTER: Duration = Duration::from_secs(30);
/// The number of dials without a stable connection after which a warning is logged. A starting peer rejects some.
const WARN_AFTER: u32 = 7;
/// The rate that is assumed for a request, whose progress is hidden by the socket's buffer.
const REQUEST_BYTES_PER_SECOND: usize = 8 << 10;

static FAILING: StallKind = StallKind {
    symptom: "cannot keep a data connection to another node, so replication stalls or is slow",
    remedy: "Check the firewall, the MTU and the certificates between the two nodes.",
};

/// The data connections of one link.
#[derive(Debug, Default)]
pub(super) struct Connections(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    is_closed: bool,
    outgoing: BTreeMap<&'static str, Outgoing>,
    /// The tasks that serve incoming connections, oldest first.
    served: VecDeque<TaskGuard<()>>,
}

/// The connection for the calls to one service.
#[derive(Debug, Default)]
struct Outgoing {
    idle: Option<Connection>,
    /// The last dial, including the backoff before it.
    dial: Option<TaskGuard<()>>,
    /// The number of dials since a connection was stable.
    failures: u32,
    /// When the last connection was established, in monotonic time.
    connected_at: Duration,
    /// The failures since a connection was stable.
    stall: Option<Stall>,
}

impl Outgoing {
    fn note_success(&mut self, now: Duration) {
        if now >= self.connected_at + STABLE_AFTER {
            self.failures = 0;
            self.stall = None;
        }
    }
}

impl Connections {
    /// Closes the idle and the incoming connections, and accepts no more.
    pub(super) fn close(&self) {
        let closed = State { is_closed: true, ..State::default() };
        let state = std::mem::replace(&mut *lock(&self.0), closed);
        drop(state);
    }

    /// Changes the state unless the link is closed.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> Option<T> {
        let mut state = lock(&self.0);
        (!state.is_closed).then(|| change(&mut state))
    }

    fn outgoing<T>(
        &self,
        service: &'static str,
        change: impl FnOnce(&mut Outgoing) -> T,
    ) -> Option<T> {
        self.update(|state| change(state.outgoing.entry(service).or_default()))
    }
}

/// Performs a call, which fails after a whole `deadline` in which none of its reply arrives.
pub(super) async fn call(
    inner: &Arc<Inner>,
    to: NodeId,
    service: &'static str,
    request: Bytes,
    deadline: Duration,
) -> Result<Bytes, MeshError> {
    inner.check_size(&request)?;
    let link = inner.link_to(to).filter(|link| link.is_open());
    let taken = link.and_then(|link| Some((take(inner, &link, service)?, link)));
    let Some((mut connection, link)) = taken else {
        return Box::pin(call::transfer(inner, to, service, request, deadline)).await;
    };
    let request = gate::request(link.number, service, &request);
    let started = inner.clock.monotonic();
    let sending = Duration::from_secs((request.len() / REQUEST_BYTES_PER_SECOND) as u64);
    let has_progress = connection.has_progress.clone();
    has_progress.store(false, Ordering::Relaxed);
    let stalled = async {
        inner.clock.sleep(deadline.saturating_add(sending)).await;
        while has_progress.swap(false, Ordering::Relaxed) {
            inner.clock.sleep(deadline).await;
        }
    };
    let exchange = async {
        connection.send(&[], vec![Chunk::Memory(request.into())]).await?;
        connection.receive(MAX_DATA_BYTES + 1).await
    };
    let reply = tokio::select! {
        biased;
        reply = exchange => reply.map_err(|error| {
            tracing::debug!(node = to, service, %error, "a data connection to a cluster node failed");
            note_failure(inner, &link, service, error);
            MeshError::LinkLost(to)
        })?,
        () = link.interrupted() => return Err(MeshError::LinkLost(to)),
        () = stalled => {
            note_failure(inner, &link, service, MeshError::DeadlineExceeded);
            return Err(MeshError::DeadlineExceeded);
        }
    };
    let now = inner.clock.monotonic();
    // A slower call has only waited for records.
    if now < started + inner.options.heartbeat {
        link.note_use(now);
    }
    link.data.outgoing(service, |outgoing| {
        outgoing.idle = Some(connection);
        outgoing.note_success(now);
    });
    gate::decode(reply)
}

/// Records a failed dial or call for health checks.
fn note_failure(inner: &Inner, link: &Link, service: &'static str, error: impl std::fmt::Display) {
    let Some(stalls) = &inner.options.stalls else {
        return;
    };
    link.data.outgoing(service, |outgoing| {
        let stall = outgoing.stall.get_or_insert_with(|| stalls.track(&FAILING));
        stall.fail(format_args!("node {}", link.peer), error);
        // No success follows if this node stops calling the other one.
        stall.lapse_after(REDIAL.max + STABLE_AFTER);
    });
}

/// Takes the service's idle connection. If there is none, starts a dial for a later call.
fn take(inner: &Arc<Inner>, link: &Arc<Link>, service: &'static str) -> Option<Connection> {
    link.data.outgoing(service, |outgoing| {
        let may_dial = outgoing.dial.as_ref().is_none_or(TaskGuard::is_finished);
        if outgoing.idle.is_none() && may_dial && inner.serves_data(link.peer) {
            let dial = connect(inner.clone(), link.clone(), service, outgoing.failures);
            outgoing.dial = Some(TaskGuard::spawn(dial));
            outgoing.failures = outgoing.failures.saturating_add(1);
        }
        outgoing.idle.take()
    })?
}

/// Dials a connection on the current runtime, after a backoff for the earlier `failures`.
async fn connect(inner: Arc<Inner>, link: Arc<Link>, service: &'static str, failures: u32) {
    let node = link.peer;
    let address = || inner.peer(node).address.borrow().clone();
    if failures >= WARN_AFTER && inner.may_warn(&format!("data {node}")) {
        tracing::warn!(
            node,
            address = address(),
            "data connections to a cluster node keep failing, so replication from it stalls or uses the slower \
             control link; check the firewall, the MTU and the certificates"
        );
    }
    if failures > 0 {
        inner.clock.sleep(REDIAL.delay(failures)).await;
    }
    let Some(address) = address() else {
        return;
    };
    let error = match dial(&inner, node, &address, Purpose::Data, || ()).await {
        Outcome::Linked(incarnation, _, wire, _) if incarnation == link.incarnation => {
            link.data.outgoing(service, |outgoing| {
                outgoing.idle = Some(Connection::new(wire));
                outgoing.connected_at = inner.clock.monotonic();
            });
            return;
        }
        Outcome::Refused => "refuses connections",
        Outcome::Failed => "does not complete the handshake",
        Outcome::Declined(_) | Outcome::Linked(..) => "declines data connections",
    };
    note_failure(&inner, &link, service, format_args!("{address} {error}"));
}

/// Sends the verdict on an incoming data connection, and serves it on the runtime of the data services.
pub(super) async fn accept(
    inner: &Arc<Inner>,
    mut wire: Wire,
    proved: Proved,
) -> Result<(), HandshakeError> {
    let link = inner.link_to(proved.peer.node);
    let link = link.filter(|link| link.incarnation == proved.peer.incarnation);
    let Some((link, runtime)) = link.zip(inner.services.data_runtime()) else {
        let reason = "the node has no link to the caller, or no data service yet".to_owned();
        return proved.decide(&mut wire, Err(reason)).await;
    };
    proved.decide(&mut wire, Ok(())).await?;
    let _runtime = runtime.enter();
    wire.move_to_current_runtime()?;
    let (inner, node) = (Arc::clone(inner), link.peer);
    let task = TaskGuard::spawn(async move {
        let Err(error) = serve(&inner, node, Connection::new(wire)).await;
        tracing::debug!(node, %error, "a data connection from a cluster node ended");
    });
    link.data.update(|state| {
        state.served.retain(|task| !task.is_finished());
        if state.served.len() == MAX_SERVED {
            state.served.pop_front();
        }
        state.served.push_back(task);
    });
    Ok(())
}

async fn serve(
    inner: &Inner,
    from: NodeId,
    mut connection: Connection,
) -> io::Result<std::convert::Infallible> {
    let limits = ReplyLimits { max_bytes: MAX_DATA_BYTES, allows_files: connection.allows_files() };
    loop {
        let max_bytes = inner.options.max_message_bytes + gate::REQUEST_HEAD_BYTES;
        let body = connection.receive(max_bytes).await?;
        let (_, service, request) = gate::parse(&body).ok_or(io::ErrorKind::InvalidData)?;
        match respond(inner, from, service, request, limits).await {
            Ok(chunks) => connection.send(&[gate::OK], chunks).await?,
            Err(error) => connection.send(&gate::encode(Err(error)), Vec::new()).await?,
        }
    }
}

async fn respond(
    inner: &Inner,
    from: NodeId,
    name: &str,
    request: Bytes,
    limits: ReplyLimits,
) -> Result<Vec<Chunk>, MeshError> {
    let service = inner.services.get_data(name);
    let call = service.map(|service| async move { (service.handler)(from, request, limits).await });
    let chunks = services::run(name, call).await?;
    crate::check_size(chunks.iter().map(Chunk::size_bytes).sum(), limits.max_bytes)?;
    Ok(chunks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_success_on_a_stable_connection_ends_the_backoff() {
        let mut outgoing =
            Outgoing { failures: 5, connected_at: Duration::from_secs(100), ..Outgoing::default() };
        outgoing.note_success(Duration::from_secs(129));
        assert_eq!(outgoing.failures, 5);
        outgoing.note_success(Duration::from_secs(130));
        assert_eq!(outgoing.failures, 0);
    }
}
