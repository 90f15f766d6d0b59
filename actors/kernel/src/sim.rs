//! Simulated time and disks for tests. They reproduce the behaviour and faults of real ones, deterministically.

mod clock;
mod disk;
mod pace;
mod planted;
mod run;

pub use clock::SimClock;
pub use disk::{DiskFault, DiskHook, DiskOp, IgnoredSync, PathFilter, SimDisk, SpaceLimit};
pub use pace::{DiskSpeed, Pace};
pub use planted::{Bug, Planted, is_planted, plant};
pub use run::run;
