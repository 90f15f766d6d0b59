//! Writes to the page cache that had to wait for the disk after all. Pure.
//!
//! Whoever writes has other partitions and connections to serve. Behind a slow write, a directory's writes go to
//! threads of their own for four times as long as it took: so a disk that keeps stalling holds the others up once,
//! and one that stalls now and then for a fifth of the time at most.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// No copy into the page cache takes so long.
const SLOW: Duration = Duration::from_millis(5);
const TIMES_AS_LONG: u32 = 4;

/// Of one log directory. Times are monotonic.
#[derive(Debug, Default)]
pub struct Stalls {
    count: AtomicU64,
    until_us: AtomicU64,
}

impl Stalls {
    /// A write lasted from `began` until `ended`.
    pub fn note(&self, began: Duration, ended: Duration) {
        let took = ended.saturating_sub(began);
        if took > SLOW {
            self.count.fetch_add(1, Ordering::Relaxed);
            let until = (ended + took * TIMES_AS_LONG).as_micros();
            let until_us = u64::try_from(until).unwrap_or(u64::MAX);
            self.until_us.fetch_max(until_us, Ordering::Relaxed);
        }
    }

    /// Whether a write that begins now should be done aside.
    pub fn is_likely(&self, now: Duration) -> bool {
        now < Duration::from_micros(self.until_us.load(Ordering::Relaxed))
    }

    /// Writes that took more than 5 ms, since the start.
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
