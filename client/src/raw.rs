//! Requests that the caller builds itself, for the mirror. Not a stable API.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_model::{ErrorCode, NodeId};
use odeon_protocol::Request;

use crate::connection::Connection;
use crate::pool::Pool;
use crate::{Client, ClientError, Cluster};

/// Connections to a cluster's brokers, opened on demand. A broker handles a connection's requests in order, so requests
/// that may wait long need their own.
#[derive(Debug, Clone)]
pub struct Connections {
    client: Client,
    pool: Arc<Pool>,
}

impl Connections {
    /// Creates a set of connections with the client's settings.
    pub fn new(client: &Client) -> Self {
        Self { client: client.clone(), pool: Arc::new(client.new_pool()) }
    }

    /// Returns the connection to a broker.
    ///
    /// # Errors
    /// The cached metadata does not list the broker, or it cannot be reached.
    pub async fn to(&self, broker: NodeId) -> Result<RawConnection, ClientError> {
        let cluster = self.client.cluster();
        self.pool.get(cluster.reach(broker)?).await.map(RawConnection)
    }

    /// Returns the client's connection to any broker.
    ///
    /// # Errors
    /// No broker can be reached.
    pub async fn any(&self) -> Result<RawConnection, ClientError> {
        self.client.any_broker().await.map(RawConnection)
    }
}

/// One connection. It never reconnects, so all its responses come from one incarnation of a broker.
#[derive(Debug, Clone)]
pub struct RawConnection(Connection);

impl RawConnection {
    /// Sends a request once, in the newest common version up to `newest`.
    ///
    /// # Errors
    /// There is no common version, the request times out, the connection closes, or the response is malformed.
    pub async fn call<R: Request>(
        &self,
        newest: i16,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, ClientError> {
        let version = self.0.version_up_to::<R>(newest)?;
        self.0.call_at(request, version, timeout).await
    }

    /// Whether the connection is closed, or its login is about to expire.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

/// Fetches and caches the metadata of `topics` from a random broker, because the usual one may be stale. Also returns
/// the errors of single topics.
///
/// # Errors
/// The cluster does not respond.
pub async fn refresh(
    client: &Client,
    topics: &[&str],
) -> Result<(Arc<Cluster>, HashMap<String, ErrorCode>), ClientError> {
    client.refresh_elsewhere(topics).await
}
