//! The handshake, in which both ends of a connection identify and authenticate themselves before it becomes a link.
//!
//! ```text
//! dialler                                   acceptor
//!    | preamble (8 bytes), Hello                |
//!    |----------------------------------------->|
//!    |                                    Hello |
//!    |<-----------------------------------------|
//!    | Proof                                    |   the dialler proves first, so an unauthenticated dialler
//!    |----------------------------------------->|   gets no proof against which to test guesses offline
//!    |                                  Verdict |   with the acceptor's own proof
//!    |<-----------------------------------------|
//! ```
//!
//! A message is a length (2 bytes, big-endian, at most [`MAX_BYTES`]) and MessagePack with named
//! fields. A proof is HMAC-SHA-256 of the prover's role, both hellos and, inside TLS, the channel
//! binding; each hello carries a fresh nonce. The dialler sends a proof for each of its [`Keys`], and
//! the acceptor responds with the first of its own that matches one.

use std::io;

use hmac::{Hmac, Mac};
use odeon_kernel::rng::unpredictable;
use odeon_model::NodeId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteArray;
use sha2::Sha256;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::Secret;
use super::channel::Keys;
use crate::{Incarnation, decode, encode};

#[cfg(test)]
mod tests;

/// The first bytes of a mesh connection. They are negative when read as the length of a Kafka frame, and neither TLS
/// nor HTTP begins with them. The last byte is the protocol version.
pub const PREAMBLE: [u8; 8] = *b"\xf5Odeon\0\x01";

/// The largest message of the handshake.
pub(super) const MAX_BYTES: usize = 1024;

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Purpose {
    /// To become the link between the two nodes.
    Link,
    /// To identify the node at an address. The connection is closed afterwards.
    Probe,
    /// To carry calls to data services. Only a node that [advertises](Hello::serves_data) it can decode this.
    Data,
}

/// A node's description of itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) node: NodeId,
    pub(super) incarnation: Incarnation,
    /// The cluster id; empty while it is unknown.
    pub(super) cluster: String,
    /// Whether `cluster` is empty because the node has no metadata log. Older releases neither send nor read it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_new: bool,
    /// Whether the node accepts data connections. Releases up to 0.1.1 do not.
    #[serde(default)]
    pub(super) serves_data: bool,
    pub(super) purpose: Purpose,
    #[serde(with = "serde_bytes")]
    nonce: [u8; 32],
}

impl Hello {
    pub(super) fn new(
        node: NodeId,
        incarnation: Incarnation,
        cluster: String,
        purpose: Purpose,
    ) -> Self {
        let nonce = unpredictable();
        Self { node, incarnation, cluster, is_new: false, serves_data: true, purpose, nonce }
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Proof {
    #[serde(with = "serde_bytes")]
    proof: [u8; 32],
    /// The proofs under the dialler's further keys. Release 0.1.0-alpha ignores them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    others: Vec<ByteArray<32>>,
    /// The user whose password is one of those keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    user: Option<String>,
}

/// The acceptor's final message.
#[derive(Debug, Serialize, Deserialize)]
struct Verdict {
    /// Absent when the dialler's proof was wrong.
    #[serde(with = "serde_bytes")]
    proof: Option<[u8; 32]>,
    /// Why the connection does not become a link; `None` when it does.
    refused: Option<String>,
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the peer does not use this version of the cluster protocol")]
    Preamble,
    #[error("malformed handshake message: {0}")]
    Garbage(String),
    #[error("the peer failed to prove that it knows the cluster secret or a super user's password")]
    WrongSecret,
    #[error("rejected by an unauthenticated peer: {0}")]
    RefusedByStranger(String),
}

/// The result of the handshake for the dialler.
#[derive(Debug)]
pub(super) struct Answered {
    /// The authenticated acceptor.
    pub(super) peer: Hello,
    /// The connection's number, the same at both ends.
    pub(super) link: u64,
    /// The key that both ends have.
    pub(super) secret: Secret,
    /// Why the acceptor rejected the connection as a link, if it did.
    pub(super) refused: Option<String>,
}

/// A connection whose dialler is authenticated and is waiting for the [verdict](Self::decide).
#[derive(Debug)]
pub(super) struct Proved {
    pub(super) peer: Hello,
    pub(super) link: u64,
    /// The key that both ends have.
    pub(super) secret: Secret,
    proof: [u8; 32],
}

/// Runs the dialler's side. Not cancel safe: the stream is unusable after a cancellation.
pub(super) async fn dial<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    keys: &Keys,
    hello: &Hello,
) -> Result<Answered, HandshakeError> {
    stream.write_all(&PREAMBLE).await?;
    send(stream, hello).await?;
    let peer: Hello = receive(stream).await?;
    let (user, password) = keys.login.clone().unzip();
    let candidates = Proofs::for_each(keys, password.as_ref(), hello, &peer);
    let (first, others) = candidates.split_first().ok_or(HandshakeError::WrongSecret)?;
    let (proof, others) =
        (first.dialler(), others.iter().map(|one| one.dialler().into()).collect());
    send(stream, &Proof { proof, others, user }).await?;
    let Verdict { proof, refused } = receive(stream).await?;
    let Some(proof) = proof else {
        let reason = refused.unwrap_or_else(|| "no reason given".to_owned());
        return Err(HandshakeError::RefusedByStranger(shortened(reason)));
    };
    let shared = candidates.into_iter().find(|one| one.is_acceptor(&proof));
    Ok(Answered {
        peer,
        link: number(&proof),
        secret: shared.ok_or(HandshakeError::WrongSecret)?.secret,
        refused: refused.map(shortened),
    })
}

/// Runs the acceptor's side, from after the preamble until before the verdict. Not cancel safe.
pub(super) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    keys: &Keys,
    hello: &Hello,
) -> Result<Proved, HandshakeError> {
    let peer: Hello = receive(stream).await?;
    send(stream, hello).await?;
    let Proof { proof, mut others, user } = receive(stream).await?;
    others.push(proof.into());
    let password = user.as_ref().and_then(|user| keys.users.get(user));
    let mut candidates = Proofs::for_each(keys, password, &peer, hello).into_iter();
    let Some(proofs) = candidates.find(|one| others.iter().any(|proof| one.is_dialler(proof)))
    else {
        let refused = Some(match user {
            Some(_) => "the user is not in super.users, or the password does not match".to_owned(),
            None => "the cluster secret does not match".to_owned(),
        });
        let proof = None;
        send(stream, &Verdict { proof, refused }).await?;
        return Err(HandshakeError::WrongSecret);
    };
    let proof = proofs.acceptor();
    Ok(Proved { peer, link: number(&proof), secret: proofs.secret, proof })
}

impl Proved {
    /// Sends the verdict: the connection becomes a link, or is rejected with a reason.
    pub(super) async fn decide<S: AsyncWrite + Unpin>(
        &self,
        stream: &mut S,
        verdict: Result<(), String>,
    ) -> Result<(), HandshakeError> {
        let proof = Some(self.proof);
        let refused = verdict.err();
        send(stream, &Verdict { proof, refused }).await
    }
}

/// The connection's number. Both ends derive it from the acceptor's proof.
fn number(proof: &[u8; 32]) -> u64 {
    proof.iter().take(8).fold(0, |all, byte| all << 8 | u64::from(*byte))
}

/// Makes a peer's text safe to log: removes control characters and truncates it.
fn shortened(text: String) -> String {
    text.chars().filter(|c| !c.is_control()).take(200).collect()
}

struct Proofs {
    secret: Secret,
    dialler: Hmac<Sha256>,
    acceptor: Hmac<Sha256>,
}

impl Proofs {
    fn for_each(
        keys: &Keys,
        password: Option<&Secret>,
        dialler: &Hello,
        acceptor: &Hello,
    ) -> Vec<Self> {
        let secrets = keys.secrets.iter().chain(password);
        secrets.map(|secret| Self::new(secret, keys.binding, dialler, acceptor)).collect()
    }

    fn new(secret: &Secret, binding: Option<[u8; 32]>, dialler: &Hello, acceptor: &Hello) -> Self {
        let both = [encoded(dialler), encoded(acceptor)];
        let over = |role: &[u8]| {
            let mut mac = secret.mac();
            mac.update(role);
            for hello in &both {
                mac.update(&(hello.len() as u64).to_be_bytes());
                mac.update(hello);
            }
            if let Some(binding) = &binding {
                mac.update(binding);
            }
            mac
        };
        Self {
            secret: secret.clone(),
            dialler: over(b"odeon mesh 1 dialler"),
            acceptor: over(b"odeon mesh 1 acceptor"),
        }
    }

    fn dialler(&self) -> [u8; 32] {
        self.dialler.clone().finalize().into_bytes().into()
    }

    fn acceptor(&self) -> [u8; 32] {
        self.acceptor.clone().finalize().into_bytes().into()
    }

    // Both comparisons take constant time.
    fn is_dialler(&self, proof: &[u8; 32]) -> bool {
        self.dialler.clone().verify_slice(proof).is_ok()
    }

    fn is_acceptor(&self, proof: &[u8; 32]) -> bool {
        self.acceptor.clone().verify_slice(proof).is_ok()
    }
}

/// Encodes a hello for use in a proof. The encoding ignores any fields that a later version adds.
fn encoded(hello: &Hello) -> Vec<u8> {
    let purpose = match hello.purpose {
        Purpose::Link => 0,
        Purpose::Probe => 1,
        Purpose::Data => 2,
    };
    let mut out = Vec::with_capacity(128);
    out.extend_from_slice(&hello.node.to_be_bytes());
    out.extend_from_slice(&hello.incarnation.to_be_bytes());
    out.push(purpose);
    out.extend_from_slice(&hello.nonce);
    out.extend_from_slice(hello.cluster.as_bytes());
    out
}

async fn send<S: AsyncWrite + Unpin, T: Serialize>(
    stream: &mut S,
    message: &T,
) -> Result<(), HandshakeError> {
    let body =
        encode(message, MAX_BYTES).map_err(|error| HandshakeError::Garbage(error.to_string()))?;
    let mut out = Vec::with_capacity(2 + body.len());
    out.extend_from_slice(&(body.len() as u16).to_be_bytes());
    out.extend_from_slice(&body);
    stream.write_all(&out).await?;
    stream.flush().await?;
    Ok(())
}

async fn receive<S: AsyncRead + Unpin, T: DeserializeOwned>(
    stream: &mut S,
) -> Result<T, HandshakeError> {
    let len = usize::from(stream.read_u16().await?);
    if len > MAX_BYTES {
        return Err(HandshakeError::Garbage(format!("{len} bytes")));
    }
    let mut body = vec![0; len];
    stream.read_exact(&mut body).await?;
    decode(&body, MAX_BYTES).map_err(|error| HandshakeError::Garbage(error.to_string()))
}
