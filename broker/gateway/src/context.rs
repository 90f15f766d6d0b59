//! What a handler knows about its request, and what all connections of a node share.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use odeon_actors::client_metrics::ClientInstance;
use odeon_actors::node::NodeHandle;
use odeon_actors::peer_links::PeerLinks;
use odeon_actors::share_partition::SharePartitions;
use odeon_kernel::budget::ByteBudget;
use odeon_model::Uuid;

use crate::acl_authorizer::AclAuthorizer;
use crate::apis::ListenerRole;
use crate::audit::AuditLog;
use crate::authorizer::{Authorizer, Requester};
use crate::connection_rate::Pace;
use crate::login::Logins;
use crate::metrics::RequestMetrics;
use crate::offload::Offload;
use crate::quotas::ClientQuotas;
use crate::response_budget::{Account, ResponseBudget};
use crate::response_writer::Parts;
use crate::session::FetchSessions;
use crate::share_sessions::ShareSessions;
use crate::telemetry::Telemetry;
use crate::tls::TlsListeners;

/// The actors that a service has added to its embedded node.
pub trait UserActors: std::fmt::Debug + Send + Sync {
    /// Returns the name of each actor that cannot run on this node, and a sentence that says why.
    fn problems(&self) -> Vec<(String, String)>;
}

/// What all connections of a node share.
#[derive(Debug)]
pub struct GatewayState {
    /// The node's actors and views.
    pub node: NodeHandle,
    /// Authorizes requests.
    pub authorizer: Arc<dyn Authorizer>,
    /// The key stores and trust stores of the listeners.
    pub tls: Arc<TlsListeners>,
    /// The same authorizer, if it is the built-in one.
    pub acls: Option<Arc<AclAuthorizer>>,
    /// The schema registry.
    pub registry: odeon_registry::Registry,
    /// The user's actors, for health checks.
    pub user_actors: OnceLock<Box<dyn UserActors>>,
    /// The URL of the node's Connect REST API, with the address that it is bound to.
    pub connect_url: OnceLock<String>,
    /// The audit log.
    pub audit: Arc<AuditLog>,
    /// The clients' quota usage and throttle times.
    pub quotas: ClientQuotas,
    /// Request counters.
    pub metrics: RequestMetrics,
    /// Clients' own metrics.
    pub telemetry: Telemetry,
    /// SASL listeners, and connections that have not logged in yet.
    pub logins: Logins,
    /// Limits warnings that clients can trigger.
    pub warnings: crate::warnings::Warnings,
    /// Exists once this node has failed to create a coordinator's topic.
    pub topic_creation: Mutex<Option<odeon_kernel::Stall>>,
    /// Limits how many large requests are handled concurrently.
    pub large_requests: crate::request_limits::LargeRequests,
    /// Incremental fetch sessions.
    pub fetch_sessions: FetchSessions,
    /// The sessions of share group members.
    pub share_sessions: ShareSessions,
    /// The actors that lock records for share groups.
    pub shares: Arc<SharePartitions>,
    /// Which links to other nodes were lost recently.
    pub peer_links: PeerLinks,
    /// The node-wide budget of request bytes in flight.
    pub budget: ByteBudget,
    /// The node-wide budget of response bytes that clients have not read.
    pub responses: ResponseBudget,
    /// Limits the blocking work that requests cause.
    pub offload: Offload,
    /// Limits the rate of new connections.
    pub pace: Mutex<Pace>,
    /// Log every request with its API, version, client and outcome (at info level).
    pub request_log: bool,
}

#[rustfmt::skip]
odeon_kernel::thread_safe!(GatewayState {
    node, authorizer, tls, acls, registry, user_actors, connect_url, audit, quotas, metrics, telemetry, logins,
    warnings,
    topic_creation, large_requests, fetch_sessions, share_sessions, shares, peer_links, budget, responses, offload,
    pace, request_log,
});

impl GatewayState {
    /// The role of the listener with this name.
    pub fn role_of(&self, listener: &str) -> ListenerRole {
        let names = &self.node.config.network.controller_listener_names;
        match names.iter().any(|name| name == listener) {
            true => ListenerRole::Controller,
            false => ListenerRole::Broker,
        }
    }
}

/// What is known of a connection, shared by its requests.
#[derive(Debug)]
pub struct Peer {
    /// `User:NAME`.
    pub principal: String,
    /// Whether the client logged in with a delegation token.
    pub is_delegated: bool,
    /// The client's address without its port.
    pub host: String,
    /// The client's port.
    pub port: u16,
    /// The name and version of the client's software, once it has sent them (KIP-511).
    pub software: OnceLock<(String, String)>,
    /// The listener's name, `PLAINTEXT` by default.
    pub listener: Arc<str>,
    /// The listener's security protocol.
    pub security_protocol: Arc<str>,
}

/// A handler's context for one request. It is cheap to create.
#[derive(Debug, Clone)]
pub struct RequestContext {
    /// What all connections share.
    pub gateway: Arc<GatewayState>,
    /// The client and its listener.
    pub peer: Arc<Peer>,
    /// The client's own name, may be empty.
    pub client_id: Arc<str>,
    /// The request's API version.
    pub api_version: i16,
    /// The request's correlation id.
    pub correlation_id: i32,
    /// When the request arrived, monotonic.
    pub arrived: Duration,
    /// The frame's size in bytes.
    pub request_bytes: u64,
    /// Takes records that are sent from their file; without it they have to be read.
    pub parts: Option<Arc<Parts>>,
    /// What the connection holds of the response budget.
    pub memory: Arc<Account>,
}

impl RequestContext {
    /// The node's actors and views.
    pub fn node(&self) -> &NodeHandle {
        &self.gateway.node
    }

    /// The role of the listener that received the request.
    pub fn listener_role(&self) -> ListenerRole {
        self.gateway.role_of(&self.peer.listener)
    }

    /// The client, as the authorizer sees it.
    pub fn requester(&self) -> Requester<'_> {
        Requester { principal: &self.peer.principal, host: &self.peer.host }
    }

    /// The client as subscriptions for metrics know it.
    pub fn client_instance(&self, instance_id: Uuid) -> ClientInstance<'_> {
        let software = self.peer.software.get();
        let software = software.map(|(name, version)| (name.as_str(), version.as_str()));
        let (software_name, software_version) = software.unwrap_or(("unknown", "unknown"));
        ClientInstance {
            instance_id,
            client_id: &self.client_id,
            software_name,
            software_version,
            address: &self.peer.host,
            port: self.peer.port,
        }
    }

    /// Wall-clock time in milliseconds.
    pub fn now_ms(&self) -> i64 {
        self.node().clock.now_ms()
    }
}
