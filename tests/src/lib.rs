//! The harness of the test suites: nodes and clusters in this process or in their own, and raw clients.

// A harness may panic: that is how a test fails.
#![allow(clippy::unwrap_used, clippy::expect_used)]

pub mod cluster;
pub mod damage;
pub mod node;
pub mod panics;
mod polling;
pub mod process;
pub mod proxy;
pub mod raw;
pub mod records;
pub mod requests;

pub use cluster::{ClusterBuilder, ClusterClient, TestCluster};
pub use node::{NodeBuilder, TestNode};
pub use polling::{poll, poll_every, poll_until};
pub use proxy::UnreliableProxy;
pub use raw::{RawConnection, frame_of};
