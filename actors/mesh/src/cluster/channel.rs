//! A connection that is ready for the handshake: its plain or encrypted stream, and the keys that are valid on it.
//!
//! The mesh does not configure TLS or listeners. The node supplies both through [`LinkSecurity`].

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use ractor_cluster::{BoxRead, BoxWrite};
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

use super::Secret;

/// A bidirectional byte stream.
trait Duplex: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Duplex for S {}

/// The byte stream of a connection.
pub enum Wire {
    /// A socket.
    Plain(TcpStream),
    /// An encrypted stream over a socket.
    Encrypted(Box<TlsStream<BufReader<TcpStream>>>),
}

/// The credentials with which the two ends of a connection authenticate. The handshake succeeds if they share a key.
#[derive(Debug, Clone, Default)]
pub struct Keys {
    /// The cluster's secrets, oldest first: nodes of release 0.1.0-alpha check only the first.
    pub secrets: Vec<Secret>,
    /// The user name and password of this node, if it is the dialler.
    pub login: Option<(String, Secret)>,
    /// The passwords of the users that may connect as nodes, if this node is the acceptor.
    pub users: Arc<BTreeMap<String, Secret>>,
    /// A value that only the two ends of this encrypted connection know. It makes a proof useless on any other.
    pub binding: Option<[u8; 32]>,
}

impl Keys {
    /// Returns the keys of an unencrypted connection in a cluster with one secret.
    pub fn of(secret: Secret) -> Self {
        Self { secrets: vec![secret], ..Self::default() }
    }
}

/// A connection on which the handshake can begin.
#[derive(Debug)]
pub struct Channel {
    /// Its byte stream.
    pub wire: Wire,
    /// The keys that are valid on it.
    pub keys: Keys,
}

/// Completes with a channel. An error of the kind `InvalidData` explains why the two nodes are incompatible.
pub type Opening = Pin<Box<dyn Future<Output = io::Result<Channel>> + Send>>;

/// The kind of listener at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Destination {
    /// A controller listener.
    Controller,
    /// An inter-broker listener.
    Broker,
}

/// Secures the connections that a node makes.
pub trait LinkSecurity: fmt::Debug + Send + Sync + 'static {
    /// Turns a new connection to `address` into a channel.
    fn dial(self: Arc<Self>, stream: TcpStream, address: &str, destination: Destination)
    -> Opening;
}

impl Wire {
    pub(super) fn split(self) -> (BoxRead, BoxWrite) {
        match self {
            Self::Plain(stream) => {
                let (read, write) = stream.into_split();
                (Box::new(read), Box::new(write))
            }
            Self::Encrypted(stream) => {
                let (read, write) = tokio::io::split(stream);
                (Box::new(read), Box::new(write))
            }
        }
    }

    /// Makes the current runtime drive the socket, instead of the one that opened it.
    pub(super) fn move_to_current_runtime(&mut self) -> io::Result<()> {
        let socket = match self {
            Self::Plain(socket) => socket,
            Self::Encrypted(stream) => stream.get_mut().0.get_mut(),
        };
        *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
        Ok(())
    }

    fn stream(self: Pin<&mut Self>) -> Pin<&mut dyn Duplex> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream),
            Self::Encrypted(stream) => Pin::new(&mut **stream),
        }
    }
}

impl fmt::Debug for Wire {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plain(stream) => stream.fmt(f),
            Self::Encrypted(_) => f.write_str("Encrypted"),
        }
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream().poll_read(context, buf)
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write(context, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write_vectored(context, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_shutdown(context)
    }
}
