//! A client that sends real frames to any node over in-memory streams.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use odeon_kernel::clock::timeout;
use odeon_model::{NodeId, TopicId};
use odeon_protocol::{Request, decode_response};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use super::TestCluster;
use super::history::digest;
use crate::raw::frame_of;

/// The default timeout of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);

/// No response arrived, because the node is off, was killed or is unresponsive. The request may have been applied, or
/// may still be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lost;

/// A client of a cluster, with a connection to each node that it talked to.
pub struct ClusterClient {
    cluster: TestCluster,
    name: String,
    connections: BTreeMap<NodeId, DuplexStream>,
    correlation_id: i32,
    epochs: BTreeMap<(TopicId, i32), i32>,
    request_timeout: Duration,
}

impl fmt::Debug for ClusterClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterClient").field("name", &self.name).finish_non_exhaustive()
    }
}

impl ClusterClient {
    pub(super) fn new(cluster: TestCluster, name: &str) -> Self {
        Self {
            cluster,
            name: name.to_owned(),
            connections: BTreeMap::new(),
            correlation_id: 0,
            epochs: BTreeMap::new(),
            request_timeout: REQUEST_TIMEOUT,
        }
    }

    /// The cluster.
    pub fn cluster(&self) -> &TestCluster {
        &self.cluster
    }

    /// Sets the timeout of each request.
    #[must_use]
    pub fn with_request_timeout(mut self, limit: Duration) -> Self {
        self.request_timeout = limit;
        self
    }

    /// Records a partition's leader epoch, and returns whether this client has seen a higher one.
    pub(super) fn is_older(&mut self, topic: TopicId, partition: i32, epoch: i32) -> bool {
        let known = self.epochs.entry((topic, partition));
        let known = known.or_insert(epoch);
        *known = epoch.max(*known);
        epoch < *known
    }

    /// Sends a request to a node, and waits for the response.
    ///
    /// # Errors
    /// No response arrives. The connection is then closed.
    ///
    /// # Panics
    /// The response cannot be decoded.
    pub async fn call<R: Request>(
        &mut self,
        node: NodeId,
        version: i16,
        request: &R,
    ) -> Result<R::Response, Lost> {
        self.correlation_id += 1;
        let frame = frame_of(self.correlation_id, version, request);
        let name = &self.name;
        let cluster = &self.cluster;
        cluster.note(|| format!("{name} asks {node} {} {:x}", R::NAME, digest(&frame)));
        let mut stream = match self.connections.remove(&node) {
            Some(stream) => stream,
            None => self.cluster.connect(node, &self.name).ok_or(Lost)?,
        };
        let response = async {
            stream.write_all(&frame).await.ok()?;
            let length = stream.read_i32().await.ok()?;
            let mut bytes = BytesMut::zeroed(usize::try_from(length).expect("a length"));
            stream.read_exact(&mut bytes).await.ok()?;
            Some(bytes.freeze())
        };
        let clock = self.cluster.clock();
        let response: Option<Bytes> =
            timeout(&*clock, self.request_timeout, response).await.unwrap_or(None);
        cluster.note(|| {
            let sum = response.as_ref().map_or(0, |response| digest(response));
            format!("{name} hears {node} {} {sum:x}", R::NAME)
        });
        let response = response.ok_or(Lost)?;
        self.connections.insert(node, stream);
        match decode_response::<R>(response, version) {
            Ok((_, response)) => Ok(response),
            Err(error) => panic!("{} v{version}: {error}", R::NAME),
        }
    }
}
