//! The dependencies that are injected into a node, so that a simulation can replace them.

use std::cell::RefCell;
use std::sync::{Arc, OnceLock};

use crate::clock::{SharedClock, SystemClock};
use crate::disk::{RealDisk, SharedDisk};
use crate::rng::Rng;
use crate::task::Blocking;

/// A node's disk, clock, random generator and threads.
#[derive(Debug, Clone)]
pub struct Seams {
    /// The disk.
    pub disk: SharedDisk,
    /// The clock.
    pub clock: SharedClock,
    /// The source of all randomness.
    pub rng: Arc<Rng>,
    /// Where blocking work runs.
    pub blocking: Blocking,
    /// The runtime for components that other work must never stall. With `None`, or a runtime with several worker
    /// threads, the node creates one.
    pub system: Option<tokio::runtime::Handle>,
}

impl Seams {
    /// The real disk, clock, entropy and blocking pool.
    pub fn real() -> Self {
        Self {
            disk: Arc::new(RealDisk),
            clock: Arc::new(SystemClock::new()),
            rng: Arc::new(Rng::from_entropy()),
            blocking: Blocking::Pool,
            system: None,
        }
    }
}

/// A clock and a random generator for code that cannot receive them as arguments, such as a library that takes its
/// runtime as a type parameter.
#[derive(Debug, Clone)]
pub struct Ambient {
    /// The clock.
    pub clock: SharedClock,
    /// The source of randomness.
    pub rng: Arc<Rng>,
}

thread_local! {
    static ENTERED: RefCell<Option<Ambient>> = const { RefCell::new(None) };
}

impl Ambient {
    /// The real clock and generator, unless a simulation has installed its own on this thread.
    pub fn current() -> Self {
        static REAL: OnceLock<Ambient> = OnceLock::new();
        let entered = ENTERED.with_borrow(Clone::clone);
        entered.unwrap_or_else(|| {
            let real = REAL.get_or_init(|| {
                let Seams { clock, rng, .. } = Seams::real();
                Self { clock, rng }
            });
            real.clone()
        })
    }

    /// Installs this clock and generator on the current thread until the guard is dropped.
    #[must_use]
    pub(crate) fn enter(self) -> Entered {
        Entered(ENTERED.replace(Some(self)))
    }
}

/// A guard that keeps an [`Ambient`] installed on the thread, and restores the previous one when dropped.
#[derive(Debug)]
pub(crate) struct Entered(Option<Ambient>);

impl Drop for Entered {
    fn drop(&mut self) {
        ENTERED.set(self.0.take());
    }
}
