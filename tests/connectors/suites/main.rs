//! The connectors against real servers. The tests are ignored by default: `cargo xtask connectors` runs them.
//!
//! Each module is a suite of that command, which installs the servers that the suite needs.
// The tests work on real files, processes and clocks, and a failed step should panic.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

mod harness;

<<<<<<< HEAD
mod mqtt;
mod mysql;
mod s3;
=======
mod chaos;
mod mysql;
mod quick;
>>>>>>> e407d12 (Test whole pipelines, and add a tutorial for one)
mod search;
mod servers;
mod sql;
