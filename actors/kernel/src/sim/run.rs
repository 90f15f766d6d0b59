//! Runs a whole simulation on one thread, in simulated time.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use crate::clock::SharedClock;
use crate::rng::Rng;
use crate::seams::Ambient;
use crate::sim::SimClock;
use crate::task::spawn;

#[cfg(test)]
mod tests;

/// Runs `work`, and every task that it spawns, on this thread. Whenever all tasks are waiting, time advances to the
/// next timer. Tasks that are still running when `work` completes are dropped, as if the process had exited.
///
/// The run is determined by `clock`, `rng` and the order in which tasks are spawned and woken. The runtime has no I/O
/// or timer driver, so using tokio's sockets or timers panics. If all tasks wait and no timer is left, this never
/// returns.
///
/// # Panics
/// If `work` panics, or the runtime cannot be built.
pub fn run<F>(clock: &SimClock, rng: &Arc<Rng>, work: F) -> F::Output
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    run_boxed(clock, rng, Box::pin(work))
}

/// Tokio's `block_on` is compiled once for each output here, instead of once for each test.
fn run_boxed<T: Send + 'static>(
    clock: &SimClock,
    rng: &Arc<Rng>,
    work: Pin<Box<dyn Future<Output = T> + Send>>,
) -> T {
    let ambient = Ambient { clock: Arc::new(clock.clone()) as SharedClock, rng: Arc::clone(rng) };
    let _entered = ambient.enter();
    let timers = clock.clone();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .on_thread_park(move || {
            timers.step();
        })
        .build();
    let runtime = runtime.unwrap_or_else(|error| panic!("cannot build a runtime: {error}"));
    // Spawn `work` as a task: the thread would park, and advance time, without first polling the outermost future.
    let done = runtime.block_on(async move { spawn(work).await });
    match done {
        Ok(output) => output,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(error) => panic!("the work was aborted: {error}"),
    }
}
