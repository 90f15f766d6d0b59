//! The thread of a task with state.
//!
//! Allocators keep freed memory for the thread that allocated it. On a shared pool, every thread would come to hold
//! the caches of several tasks, and an instance would use about 45 % more memory.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc;

use tokio::runtime::Handle;
use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// Runs blocking work in order. The thread ends when all clones are dropped.
#[derive(Debug, Clone)]
pub(super) struct Thread(mpsc::Sender<Job>);

impl Thread {
    pub(super) fn start(name: String) -> std::io::Result<Self> {
        let ((jobs, queue), runtime) = (mpsc::channel::<Job>(), Handle::current());
        std::thread::Builder::new().name(name).spawn(move || {
            // The futures of `map_async` are created here, and may need the runtime's timers.
            let _entered = runtime.enter();
            queue.into_iter().for_each(|job| job());
        })?;
        Ok(Self(jobs))
    }

    /// As [`Blocking::run`](odeon_kernel::Blocking::run): a panic continues in the caller.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let (reply, result) = oneshot::channel();
        let job = move || drop(reply.send(catch_unwind(AssertUnwindSafe(work))));
        drop(self.0.send(Box::new(job)));
        let result = result.await.expect("the thread runs every job, since none can panic");
        result.unwrap_or_else(|panic| resume_unwind(panic))
    }
}
