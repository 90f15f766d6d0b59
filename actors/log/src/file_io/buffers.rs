//! A pool of buffers for large reads from files and sockets. They are reused without being cleared. The allocator would
//! return their pages to the kernel, and every read would fault them in again.

use std::sync::Mutex;

use bytes::Bytes;
use odeon_kernel::locks::lock;

/// Smaller buffers are cheaper to allocate than to pool.
const SMALLEST_BYTES: usize = 32 << 10;
/// Larger buffers are too rare to pool.
const LARGEST_BYTES: usize = 1 << 20;
/// The maximum total size of the pooled buffers.
const IDLE_BYTES: usize = 8 << 20;

static IDLE: Mutex<Idle> = Mutex::new(Idle { buffers: Vec::new(), bytes: 0 });

#[derive(Debug)]
struct Idle {
    buffers: Vec<Vec<u8>>,
    bytes: usize,
}

/// A buffer to read into. It may contain the bytes of an earlier read.
#[derive(Debug)]
pub struct Buffer {
    bytes: Vec<u8>,
    /// The length that is in use.
    len: usize,
}

impl Buffer {
    /// Returns a buffer of `len` bytes.
    pub fn of(len: usize) -> Self {
        if !(SMALLEST_BYTES..=LARGEST_BYTES).contains(&len) {
            return Self { bytes: vec![0; len], len };
        }
        let size = len.next_power_of_two();
        let bytes = lock(&IDLE).take(size).unwrap_or_else(|| vec![0; size]);
        Self { bytes, len }
    }

    /// Puts a buffer of this length into the pool for another thread. The allocator keeps megabytes for each thread
    /// that has allocated one, and the blocking pool has dozens of threads.
    pub(crate) fn provide(len: usize) {
        if (SMALLEST_BYTES..=LARGEST_BYTES).contains(&len) {
            drop(Self::of(len));
        }
    }

    /// Shortens the buffer to at most `len` bytes.
    pub(crate) fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
    }

    /// Shares the content. The buffer returns to the pool when the last reference is dropped.
    pub fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }

    /// Returns the first `len` bytes. They are copied if they are less than half, because their holder is charged
    /// only for them and would keep the whole buffer.
    pub(crate) fn freeze_first(mut self, len: usize) -> Bytes {
        let is_small_part = len < self.len / 2;
        self.truncate(len);
        if is_small_part {
            return Bytes::copy_from_slice(self.as_ref());
        }
        self.freeze()
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self.bytes.get(..self.len).unwrap_or_default()
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        self.bytes.get_mut(..self.len).unwrap_or_default()
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        if (SMALLEST_BYTES..=LARGEST_BYTES).contains(&bytes.len()) {
            lock(&IDLE).put(bytes);
        }
    }
}

impl Idle {
    fn take(&mut self, size: usize) -> Option<Vec<u8>> {
        let at = self.buffers.iter().rposition(|buffer| buffer.len() == size)?;
        let buffer = self.buffers.remove(at);
        self.bytes -= buffer.len();
        Some(buffer)
    }

    /// Adds a buffer. Evicts the oldest ones first, because their size may no longer be in demand.
    fn put(&mut self, buffer: Vec<u8>) {
        self.bytes += buffer.len();
        self.buffers.push(buffer);
        while self.bytes > IDLE_BYTES {
            self.bytes -= self.buffers.remove(0).len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_used_again_shows_only_what_was_read_into_it() {
        for len in [1, SMALLEST_BYTES, SMALLEST_BYTES + 1, LARGEST_BYTES, LARGEST_BYTES + 1] {
            let mut first = Buffer::of(len);
            assert_eq!(first.as_ref().len(), len);
            first.as_mut().fill(1);
            first.truncate(len - 1);
            let bytes = first.freeze();
            assert_eq!(bytes.len(), len - 1);
            drop(bytes);
            let mut second = Buffer::of(len);
            second.as_mut().fill(2);
            assert!(second.freeze().iter().all(|byte| *byte == 2));
        }
    }

    #[test]
    fn only_a_small_part_of_a_buffer_is_copied() {
        for (len, is_copied) in [(49, true), (50, false), (100, false)] {
            let mut buffer = Buffer::of(100);
            buffer.as_mut().fill(7);
            let address = buffer.as_ref().as_ptr();
            let bytes = buffer.freeze_first(len);
            assert_eq!(bytes, vec![7; len]);
            assert_eq!(bytes.as_ptr() != address, is_copied, "{len}");
        }
    }

    #[test]
    fn idle_buffers_have_a_bound_and_serve_their_own_size_only() {
        let mut idle = Idle { buffers: Vec::new(), bytes: 0 };
        idle.put(vec![0; SMALLEST_BYTES]);
        for _ in 0..100 {
            idle.put(vec![0; LARGEST_BYTES]);
            assert!(idle.bytes <= IDLE_BYTES);
        }
        assert_eq!(idle.take(SMALLEST_BYTES), None);
        let given = std::iter::from_fn(|| idle.take(LARGEST_BYTES)).count();
        assert_eq!((given, idle.bytes), (IDLE_BYTES / LARGEST_BYTES, 0));
    }
}
