//! Untrusted async code on a thread and runtime of its own.

use std::io;

use rustix::process::{Pid, setpriority_process};
use tokio::sync::oneshot;

use crate::task::{Blocking, TaskGuard};
use crate::watch;

/// The stack of an isolated thread: as large as a main thread's, because an overflow ends the process.
const STACK_BYTES: usize = 8 << 20;
/// The lowest scheduling priority.
const LOWEST_PRIORITY: i32 = 19;

/// A future that runs where it cannot stall other tasks, even if it blocks or never yields.
///
/// Dropping this cancels the future, and every task that it spawned, at their next await. In a simulation the future
/// is an ordinary task on the simulation's thread.
#[derive(Debug)]
pub struct Isolated {
    cancel: Option<oneshot::Sender<()>>,
    /// The thread's id, where the system reports one. The sender is dropped when the thread ends.
    thread: watch::Receiver<Option<Pid>>,
    _task: Option<TaskGuard<()>>,
}

impl Isolated {
    /// Starts `work` on a new thread called `name`, inside a `LocalSet`, unless `blocking` is a simulation's.
    ///
    /// # Errors
    /// The system cannot start another thread or runtime.
    pub fn spawn(
        name: &str,
        blocking: Blocking,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<Self> {
        let (cancel, cancelled) = oneshot::channel::<()>();
        let (running, thread) = watch::channel(None);
        let work = Box::pin(async move {
            tokio::select! {
                biased;
                _ = cancelled => {}
                () = work => {}
            }
        });
        let mut task = None;
        if matches!(blocking, Blocking::Pool) {
            let mut runtime = Runtime(Some(
                tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .thread_name(name)
                    .build()?,
            ));
            let builder = std::thread::Builder::new().name(name.to_owned());
            builder.stack_size(STACK_BYTES).spawn(move || {
                running.send_replace(thread_id());
                if let Some(runtime) = runtime.0.take() {
                    tokio::task::LocalSet::new().block_on(&runtime, work);
                    // This waits for the runtime's blocking pool, so a stuck pool thread counts as running.
                    drop(runtime);
                }
                drop(running);
            })?;
        } else {
            task = Some(TaskGuard::spawn(async move {
                work.await;
                drop(running);
            }));
        }
        Ok(Self { cancel: Some(cancel), thread, _task: task })
    }

    /// Cancels the future at its next await.
    pub fn cancel(&mut self) {
        self.cancel = None;
    }

    /// Cancels the future and gives its thread the lowest priority, for one that may never reach an await.
    pub fn abandon(&mut self) {
        let thread = *self.thread.borrow();
        if thread.is_some() && !self.is_finished() {
            // A thread that keeps its priority only costs more CPU time.
            let _ = setpriority_process(thread, LOWEST_PRIORITY);
        }
        self.cancel();
    }

    /// Whether the thread has ended.
    pub fn is_finished(&self) -> bool {
        self.thread.has_changed().is_err()
    }

    /// Completes when the thread has ended.
    pub fn finished(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut thread = self.thread.clone();
        async move { while thread.changed().await.is_ok() {} }
    }
}

/// A runtime that can be dropped inside another one, which happens when its thread fails to start.
struct Runtime(Option<tokio::runtime::Runtime>);

impl Drop for Runtime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// The calling thread's id on Linux, which sets priorities by thread.
fn thread_id() -> Option<Pid> {
    if !crate::system::uses_linux_calls() {
        return None;
    }
    let link = std::fs::read_link("/proc/thread-self").ok()?;
    Pid::from_raw(link.file_name()?.to_str()?.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn cancelling_ends_a_future_that_never_completes() {
        for blocking in [Blocking::Pool, Blocking::Inline] {
            let mut isolated = Isolated::spawn("test", blocking, std::future::pending()).unwrap();
            assert!(!isolated.is_finished());
            isolated.cancel();
            isolated.finished().await;
            assert!(isolated.is_finished());
        }
    }

    #[tokio::test]
    async fn a_blocked_thread_stalls_no_other_task_and_ends_when_it_unblocks() {
        let (release, blocked) = std::sync::mpsc::channel::<()>();
        let (started, has_started) = oneshot::channel();
        let work = async move {
            started.send(()).unwrap();
            let _ = blocked.recv();
            std::future::pending::<()>().await;
        };
        let mut isolated = Isolated::spawn("test", Blocking::Pool, work).unwrap();
        has_started.await.unwrap();
        isolated.abandon();
        assert!(!isolated.is_finished());
        drop(release);
        isolated.finished().await;
    }
}
