//! Simulated clusters, and a node whose instructions are counted. This is a separate test target, so that an optimized
//! build of it is quick.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by a panic")]
#![allow(unreachable_pub, reason = "nothing is reached from outside a test binary")]

mod client_machine;
mod clustersim;
mod connectsim;
mod counted;
mod mirrorsim;
mod registrysim;
mod seeds;
mod streamsim;
mod worker_pools;
