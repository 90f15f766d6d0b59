//! The connectors against real servers. The tests are ignored by default: `cargo xtask connectors` runs them.
//!
//! Each module is a suite of that command, which installs the servers that the suite needs. The exception is
//! `connect`, which `cargo xtask connect` runs.
// The tests work on real files, processes and clocks, and a failed step should panic.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

mod harness;

mod avro;
mod bench;
mod chaos;
mod connect;
mod copy;
mod generated;
mod mqtt;
mod mysql;
mod postgres;
mod quick;
mod s3;
mod scenarios;
mod search;
mod servers;
mod sql;
mod upgrade;
