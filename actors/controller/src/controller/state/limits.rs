//! Keeps decisions within the nodes' [limits](crate::limits), and places new replicas on brokers that have capacity.

use std::collections::{BTreeMap, BTreeSet};

use odeon_metadata::{ConfigResource, ConfigResourceType, MetadataImage};
use odeon_model::config::{ConfigMap, REMOTE_OWNER};
use odeon_model::{ErrorCode, NodeId, is_internal};

use super::placement::{candidates, place};
use super::{Decisions, Draft};
use crate::controller::message::{NewTopic, Refusal};
use crate::limits::{REPLICAS, check_change};
use crate::schemas_topic;

/// A topic's settings can always be changed if their text is at most this long.
const GUARANTEED_CONFIG_BYTES: usize = 1_024;
/// A setting of a topic, or any other that is already set, can always get a value of this length, such as a number.
const SHORT_VALUE_BYTES: usize = 32;
/// A list of throttled replicas can always have this length for each partition of its topic.
const THROTTLE_BYTES: usize = 128;

impl Draft {
    /// Keeps the records of `decide` only if it succeeds and stays within the limits.
    pub(in crate::controller) fn within_limits<T>(
        &mut self,
        decide: impl FnOnce(&mut Self) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let mut next = Self::new(&self.image);
        let result = decide(&mut next)?;
        check_change(&self.image, &next.image)?;
        self.adopt(next);
        Ok(result)
    }
}

/// Whether a topic is created even above the limits: existing clients need it, or it is adopted from existing logs.
pub(super) fn is_exempt_topic(topic: &NewTopic) -> bool {
    let is_restored = topic.configs.iter().any(|(key, _)| key == REMOTE_OWNER);
    let is_adopted = topic.origin.is_some() && !is_restored;
    is_adopted || is_internal(&topic.name) || topic.name == schemas_topic::NAME
}

/// Whether settings are stored even above the limits, so that an operator can raise a limit, shorten a retention or
/// throttle a move.
pub(super) fn is_exempt_config(
    image: &MetadataImage,
    resource: &ConfigResource,
    configs: &ConfigMap,
) -> bool {
    let existing = image.config_map(resource);
    let is_topic = resource.kind == ConfigResourceType::Topic;
    let topic = image.topic(&resource.name).filter(|_| is_topic);
    let throttle_bytes = topic.map_or(0, |topic| topic.partitions.len() * THROTTLE_BYTES);
    let is_small = |(key, value): (&String, &String)| {
        let max_bytes = match key.ends_with(".replication.throttled.replicas") {
            true => throttle_bytes,
            false => SHORT_VALUE_BYTES,
        };
        match existing.get(key) {
            Some(old) => value.len() <= old.len().max(max_bytes),
            None => is_topic && value.len() <= max_bytes,
        }
    };
    let sizes = configs.iter().map(|(key, value)| key.len() + value.len());
    resource.kind == ConfigResourceType::Broker
        || (is_topic && sizes.sum::<usize>() <= GUARANTEED_CONFIG_BYTES)
        || configs.iter().all(is_small)
}

impl Decisions {
    /// Places new partitions. Brokers that they would take above their limit are left out, unless that would put a
    /// partition on fewer live racks or brokers. The limit then rejects the placement.
    pub(super) fn place(
        &self,
        image: &MetadataImage,
        count: i32,
        factor: i16,
        is_tiered: bool,
    ) -> Result<Vec<Vec<NodeId>>, Refusal> {
        let start = self.rng.next_u64();
        let mut brokers = candidates(image, &self.settings.properties, is_tiered);
        let first = place(&brokers, count, factor, start).map_err(|reason| {
            let message = format!("Cannot assign {factor} replica(s): {reason}");
            Refusal::new(ErrorCode::InvalidReplicationFactor, message)
        })?;
        let mut full = overfilled(image, &first);
        while !full.is_empty() {
            brokers.retain(|broker| !full.contains(&broker.id));
            let other = place(&brokers, count, factor, start).ok();
            let Some(other) = other.filter(|other| spread(image, other) >= spread(image, &first))
            else {
                break;
            };
            full = overfilled(image, &other);
            if full.is_empty() {
                return Ok(other);
            }
        }
        Ok(first)
    }
}

/// The brokers that a placement would take above their limit.
fn overfilled(image: &MetadataImage, placement: &[Vec<NodeId>]) -> Vec<NodeId> {
    let mut counts = BTreeMap::new();
    for id in placement.iter().flatten() {
        *counts.entry(*id).or_insert_with(|| image.replica_count(*id)) += 1;
    }
    counts.retain(|id, count| REPLICAS.max_of_broker(image, *id).is_some_and(|max| *count > max));
    counts.into_keys().collect()
}

/// The fewest live racks, and then live brokers, of any partition.
fn spread(image: &MetadataImage, placement: &[Vec<NodeId>]) -> Option<(usize, usize)> {
    let of_partition = |replicas: &Vec<NodeId>| {
        let brokers = replicas.iter().filter_map(|id| image.broker(*id));
        let live = brokers.filter(|broker| broker.is_active());
        let racks: BTreeSet<_> = live.clone().filter_map(|broker| broker.rack.as_ref()).collect();
        (racks.len().max(1), live.count())
    };
    placement.iter().map(of_partition).min()
}
