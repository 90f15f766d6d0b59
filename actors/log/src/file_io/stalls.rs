//! Detects writes to the page cache that had to wait for the disk. Pure.
//!
//! The writing thread also serves other partitions and connections. After a slow write, the directory's writes go to
//! the blocking pool for four times its duration. A disk that keeps stalling thus blocks the thread once, and one that
//! stalls periodically blocks it for at most a fifth of the time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A write that takes longer has done more than copy into the page cache.
const SLOW: Duration = Duration::from_millis(5);
const TIMES_AS_LONG: u32 = 4;

/// The slow writes of one log directory. Times are monotonic.
#[derive(Debug, Default)]
pub struct Stalls {
    count: AtomicU64,
    until_us: AtomicU64,
}

impl Stalls {
    /// Records a write that lasted from `began` until `ended`.
    pub fn note(&self, began: Duration, ended: Duration) {
        let took = ended.saturating_sub(began);
        if took > SLOW {
            self.count.fetch_add(1, Ordering::Relaxed);
            let until = (ended + took * TIMES_AS_LONG).as_micros();
            let until_us = u64::try_from(until).unwrap_or(u64::MAX);
            self.until_us.fetch_max(until_us, Ordering::Relaxed);
        }
    }

    /// Whether a write that begins now is likely to stall, and should use the blocking pool.
    pub fn is_likely(&self, now: Duration) -> bool {
        now < Duration::from_micros(self.until_us.load(Ordering::Relaxed))
    }

    /// The number of writes that took more than 5 ms.
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_write_is_remembered_four_times_as_long_whatever_follows_it() {
        let ms = Duration::from_millis;
        let stalls = Stalls::default();
        stalls.note(ms(0), ms(5));
        assert!(!stalls.is_likely(ms(5)));
        stalls.note(ms(100), ms(200));
        stalls.note(ms(200), ms(201));
        stalls.note(ms(201), ms(210));
        assert!(stalls.is_likely(ms(599)));
        assert!(!stalls.is_likely(ms(600)));
        assert_eq!(stalls.count(), 2);
    }
}
