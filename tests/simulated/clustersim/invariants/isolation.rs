//! While slow disks are the only fault, a replica is isolated only if its disk is slower than others. Its ISR keeps two
//! replicas, two racks and `min.insync.replicas`.

use std::collections::BTreeSet;

use odeon_actors::impaired_disks::{self, Impairment};
use odeon_metadata::{MetadataImage, PartitionImage};
use odeon_model::NodeId;

use super::changes::describe;
use crate::clustersim::World;
use crate::clustersim::topics::MIN_ISR;

/// Describes what is wrong with one change of a partition. `images` are the metadata before and after it.
pub fn check(
    world: &World,
    images: [&MetadataImage; 2],
    topic: &str,
    old: &PartitionImage,
    new: &PartitionImage,
) -> Option<String> {
    let slower = world.known().slower_nodes.clone()?;
    let is_slow = |id: &NodeId| {
        images[1].is_active(*id)
            && impaired_disks::of_replica(images[1], new, *id) == Some(Impairment::Slow)
    };
    let removed = Vec::from_iter(old.isr.iter().copied().filter(|id| !new.isr.contains(id)));
    // The operator also removes replicas, and stops nodes.
    if removed.is_empty() || old.replicas != new.replicas || !removed.iter().all(is_slow) {
        return None;
    }
    world.known().counts.isolated_replicas += removed.len() as u64;
    let [min_before, min_now] = images.map(|image| {
        image.topic_config(topic).get(MIN_ISR).map_or(2, |text| text.parse::<usize>().unwrap())
    });
    let racks = |isr: &[NodeId]| {
        BTreeSet::from_iter(isr.iter().filter_map(|id| world.setup.rack(*id))).len().min(2)
    };
    let problem = if removed.iter().any(|id| !slower.contains(id)) {
        "has no slower disk as its cause"
    } else if new.isr.len() < min_before.min(min_now).max(2) {
        "leaves too few replicas"
    } else if racks(&new.isr) < racks(&old.isr) {
        "leaves too few racks"
    } else {
        return None;
    };
    Some(format!("the isolation of {removed:?} {problem}: {}", describe(new)))
}
