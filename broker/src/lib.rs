//! Odeon: a Kafka-compatible broker built of actors.
//!
//! [`Node`] is a whole node: the binary `odeon` runs one, and a service or a test embeds one by
//! [`Node::builder`]. Clients, and actors that records are delivered to, are made with `odeon-client`; a test
//! gets a broker by one line from `odeon-testing`.

pub mod cli;
mod connect;
mod defaults;
#[cfg(any(test, doctest))]
mod manual;
mod node;

pub use defaults::{cluster_properties, default_properties, ephemeral_properties};
pub use node::{
    AdoptError, AdoptedTopic, MeshSource, Node, NodeBuilder, NodeError, NodeOptions, TopicAdoption,
};
pub use odeon_gateway::authorizer::{Authorizer, Operation, Requester, Resource, ResourceKind};
pub use odeon_model::config::{BrokerConfig, ConfigMap, HostPort};
