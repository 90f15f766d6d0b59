//! How long blocking work takes on a simulated machine, whose disk can be slow or hang.
//!
//! A simulation runs on one thread, so a disk operation cannot block. On a hanging disk the operation takes effect,
//! but the blocking work that contains it does not return to its caller.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::seams::Ambient;

/// The longest delay before and after blocking work on a healthy machine.
const USUAL: Duration = Duration::from_millis(3);
/// How often hanging work checks whether it can return.
const HANG_POLL: Duration = Duration::from_millis(100);

/// The speed of a machine, identified by its number. Its settings apply on the thread that made them. The default is
/// a machine that is always healthy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pace(u32);

thread_local! {
    static SLOW: RefCell<BTreeMap<u32, Duration>> = const { RefCell::new(BTreeMap::new()) };
    static HANGING: RefCell<BTreeMap<u32, PathBuf>> = const { RefCell::new(BTreeMap::new()) };
    /// The hanging directory of the machine whose work is running, until that work accesses it.
    static UNTOUCHED: RefCell<Option<PathBuf>> = const { RefCell::new(None) };
}

impl Pace {
    /// The speed of a machine, which is healthy at first.
    pub fn of(machine: u32) -> Self {
        Self(machine)
    }

    /// Delays blocking work by up to `delay_max` before it starts, and again before it returns. `None` restores the
    /// usual delay.
    pub fn set(self, delay_max: Option<Duration>) {
        SLOW.with_borrow_mut(|slow| match delay_max {
            Some(delay_max) => drop(slow.insert(self.0, delay_max)),
            None => drop(slow.remove(&self.0)),
        });
    }

    /// Keeps blocking work that accesses `directory` from returning, until this is called with `None`.
    pub fn hang(self, directory: Option<&Path>) {
        HANGING.with_borrow_mut(|hanging| match directory {
            Some(directory) => drop(hanging.insert(self.0, directory.to_owned())),
            None => drop(hanging.remove(&self.0)),
        });
    }

    /// Runs blocking work on this thread, with the machine's delays.
    pub(crate) async fn run<T>(self, work: impl FnOnce() -> T) -> T {
        self.delay().await;
        UNTOUCHED.set(self.hanging());
        let value = work();
        if UNTOUCHED.take().is_none() {
            while self.hanging().is_some() {
                let sleep = Ambient::current().clock.sleep(HANG_POLL);
                sleep.await;
            }
        }
        self.delay().await;
        value
    }

    fn hanging(self) -> Option<PathBuf> {
        HANGING.with_borrow(|hanging| hanging.get(&self.0).cloned())
    }

    async fn delay(self) {
        let Ambient { clock, rng } = Ambient::current();
        let delay_max = SLOW.with_borrow(|slow| slow.get(&self.0).copied().unwrap_or(USUAL));
        let at_most_us = u64::try_from(delay_max.as_micros()).unwrap_or(u64::MAX);
        let delay = Duration::from_micros(rng.below(at_most_us));
        clock.sleep(delay).await;
    }
}

/// Records that the running work accesses `path` on a simulated disk.
pub(super) fn note_access(path: &Path) {
    UNTOUCHED.with_borrow_mut(|untouched| {
        untouched.take_if(|directory| path.starts_with(directory));
    });
}
