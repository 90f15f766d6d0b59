//! What a worker needs from the process that it runs in.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use odeon_client::ClientConfig;
use odeon_formats::client::Transport;
use odeon_kernel::{Blocking, Stalls};

use crate::authorization::{Authorization, User};

/// The process that a worker runs in: a node, a program without a broker, or a simulation.
pub trait Host: fmt::Debug + Send + Sync + 'static {
    /// An id that no other worker, earlier or later, has.
    fn worker_id(&self) -> String;

    /// What the REST API shows as `worker_id`: the worker's `HOST:PORT`, if it has one.
    fn worker_name(&self) -> String;

    /// How the worker's clients reach the cluster.
    fn client_config(&self) -> ClientConfig;

    /// What decides about REST requests and about what connectors read and write. `None` allows everything.
    fn authorization(&self) -> Option<Arc<dyn Authorization>> {
        None
    }

    /// The registry of converters without `schema.registry.url`. It must allow only what all of `users` may do; the
    /// list is empty if there is no authorizer. Every task calls this, and sends its requests from its own thread.
    fn schema_registry(&self, _users: &[User]) -> Option<Arc<dyn Transport>> {
        None
    }

    /// The machine's name. Connectors that use local files stay with it.
    fn host_name(&self) -> String {
        odeon_kernel::system::host_name()
    }

    /// The id of the node that the worker runs in.
    fn node_id(&self) -> Option<i32> {
        None
    }

    /// The default replication factor of the topics that Connect creates. `None` is 3, or the number of brokers if
    /// that is lower.
    fn replication_factor(&self) -> Option<i16> {
        None
    }

    /// The node's `odeon.limit.connectors.bytes`.
    #[doc(hidden)]
    fn max_connector_bytes(&self) -> Option<u64> {
        None
    }

    /// Completes when the worker should join its group. A node waits until `control_topic` exists, so that it does
    /// nothing before the first connector. By default the worker joins immediately, and creates the topic.
    fn should_join(&self, _control_topic: &str) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    /// Whether the worker must stay out of its group, because its node waits for a failback.
    #[doc(hidden)]
    fn awaits_failback(&self) -> bool {
        false
    }

    /// The ids of workers whose processes are known to have exited. Their tasks move without a timeout.
    fn exited_workers(&self) -> BoxStream<'static, String> {
        Box::pin(stream::pending())
    }

    /// Where the worker reports what keeps failing, for the node's health.
    #[doc(hidden)]
    fn stalls(&self) -> Option<Stalls> {
        None
    }

    /// Where blocking work and connectors run. Only a simulation changes it.
    fn blocking(&self) -> Blocking {
        Blocking::Pool
    }
}
