//! The typed handles that describe a topology, and the operators behind them.
//!
//! An operator is a closure. A handle's method adds a node to the plan's graph, with a function that makes
//! the closure once `build` has made the operators after it.
//!
//! Edges are downcast from `Any` once, in `build`; a record costs one virtual call for each operator and is not boxed.
//! All tasks share the closures, because everything that changes is in the task's `TaskState`.
//!
//! Operators that hold state also receive events (`Flush`, `Release`, `Advance`), upstream operators first. A table's
//! edge carries the old value only if a later operator has requested it.

pub(crate) mod build;
pub(crate) mod cogroup;
pub(crate) mod foreign_key;
pub(crate) mod graph;
pub(crate) mod grouped;
pub(crate) mod map_async;
pub(crate) mod plan;
pub(crate) mod processor;
pub(crate) mod regroup;
pub(crate) mod reorder;
pub(crate) mod sessions;
pub(crate) mod sliding;
pub(crate) mod stream;
pub(crate) mod stream_join;
pub(crate) mod stream_table_join;
pub(crate) mod suppress;
pub(crate) mod table;
pub(crate) mod table_join;
pub(crate) mod table_store;
pub(crate) mod window_store;
pub(crate) mod windowed;
pub(crate) mod windows;

/// Implements `Clone`, `Copy` and `Debug` for a handle, whatever its type parameters are.
macro_rules! handle {
    ($name:ident<$($lifetime:lifetime,)? $($parameter:ident),*>) => {
        impl<$($lifetime,)? $($parameter),*> Clone for $name<$($lifetime,)? $($parameter),*> {
            fn clone(&self) -> Self {
                *self
            }
        }

        impl<$($lifetime,)? $($parameter),*> Copy for $name<$($lifetime,)? $($parameter),*> {}

        impl<$($lifetime,)? $($parameter),*> std::fmt::Debug for $name<$($lifetime,)? $($parameter),*> {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }
    };
}
pub(crate) use handle;
