//! Every in-sync replica has all acknowledged records on its disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::Clock;
use odeon_metadata::MetadataImage;
use odeon_model::NodeId;

use crate::clustersim::monitor::Seen;
use crate::clustersim::topics::PAGE_CACHE;
use crate::clustersim::{Place, World};

/// How long a replica may appear to lack records, because the nodes are sampled one after another.
const TOLERANCE: Duration = Duration::from_millis(50);

/// The offset that an ISR member has not reached, and since when.
pub type Lacking = BTreeMap<(Place, NodeId), (i64, Duration)>;

pub fn check(world: &World, seen: &mut Seen) {
    let Some(image) = newest(world, seen.term) else {
        seen.lacking.clear();
        return;
    };
    let now = world.clock.monotonic();
    let before = std::mem::take(&mut seen.lacking);
    for place in world.places() {
        let last = {
            let known = world.known();
            let acknowledged = known.acknowledged.get(&place);
            acknowledged.and_then(|offsets| offsets.last().copied())
        };
        let partition = image.partition(&place.0, place.1);
        let (Some(last), Some(partition)) = (last, partition) else {
            continue;
        };
        for id in &partition.isr {
            let Some(flushed) = flushed(world, *id, &place) else {
                continue;
            };
            let key = (place.clone(), *id);
            let (end, since) = before.get(&key).copied().unwrap_or((last + 1, now));
            if flushed >= end.min(last + 1) {
                continue;
            }
            if now.saturating_sub(since) >= TOLERANCE {
                world.known().wrong(format!(
                    "{place:?}: node {id} is in sync and has {flushed} records on its disk, {end} are \
                     acknowledged"
                ));
            }
            seen.lacking.insert(key, (end, since));
        }
    }
}

/// The metadata of the quorum's leader, if the newest term has one.
fn newest(world: &World, term: u64) -> Option<Arc<MetadataImage>> {
    let running = world.cluster.running().into_iter();
    let mut images = running.filter_map(|id| {
        let shown = world.cluster.with_node(id, |node| {
            let role = *node.handle().quorum.role().borrow();
            (role.ready && role.term == term).then(|| node.handle().image.get())
        });
        shown.flatten()
    });
    images.next()
}

fn flushed(world: &World, id: NodeId, place: &Place) -> Option<i64> {
    let log = world.cluster.log(id, &place.0, place.1)?;
    let known = world.known();
    let is_current = known.histories.get(place)?.0 == log.topic_id()
        && !known.written_off.contains(&log.topic_id());
    is_current.then(|| match world.ever(place, PAGE_CACHE) {
        true => log.view().log_end(),
        false => log.view().flushed(),
    })
}
