//! Fixed limits. The manual lists them in `docs/connect/running.md`.

use std::time::Duration;

/// The largest body of a REST request. A configuration must fit into one record of the control topic.
pub const MAX_REQUEST_BYTES: usize = 512 << 10;
pub(crate) const MAX_CONNECTORS: usize = 5_000;
/// The longest name of a connector, in bytes.
pub(crate) const MAX_NAME_BYTES: usize = 200;
/// The most tasks of one connector.
pub(crate) const MAX_TASKS: u32 = 1_000;
/// Each task has a thread.
pub(crate) const MAX_TASKS_PER_WORKER: usize = 1_000;
/// The most transforms, and the most predicates, of one connector.
pub(crate) const MAX_TRANSFORMS: usize = 100;
/// The most topics that are remembered as used by one connector.
pub(crate) const MAX_TRACKED_TOPICS: usize = 10_000;
/// The most values of all kinds that are pinned for one sink.
pub(crate) const MAX_ALL_PINS: usize = 10 * MAX_PINS;
/// The most values of one kind that a sink pins.
pub(crate) const MAX_PINS: usize = 10_000;
/// The longest error in a task's status, in bytes.
pub(crate) const MAX_ERROR_BYTES: usize = 4_000;
/// How long a task may take to stop before it is abandoned and fenced.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The most signals of one connector that wait for its task.
pub(crate) const MAX_QUEUED_SIGNALS: usize = 20;
/// The most REST requests in progress. Further ones get 429.
pub(crate) const MAX_CONCURRENT_REQUESTS: usize = 256;
