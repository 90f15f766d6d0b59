//! The layer of `odeon-actors` that has the replicas of partitions, and the actors that maintain their logs.

pub mod cleaner;
pub mod mover;
pub mod partition;
pub mod storage;
#[cfg(test)]
mod test_logs;

use odeon_actors_controller::{controller, quota, settings};
