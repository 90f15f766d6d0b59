//! Finds the partitions that survive fewer failures than the cluster's brokers and racks allow. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use odeon_model::{NodeId, TopicPartition, is_user_topic};

use super::balancer::Report;
use super::problems::{Observations, list, problem, user_topics_first};
use super::{HealthProblem, ProblemKind};

/// The replication factor that is advised for internal topics, if there are enough brokers.
const INTERNAL_REPLICAS: usize = 3;

impl Observations<'_> {
    /// Reports the partitions that have two replicas in one rack, and none in another rack with a broker in service.
    pub(super) fn rack_spread(&self, report: &Report) -> Option<HealthProblem> {
        let mut racks: BTreeMap<NodeId, &str> = BTreeMap::new();
        let mut available: BTreeSet<&str> = BTreeSet::new();
        for one in self.brokers {
            if let Some(rack) = one.broker.rack.as_deref() {
                racks.insert(one.broker.id, rack);
                if !one.fenced && report.is_in_service(one.broker.id) {
                    available.insert(rack);
                }
            }
        }
        let mut partitions = Vec::new();
        for topic in self.topics {
            for one in &topic.partitions {
                let name = TopicPartition::new(topic.name.clone(), one.index);
                // An unfinished copy does not help at a failure.
                let adding = self.adding.get(&name).map_or(&[][..], Vec::as_slice);
                let complete = || one.replicas.iter().filter(|id| !adding.contains(id));
                // A broker without a rack may be in any rack, and has a hint of its own.
                let used: Option<BTreeSet<&str>> =
                    complete().map(|id| racks.get(id).copied()).collect();
                if used.is_some_and(|used| {
                    used.len() < complete().count() && !available.is_subset(&used)
                }) {
                    partitions.push(name);
                }
            }
        }
        let count = match partitions.len() {
            0 => return None,
            1 => "1 partition is".to_owned(),
            count => format!("{count} partitions are"),
        };
        let partitions = user_topics_first(partitions);
        let message = format!(
            "{count} in fewer racks than possible, so the failure of one rack can stop writes: {}. Unless the \
             Balancer is already moving the replicas, run `odeon cluster rebalance`. Both need free disk space in the \
             other racks.",
            list(&partitions)
        );
        Some(HealthProblem { partitions, ..problem(ProblemKind::RackSpread, message, Vec::new()) })
    }

    /// Names each internal topic that has a single replica in a cluster of several brokers.
    pub(super) fn unreplicated_internal_topics(&self, report: &Report) -> Vec<String> {
        let live = self.brokers.iter().filter(|one| !one.fenced);
        let usable = live.filter(|one| report.is_in_service(one.broker.id));
        let factor = usable.count().min(INTERNAL_REPLICAS);
        let mut hints = Vec::new();
        for topic in self.topics.iter().filter(|topic| !is_user_topic(&topic.name)) {
            if factor > 1 && topic.partitions.iter().any(|one| one.replicas.len() == 1) {
                let name = &topic.name;
                hints.push(format!(
                    "The internal topic {name} has one replica, so it does not survive the failure of a node. Run \
                     `odeon topic alter {name} --replication-factor {factor}`."
                ));
            }
        }
        hints
    }
}
