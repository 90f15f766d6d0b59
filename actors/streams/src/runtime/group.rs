//! How the instances of an application divide its tasks. Everything here is pure.

mod assignor;
mod leader;
mod protocol;
#[cfg(test)]
mod tests;

pub(super) use assignor::Rules;
pub(super) use leader::lead;
pub(super) use protocol::{Grant, Peer, Report, Shape, SubShape, Task, decode, encode};

/// Treats any bytes as a grant, and as a report to a leader.
pub(crate) fn fuzz(bytes: &[u8]) {
    drop(decode::<Grant>(bytes));
    let rules = Rules { standbys: 1, max_warmups: 2, acceptable_lag: 0 };
    lead(&Vec::from_iter(decode(bytes)), rules);
}
