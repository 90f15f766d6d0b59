//! Reports the reassignments of operators that do not advance, in any mode. The Balancer never changes them.

use std::collections::BTreeMap;

use odeon_model::{NodeId, Offset, TopicPartition};

use super::{Inputs, STALL, Term};
use crate::balancer::plan::list;
use crate::balancer_moves;

impl Term {
    /// Returns a problem for each target that is down, or has come no closer to its leader for [`STALL`].
    pub(super) fn stuck_reassignments(&mut self, inputs: &Inputs) -> Vec<String> {
        let (image, now) = (&inputs.image, inputs.now);
        let before = std::mem::take(&mut self.awaited);
        let mut stuck: BTreeMap<NodeId, Vec<TopicPartition>> = BTreeMap::new();
        for topic in image.topics() {
            for (index, one) in &topic.partitions {
                let key = (topic.id, *index);
                if !one.is_reassigning()
                    || !one.has_leader()
                    || balancer_moves::in_progress(image, key).is_some()
                {
                    continue;
                }
                let is_awaited =
                    |id: &&NodeId| !one.isr.contains(id) && !one.removing_replicas.contains(id);
                for &node in one.adding_replicas.iter().filter(is_awaited) {
                    if image.is_active(node) {
                        let ends = inputs.replica(one.leader, key).zip(inputs.replica(node, key));
                        let lag = ends.map_or(Offset::MAX, |(leader, new)| leader.end - new.end);
                        let best = before
                            .get(&(node, key))
                            .map_or((lag, now), |best| (lag, now).min(*best));
                        self.awaited.insert((node, key), best);
                        if now < best.1 + STALL {
                            continue;
                        }
                    }
                    stuck
                        .entry(node)
                        .or_default()
                        .push(TopicPartition::new(topic.name.clone(), *index));
                }
            }
        }
        let describe = |(node, partitions)| {
            let cause = match image.is_active(node) {
                false => "is down. Start it".to_owned(),
                true => format!(
                    "has come no closer to the leader for {} minutes. Check that node, raise the rate with \
                     `odeon partition reassignments --throttle`",
                    STALL.as_secs() / 60
                ),
            };
            format!(
                "The reassignment of {} waits for node {node}, which {cause}, or run `odeon partition cancel`.",
                list(partitions)
            )
        };
        stuck.into_iter().map(describe).collect()
    }
}
