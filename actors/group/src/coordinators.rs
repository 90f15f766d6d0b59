//! The code that the group and transaction coordinators share.
//!
//! | File | Contents |
//! |---|---|
//! | `running`, `lifecycle` | Starts, finds, configures and stops the coordinators of one kind |
//! | `placement` | [`coordinator_for`]: the partition to which a name belongs |
//! | `log`, `leader_log` | [`CoordinatorLog`]: appends to the partition's log, and its replay |
//! | `journal` | Appends decisions, and replies after their commit |
//! | `footprint` | Estimates the state's memory, for the node's limits |
//! | `time` | Both clocks, and the timer for the next deadline |
//! | `record`, `marker` | Kafka's record layout in internal topics; the end of a transaction |

pub(crate) mod footprint;
pub(crate) mod journal;
pub(crate) mod leader_log;
pub(crate) mod lifecycle;
pub(crate) mod log;
mod marker;
#[cfg(test)]
pub(crate) mod memory;
mod placement;
pub(crate) mod record;
pub(crate) mod running;
pub(crate) mod time;

pub use log::{CoordinatorLog, CoordinatorLogError, LogChunk, LogFuture};
pub use marker::{Marker, TransactionVersion};
pub use placement::coordinator_for;
pub use record::CoordinatorRecord;
pub use time::{Alarm, Now};
