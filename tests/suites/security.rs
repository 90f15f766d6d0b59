//! TLS, logins and ACLs, against whole nodes.

mod acl_cli;
mod acl_users;
pub mod acls;
mod audit;
mod catching_up;
mod connect;
mod console;
mod delegation_tokens;
mod http;
mod init;
mod kafka_verdicts;
mod links;
mod login;
mod oauthbearer;
mod pki;
mod process;
mod quotas;
mod reauthentication;
mod reloading_client;
mod sasl;
mod sasl_settings;
mod scram_users;
mod secrets;
mod stalled_readers;
mod tls;
mod token_endpoint;
mod worker;
