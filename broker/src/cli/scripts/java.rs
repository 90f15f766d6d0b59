//! The behaviour of Java's library that shows in the output of Kafka's scripts.

use std::fmt::{Display, LowerExp};

use odeon_client::TopicPartition;

/// The capacity of a `HashMap` that was created without one.
pub(super) const DEFAULT_CAPACITY: usize = 16;

/// Java: `String.hashCode`.
pub(super) fn hash(text: &str) -> u32 {
    text.encode_utf16().fold(0, |hash: u32, unit| hash.wrapping_mul(31).wrapping_add(unit.into()))
}

/// Kafka: `TopicPartition.hashCode`.
pub(super) fn partition_hash(partition: &TopicPartition) -> u32 {
    let index = partition.partition.cast_unsigned();
    index.wrapping_add(31).wrapping_mul(31).wrapping_add(hash(&partition.topic))
}

/// Sorts items as a `HashMap` of this initial capacity iterates over them: by bucket, then in insertion order.
pub(super) fn sort_as_map<T>(items: &mut [T], capacity: usize, hash: impl Fn(&T) -> u32) {
    let buckets = (items.len() * 4).div_ceil(3).max(capacity).next_power_of_two();
    items.sort_by_key(|item| {
        let hash = hash(item);
        (hash ^ (hash >> 16)) as usize % buckets
    });
}

/// Java: `Double.toString` and `Float.toString`.
pub(super) fn float(number: impl Into<f64> + Copy + Display + LowerExp) -> String {
    let size = Into::<f64>::into(number).abs();
    if !size.is_finite() {
        return number.to_string().replace("inf", "Infinity");
    }
    let mut text = match size == 0.0 || (1e-3..1e7).contains(&size) {
        true => number.to_string(),
        false => format!("{number:e}").replace('e', "E"),
    };
    if !text.contains('.') {
        text.insert_str(text.find('E').unwrap_or(text.len()), ".0");
    }
    text
}
