//! Connections to a broker in the same process, which pass requests and responses as values instead of using a socket.
//!
//! A request that could not be encoded for a socket is rejected here too.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use odeon_model::config::HostPort;
use odeon_protocol::{ApiKey, Request};
use tokio::sync::{mpsc, oneshot};

use super::{Connection, ConnectionOptions, Link, versions};
use crate::{ClientError, ReloadingStores};

/// A way to reach brokers without a socket. An embedded node provides one to clients in the same process.
pub trait Transport: fmt::Debug + Send + Sync {
    /// Opens a session with the broker at `address`. Returns `None` if this transport does not serve that
    /// address; the client then uses a socket.
    fn open(&self, address: &HostPort, client_id: &Arc<str>) -> Option<Box<dyn Session>>;

    /// Returns the TLS stores for the brokers that are reached by sockets. See [`ReloadingStores::apply`].
    fn stores(&self) -> Option<&ReloadingStores> {
        None
    }
}

/// The in-process equivalent of a connection. Responses arrive in request order. Dropping the session closes it.
pub trait Session: Send + Sync {
    /// Submits a request. Returns `false` if the session is closed or too many requests are pending.
    fn submit(&self, request: TypedRequest) -> bool;

    /// Returns whether the session is closed.
    fn is_closed(&self) -> bool;
}

/// A request that is passed as a value instead of being encoded.
#[derive(Debug)]
pub struct TypedRequest {
    /// The API key.
    pub api: ApiKey,
    /// The API version of the request and its response.
    pub version: i16,
    /// The request, as a type from `odeon_protocol::messages`.
    pub body: Box<dyn Any + Send>,
    /// The encoded size that the request would have, in bytes.
    pub bytes: usize,
    /// Receives the response, if the request has one.
    pub answer: oneshot::Sender<Box<dyn Any + Send>>,
}

impl Connection {
    /// Wraps a session in a connection, and fetches the broker's API versions.
    pub(super) async fn over(
        session: Box<dyn Session>,
        address: Arc<str>,
        options: &ConnectionOptions,
    ) -> Result<Self, ClientError> {
        let link = Arc::new(Link::new(address));
        // The queue stays unused, because there is no writer task.
        let (outgoing, _) = mpsc::unbounded_channel();
        let connection = Self::assemble(link, options, outgoing, Some(session), None);
        let versions = versions::ask(&connection).await?;
        let _ = connection.inner.versions.set(versions);
        Ok(connection)
    }

    pub(super) fn submit_typed<R: Request>(
        &self,
        session: &dyn Session,
        request: &R,
        version: i16,
    ) -> Result<oneshot::Receiver<Box<dyn Any + Send>>, ClientError> {
        let link = &self.inner.link;
        if let Some(failure) = link.failure.get() {
            return Err(failure.clone());
        }
        // The request is still encoded, without copying its records. This rejects what the protocol cannot carry, and
        // gives the size that the broker's quotas count.
        let (_, segments) = self.encode(request, version)?;
        let frame_bytes: usize = segments.iter().map(Bytes::len).sum();
        let (answer, receiver) = oneshot::channel();
        let is_taken = session.submit(TypedRequest {
            api: R::KEY,
            version,
            body: Box::new(request.clone()),
            bytes: frame_bytes - 4,
            answer,
        });
        if is_taken {
            return Ok(receiver);
        }
        if session.is_closed() {
            link.fail("closed by the broker");
            return Err(link.failure());
        }
        Err(link.too_many_requests())
    }
}
