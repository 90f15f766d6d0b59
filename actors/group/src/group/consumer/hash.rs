//! A hash of a group's subscribed topics. A change triggers a new assignment.
//!
//! It is stored in the log, and equals Kafka's (KIP-1101, `Utils.computeGroupHash`): XXH3 over each topic's id, name,
//! partitions and their racks, and then over those hashes in the order of the names.

use odeon_metadata::{MetadataImage, TopicImage};
use twox_hash::XxHash3_64;

/// Hashes these topics, ignoring those that do not exist.
pub(crate) fn group_hash<'a>(
    image: &MetadataImage,
    topics: impl IntoIterator<Item = &'a str>,
) -> i64 {
    let topics = topics.into_iter().filter_map(|topic| image.topic(topic));
    let hashes: Vec<u8> = topics.flat_map(|topic| topic_hash(image, topic).to_le_bytes()).collect();
    match hashes.is_empty() {
        true => 0,
        false => XxHash3_64::oneshot(&hashes).cast_signed(),
    }
}

fn topic_hash(image: &MetadataImage, topic: &TopicImage) -> u64 {
    let mut bytes = vec![0];
    let (high, low) = topic.id.0.split_at(8);
    bytes.extend(high.iter().rev().chain(low.iter().rev()));
    put_text(&mut bytes, &topic.name);
    bytes.extend(topic.partition_count().to_le_bytes());
    for (index, partition) in &topic.partitions {
        bytes.extend(index.to_le_bytes());
        let brokers = partition.replicas.iter().filter_map(|id| image.broker(*id));
        let mut racks: Vec<&str> = brokers.filter_map(|broker| broker.rack.as_deref()).collect();
        racks.sort_unstable();
        for rack in racks {
            bytes.extend(length(rack).to_le_bytes());
            put_text(&mut bytes, rack);
        }
    }
    XxHash3_64::oneshot(&bytes)
}

/// Encodes a string as Kafka hashes it: its UTF-16 code units, and then their count.
fn put_text(bytes: &mut Vec<u8>, text: &str) {
    bytes.extend(text.encode_utf16().flat_map(u16::to_le_bytes));
    bytes.extend(length(text).to_le_bytes());
}

fn length(text: &str) -> i32 {
    i32::try_from(text.encode_utf16().count()).unwrap_or(i32::MAX)
}
