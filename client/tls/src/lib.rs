//! Key stores, certificates and TLS configuration for Odeon and its client.
