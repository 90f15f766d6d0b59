//! The Kafka edge: listeners, connections, framing and one handler a Kafka API.
//!
//! The gateway decides nothing: a handler decodes, asks the [`Authorizer`], asks an actor or reads a
//! published view, and encodes. What a topic, a group or a partition may do is decided in
//! `odeon-actors`.
//!
//! | module | what |
//! |---|---|
//! | [`listener`] | accepts, limits, starts connections |
//! | [`port_demux`] | hands non-Kafka connections on a shared port to the mesh |
//! | [`tls`] | handshakes, and the reloading of key stores |
//! | [`connection`] | one client: read, order, respond |
//! | [`login`] | SASL, and the bounds on connections before their login |
//! | [`http`] | TLS, logins and authorization for the HTTP ports |
//! | [`local`] | clients in this process: values instead of frames |
//! | [`response_writer`] | writes responses, with zero-copy for records |
//! | [`frame`] | length-prefixed frames under a byte budget |
//! | [`apis`] | the table of APIs, and which listener serves which |
//! | [`dispatch`] | from an API key and version to a handler |
//! | [`request_limits`] | bounds the memory and time that a request can cost |
//! | [`response_budget`] | bounds the memory of responses that clients have not read |
//! | [`offload`] | bounds the decompression and disk reads that run on other threads |
//! | [`context`] | what a handler knows about its request |
//! | [`authorizer`] | the authorizer's interface |
//! | [`AclAuthorizer`] | the built-in authorizer |
//! | [`audit`] | the audit log |
//! | [`quotas`] | client quotas and throttling |
//! | [`metrics`] | metrics of requests, connections and writes |
//! | [`telemetry`] | clients' own metrics (KIP-714) |
//! | [`warnings`] | limits warnings that clients can trigger |
//! | [`response`] | what quotas and counters need of a response |
//! | [`handlers`] | one file for each Kafka API |
//! | [`session`] | incremental fetch sessions (KIP-227) |
//! | [`share_sessions`] | share sessions (KIP-932) |

mod access;
mod acl_authorizer;
pub mod apis;
pub mod audit;
pub mod authorizer;
pub mod connection;
pub mod connection_rate;
pub mod context;
pub mod dispatch;
pub mod frame;
pub mod handlers;
pub mod http;
pub mod listener;
pub mod local;
pub mod login;
pub mod metrics;
pub mod offload;
pub mod port_demux;
pub mod quotas;
mod registry_rights;
pub mod request_limits;
pub mod response;
pub mod response_budget;
pub mod response_writer;
pub mod session;
pub mod share_sessions;
pub mod telemetry;
pub mod tls;
pub mod warnings;

pub use acl_authorizer::AclAuthorizer;
pub use authorizer::{AllowAll, Authorizer, Operation, Permission, Resource, ResourceKind};
pub use context::{GatewayState, RequestContext};
pub use listener::{Listener, ListenerConfig, Listening};
pub use local::{LocalRequest, serve_local};
pub use port_demux::Takeover;
