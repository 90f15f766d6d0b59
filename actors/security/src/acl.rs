//! Evaluates ACLs by the rules of Kafka's `StandardAuthorizer`.
//!
//! An [`AclIndex`] is an immutable value. [`AclIndex::with_delta`] makes the next one and shares what did not change.
//! A verdict reads only the ACLs of the client's principal and of `User:*`, and allocates nothing.

mod explain;
mod index;
mod table;
#[cfg(test)]
mod tests;
mod verdict;

pub use explain::{Mismatch, NearMiss, near_misses};
pub use index::{AclIndex, AclPolicy};
pub use verdict::{Access, Verdict};
