//! Scenario and property tests of the pure group state, and tests of the actor with an in-memory log.

mod actor;
mod consumers;
mod harness;
mod limits;
mod membership;
mod mirror;
mod offsets;
mod properties;
mod rebalance;
mod shares;
mod statics;
mod streams;
