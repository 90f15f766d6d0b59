//! The order of names in lists.

use std::cmp::Ordering;

use odeon_model::{TopicPartition, is_user_topic};

/// Compares runs of digits as numbers, so that `orders-2` comes before `orders-10`. Only equal names are equal.
pub(crate) fn natural(a: &str, b: &str) -> Ordering {
    parts(a).cmp(parts(b)).then_with(|| a.cmp(b))
}

/// A byte, or `0` with the length and the significant digits of a number.
fn parts(name: &str) -> impl Iterator<Item = (u8, usize, &[u8])> {
    let is_one_number = |a: &u8, b: &u8| a.is_ascii_digit() && b.is_ascii_digit();
    name.as_bytes().chunk_by(is_one_number).map(|part| {
        let digits = &part[part.iter().take_while(|byte| **byte == b'0').count()..];
        match part[0] {
            b'0'..=b'9' => (b'0', digits.len(), digits),
            byte => (byte, 0, &part[..0]),
        }
    })
}

/// Puts users' topics before internal ones.
pub(crate) fn topics(a: &str, b: &str) -> Ordering {
    (is_user_topic(b).cmp(&is_user_topic(a))).then_with(|| natural(a, b))
}

pub(crate) fn partitions(a: &TopicPartition, b: &TopicPartition) -> Ordering {
    match a.topic == b.topic {
        true => a.partition.cmp(&b.partition),
        false => topics(&a.topic, &b.topic),
    }
}

/// Numbered actors, such as replicas, start in any order, so they are sorted. The others come first and are all equal,
/// so that a stable sort keeps their order of starting.
pub(crate) fn actors(a: &str, b: &str) -> Ordering {
    let is_numbered = |name: &str| name.bytes().any(|byte| byte.is_ascii_digit());
    let is_internal =
        |name: &str| (name.rsplit_once('-')).is_some_and(|(topic, _)| !is_user_topic(topic));
    match (is_numbered(a), is_numbered(b)) {
        (true, true) => (is_internal(a).cmp(&is_internal(b))).then_with(|| natural(a, b)),
        (a, b) => a.cmp(&b),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_ascending(order: fn(&str, &str) -> Ordering, names: &str) {
        let names: Vec<_> = names.split(' ').collect();
        for (first, a) in names.iter().enumerate() {
            for (second, b) in names.iter().enumerate() {
                assert_eq!(order(a, b), first.cmp(&second), "{a} and {b}");
            }
        }
    }

    #[test]
    fn numbers_of_any_length_are_compared_by_value() {
        let names = " a a-2 a-10 a0 a00 a01 a1 a1b a2 a10 a99999999999999999999 a100000000000000000000 ab é";
        assert_ascending(natural, names);
    }

    #[test]
    fn internal_topics_and_their_replicas_come_last() {
        assert_ascending(topics, "_mine t2 t10 __consumer_offsets _schemas connect-offsets");
        assert_ascending(actors, "Mesh t-1 t-2 t-10 _schemas-0 odeon-singletons-0");
    }

    #[test]
    fn actors_without_numbers_keep_their_order_of_starting() {
        let mut names = ["Storage", "Peer 10", "Quorum", "Peer 2", "Cleaner"];
        names.sort_by(|a, b| actors(a, b));
        assert_eq!(names, ["Storage", "Quorum", "Cleaner", "Peer 2", "Peer 10"]);
    }
}
