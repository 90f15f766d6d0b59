//! The gate, the only actor of a node that other nodes can address, and the format of its messages.
//!
//! ```text
//! request  link 8 bytes | length of the service's name 1 byte | name | request
//! reply    status 1 byte | reply or reason
//! beat     nothing, or link 8 bytes | whether the sender monitors it 1 byte
//! ```
//!
//! The link's number, which only its two ends know, identifies the caller. Numbers are big-endian.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use odeon_model::NodeId;
use ractor::message::{BoxedDowncastErr, SerializedMessage};
use ractor::{Actor, ActorId, ActorProcessingErr, ActorRef, RpcReplyPort, pg};

use super::Inner;
use super::link::{BULK_BYTES, Link};
use crate::{Incarnation, MeshError};

#[cfg(test)]
mod tests;

const SCOPE: &str = "odeon-mesh-1";
/// The maximum length of a service name.
const NAME_BYTES: usize = 255;
/// The most bytes that precede the payload of a request.
pub(super) const REQUEST_HEAD_BYTES: usize = 9 + NAME_BYTES;

/// A message to a gate.
#[derive(Debug)]
pub(super) enum GateMessage {
    /// A request and its reply port.
    Request(Vec<u8>, RpcReplyPort<Vec<u8>>),
    /// A heartbeat.
    Beat,
    /// Whether the sender [monitors](super::heartbeats) the link with this number.
    Monitoring(u64, bool),
}

impl ractor::Message for GateMessage {
    fn serializable() -> bool {
        true
    }

    fn serialize(self) -> Result<SerializedMessage, BoxedDowncastErr> {
        let metadata = None;
        Ok(match self {
            Self::Request(args, reply) => {
                SerializedMessage::Call { variant: "request".to_owned(), args, reply, metadata }
            }
            Self::Beat => {
                SerializedMessage::Cast { variant: "beat".to_owned(), args: Vec::new(), metadata }
            }
            Self::Monitoring(link, monitors) => SerializedMessage::Cast {
                variant: "beat".to_owned(),
                args: [&link.to_be_bytes()[..], &[monitors.into()]].concat(),
                metadata,
            },
        })
    }

    fn deserialize(message: SerializedMessage) -> Result<Self, BoxedDowncastErr> {
        match message {
            SerializedMessage::Call { args, reply, .. } => Ok(Self::Request(args, reply)),
            SerializedMessage::Cast { args, .. } => Ok(match args.split_first_chunk() {
                Some((link, [monitors, ..])) => {
                    Self::Monitoring(u64::from_be_bytes(*link), *monitors != 0)
                }
                _ => Self::Beat,
            }),
            SerializedMessage::CallReply(..) => Err(BoxedDowncastErr),
        }
    }
}

/// Handles other nodes' requests, each in a separate task. It has no state of its own, so a restart loses only the
/// requests in its mailbox.
#[derive(Debug)]
pub(super) struct Gate;

#[async_trait::async_trait]
impl Actor for Gate {
    type Msg = GateMessage;
    type State = Arc<Inner>;
    type Arguments = Arc<Inner>;

    async fn pre_start(
        &self,
        myself: ActorRef<GateMessage>,
        inner: Arc<Inner>,
    ) -> Result<Arc<Inner>, ActorProcessingErr> {
        let group = group(inner.options.node, inner.options.incarnation);
        pg::join_scoped(SCOPE.to_owned(), group, vec![myself.get_cell()]);
        Ok(inner)
    }

    async fn handle(
        &self,
        _: ActorRef<GateMessage>,
        message: GateMessage,
        inner: &mut Arc<Inner>,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            GateMessage::Request(body, reply) => {
                let inner = Arc::clone(inner);
                odeon_kernel::spawn(async move { answer(&inner, body.into(), reply).await });
            }
            GateMessage::Monitoring(number, monitors) => {
                if let Some(link) = inner.link_by_number(number) {
                    link.set_peer_monitors(monitors);
                }
            }
            GateMessage::Beat => {}
        }
        Ok(())
    }
}

fn group(node: NodeId, incarnation: Incarnation) -> String {
    format!("gate {node}.{incarnation}")
}

/// Finds the gate of a node's incarnation through one session of the node server.
pub(super) fn find(
    node: NodeId,
    incarnation: Incarnation,
    session: u64,
) -> Option<ActorRef<GateMessage>> {
    let members = pg::get_scoped_members(&SCOPE.to_owned(), &group(node, incarnation));
    let through = |id: ActorId| matches!(id, ActorId::Remote { node_id, .. } if node_id == session);
    let gate = members.into_iter().find(|member| through(member.get_id()))?;
    // The cast is valid: only gates join a gate's group, and the session is with a node of this cluster.
    Some(gate.into())
}

/// Encodes a request.
pub(super) fn request(link: u64, service: &str, request: &[u8]) -> Vec<u8> {
    let name = service.as_bytes();
    debug_assert!(name.len() <= NAME_BYTES, "services have short names");
    let mut body = Vec::with_capacity(9 + name.len() + request.len());
    body.put_u64(link);
    body.put_u8(name.len().min(NAME_BYTES) as u8);
    body.extend_from_slice(&name[..name.len().min(NAME_BYTES)]);
    body.extend_from_slice(request);
    body
}

/// Decodes a request into the link's number, the service name and the payload.
pub(super) fn parse(body: &Bytes) -> Option<(u64, &str, Bytes)> {
    let (number, rest) = body.split_first_chunk::<8>()?;
    let (len, rest) = rest.split_first()?;
    let (name, request) = rest.split_at_checked(usize::from(*len))?;
    let service = std::str::from_utf8(name).ok()?;
    Some((u64::from_be_bytes(*number), service, body.slice_ref(request)))
}

async fn answer(inner: &Inner, body: Bytes, reply: RpcReplyPort<Vec<u8>>) {
    let Some((number, service, request)) = parse(&body) else {
        tracing::warn!("received a malformed request from a cluster node");
        drop(reply.send(encode(Err(MeshError::Refused("malformed request".into())))));
        return;
    };
    let Some(link) = inner.link_by_number(number) else {
        drop(reply.send(encode(Err(MeshError::Failed("the link was replaced".into())))));
        return;
    };
    let Ok(_running) = Arc::clone(&link.answers).try_acquire_owned() else {
        let busy = MeshError::Refused("too many requests in flight".into());
        drop(reply.send(encode(Err(busy))));
        return;
    };
    let answer = inner.handle(link.peer, service, request).await;
    if !reply.is_closed() {
        respond(inner, &link, encode(answer), reply).await;
    }
}

async fn respond(inner: &Inner, link: &Link, answer: Vec<u8>, reply: RpcReplyPort<Vec<u8>>) {
    if answer.len() >= BULK_BYTES {
        let permit = tokio::select! {
            biased;
            permit = link.budget.acquire(answer.len() as u64) => permit,
            () = link.closed() => return,
        };
        if reply.is_closed() {
            return;
        }
        link.queue(inner.clock.monotonic(), permit);
    }
    drop(reply.send(answer));
}

pub(super) const OK: u8 = 0;
const UNKNOWN_SERVICE: u8 = 1;
const REFUSED: u8 = 2;
const FAILED: u8 = 3;
const TOO_LARGE: u8 = 4;

/// The maximum length of the error text in a reply.
const REASON_BYTES: usize = 4096;

/// Encodes a reply.
pub(super) fn encode(answer: Result<Bytes, MeshError>) -> Vec<u8> {
    let with = |status: u8, tail: &[u8]| {
        let mut out = Vec::with_capacity(1 + tail.len());
        out.push(status);
        out.extend_from_slice(tail);
        out
    };
    let text = |status, text: &str| with(status, &text.as_bytes()[..text.len().min(REASON_BYTES)]);
    match answer {
        Ok(reply) => with(OK, &reply),
        Err(MeshError::UnknownService(name)) => text(UNKNOWN_SERVICE, &name),
        Err(MeshError::Refused(reason)) => text(REFUSED, &reason),
        Err(MeshError::TooLarge { bytes, max_bytes }) => {
            let mut sizes = [0; 16];
            sizes[..8].copy_from_slice(&(bytes as u64).to_be_bytes());
            sizes[8..].copy_from_slice(&(max_bytes as u64).to_be_bytes());
            with(TOO_LARGE, &sizes)
        }
        Err(MeshError::Failed(reason)) => text(FAILED, &reason),
        Err(other) => text(FAILED, &other.to_string()),
    }
}

/// Decodes a reply into its payload or error.
pub(super) fn decode(reply: Bytes) -> Result<Bytes, MeshError> {
    let unreadable = || MeshError::Failed("malformed reply".to_owned());
    let status = reply.first().copied().ok_or_else(unreadable)?;
    let tail = reply.slice(1..);
    let text = || String::from_utf8_lossy(&tail).into_owned();
    let size = |at: usize| {
        let bytes = tail.get(at..)?.first_chunk::<8>()?;
        usize::try_from(u64::from_be_bytes(*bytes)).ok()
    };
    match status {
        OK => Ok(tail),
        UNKNOWN_SERVICE => Err(MeshError::UnknownService(text())),
        REFUSED => Err(MeshError::Refused(text())),
        FAILED => Err(MeshError::Failed(text())),
        TOO_LARGE => Err(MeshError::TooLarge {
            bytes: size(0).ok_or_else(unreadable)?,
            max_bytes: size(8).ok_or_else(unreadable)?,
        }),
        _ => Err(unreadable()),
    }
}
