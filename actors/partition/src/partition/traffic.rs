//! Counters of the bytes and records that clients write to a node and read from it, by topic.
//!
//! Every replica's view holds its topic's counters, so counting needs no look-up. The counters outlive the views:
//! they do not restart when leadership moves.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use odeon_kernel::locks;
use odeon_metadata::MetadataImage;
use odeon_model::{TopicId, is_internal};

/// The values of a topic's counters, or their sum over topics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TrafficCounts {
    /// Bytes of the batches that this node has written as a leader.
    pub bytes_in: u64,
    /// The records in those batches.
    pub records_in: u64,
    /// Bytes of the batches that this node has returned to consumers.
    pub bytes_out: u64,
}

impl AddAssign for TrafficCounts {
    fn add_assign(&mut self, other: Self) {
        self.bytes_in += other.bytes_in;
        self.records_in += other.records_in;
        self.bytes_out += other.bytes_out;
    }
}

/// The counters of one topic on one node.
#[derive(Debug, Default)]
pub struct TopicTraffic {
    is_internal: bool,
    bytes_in: AtomicU64,
    records_in: AtomicU64,
    bytes_out: AtomicU64,
}

impl TopicTraffic {
    pub(crate) fn written(&self, bytes: u64, records: u64) {
        self.bytes_in.fetch_add(bytes, Ordering::Relaxed);
        self.records_in.fetch_add(records, Ordering::Relaxed);
    }

    /// Counts record batches in a response to a consumer.
    #[inline]
    pub fn fetched(&self, bytes: usize) {
        if bytes > 0 {
            self.bytes_out.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    fn counts(&self) -> TrafficCounts {
        TrafficCounts {
            bytes_in: self.bytes_in.load(Ordering::Relaxed),
            records_in: self.records_in.load(Ordering::Relaxed),
            bytes_out: self.bytes_out.load(Ordering::Relaxed),
        }
    }
}

/// The counters of all topics that have had a replica on a node.
#[derive(Debug, Default)]
pub struct Traffic(Mutex<Topics>);

#[derive(Debug, Default)]
struct Topics {
    by_id: BTreeMap<TopicId, Arc<TopicTraffic>>,
    /// What deleted topics have contributed to the total.
    deleted: TrafficCounts,
    /// The number of entries at which those of deleted topics are next removed.
    prune_at: usize,
}

impl Traffic {
    /// The counters for a new view of a partition of this topic.
    pub fn register(&self, id: TopicId, name: &str, image: &MetadataImage) -> Arc<TopicTraffic> {
        let topics = &mut *locks::lock(&self.0);
        if topics.by_id.len() >= topics.prune_at {
            topics.by_id.retain(|id, topic| {
                let is_kept = image.topic_by_id(*id).is_some() || Arc::strong_count(topic) > 1;
                if !is_kept && !topic.is_internal {
                    topics.deleted += topic.counts();
                }
                is_kept
            });
            topics.prune_at = topics.by_id.len() * 2 + 1;
        }
        let new = || TopicTraffic { is_internal: is_internal(name), ..TopicTraffic::default() };
        let topic = topics.by_id.entry(id).or_insert_with(|| Arc::new(new()));
        Arc::clone(topic)
    }

    /// The counts of a topic, or `None` if it has never had a replica on this node.
    pub fn of(&self, id: TopicId) -> Option<TrafficCounts> {
        Some(locks::lock(&self.0).by_id.get(&id)?.counts())
    }

    /// The sum over all topics, deleted ones included, except the coordinators' internal topics.
    pub fn total(&self) -> TrafficCounts {
        let topics = locks::lock(&self.0);
        let mut total = topics.deleted;
        for topic in topics.by_id.values().filter(|topic| !topic.is_internal) {
            total += topic.counts();
        }
        total
    }
}

#[cfg(test)]
mod tests {
    use odeon_model::Uuid;

    use super::*;

    #[test]
    fn deleted_topics_free_their_counters_and_stay_in_the_total() {
        let (traffic, image) = (Traffic::default(), MetadataImage::new(""));
        let internal = traffic.register(Uuid([255; 16]), "__consumer_offsets", &image);
        internal.written(1_000, 1_000);
        for id in 0..100 {
            let topic = traffic.register(Uuid([id; 16]), "orders", &image);
            topic.written(10, 2);
            topic.fetched(3);
        }
        let total = traffic.total();
        assert_eq!((total.bytes_in, total.records_in, total.bytes_out), (1_000, 200, 300));
        assert!(locks::lock(&traffic.0).by_id.len() <= 3);
        assert_eq!(traffic.of(Uuid([255; 16])).unwrap().bytes_in, 1_000);
    }
}
