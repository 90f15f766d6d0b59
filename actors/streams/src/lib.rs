//! Stream processing for Odeon and Apache Kafka, as a library of actors.
//!
//! A [`Plan`] reads [`Topic`]s as [`Stream`]s and [`Table`]s, whose methods add operators. [`Plan::build`] gives a
//! [`Topology`], which runs against a cluster, or in a test on the [`Driver`].
//!
//! ```
//! use odeon_streams::{BigEndian, Driver, Plan, Text, Topic};
//!
//! let lines = Topic::<String, String>::new("lines", Text);
//! let plan = Plan::new("word-count");
//! plan.stream(&lines)
//!     .flat_map_values(|line| line.split_whitespace().map(str::to_lowercase).collect::<Vec<_>>())
//!     .group_by("words", |_key, word| word.clone())
//!     .count("counts")
//!     .to(&Topic::new("word-counts", BigEndian));
//!
//! let mut driver = Driver::new(plan.build()?).partitions(3);
//! driver.send(&lines, "hamlet".to_owned(), "To be or not to be".to_owned())?;
//! assert_eq!(driver.get("counts", &"be".to_owned())?, Some(2_i64));
//! # Ok::<(), odeon_streams::Error>(())
//! ```
//!
//! A [`DurableActor`] is state with a key and a command handler, which runs on the same tasks and stores.

mod driver;
mod dsl;
mod durable;
pub mod engine;
mod error;
mod format;
#[doc(hidden)]
pub mod fuzz;
mod key;
mod query;
mod record;
mod runtime;
mod state;
mod time;
mod topic;
mod topology;

pub use bytes::Bytes;
pub use driver::{Driver, RawRecord};
pub use dsl::cogroup::Cogrouped;
pub use dsl::grouped::Grouped;
pub use dsl::map_async::Calls;
pub use dsl::plan::Plan;
pub use dsl::processor::{AnyStore, Context, Every, Processor, Schedule, Store};
pub use dsl::regroup::GroupedTable;
pub use dsl::stream::Stream;
pub use dsl::stream_table_join::GlobalTable;
pub use dsl::suppress::{Suppress, WhenFull};
pub use dsl::table::Table;
pub use dsl::window_store::WindowedTable;
pub use dsl::windowed::WindowedStream;
pub use dsl::windows::{FixedWindows, Hopping, JoinWindow, Sessions, Sliding, Tumbling, Windows};
#[doc(hidden)]
pub use durable::inspect;
pub use durable::{
    ActorProblem, AskError, Attempt, Call, CallError, Caller, Durable, DurableActor, Effects,
    OldState, ProblemKind, ReplyHandle, RequestId,
};
pub use engine::{Counters, DropReason};
pub use error::{BoxError, Error, Failure, OnError, RecordPosition, Stage};
pub use format::{BigEndian, Format, Json, MessagePack, Nullable, Raw, Text};
pub use key::{JsonKey, Key, Windowed};
pub use odeon_client::{Client, RecordHeader, Reject, RetryAfter};
pub use query::{KeyValueQuery, VersionedQuery, WindowQuery};
pub use record::{Data, Record, Stored};
#[doc(hidden)]
pub use runtime::torn;
pub use runtime::{
    Answer, Application, Config, Found, Guarantee, Phase, ResetPlan, ResetTo, StartFrom, Status,
    StoreHandle, TaskStatus,
};
pub use time::{DAY, HOUR, MILLISECOND, MINUTE, SECOND};
pub use topic::{Timing, Topic};
pub use topology::{
    Description, OperatorInfo, PartitionCounts, StoreId, StoreInfo, SubTopology, TaskId, TopicId,
    TopicInfo, TopicKind, Topology,
};

#[cfg(doctest)]
mod manual;
#[cfg(test)]
mod tests;
