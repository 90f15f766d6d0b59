//! Shortens the compiler's proofs that the large shared types are `Send` and `Sync`.

/// Implements `Send` and `Sync` for a struct, and fails to compile unless the compiler would have derived both.
///
/// The compiler proves these traits by visiting every type that a struct can reach, which for a node's state is
/// thousands. It does not cache that proof in a function with lifetime bounds, such as every `#[async_trait]` method,
/// and repeats it hundreds of times there. With an explicit implementation, the proof ends at the struct.
///
/// ```
/// struct Parts { name: String, size: u64 }
/// odeon_kernel::thread_safe!(Parts { name, size });
/// ```
///
/// The list must have every field:
///
/// ```compile_fail
/// struct Parts { name: String, count: std::rc::Rc<u64> }
/// odeon_kernel::thread_safe!(Parts { name });
/// ```
///
/// Every field must be `Send` and `Sync`:
///
/// ```compile_fail,E0277
/// struct Parts { name: String, count: std::cell::Cell<u64> }
/// odeon_kernel::thread_safe!(Parts { name, count });
/// ```
#[macro_export]
macro_rules! thread_safe {
    ($name:ident { $($field:tt),+ $(,)? }) => {
        #[allow(unsafe_code, reason = "the closure below checks every field")]
        const _: fn(&$name) = {
            // SAFETY: every field is `Send` and `Sync`.
            unsafe impl Send for $name {}
            unsafe impl Sync for $name {}
            fn check<T: Send + Sync>(_: &T) {}
            |value| {
                let $name { $($field: _),+ } = value;
                $(check(&value.$field);)+
            }
        };
    };
}
