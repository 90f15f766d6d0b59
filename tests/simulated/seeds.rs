//! Chooses the seeds of a test from the variables that `cargo xtask sim` sets, and runs them concurrently.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::ops::Range;
use std::sync::Mutex;

/// The number of runs in which a search must find its bug. Any change to a node's timing changes which seeds find it.
pub const RUNS_TO_FIND: usize = 200;

/// Reads a number from an environment variable.
pub fn number(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).map_or(otherwise, |text| text.parse().expect(name))
}

/// The seeds that `--from` and `--seeds` select, or else `default`.
pub fn selected(default: Range<u64>) -> Range<u64> {
    let from = number("ODEON_SIM_FROM", default.start);
    from..from + number("ODEON_SIM_SEEDS", default.end - default.start)
}

/// The seeds that a search for a bug tries.
pub fn to_search() -> Range<u64> {
    let from = number("ODEON_SIM_FROM", 0);
    from..from + RUNS_TO_FIND as u64
}

/// Runs seeds on one thread for each core, or on `--jobs` threads.
pub fn run_all<T: Send>(seeds: Range<u64>, run: impl Fn(u64) -> T + Sync) -> BTreeMap<u64, T> {
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    let waiting = Mutex::new(seeds);
    let done = Mutex::new(BTreeMap::new());
    let next = || waiting.lock().unwrap().next();
    std::thread::scope(|scope| {
        for _ in 0..number("ODEON_SIM_JOBS", cores as u64) {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    let outcome = run(seed);
                    done.lock().unwrap().insert(seed, outcome);
                }
            });
        }
    });
    done.into_inner().unwrap()
}
