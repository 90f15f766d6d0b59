//! Spawns tasks and runs blocking work.

use std::any::Any;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use crate::clock::SharedClock;
use crate::locks;
use crate::sim::Pace;

/// Starts a task on the current runtime. The task is not supervised: use it only if the caller keeps the handle or does
/// not depend on the task's outcome.
#[expect(clippy::disallowed_methods, reason = "this is the seam")]
pub fn spawn<F>(future: F) -> tokio::task::JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    // Tokio's task code is generic over the future, about 180 functions for each type. Boxing costs one
    // allocation, and all futures with the same output then share that code.
    let future: Pin<Box<dyn Future<Output = F::Output> + Send>> = Box::pin(future);
    tokio::spawn(future)
}

/// A task that does not outlive its owner: dropping the guard aborts it at its next await.
#[derive(Debug)]
pub struct TaskGuard<T> {
    handle: tokio::task::JoinHandle<T>,
}

impl<T: Send + 'static> TaskGuard<T> {
    /// Starts `future` on the current runtime.
    pub fn spawn<F>(future: F) -> Self
    where
        F: Future<Output = T> + Send + 'static,
    {
        Self { handle: spawn(future) }
    }

    /// Waits for the task's output; `None` if the task was aborted or panicked. Cancel safe.
    pub async fn join(&mut self) -> Option<T> {
        (&mut self.handle).await.ok()
    }

    /// Aborts the task and waits until it has ended. Returns its output if it completed first.
    pub async fn abort(mut self) -> Option<T> {
        self.handle.abort();
        self.join().await
    }

    /// Whether the task has ended.
    pub fn is_finished(&self) -> bool {
        self.handle.is_finished()
    }
}

impl<T> Drop for TaskGuard<T> {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

/// Runs `work` on each item, on up to `threads` threads including the caller's, and returns the results in the order of
/// the items. Starts no further items after a failure. Blocks. A panic is propagated to the caller.
///
/// # Errors
/// One of the errors that `work` returned.
pub fn in_parallel<T, R, E>(
    threads: usize,
    items: Vec<T>,
    work: impl Fn(T) -> Result<R, E> + Sync,
) -> Result<Vec<R>, E>
where
    T: Send,
    R: Send,
    E: Send,
{
    let threads = threads.min(items.len());
    if threads <= 1 {
        return items.into_iter().map(work).collect();
    }
    let items = Mutex::new(items.into_iter().enumerate());
    let has_failed = AtomicBool::new(false);
    let share = || -> Result<Vec<(usize, R)>, E> {
        let mut done = Vec::new();
        while !has_failed.load(Ordering::Relaxed) {
            let next = locks::lock(&items).next();
            let Some((at, item)) = next else {
                break;
            };
            let result = work(item);
            has_failed.fetch_or(result.is_err(), Ordering::Relaxed);
            done.push((at, result?));
        }
        Ok(done)
    };
    let shares = std::thread::scope(|scope| {
        let others: Vec<_> = (1..threads).map(|_| scope.spawn(share)).collect();
        let mut shares = vec![share()];
        let ended = others.into_iter().map(|other| {
            let ended = other.join();
            ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });
        shares.extend(ended);
        shares
    });
    let mut done = Vec::new();
    for share in shares {
        done.extend(share?);
    }
    done.sort_unstable_by_key(|(at, _)| *at);
    Ok(done.into_iter().map(|(_, result)| result).collect())
}

/// Runs `future` and turns a panic into `Err` with its text. As cancel safe as `future`.
///
/// # Errors
/// The panic's text.
pub async fn catch_panic<F: Future>(future: F) -> Result<F::Output, String> {
    let mut future = Box::pin(future);
    std::future::poll_fn(move |context| {
        let poll = AssertUnwindSafe(|| future.as_mut().poll(context));
        match std::panic::catch_unwind(poll) {
            Ok(poll) => poll.map(Ok),
            Err(panic) => Poll::Ready(Err(panic_text(panic.as_ref()))),
        }
    })
    .await
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "panic without a message".to_owned())
}

/// Runs blocking work (syncs, cold reads, heavy compression, foreign code) off the actors' threads.
#[derive(Debug, Clone, Copy, Default)]
pub enum Blocking {
    /// The runtime's blocking pool.
    #[default]
    Pool,
    /// On the caller's thread, for a deterministic simulation.
    Inline,
    /// On the caller's thread, with a random simulated delay before the work and another before it returns, so that
    /// other tasks run in between. For a deterministic simulation. The machine's `Pace` bounds the delays.
    Delayed(Pace),
}

impl Blocking {
    /// Runs `work` and returns its result. A panic in `work` is propagated to the caller.
    ///
    /// Not cancel safe: the work continues if the future is dropped.
    #[expect(clippy::disallowed_methods, reason = "this is the seam")]
    pub async fn run<T, W>(self, work: W) -> T
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        match self {
            Self::Inline => work(),
            Self::Delayed(pace) => pace.run(work).await,
            Self::Pool => match tokio::task::spawn_blocking(work).await {
                Ok(value) => value,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime is shutting down, so no task is left to use the result.
                Err(_) => std::future::pending().await,
            },
        }
    }

    /// Like [`Blocking::run`], and also returns how long the work took, without the wait for a thread.
    pub async fn run_timed<T, W>(self, clock: &SharedClock, work: W) -> (T, Duration)
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        let (own, queued_at) = (clock.clone(), clock.monotonic());
        let timed = move || (own.monotonic(), work(), own.monotonic());
        let (started_at, value, ended_at) = self.run(timed).await;
        let time = match self {
            // The delays stand for the time that the work takes.
            Self::Delayed(_) => clock.monotonic().saturating_sub(queued_at),
            Self::Pool | Self::Inline => ended_at.saturating_sub(started_at),
        };
        (value, time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_in_parallel_comes_back_in_the_order_of_the_items() {
        for threads in [1, 2, 7] {
            let squares =
                in_parallel(threads, (0..100).collect(), |item: u32| Ok::<_, ()>(item * item));
            let expected: Vec<u32> = (0..100).map(|item| item * item).collect();
            assert_eq!(squares, Ok(expected), "{threads} threads");
        }
        assert_eq!(in_parallel(3, Vec::new(), Ok::<u32, ()>), Ok(Vec::new()));
    }

    #[test]
    fn a_failure_among_threads_is_what_all_of_them_return() {
        for threads in [1, 2, 7] {
            let failed = in_parallel(threads, (0..100).collect(), |item: u32| match item {
                3 => Err("the fourth"),
                _ => Ok(()),
            });
            assert_eq!(failed, Err("the fourth"));
        }
    }

    #[test]
    fn a_panic_in_another_thread_propagates_to_the_caller() {
        let caller = std::thread::current().id();
        let both = std::sync::Barrier::new(2);
        let work = |()| {
            both.wait();
            assert!(std::thread::current().id() == caller, "over there");
            Ok::<_, ()>(())
        };
        let ended =
            std::panic::catch_unwind(AssertUnwindSafe(|| in_parallel(2, vec![(), ()], work)));
        assert_eq!(panic_text(&*ended.unwrap_err()), "over there");
    }
}
