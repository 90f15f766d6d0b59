//! SASL mechanisms and ACL evaluation for Odeon.
