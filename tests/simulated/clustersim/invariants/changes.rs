//! Checks each change of the metadata: which replica is elected, and where new replicas go. It also decides when a
//! partition begins a new history, which may lack the records of the earlier one.

use std::collections::BTreeSet;
use std::time::Duration;

use odeon_actors::balancer_moves::{self, Key, Reason};
use odeon_kernel::Clock;
use odeon_metadata::{MetadataImage, PartitionImage};
use odeon_model::NodeId;

use super::isolation;
use crate::clustersim::operator::Action;
use crate::clustersim::rounds::Round;
use crate::clustersim::topics::{PAGE_CACHE, TIERED, UNCLEAN};
use crate::clustersim::{Place, World};

/// How long the Balancer may take to learn that a node has no store.
const STORE_NOTICE: Duration = Duration::from_secs(3);

/// The change of one partition.
struct Change<'a> {
    world: &'a World,
    images: [&'a MetadataImage; 2],
    place: Place,
    key: Key,
    old: Option<&'a PartitionImage>,
    new: &'a PartitionImage,
}

pub fn check(world: &World, before: &MetadataImage, now: &MetadataImage) {
    for spec in &world.setup.topics {
        let is_gone = before.topic(spec.name).is_some_and(|old| now.topic_by_id(old.id).is_none());
        if is_gone {
            let mut known = world.known();
            known.histories.retain(|place, _| place.0 != spec.name);
            known.records.retain(|place, _| place.0 != spec.name);
            if !world.operator.intent().deleted_topics.contains(spec.name) {
                known.wrong(format!("the topic {} has disappeared", spec.name));
            }
        }
        let Some(topic) = now.topic(spec.name) else {
            continue;
        };
        for (index, new) in &topic.partitions {
            let (place, key) = ((spec.name.to_owned(), *index), (topic.id, *index));
            if !world.known().histories.contains_key(&place) {
                world.known().begin_history(&place, (topic.id, 0));
                world.known().written_at.insert(place.clone(), world.clock.monotonic());
            }
            let old = before.partition_by_id(topic.id, *index).map(|old| &**old);
            if old.is_some_and(|old| old.partition_epoch == new.partition_epoch) {
                continue;
            }
            let change = Change { world, images: [before, now], place, key, old, new };
            world.cluster.note(|| format!("{:?} becomes {}", change.place, describe(new)));
            let problem = change
                .election()
                .or_else(|| change.placement())
                .or_else(|| isolation::check(world, change.images, spec.name, old?, new));
            if let Some(problem) = problem {
                world.known().wrong(format!("{:?}: {problem}", change.place));
            }
        }
    }
}

pub fn describe(partition: &PartitionImage) -> String {
    let PartitionImage {
        replicas,
        adding_replicas: adding,
        removing_replicas: removing,
        isr,
        elr,
        leader,
        leader_epoch: epoch,
        unclean_epoch: unclean,
        ..
    } = partition;
    format!(
        "{replicas:?} +{adding:?} -{removing:?}, ISR {isr:?}, ELR {elr:?}, led by {leader} in epoch {epoch}, unclean {unclean:?}"
    )
}

impl Change<'_> {
    /// Only an unclean election loses records, and only if the topic allows that or its page cache was lost.
    fn election(&self) -> Option<String> {
        let (world, old, new) = (self.world, self.old?, self.new);
        let mut known = world.known();
        known.counts.failovers += u64::from(new.has_leader() && old.leader != new.leader);
        known.counts.isr_changes += u64::from(old.isr != new.isr);
        // A node that is still starting is not observed, so the mark of an election may already be gone.
        let has_gap = new.partition_epoch > old.partition_epoch + 1;
        let unclean_epoch = new.unclean_epoch.filter(|epoch| *epoch > old.leader_epoch);

        let unfinished = known.unfinished.entry(self.key).or_default();
        let can_return =
            |id: &NodeId| !unfinished.contains(id) && self.images[1].broker(*id).is_some();
        let is_premature = unfinished.contains(&new.leader) && old.replicas.iter().any(can_return);
        unfinished.extend(new.replicas.iter().filter(|id| !old.replicas.contains(id)));
        unfinished.retain(|id| !has_gap && new.replicas.contains(id) && !new.is_eligible(*id));
        if is_premature
            && unclean_epoch.is_some()
            && !has_gap
            && !known.written_off.contains(&self.key.0)
        {
            return Some(format!(
                "the unfinished copy on node {} is elected, after {}",
                new.leader,
                describe(old)
            ));
        }

        let unseen = (has_gap && new.leader_epoch > old.leader_epoch).then_some(new.leader_epoch);
        if world.ever(&self.place, UNCLEAN)
            || known.has_lost_power && world.ever(&self.place, PAGE_CACHE)
        {
            known.begin_history(&self.place, (self.key.0, unclean_epoch.or(unseen)?));
            known.counts.unclean_elections += 1;
        }
        None
    }

    fn placement(&self) -> Option<String> {
        let (world, new, [before, now]) = (self.world, self.new, self.images);
        let (lasting, intent) = (world.known().lasting, world.operator.intent());
        let is_added = |id: &NodeId| self.old.is_none_or(|old| !old.replicas.contains(id));
        if let Some(id) =
            new.replicas.iter().find(|id| is_added(id) && intent.decommissioned.contains(id))
        {
            return Some(format!("the decommissioned node {id} gets a replica"));
        }
        let current = balancer_moves::in_progress(now, self.key);
        if let Some(earlier) = balancer_moves::in_progress(before, self.key)
            && current.is_none()
            && new.adding_replicas == [earlier.to]
            && intent.current == Some(Action::Drain)
            && !world.setup.has_overlaps
        {
            return Some(format!("a drain lifts the throttle of {earlier:?}"));
        }
        let started = current.filter(|one| is_added(&one.to))?;
        let racks_without = |node: NodeId| {
            let others = new.replicas.iter().filter(|id| **id != node);
            BTreeSet::from_iter(others.filter_map(|id| world.setup.rack(*id))).len().max(1)
        };
        let lacks_store = lasting.is_some_and(|fault| {
            (fault.kind, fault.node) == (Round::MissingStore, started.to)
                && world.clock.monotonic() > fault.since + STORE_NOTICE
        });
        let problem = if intent.excluded.contains(&started.to) {
            "fills an excluded node"
        } else if started.reason != Reason::Repair
            && racks_without(started.from) < racks_without(started.to)
        {
            "gives up a rack"
        } else if lacks_store && before.topic_config(&self.place.0).contains_key(TIERED.0) {
            "fills a node without a store"
        } else {
            return None;
        };
        Some(format!("the Balancer {problem}: {started:?}"))
    }
}
