//! Sets up a node's authentication, authorization, encryption and file permissions from its configuration.

pub(super) mod acls;
pub(super) mod http;
pub(super) mod links;
pub(super) mod permissions;
pub(super) mod sasl;
pub(super) mod tls;
