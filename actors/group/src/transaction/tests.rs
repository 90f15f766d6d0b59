//! Scenario and property tests of the pure state, and tests of the actor with an in-memory log.

mod actor;
mod epochs;
mod harness;
mod properties;
mod record;
mod table;
