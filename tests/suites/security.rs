//! TLS, logins and ACLs, against whole nodes.

mod delegation_tokens;
mod login;
mod oauthbearer;
mod reauthentication;
mod sasl;
mod sasl_settings;
mod scram_users;
mod secrets;
