//! How the instances of an application divide its tasks. Everything here is pure.

mod assignor;
mod leader;
mod protocol;
#[cfg(test)]
mod tests;

pub(super) use assignor::Rules;
pub(super) use leader::lead;
pub(super) use protocol::{Grant, Peer, Report, Shape, SubShape, Task, decode, encode};
