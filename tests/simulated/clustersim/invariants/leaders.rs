//! In each leader epoch, only one incarnation of one node acts as a partition's leader, and its log only grows.

use odeon_model::{NodeId, Uuid};

use crate::clustersim::known::Known;
use crate::clustersim::monitor::Seen;

/// A partition that a node claims to lead: the topic id, the partition and the leader epoch.
pub type Led = (Uuid, i32, i32);

/// A node's id and its incarnation id.
pub type Incarnation = (NodeId, Uuid);

/// `led` has the partitions that the node leads, with their log end offsets.
pub fn check(known: &mut Known, seen: &mut Seen, incarnation: Incarnation, led: Vec<(Led, i64)>) {
    for (key, log_end) in led {
        let before = seen.leaders.get(&key).copied();
        match before {
            Some((other, _)) if other != incarnation => {
                known.wrong(format!("{key:?} is led by {other:?} and by {incarnation:?}"));
            }
            Some((_, end)) if log_end < end => {
                known.wrong(format!("{key:?} ended at {end} and ends at {log_end}"));
            }
            _ => {}
        }
        seen.leaders.insert(key, (incarnation, log_end));
    }
}
