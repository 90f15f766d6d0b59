//! Sizes the messages of a bulk transfer for the speed of the network. Pure.

use std::time::Duration;

use crate::MAX_DATA_BYTES;

/// The time that one message should take at most. The heartbeats that queue after it must not time out.
const MESSAGE_TIME: Duration = Duration::from_millis(600);

/// The size of the next message. It starts small, doubles while messages are fast, and shrinks after a slow one.
#[derive(Debug, Clone, Copy)]
pub struct Window(usize);

impl Default for Window {
    fn default() -> Self {
        Self(2 * Self::MIN_BYTES)
    }
}

impl Window {
    /// The smallest window.
    pub const MIN_BYTES: usize = 8 << 10;

    /// The most bytes that the next message should have.
    pub fn size_bytes(self) -> usize {
        self.0
    }

    /// Adapts the window to a call that carried `size_bytes` and took `elapsed`.
    pub fn measured(&mut self, size_bytes: usize, elapsed: Duration) {
        let fitting = (size_bytes as f64 * MESSAGE_TIME.div_duration_f64(elapsed)) as usize;
        if elapsed > MESSAGE_TIME && size_bytes >= Self::MIN_BYTES {
            self.0 = fitting.clamp(Self::MIN_BYTES, self.0);
        } else {
            // A short burst can be much faster than the network's rate.
            self.0 = fitting.min(2 * size_bytes).clamp(self.0, MAX_DATA_BYTES);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_follows_the_rate_and_ignores_small_messages() {
        let mut window = Window::default();
        for (rate, expected) in
            [(75e3, 45_000), (1e9, MAX_DATA_BYTES), (1e6, 600_000), (1e3, Window::MIN_BYTES)]
        {
            for _ in 0..10 {
                let size = window.size_bytes();
                window.measured(size, Duration::from_secs_f64(size as f64 / rate));
                window.measured(100, Duration::from_secs(2));
                window.measured(0, Duration::ZERO);
            }
            assert!(window.size_bytes().abs_diff(expected) <= 1, "{window:?}");
        }
    }
}
