//! Deadlines for waits that a fault could make endless. They do not check how fast anything is.

use std::panic::Location;
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use odeon_kernel::Rng;
use odeon_kernel::clock::timeout;
use odeon_kernel::sim::{self, SimClock};

/// The limit of a wait in real time, on a machine that is busy with other tests.
pub const WAIT_LIMIT: Duration = Duration::from_secs(300);
/// The limit of a whole test in simulated time.
const SIMULATED_LIMIT: Duration = Duration::from_secs(900);

/// Awaits `work`, and panics with the caller's location after [`WAIT_LIMIT`].
#[track_caller]
pub fn in_time<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let caller = Location::caller();
    let work = Box::pin(work);
    async move {
        let result = tokio::time::timeout(WAIT_LIMIT, work).await;
        result.unwrap_or_else(|_| panic!("the wait at {caller} timed out"))
    }
}

/// Like [`sim::run`], but panics after [`SIMULATED_LIMIT`]. Simulated time passes only while all tasks wait, so each
/// polling loop must sleep on `clock`.
pub fn run_simulated(
    clock: &SimClock,
    rng: &Arc<Rng>,
    test: impl Future<Output = ()> + Send + 'static,
) {
    let timer = clock.clone();
    let test = Box::pin(test);
    let result = sim::run(clock, rng, async move { timeout(&timer, SIMULATED_LIMIT, test).await });
    result.expect("the test timed out in simulated time");
}

/// Runs a command without input, as [`wait_with_output`] does.
#[track_caller]
pub fn output_of(command: &mut Command) -> Output {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    wait_with_output(command.spawn().unwrap())
}

/// Like [`Child::wait_with_output`], but kills the child and panics after [`WAIT_LIMIT`].
#[track_caller]
#[allow(clippy::disallowed_methods, reason = "a real process needs a real thread")]
pub fn wait_with_output(child: Child) -> Output {
    let pid = child.id();
    let (sender, exited) = mpsc::channel();
    std::thread::spawn(move || drop(sender.send(child.wait_with_output())));
    let Ok(output) = exited.recv_timeout(WAIT_LIMIT) else {
        odeon_launcher::send_signal(pid, "KILL");
        panic!("the process timed out: {:?}", exited.recv_timeout(Duration::from_secs(5)));
    };
    output.unwrap()
}
