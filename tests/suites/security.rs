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
mod acl_cli;
pub mod acls;
mod audit;
mod kafka_verdicts;
mod quotas;
