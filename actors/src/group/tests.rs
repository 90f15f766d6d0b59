//! The pure state: tables, stories and properties; then the actor over a log in memory.

mod actor;
mod bench;
mod consumers;
mod membership;
mod offsets;
mod properties;
mod rebalance;
mod shares;
mod statics;
mod streams;
