//! TLS, logins and ACLs, against whole nodes.

mod delegation_tokens;
mod links;
mod login;
mod oauthbearer;
mod pki;
mod process;
mod reauthentication;
mod sasl;
mod sasl_settings;
mod scram_users;
mod secrets;
mod tls;
pub mod acls;
mod kafka_verdicts;
