//! How the instances of an application divide its tasks. Everything here is pure.
//!
//! The group is a classic one with the protocol type `consumer` and the assignor `odeon-streams`. KIP-1071's streams
//! groups would need Kafka 4.2, and have no warm-up tasks in 4.3. Each instance is a static member.
//!
//! A member reports its tasks, the lag of its state for each task, and its *shape*: the sub-topologies with their
//! inputs and stores. The leader therefore needs no topology and sends no requests. Only members with the newest shape
//! get tasks.

mod assignor;
mod protocol;
#[cfg(test)]
mod tests;

pub(super) use assignor::Rules;
pub(super) use protocol::{Grant, Peer, Report, Shape, SubShape, Task, decode, encode};

use self::assignor::assign;

/// Treats any bytes as a grant, and as a report to a leader.
pub(crate) fn fuzz(bytes: &[u8]) {
    drop(decode::<Grant>(bytes));
    let rules = Rules { standbys: 1, max_warmups: 2, acceptable_lag: 0 };
    lead(&Vec::from_iter(decode(bytes)), rules);
}

/// Returns a grant for each report, in the same order.
///
/// Only the members with the newest shape get tasks, and only when all others have released theirs, because the same
/// task id may mean different partitions to them.
pub(super) fn lead(reports: &[Report], rules: Rules) -> Vec<Grant> {
    let valid = reports.iter().filter(|report| report.shape.check().is_ok());
    let newest = valid.max_by_key(|report| (report.shaped_at_ms, &report.instance));
    let shape = newest.map(|report| report.shape.clone()).unwrap_or_default();
    let (mut current, outdated): (Vec<_>, Vec<_>) =
        (0..reports.len()).partition(|at| reports[*at].shape == shape);
    current.sort_by_key(|at| &reports[*at].instance);

    let release_all =
        |report: &Report| Grant { release: report.active.clone(), ..Grant::default() };
    let mut grants: Vec<Grant> = reports.iter().map(release_all).collect();
    if outdated.iter().all(|at| reports[*at].active.is_empty()) {
        let members: Vec<&Report> = current.iter().map(|at| &reports[*at]).collect();
        for (at, grant) in current.iter().zip(assign(&shape.tasks(), &members, rules)) {
            grants[*at] = grant;
        }
    }
    let peer = |(report, grant): (&Report, &Grant)| Peer {
        instance: report.instance.clone(),
        address: report.address.clone(),
        active: grant.active.clone(),
    };
    let peers: Vec<Peer> = reports.iter().zip(&grants).map(peer).collect();
    for (report, grant) in reports.iter().zip(&mut grants) {
        (grant.nonce, grant.shape, grant.peers) = (report.nonce, shape.clone(), peers.clone());
    }
    grants
}
