//! How long blocking work takes on a simulated machine, whose disk can be slow or hang.
//!
//! A simulation runs on one thread, so a disk operation cannot block. On a hanging disk the operation takes effect,
//! but the blocking work that contains it does not return to its caller. On a throttled disk, the work returns when
//! its syncs would have ended.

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

/// What a sync costs on a throttled disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpeed {
    /// The time of a sync after its bytes are written. Concurrent syncs wait for it concurrently.
    pub latency: Duration,
    /// The rate at which syncs write their bytes, which all of them share. Must not be zero.
    pub bytes_per_second: u32,
}

/// A throttled directory.
struct Volume {
    directory: PathBuf,
    speed: DiskSpeed,
    /// When the bytes of all syncs so far are written.
    busy_until: Duration,
}

/// The syncs of one piece of blocking work in a throttled directory.
struct Syncs {
    directory: PathBuf,
    count: u32,
    bytes: u64,
}

thread_local! {
    static THROTTLED: RefCell<BTreeMap<u32, Volume>> = const { RefCell::new(BTreeMap::new()) };
    /// The syncs of the running work, if its machine has a throttled directory.
    static SYNCS: RefCell<Option<Syncs>> = const { RefCell::new(None) };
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

    /// Limits the speed of syncs in one directory of the machine, until this is called with `None`.
    pub fn throttle(self, limit: Option<(&Path, DiskSpeed)>) {
        THROTTLED.with_borrow_mut(|volumes| match limit {
            Some((directory, speed)) => {
                let directory = directory.to_owned();
                volumes.insert(self.0, Volume { directory, speed, busy_until: Duration::ZERO });
            }
            None => drop(volumes.remove(&self.0)),
        });
    }

    /// Runs blocking work on this thread, with the machine's delays.
    pub(crate) async fn run<T>(self, work: impl FnOnce() -> T) -> T {
        self.delay().await;
        UNTOUCHED.set(self.hanging());
        SYNCS.set(THROTTLED.with_borrow(|volumes| {
            let directory = volumes.get(&self.0)?.directory.clone();
            Some(Syncs { directory, count: 0, bytes: 0 })
        }));
        let value = work();
        let sync_time = self.queue_syncs();
        if UNTOUCHED.take().is_none() {
            while self.hanging().is_some() {
                let sleep = Ambient::current().clock.sleep(HANG_POLL);
                sleep.await;
            }
        }
        if let Some(time) = sync_time {
            let sleep = Ambient::current().clock.sleep(time);
            sleep.await;
        }
        self.delay().await;
        value
    }

    /// Queues the throttled syncs of the work that has just run, if it had any. Returns the time until they end.
    fn queue_syncs(self) -> Option<Duration> {
        let syncs = SYNCS.take().filter(|syncs| syncs.count > 0)?;
        let now = Ambient::current().clock.monotonic();
        THROTTLED.with_borrow_mut(|volumes| {
            let volume = volumes.get_mut(&self.0)?;
            let transfer = Duration::from_secs(syncs.bytes) / volume.speed.bytes_per_second;
            volume.busy_until = volume.busy_until.max(now) + transfer;
            Some(volume.busy_until - now + volume.speed.latency * syncs.count)
        })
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

/// Records that the running work syncs `path` on a simulated disk, which writes `bytes`.
pub(super) fn note_sync(path: &Path, bytes: u64) {
    SYNCS.with_borrow_mut(|syncs| {
        if let Some(syncs) = syncs.as_mut().filter(|syncs| path.starts_with(&syncs.directory)) {
            syncs.count += 1;
            syncs.bytes += bytes;
        }
    });
}

/// Records that the running work accesses `path` on a simulated disk.
pub(super) fn note_access(path: &Path) {
    UNTOUCHED.with_borrow_mut(|untouched| {
        untouched.take_if(|directory| path.starts_with(directory));
    });
}
