//! Suites against a whole node.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by a panic")]
#![allow(unreachable_pub, reason = "nothing is reached from outside a test binary")]

mod adopt;
mod archive;
mod cli;
mod cli_input;
mod client;
// The `simulated` suite uses the rest of it.
#[allow(dead_code)]
#[path = "../simulated/client_machine.rs"]
mod client_machine;
mod cluster;
mod connect;
mod crash;
mod deadlines;
mod delivery;
mod durability;
mod embedded;
mod examples;
mod failover;
mod gateway;
mod limits;
mod membership;
mod node_actors;
mod processes;
mod security;
mod share_groups;
mod share_records;
mod sim;
mod transactions;
mod upgrade;
