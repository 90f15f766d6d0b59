//! The binary's allocator. A service that embeds a node chooses its own.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::ffi::{c_int, c_long};
use std::sync::LazyLock;

use mimalloc::MiMalloc;
use odeon_kernel::system::{address_space_limit, limit_malloc_arenas};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// mimalloc reserves 32 MiB of address space for each thread, and a node can have more than 512 threads.
const MIMALLOC_ADDRESS_SPACE_BYTES: u64 = 64 << 30;

/// Whether the system's allocator replaces mimalloc, because `ulimit -v` is too low. The first allocation decides.
static USES_SYSTEM: LazyLock<bool> = LazyLock::new(|| {
    address_space_limit().is_some_and(|bytes| bytes < MIMALLOC_ADDRESS_SPACE_BYTES)
});

/// A larger block has a page of its own in mimalloc.
const LARGE_BYTES: usize = 64 << 10;
/// A thread collects its heap each time that it has allocated this much in large blocks.
const COLLECT_BYTES: usize = 4 << 20;

/// `mi_option_purge_delay`, for which the bindings have no constant.
const PURGE_DELAY: c_int = 15;

/// How long freed pages are kept before they return to the kernel. With mimalloc's default of 10 ms, they return
/// between two large requests, and the next request faults them in again.
const PURGE_DELAY_MS: c_long = 100;

#[expect(unsafe_code, reason = "the mimalloc crate has no binding for options")]
unsafe extern "C" {
    /// Sets an option unless the environment has set it. Not thread-safe.
    fn mi_option_set_default(option: c_int, value: c_long);
    #[cfg(test)]
    fn mi_option_get(option: c_int) -> c_long;
    /// Releases the calling thread's free pages, including those that other threads have freed.
    safe fn mi_collect(force: bool);
}

/// mimalloc, which suits many threads that allocate and free small objects.
///
/// mimalloc takes back what other threads have freed only at every hundredth slow allocation of the owning thread,
/// whatever their sizes. Each blocking thread that reads into buffers for others would so hold a hundred of them.
struct Allocator;

#[inline]
fn count(bytes: usize) {
    if bytes > LARGE_BYTES {
        count_large(bytes);
    }
}

#[cold]
fn count_large(bytes: usize) {
    thread_local! {
        static SINCE_COLLECTION: Cell<usize> = const { Cell::new(0) };
    }
    SINCE_COLLECTION.set(SINCE_COLLECTION.get() + bytes);
    if SINCE_COLLECTION.get() >= COLLECT_BYTES {
        SINCE_COLLECTION.set(0);
        mi_collect(false);
    }
}

// SAFETY: each method passes its arguments unchanged, always to the same allocator. Choosing it and counting neither
// allocate nor panic.
#[expect(unsafe_code, reason = "the trait is unsafe")]
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if *USES_SYSTEM {
            return unsafe { System.alloc(layout) };
        }
        count(layout.size());
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if *USES_SYSTEM {
            return unsafe { System.alloc_zeroed(layout) };
        }
        count(layout.size());
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if *USES_SYSTEM {
            return unsafe { System.realloc(block, layout, size) };
        }
        if size > LARGE_BYTES {
            count_large(size.saturating_sub(layout.size()));
        }
        unsafe { MiMalloc.realloc(block, layout, size) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if *USES_SYSTEM {
            return unsafe { System.dealloc(block, layout) };
        }
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

/// Sets the allocator's options. Call it before any thread is started. `MIMALLOC_PURGE_DELAY` takes precedence.
#[expect(unsafe_code, reason = "the mimalloc crate has no binding for options")]
pub(crate) fn configure() {
    limit_malloc_arenas();
    // SAFETY: the function checks the option's range, and no other thread reads the options yet.
    unsafe { mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MS) }
}

#[cfg(test)]
mod tests {
    use super::*;

    static ONE_AT_A_TIME: std::sync::Mutex<()> = std::sync::Mutex::new(());

    /// The first assertion fails if an update of mimalloc renumbers the option or changes its default.
    #[test]
    #[expect(unsafe_code, reason = "the mimalloc crate has no binding for options")]
    fn configure_raises_the_purge_delay_from_its_default() {
        let _alone = ONE_AT_A_TIME.lock();
        // SAFETY: no other test runs, so no other thread uses the options.
        let delay = || unsafe { mi_option_get(PURGE_DELAY) };
        assert_eq!(delay(), 10);
        configure();
        assert_eq!(delay(), PURGE_DELAY_MS);
    }

    #[test]
    fn large_blocks_that_another_thread_frees_are_soon_reused() {
        let _alone = ONE_AT_A_TIME.lock();
        let mut addresses = std::collections::BTreeSet::new();
        let (sender, receiver) = std::sync::mpsc::sync_channel(0);
        std::thread::scope(|scope| {
            scope.spawn(move || {
                (0..300).try_for_each(|_| sender.send(Vec::<u8>::with_capacity(1 << 20)))
            });
            addresses.extend(receiver.iter().map(|block| block.as_ptr().addr()));
        });
        assert!(addresses.len() < 32, "{} blocks", addresses.len());
    }
}
