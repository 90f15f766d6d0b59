//! The layers of `odeon-actors` that have the group and transaction coordinators.

pub mod coordinators;
pub mod group;
pub mod routers;
pub mod transaction;

use odeon_actors_controller::{
    controller, internal_topics, limits, pattern, producer_ids, settings, shell,
};
use odeon_actors_partition::partition;
