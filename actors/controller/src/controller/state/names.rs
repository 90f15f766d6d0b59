//! Topic names that are reserved or collide. Kafka: `org.apache.kafka.common.internals.Topic`.

use odeon_metadata::MetadataImage;
use odeon_model::ErrorCode;
pub use odeon_model::{check_topic_name, topic_name_problem};

use crate::controller::message::Refusal;
use crate::internal_topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};

/// The reserved name of Kafka's metadata topic.
pub(super) const METADATA_TOPIC: &str = "__cluster_metadata";

/// Rejects a name that a new topic cannot have.
pub(super) fn check_name(image: &MetadataImage, name: &str) -> Result<(), Refusal> {
    if name == METADATA_TOPIC {
        let message = format!("The topic {METADATA_TOPIC} cannot be created.");
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    }
    if let Some(problem) = topic_name_problem(name) {
        return Err(Refusal::new(ErrorCode::InvalidTopicException, problem));
    }
    if image.topic(name).is_some() {
        let message = format!("Topic '{name}' already exists.");
        return Err(Refusal::new(ErrorCode::TopicAlreadyExists, message));
    }
    if let Some(internal) =
        [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].into_iter().find(|internal| collide(internal, name))
    {
        let message = format!(
            "Topic '{name}' differs only in '.' and '_' from the internal topic {internal}, and would prevent its \
             creation."
        );
        return Err(Refusal::new(ErrorCode::InvalidTopicException, message));
    }
    if can_collide(name)
        && let Some(other) = image.topics().find(|topic| collide(&topic.name, name))
    {
        let message = format!(
            "Topic '{name}' differs only in '.' and '_' from the existing topic {}",
            other.name
        );
        return Err(Refusal::new(ErrorCode::InvalidTopicException, message));
    }
    Ok(())
}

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
