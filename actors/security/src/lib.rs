//! SASL mechanisms and ACL evaluation for Odeon.

pub mod sasl;
pub mod acl;
