//! Topic names that are reserved or collide. Kafka: `org.apache.kafka.common.internals.Topic`.

pub use odeon_model::{check_topic_name, topic_name_problem};

/// The name of Kafka's metadata topic, which nobody may create.
pub(super) const METADATA_TOPIC: &str = "__cluster_metadata";

/// Whether two names would share their metric names: they differ only in '.' and '_'.
pub(super) fn collide(a: &str, b: &str) -> bool {
    a != b && a.len() == b.len() && a.bytes().zip(b.bytes()).all(|(a, b)| unify(a) == unify(b))
}

/// Whether a name can collide with another at all.
pub(super) fn can_collide(name: &str) -> bool {
    name.contains(['.', '_'])
}

fn unify(byte: u8) -> u8 {
    if byte == b'.' { b'_' } else { byte }
}
