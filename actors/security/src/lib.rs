//! SASL mechanisms and ACL evaluation for Odeon.

pub mod acl;
pub mod sasl;
