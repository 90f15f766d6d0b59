//! Records the panics of a simulation. A failed assertion fails the seed, even if a supervisor restarts the actor.

use std::cell::RefCell;
use std::sync::Once;

thread_local! {
    /// The first panic of the seed that runs on this thread.
    static SEEN: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Starts to record the panics of this thread.
pub fn watch() {
    static HOOKED: Once = Once::new();
    HOOKED.call_once(|| {
        let others = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            SEEN.with_borrow_mut(|seen| {
                seen.get_or_insert_with(|| panic.to_string());
            });
            others(panic);
        }));
    });
    SEEN.take();
}

/// Takes the message of the first panic since [`watch`].
pub fn seen() -> Option<String> {
    SEEN.take()
}
