//! How an instance's memory budget is divided.
//!
//! Shares that can change at run time are divided among the tasks that the instance has now. The others are fixed
//! when a file or a connection is opened, so they assume that it may get all tasks.

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// How many sealed bundles of a task may wait for their commit.
pub(super) const MAX_SEALED: usize = 2;

/// The part of the budget that is divided. The rest is for the allocator's overhead, buffers and wrong estimates.
const USABLE_PERCENT: usize = 70;

/// The budget, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Budget(pub(super) usize);

impl Budget {
    fn share(self, percent: usize, parts: usize) -> usize {
        self.0 / 100 * USABLE_PERCENT / 100 * percent / parts.max(1)
    }

    /// Decoded rows in one engine.
    pub(super) fn cache(self, local_stateful_tasks: usize) -> usize {
        self.share(20, local_stateful_tasks)
    }

    /// Committed changes of one task that are not in its file yet.
    pub(super) fn changes(self, local_stateful_tasks: usize) -> usize {
        self.share(30, local_stateful_tasks).max(16 * KIB)
    }

    /// Pages of one file.
    pub(super) fn page_cache(self, all_stateful_tasks: usize) -> usize {
        self.share(15, all_stateful_tasks).max(64 * KIB)
    }

    /// One bundle. A task has an open one and the sealed ones.
    pub(super) fn bundle(self, local_tasks: usize) -> usize {
        self.share(15, local_tasks * (MAX_SEALED + 1)).clamp(16 * KIB, 2 * MIB)
    }

    /// One partition in a fetch. A task queues up to two, and the consumer prefetches a third.
    pub(super) fn fetch(self, all_partitions: usize) -> usize {
        self.share(15, all_partitions * 3).clamp(16 * KIB, MIB)
    }

    /// The producer's buffer.
    pub(super) fn producer(self) -> usize {
        self.share(5, 1).clamp(MIB, 32 * MIB)
    }
}
