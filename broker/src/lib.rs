//! Odeon: a Kafka-compatible broker built from actors.
//!
//! [`Node`] is a complete node. The `odeon` binary runs one, and a service or a test can embed one with
//! [`Node::builder`]. Use `odeon-client` to produce, consume and deliver records to actors, and `odeon-testing`
//! to start a broker in a test.

pub mod cli;
mod connect;
mod connectors;
mod defaults;
#[cfg(any(test, doctest))]
mod manual;
mod node;
mod providers;

pub use defaults::{cluster_properties, default_properties, ephemeral_properties};
pub use node::{
    ActorContext, ActorSpec, AdoptError, AdoptedTopic, AskError, MeshSource, NamedRef, Node,
    NodeBuilder, NodeError, NodeOptions, TopicAdoption,
};
pub use odeon_gateway::authorizer::{
    Authorizer, Operation, Permission, Requester, Resource, ResourceKind,
};
pub use odeon_model::config::{BrokerConfig, ConfigMap, HostPort};
pub use providers::resolve_config;
