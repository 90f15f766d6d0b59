//! The pure state: tables, stories and properties; then the actor over a log in memory.

mod actor;
mod epochs;
mod harness;
mod properties;
mod record;
mod table;
