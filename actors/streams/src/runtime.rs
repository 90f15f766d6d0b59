//! Runs a topology against Kafka. `docs/internals/streams-runtime.md` explains how the parts work together.
//!
//! ```text
//! Instance           rest_for_one
//! |- Member          joins the group, assigns when it leads, and publishes the assignment
//! |- Committer       the only producer: writes and commits sealed bundles
//! |- Purger          deletes committed records from repartition topics, and expired ones from changelogs
//! |- Reader          fetches the inputs of active tasks
//! |- Restorer        fetches changelogs and global tables
//! |- Global          keeps the global tables up to date
//! |- Watermarks      finds how far time may advance after a repartition, and whether input is idle
//! `- Tasks           one_for_one with backoff: an actor for each task of the application, idle unless assigned
//! ```

mod actor_partitions;
mod application;
mod committer;
mod config;
mod directory;
mod group;
mod instance;
mod layout;
mod log_ends;
mod member;
mod memory;
mod metrics;
mod purger;
mod queries;
mod reader;
mod registry;
mod reset;
mod state;
mod status;
mod task;
mod topic_configs;
pub mod torn;
mod tree;
mod watermarks;

pub(crate) use actor_partitions::recorded as recorded_partitions;
pub use application::Application;
pub use config::{Config, Guarantee, StartFrom};
pub(crate) use group::fuzz as fuzz_group;
pub(crate) use layout::{create as create_topics, existing as existing_topics};
pub use queries::{Answer, Found, StoreHandle};
pub use reset::{ResetPlan, ResetTo};
pub use status::{Phase, Status, TaskStatus};
