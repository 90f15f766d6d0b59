//! Converts the throttle settings that commands have left into rates of moves, when the cluster gains goals. No
//! command removes those settings afterwards.
//!
//! A command lists a partition's old replicas as leaders and its new ones as followers, and gives their nodes rates of
//! their own. Settings of any other form are the user's, and stay.

use std::collections::{BTreeMap, BTreeSet};

use odeon_metadata::{ConfigResource, MetadataImage};
use odeon_model::{NodeId, PartitionId};

use super::Draft;
use crate::restrictions::entries;

const LISTS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
const RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];

fn parse(entry: &str) -> Option<(PartitionId, NodeId)> {
    let (partition, node) = entry.split_once(':')?;
    Some((partition.parse().ok()?, node.parse().ok()?))
}

/// The partitions that a command has put on a topic's lists, with their rates.
fn throttled(image: &MetadataImage, lists: [&str; 2]) -> BTreeMap<PartitionId, u64> {
    let [leaders, followers] =
        lists.map(|list| BTreeSet::from_iter(entries(list).filter_map(parse)));
    let with_rate = |&(partition, node): &(PartitionId, NodeId)| -> Option<(PartitionId, u64)> {
        leaders.range((partition, 0)..=(partition, NodeId::MAX)).next()?;
        let rate = image.config_value(&ConfigResource::broker(node), RATES[1])?;
        Some((partition, rate.parse().ok()?))
    };
    followers.difference(&leaders).filter_map(with_rate).collect()
}

impl Draft {
    pub(super) fn convert_old_throttles(&mut self) {
        let image = self.image.clone();
        let mut has_converted = false;
        let mut has_other_lists = false;
        for topic in image.topics() {
            let resource = ConfigResource::topic(topic.name.clone());
            let lists =
                LISTS.map(|key| image.config_value(&resource, key).map_or("", |list| &**list));
            let rates = throttled(&image, lists);
            for (key, list) in LISTS.into_iter().zip(lists) {
                let mut rest = Vec::from_iter(entries(list));
                rest.retain(|entry| {
                    parse(entry).is_none_or(|(index, _)| !rates.contains_key(&index))
                });
                // A list that is `*` goes with rates for the whole cluster, which a command's rates hide.
                has_other_lists |= rest.iter().any(|entry| *entry != "*");
                if !rates.is_empty() {
                    self.set_config(&resource, key, (!rest.is_empty()).then(|| rest.join(",")));
                }
            }
            for (index, rate) in rates {
                has_converted = true;
                self.throttle((topic.id, index), rate);
            }
        }
        if has_converted && !has_other_lists {
            for broker in image.brokers() {
                for key in RATES {
                    self.set_config(&ConfigResource::broker(broker.id), key, None);
                }
            }
        }
    }
}
