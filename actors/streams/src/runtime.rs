//! Runs a topology against Kafka.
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
//!
//! Each task watches the assignment, so no actor starts or stops tasks. A restarted task has new channels, so it gets
//! no message for its predecessor. If a topic gets more partitions, the whole tree is replaced.
//!
//! A task seals its results as a bundle, and can have two sealed ones. The committer writes them with their offsets in
//! one transaction, and retries an aborted one with the same bundles. Each input counts once for these reasons:
//!
//! - **A former owner cannot commit.** Each transaction commits offsets with the group's generation. The committer
//!   reads the generation and each task's *ownership* together, and drops bundles whose ownership has ended. An
//!   ownership ends whenever another instance may have run the task.
//! - **A new owner sees the last commit.** It first reads the committed offsets, which waits for an open transaction.
//!   Only then does it read the changelogs' high watermarks, and it restores up to them.
//! - **A restarted task sees its own last commit.** It waits for the committer to finish what is in flight. A restarted
//!   process has the same transactional id, whose initialization ends the open transaction.
//! - **State is never ahead of the changelog.** Only committed rows reach it, and a checkpoint writes rows and offsets
//!   in one redb transaction.
//!
//! The group's leader also initializes the transactional id of an instance that has left. This is only for speed: the
//! new owners then do not wait for the transaction's timeout.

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
