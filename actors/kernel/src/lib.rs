//! The infrastructure that all actors share, and the only crate that accesses time, disks, randomness and spawning.
//!
//! | module | contents |
//! |---|---|
//! | [`Backoff`] | delays between retries and restarts |
//! | [`clock`] | wall and monotonic time, sleeping |
//! | [`disk`] | files and directories: real, in memory or simulated |
//! | [`histogram`] | histograms of durations, for metrics |
//! | [`locks`] | locking that ignores poisoning |
//! | [`log_levels`] | the log levels of the process |
//! | [`rng`] | seeded randomness |
//! | [`seams`] | a node's injected dependencies, real or simulated |
//! | [`system`] | the machine's name and limits |
//! | [`task`] | spawning of tasks, the blocking pool |
//! | [`isolated`] | a thread and runtime for code that may block |
//! | [`supervisor`] | starting, restarting and stopping actors in order |
//! | [`slot`] | handles to permanent actors that survive their restarts |
//! | [`stalls`] | retry loops that keep failing, for health checks |
//! | [`sim`] | simulated time and disks |
//! | [`view`] | read-only views that an actor publishes |
//! | [`watch`] | a value whose changes tasks can wait for |
//! | [`signal`] | waiting for any of several notifications |
//! | [`budget`] | limits on bytes in flight |
//! | [`limit`] | limits on state that clients create |
//!
//! This crate does not depend on Kafka's requests, topics or partitions.

mod backoff;
pub mod budget;
pub mod clock;
pub mod disk;
pub mod histogram;
pub mod isolated;
pub mod limit;
pub mod locks;
pub mod log_levels;
pub mod rng;
pub mod seams;
pub mod signal;
pub mod sim;
pub mod slot;
pub mod socket;
pub mod stalls;
pub mod supervisor;
pub mod system;
pub mod task;
mod thread_safe;
pub mod view;
pub mod watch;

pub use backoff::Backoff;
pub use budget::{ByteBudget, Permit};
pub use clock::{Clock, SharedClock, SystemClock};
pub use disk::{Disk, DiskFile, MemoryDisk, OpenMode, RealDisk, SharedDisk};
pub use isolated::Isolated;
pub use limit::{Charge, Limit};
pub use rng::Rng;
pub use seams::{Ambient, Seams};
pub use signal::{Signal, Waiter};
pub use slot::{Slot, SlotError};
pub use stalls::{Stall, StallKind, Stalls};
pub use supervisor::{ChildSpec, Supervisor, SupervisorHandle};
pub use task::{Blocking, TaskGuard, in_parallel, spawn};
pub use view::{View, ViewClosed, Watch};
