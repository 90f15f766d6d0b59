//! The binary's allocator. A service that embeds a node chooses its own.

use std::ffi::{c_int, c_long};

/// Suits many threads that allocate and free small objects.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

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
}

/// Sets the allocator's options. Call it before any thread is started. `MIMALLOC_PURGE_DELAY` takes precedence.
#[expect(unsafe_code, reason = "the mimalloc crate has no binding for options")]
pub(crate) fn configure() {
    // SAFETY: the function checks the option's range, and no other thread reads the options yet.
    unsafe { mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MS) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first assertion fails if an update of mimalloc renumbers the option or changes its default.
    #[test]
    #[expect(unsafe_code, reason = "the mimalloc crate has no binding for options")]
    fn configure_raises_the_purge_delay_from_its_default() {
        // SAFETY: this is the binary's only test, so no other thread writes the options.
        let delay = || unsafe { mi_option_get(PURGE_DELAY) };
        assert_eq!(delay(), 10);
        configure();
        assert_eq!(delay(), PURGE_DELAY_MS);
    }
}
