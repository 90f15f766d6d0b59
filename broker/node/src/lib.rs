//! A complete node of Odeon, a Kafka-compatible broker built from actors.
//!
//! A service or a test embeds a [`Node`] with [`Node::builder`]. Use `odeon-client` to produce, consume and deliver
//! records to actors, and `odeon-testing` to start a broker in a test. The crate `odeon` adds the command line.

mod connect;
mod connectors;
mod defaults;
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

/// What the command line needs besides the public items. Not a supported API.
#[doc(hidden)]
pub mod internal {
    pub use crate::connectors::with_bundled;
    pub use crate::defaults::{
        MEMORY_BYTES, apply_overrides, is_every_interface, make_additional_broker,
        replica_properties,
    };
    pub use crate::node::{
        ConnectOptions, Contents, FIRST_USERS, SHARE_STATE_TOPIC, SourceCluster, Survivor,
        TopicSettings, registry, tiering,
    };

    pub mod connect {
        pub use crate::connect::*;
    }

    pub mod providers {
        pub use crate::providers::{Resolved, resolve};
    }
}
