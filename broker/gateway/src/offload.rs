//! Bounds the work that requests cause on the blocking pool, and with it their threads and memory.
//!
//! Each kind of work has its own first-come, first-served queue, and a connection has one job at a time. An expensive
//! request therefore delays only requests of the same kind, by one job per turn.

use std::sync::Arc;
use std::time::Duration;

use odeon_actors::settings::memory_limit_bytes;
use odeon_kernel::clock::timeout;
use tokio::sync::{Semaphore, oneshot};

use crate::context::GatewayState;

/// The node's memory for each concurrent job that may decompress a batch of the maximum size.
const MEMORY_PER_LARGE_JOB: u64 = 2 << 30;
const MAX_COLD_READS: usize = 32;
/// A read or lookup that takes longer stops counting, so that a hung disk does not block those on other disks.
const MAX_DISK_TIME: Duration = Duration::from_secs(2);

/// The size of a decompression job.
#[derive(Debug, Clone, Copy)]
pub enum Job {
    /// The caller limits the output to a fraction of the maximum size of a batch.
    Small,
    /// The output may have the maximum size of a batch.
    Large,
}

/// The queues of a node.
#[derive(Debug)]
pub struct Offload {
    small: Arc<Semaphore>,
    large: Arc<Semaphore>,
    lookups: Arc<Semaphore>,
    /// For reads that miss the page cache.
    cold_reads: Semaphore,
}

impl Default for Offload {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let large = (memory_limit_bytes() / MEMORY_PER_LARGE_JOB).clamp(1, cores.div_ceil(2) as u64)
            as usize;
        Self {
            small: Arc::new(Semaphore::new(cores.min(4 * large))),
            large: Arc::new(Semaphore::new(large)),
            lookups: Arc::new(Semaphore::new(large)),
            cold_reads: Semaphore::new(MAX_COLD_READS),
        }
    }
}

impl GatewayState {
    /// Runs work that decompresses. Once started, it runs and counts to its end, even if the caller is dropped.
    pub async fn decompress<T: Send + 'static>(
        &self,
        job: Job,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let queue = match job {
            Job::Small => &self.offload.small,
            Job::Large => &self.offload.large,
        };
        self.run_holding(Arc::clone(queue).acquire_owned().await, work).await
    }

    /// Awaits a read that misses the page cache.
    pub(crate) async fn read_cold<F: Future>(&self, read: F) -> F::Output {
        let permit = self.offload.cold_reads.acquire().await;
        let mut read = Box::pin(read);
        if let Ok(result) = timeout(&*self.node.clock, MAX_DISK_TIME, &mut read).await {
            return result;
        }
        drop(permit);
        read.await
    }

    /// Runs a lookup by timestamp, which reads from disk and decompresses a batch of any size.
    pub(crate) async fn look_up<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let permit = Arc::clone(&self.offload.lookups).acquire_owned().await;
        let ((running, ended), clock) = (oneshot::channel::<()>(), self.node.clock.clone());
        odeon_kernel::spawn(async move {
            let _ = timeout(&*clock, MAX_DISK_TIME, ended).await;
            drop(permit);
        });
        self.run_holding(running, work).await
    }

    async fn run_holding<T: Send + 'static>(
        &self,
        guard: impl Send + 'static,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let work = move || {
            let _guard = guard;
            work()
        };
        self.node.blocking.run(work).await
    }
}
