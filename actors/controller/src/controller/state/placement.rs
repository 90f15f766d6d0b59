//! Which brokers hold a new partition.
//!
//! Leaders go round the brokers of the best [`Fitness`], which are ordered so that neighbours are in different racks.
//! Followers come from the brokers after the leader, first from racks that have no replica yet. The step from leader to
//! follower grows with each round, so that a broker's followers spread over all others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use odeon_metadata::{BrokerImage, MetadataImage};
use odeon_model::NodeId;
use odeon_model::config::ConfigMap;

use crate::impaired_disks;
use crate::restrictions::Restrictions;

/// How well a broker suits a new partition, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    Ready,
    /// It has no rack, and each replica could be in a rack of its own.
    Rackless,
    /// All its disks are slow or full.
    Impaired,
    /// It is drained or excluded. Unlike those below, it is also chosen to gain a rack.
    Drained,
    FailingToCopy,
    /// It cannot use the remote store, and the topic is tiered.
    WithoutStore,
    /// It never leads, as in Kafka.
    Fenced,
    /// It is never chosen.
    Decommissioned,
}

/// A registered broker.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) id: NodeId,
    rack: Option<&'a str>,
    fitness: Fitness,
}

pub(super) fn candidates<'a>(
    image: &'a MetadataImage,
    statics: &ConfigMap,
    is_tiered: bool,
) -> Vec<Candidate<'a>> {
    let restrictions = Restrictions::of_brokers(image, statics);
    let fitness = |broker: &BrokerImage| match &broker.id {
        id if restrictions.decommissioned.contains(id) => Fitness::Decommissioned,
        _ if !broker.is_active() => Fitness::Fenced,
        id if is_tiered && restrictions.without_store.contains(id) => Fitness::WithoutStore,
        id if restrictions.failing_to_copy.contains(id) => Fitness::FailingToCopy,
        id if restrictions.drained.contains(id) => Fitness::Drained,
        _ if impaired_disks::covers(image, broker) => Fitness::Impaired,
        _ => Fitness::Ready,
    };
    let all = image.brokers().map(|broker| Candidate {
        id: broker.id,
        rack: broker.rack.as_deref(),
        fitness: fitness(broker),
    });
    all.collect()
}

/// Places `count` partitions with `replication_factor` replicas each. `start` picks where the round begins; a random
/// one balances topics against each other.
///
/// # Errors
/// Why the brokers do not suffice.
pub(super) fn place(
    brokers: &[Candidate<'_>],
    count: i32,
    replication_factor: i16,
    start: u64,
) -> Result<Vec<Vec<NodeId>>, String> {
    let wanted = usize::try_from(replication_factor).unwrap_or(0);
    let (leaving, mut usable): (Vec<Candidate<'_>>, Vec<_>) =
        brokers.iter().copied().partition(|one| one.fitness == Fitness::Decommissioned);
    if !usable.is_empty() && usable.iter().all(|one| one.fitness == Fitness::Fenced) {
        return Err("All brokers are fenced or shutting down.".to_owned());
    }
    if wanted.max(1) > usable.len() {
        let besides = leaving.first().map_or_else(String::new, |one| {
            format!(
                " and not decommissioned. `odeon node undrain {}` returns one to service",
                one.id
            )
        });
        return Err(format!(
            "{replication_factor} brokers are required, but only {} broker(s) are registered{besides}.",
            usable.len()
        ));
    }
    let racks = |worst: Fitness| {
        let fit = usable.iter().filter(|one| one.fitness <= worst);
        BTreeSet::from_iter(fit.filter_map(|one| one.rack)).len()
    };
    let has_racks = racks(Fitness::Fenced) > 1;
    let needs_racks = (2..=racks(Fitness::Drained)).contains(&wanted);
    for one in &mut usable {
        one.rack = one.rack.filter(|_| has_racks);
        if needs_racks && one.rack.is_none() {
            one.fitness = one.fitness.max(Fitness::Rackless);
        }
    }
    usable.sort_by_key(|one| one.fitness);
    let rings = Vec::from_iter(usable.chunk_by(|one, next| one.fitness == next.fitness).map(ring));
    let start = usize::try_from(start % rings[0].len() as u64).unwrap_or(0);
    let count = usize::try_from(count).unwrap_or(0);
    Ok((0..count).map(|index| replicas(&rings, start + index, wanted)).collect())
}

/// The brokers, round robin over their racks.
fn ring<'a>(brokers: &[Candidate<'a>]) -> Vec<Candidate<'a>> {
    let mut racks: BTreeMap<Option<&str>, VecDeque<Candidate<'a>>> = BTreeMap::new();
    for broker in brokers {
        racks.entry(broker.rack).or_default().push_back(*broker);
    }
    let mut members = Vec::new();
    while !racks.is_empty() {
        racks.retain(|_, brokers| {
            members.extend(brokers.pop_front());
            !brokers.is_empty()
        });
    }
    members
}

/// `rings` has the brokers of each fitness, the best first.
fn replicas(rings: &[Vec<Candidate<'_>>], turn: usize, wanted: usize) -> Vec<NodeId> {
    let best = &rings[0];
    let (leader, shift, others) = (turn % best.len(), turn / best.len(), best.len() - 1);
    let mut rest = Vec::from_iter(
        (0..others).map(|step| best[(leader + 1 + (shift + step) % others) % best.len()]),
    );
    for ring in &rings[1..] {
        rest.extend((0..ring.len()).map(|step| ring[(turn + step) % ring.len()]));
    }
    let mut chosen = vec![best[leader]];
    let mut racks = BTreeSet::from([None, best[leader].rack]);
    while chosen.len() < wanted {
        let worst = rest[0].fitness.max(Fitness::Drained);
        let in_new_rack =
            rest.iter().position(|one| one.fitness <= worst && !racks.contains(&one.rack));
        let next = rest.remove(in_new_rack.unwrap_or(0));
        racks.insert(next.rack);
        chosen.push(next);
    }
    // A failover follows this order.
    chosen.sort_by_key(|one| one.fitness);
    chosen.into_iter().map(|one| one.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use odeon_schema::metadata::RegisterBrokerRecord;

    fn place(
        image: &MetadataImage,
        count: i32,
        factor: i16,
        start: u64,
    ) -> Result<Vec<Vec<NodeId>>, String> {
        super::place(&candidates(image, &ConfigMap::new(), false), count, factor, start)
    }

    fn cluster(brokers: &[(i32, &str, bool)]) -> MetadataImage {
        let mut image = MetadataImage::new("c");
        for (broker_id, rack, fenced) in brokers {
            let record = RegisterBrokerRecord {
                broker_id: *broker_id,
                rack: (!rack.is_empty()).then(|| (*rack).to_owned()),
                fenced: *fenced,
                ..Default::default()
            };
            image.apply(&record.into());
        }
        image
    }

    #[test]
    fn leaders_and_replicas_are_spread_evenly() {
        let brokers: Vec<_> = (0..5).map(|id| (id, "", false)).collect();
        let placed = place(&cluster(&brokers), 20, 3, 7).unwrap();
        for id in 0..5 {
            assert_eq!(placed.iter().filter(|replicas| replicas[0] == id).count(), 4);
            assert_eq!(placed.iter().flatten().filter(|replica| **replica == id).count(), 12);
        }
        for replicas in placed {
            let distinct: std::collections::BTreeSet<_> = replicas.iter().collect();
            assert_eq!(distinct.len(), 3);
        }
    }

    #[test]
    fn replicas_are_in_different_racks_where_possible() {
        let brokers =
            [(0, "a", false), (1, "a", false), (2, "b", false), (3, "b", false), (4, "c", false)];
        for start in 0..5 {
            for replicas in place(&cluster(&brokers), 15, 3, start).unwrap() {
                let racks: std::collections::BTreeSet<_> =
                    replicas.iter().map(|id| brokers[*id as usize].1).collect();
                assert_eq!(racks.len(), 3, "{replicas:?}");
            }
        }
    }

    #[test]
    fn a_broker_without_a_rack_gets_only_replicas_that_cost_no_rack() {
        let image = cluster(&[(0, "a", false), (1, "a", false), (2, "b", false), (3, "", false)]);
        for (factor, is_used) in [(1, true), (2, false), (3, true)] {
            let placed = place(&image, 12, factor, 0).unwrap();
            assert_eq!(placed.concat().contains(&3), is_used);
            let has_both = |one: &Vec<NodeId>| one.contains(&2) && one.iter().any(|id| *id < 2);
            assert!(factor == 1 || placed.iter().all(has_both), "{placed:?}");
        }
    }

    #[test]
    fn a_fenced_broker_is_taken_last_and_never_leads() {
        let image = cluster(&[(0, "", false), (1, "", true), (2, "", false)]);
        for replicas in place(&image, 6, 2, 0).unwrap() {
            assert!(!replicas.contains(&1));
        }
        for replicas in place(&image, 6, 3, 0).unwrap() {
            assert_eq!(replicas[2], 1);
        }
    }

    #[test]
    fn too_few_brokers_are_rejected() {
        assert!(place(&cluster(&[]), 1, 1, 0).unwrap_err().contains("only 0 broker(s)"));
        let fenced = cluster(&[(0, "", true)]);
        assert_eq!(
            place(&fenced, 1, 1, 0).unwrap_err(),
            "All brokers are fenced or shutting down."
        );
        let one = cluster(&[(0, "", false)]);
        assert!(place(&one, 1, 2, 0).unwrap_err().contains("2 brokers are required"));
    }
}
