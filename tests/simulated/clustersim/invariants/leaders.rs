//! In each leader epoch, only one incarnation of one node acts as a partition's leader, and its log only grows.

use odeon_model::{NodeId, Uuid};

use crate::clustersim::known::Known;
use crate::clustersim::monitor::Seen;

/// A partition that a node claims to lead: the topic id, the partition and the leader epoch.
pub type Led = (Uuid, i32, i32);

/// A node's id and its incarnation id.
pub type Life = (NodeId, Uuid);

/// `led` has the partitions that the node leads, with their log end offsets.
pub fn check(known: &mut Known, seen: &mut Seen, life: Life, led: Vec<(Led, i64)>) {
    for (key, log_end) in led {
        let before = seen.leaders.get(&key).copied();
        match before {
            Some((other, _)) if other != life => {
                known.wrong(format!("{key:?} is led by {other:?} and by {life:?}"));
            }
            Some((_, end)) if log_end < end => {
                known.wrong(format!("{key:?} ended at {end} and ends at {log_end}"));
            }
            _ => {}
        }
        seen.leaders.insert(key, (life, log_end));
    }
}
