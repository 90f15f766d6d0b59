//! Delivers commands to the active controller: directly if this node leads the quorum, otherwise over the mesh.
//!
//! A command that was certainly not executed is retried until a timeout. A command whose outcome is unknown is retried
//! only if it is safe to repeat. Except for heartbeats, a successful call also waits, for a limited time, until this
//! node has applied the change.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use odeon_kernel::clock::timeout;
use odeon_kernel::{Rng, SharedClock, Slot, SlotError, Watch, watch};
use odeon_mesh::{CodecError, MAX_MESSAGE_BYTES, Mesh, MeshError, decode, encode, handler};
use odeon_metadata::MetadataImage;
use odeon_model::{ErrorCode, NodeId};
use odeon_quorum::QuorumRole;
use tokio::sync::Semaphore;

use super::command::{Command, ControllerMsg, Decided, Message, Outcome};
use super::dispatch::{not_controller, overloaded, unknown_outcome};
use super::message::Refusal;

/// The service's name in the mesh.
const SERVICE: &str = "controller";
/// Larger commands are split. A response may be several times as large as its command.
const MAX_COMMAND_BYTES: usize = 64 << 10;
/// Commands with more elements are split.
const MAX_ELEMENTS: usize = 1_000;
/// The limit on concurrent commands from other nodes. Commands about broker liveness are exempt.
const MAX_IN_FLIGHT: usize = 1_024;
/// The response timeout of a command that is not safe to repeat.
const DEADLINE: Duration = Duration::from_secs(30);
/// The response timeout of one attempt at a repeatable command.
const ATTEMPT: Duration = Duration::from_secs(2);
/// The response timeout of a heartbeat. It is short so that the next heartbeat is not delayed.
const HEARTBEAT: Duration = Duration::from_millis(500);
/// The default time after which a command is no longer retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum wait for this node to apply a committed change.
const APPLY_LIMIT: Duration = Duration::from_secs(5);
/// The backoff between attempts, unless the quorum's leader changes first.
const BACKOFF: Duration = Duration::from_millis(25);

/// The dependencies for reaching the active controller.
#[derive(Debug, Clone)]
pub struct ControllerLink {
    /// The transport to other nodes.
    pub mesh: Arc<dyn Mesh>,
    /// This node's view of the quorum, including its leader.
    pub role: watch::Receiver<QuorumRole>,
    /// The metadata that this node has applied.
    pub image: Watch<MetadataImage>,
    /// The clock for timeouts and backoff.
    pub clock: SharedClock,
    /// Generates the ids of new topics.
    pub rng: Arc<Rng>,
}

/// The result of sending a command once.
enum Attempt {
    /// The decision is committed.
    Decided(Decided),
    /// The command was rejected and is not retried.
    Refused(Refusal),
    /// The command was certainly not executed, so it can be retried.
    NotDone,
    /// The command may have been executed.
    Unknown,
    /// The command must be split.
    TooLarge,
}

/// The RPC client. `slot` holds this node's own controller, if it runs one.
#[derive(Debug, Clone)]
pub(super) struct ControllerClient {
    pub(super) link: ControllerLink,
    pub(super) slot: Slot<ControllerMsg>,
    pub(super) retry_timeout: Duration,
}

impl ControllerClient {
    pub(super) fn new(slot: Slot<ControllerMsg>, link: ControllerLink) -> Self {
        let retry_timeout = RETRY_TIMEOUT;
        Self { link, slot, retry_timeout }
    }

    /// Sends a command to the active controller, with retries, and returns its outcome.
    pub(super) fn deliver(&self, command: Command) -> BoxFuture<'_, Result<Outcome, Refusal>> {
        // Boxed, so that the codecs of all commands are compiled only in this crate.
        Box::pin(self.deliver_with_retries(command))
    }

    async fn deliver_with_retries(&self, command: Command) -> Result<Outcome, Refusal> {
        let started = self.link.clock.monotonic();
        let heartbeat = matches!(command, Command::BrokerHeartbeat(_));
        let retry_timeout = match heartbeat {
            true => self.retry_timeout.min(HEARTBEAT),
            false => self.retry_timeout,
        };
        let (mut unsure, mut role) = (false, self.link.role.clone());
        loop {
            let leader = role.borrow_and_update().leader;
            match self.attempt(leader, &command).await {
                Attempt::Decided(decided) => {
                    if !heartbeat {
                        self.until_applied(decided.index).await;
                    }
                    return Ok(decided.outcome);
                }
                Attempt::Refused(refusal) => return Err(refusal),
                Attempt::TooLarge => return self.deliver_halves(command).await,
                Attempt::Unknown if !command.is_repeatable() => return Err(unknown_outcome()),
                Attempt::Unknown => unsure = true,
                Attempt::NotDone => {}
            }
            if self.link.clock.monotonic().saturating_sub(started) >= retry_timeout {
                return Err(if unsure { unknown_outcome() } else { no_controller() });
            }
            tokio::select! {
                biased;
                changed = role.changed() => if changed.is_err() { return Err(not_controller()) },
                () = self.link.clock.sleep(BACKOFF) => {}
            }
        }
    }

    /// Splits a command and sends the halves in order.
    async fn deliver_halves(&self, mut first: Command) -> Result<Outcome, Refusal> {
        let Some(second) = first.split() else {
            let message = format!("A controller request must not exceed {MAX_COMMAND_BYTES} bytes");
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        };
        let mut outcome = self.deliver(first).await?;
        // The first half was executed, so the error must not imply that nothing changed.
        let rest = self.deliver(second).await.map_err(|_| unknown_outcome())?;
        outcome.join(rest);
        Ok(outcome)
    }

    async fn attempt(&self, leader: Option<NodeId>, command: &Command) -> Attempt {
        let deadline = match command {
            Command::BrokerHeartbeat(_) => HEARTBEAT,
            command if command.is_repeatable() => ATTEMPT,
            _ => DEADLINE,
        };
        match leader {
            None => Attempt::NotDone,
            Some(id) if id == self.link.mesh.node_id() => {
                call_local(&self.slot, command.clone(), deadline).await.into()
            }
            Some(id) => self.attempt_remote(id, command, deadline).await,
        }
    }

    async fn attempt_remote(&self, id: NodeId, command: &Command, deadline: Duration) -> Attempt {
        if command.len() > MAX_ELEMENTS {
            return Attempt::TooLarge;
        }
        let request = match encode(command, max_bytes(command)) {
            Ok(request) => request,
            Err(CodecError::TooLarge { .. }) => return Attempt::TooLarge,
            Err(error) => return Attempt::Refused(unreadable(&error)),
        };
        let answer = match self.link.mesh.call(id, SERVICE, request, deadline).await {
            Ok(answer) => answer,
            // The request's size was checked above, so the response was too large.
            Err(MeshError::TooLarge { .. }) => return Attempt::Unknown,
            Err(error) if error.may_have_acted() => return Attempt::Unknown,
            Err(error) => {
                tracing::debug!(%error, controller = id, "failed to send a request to the controller");
                return Attempt::NotDone;
            }
        };
        let answer: Result<Result<Decided, Refusal>, CodecError> =
            decode(&answer, MAX_MESSAGE_BYTES);
        match answer {
            Ok(answer) => answer.into(),
            Err(error) => {
                tracing::warn!(%error, controller = id, "failed to decode a response from the controller");
                Attempt::Unknown
            }
        }
    }

    /// Waits until this node has applied the entry, so that the caller can read its own change.
    async fn until_applied(&self, index: u64) {
        let mut image = self.link.image.clone();
        let applied = image.wait_for(|image| image.position().index >= index);
        if timeout(&*self.link.clock, APPLY_LIMIT, applied).await.is_err() {
            tracing::warn!(
                index,
                "timed out waiting for this node to apply a metadata change; its metadata may be stale"
            );
        }
    }
}

impl From<Result<Decided, Refusal>> for Attempt {
    fn from(answer: Result<Decided, Refusal>) -> Self {
        match answer {
            Ok(decided) => Self::Decided(decided),
            Err(refusal) => match refusal.code {
                ErrorCode::NotController => Self::NotDone,
                ErrorCode::RequestTimedOut => Self::Unknown,
                _ => Self::Refused(refusal),
            },
        }
    }
}

/// The largest encoding of a command that is sent in one piece. Changes of ACLs are never split.
fn max_bytes(command: &Command) -> usize {
    match command {
        Command::Acls(_) => MAX_MESSAGE_BYTES,
        _ => MAX_COMMAND_BYTES,
    }
}

/// Sends a command to this node's controller.
async fn call_local(
    slot: &Slot<ControllerMsg>,
    command: Command,
    deadline: Duration,
) -> Result<Decided, Refusal> {
    let message = |port| ControllerMsg(Message::Decide(command, port));
    match slot.call(message, deadline).await {
        Ok(answer) => answer,
        Err(SlotError::Unavailable) => Err(not_controller()),
        Err(SlotError::NoReply | SlotError::DeadlineExceeded) => Err(unknown_outcome()),
    }
}

/// Serves other nodes' commands with the controller in `slot`. A node cannot act on behalf of another broker.
pub fn serve(mesh: &dyn Mesh, slot: Slot<ControllerMsg>) {
    let permits = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
    let answer = handler(move |from, request: Bytes| {
        let (slot, permits) = (slot.clone(), Arc::clone(&permits));
        async move {
            let command: Command =
                decode(&request, MAX_MESSAGE_BYTES).map_err(|error| error.to_string())?;
            let answer = answer(&slot, &permits, from, command).await;
            let encoded = encode(&answer, MAX_MESSAGE_BYTES);
            // Any other error would imply that the command was not executed.
            encoded
                .or_else(|_| encode(&Err::<Decided, _>(unknown_outcome()), MAX_MESSAGE_BYTES))
                .map_err(|error| error.to_string())
        }
    });
    mesh.register(SERVICE, answer);
}

async fn answer(
    slot: &Slot<ControllerMsg>,
    permits: &Semaphore,
    from: NodeId,
    command: Command,
) -> Result<Decided, Refusal> {
    if let Some(sender) = command.sender().filter(|sender| *sender != from) {
        let message = format!("Node {from} cannot send a request on behalf of node {sender}");
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    }
    // Liveness commands bypass the limit, because a broker whose heartbeats are rejected would be fenced.
    let _permit = match command {
        Command::BrokerHeartbeat(_) | Command::RegisterBroker(_) | Command::BrokerDied { .. } => {
            None
        }
        _ => Some(permits.try_acquire().map_err(|_| overloaded())?),
    };
    let deadline = match command.is_repeatable() {
        true => ATTEMPT,
        false => DEADLINE,
    };
    call_local(slot, command, deadline).await
}

fn no_controller() -> Refusal {
    let message =
        "There is no active controller: a majority of the metadata quorum's voters must be running";
    Refusal::new(ErrorCode::NotController, message)
}

fn unreadable(error: &CodecError) -> Refusal {
    Refusal::new(ErrorCode::UnknownServerError, error.to_string())
}
