//! The rules that keep the coordinators' topics, `__consumer_offsets` and `__transaction_state`, usable.
//!
//! A coordinator rebuilds its state from the newest record of each key, and finds the partition of a key by hashing
//! over the partition count. The controller rejects changes that break either. Broker defaults are meant for users'
//! topics and can also come from a file, so the harmful ones are overridden instead of rejected.

use odeon_model::ErrorCode;
use odeon_model::config::{BrokerLayers, ConfigMap, TopicConfig};

use crate::refusal::Refusal;

/// The name of the topic that keeps the groups' state.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The name of the topic that keeps the transactions' state.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The smallest batch size limit of a coordinator's topic. The metadata of a whole group must fit into one batch.
const MIN_BATCH_BYTES: i32 = 512 << 10;

const CLEANUP_POLICY: &str = "cleanup.policy";
const MAX_MESSAGE_BYTES: &str = "max.message.bytes";

/// A topic in which coordinators store their state.
#[derive(Debug)]
pub struct CoordinatorTopic {
    /// The topic's name.
    pub name: &'static str,
    /// The broker setting for the replication factor with which the topic is created.
    pub replication_factor_key: &'static str,
    /// What the topic stores, for error messages.
    contents: &'static str,
    /// The broker setting that expires the contents.
    expiry_key: &'static str,
}

/// The topic of the group coordinators.
pub const OFFSETS: CoordinatorTopic = CoordinatorTopic {
    name: OFFSETS_TOPIC,
    replication_factor_key: "offsets.topic.replication.factor",
    contents: "the committed offsets of consumer groups",
    expiry_key: "offsets.retention.minutes",
};

/// The topic of the transaction coordinators.
pub const TRANSACTIONS: CoordinatorTopic = CoordinatorTopic {
    name: TRANSACTIONS_TOPIC,
    replication_factor_key: "transaction.state.log.replication.factor",
    contents: "the state of transactions",
    expiry_key: "transactional.id.expiration.ms",
};

fn find(topic: &str) -> Option<&'static CoordinatorTopic> {
    [&OFFSETS, &TRANSACTIONS].into_iter().find(|known| known.name == topic)
}

/// Rejects deleting a coordinator's topic.
pub(crate) fn check_deletion(topic: &str) -> Result<(), Refusal> {
    let Some(CoordinatorTopic { contents, .. }) = find(topic) else {
        return Ok(());
    };
    let message = format!("The internal topic {topic} cannot be deleted: it stores {contents}.");
    Err(Refusal::new(ErrorCode::InvalidTopicException, message))
}

/// Rejects adding partitions to a coordinator's topic.
pub(crate) fn check_new_partitions(topic: &str) -> Result<(), Refusal> {
    let Some(CoordinatorTopic { contents, .. }) = find(topic) else {
        return Ok(());
    };
    let message = format!(
        "Partitions cannot be added to the internal topic {topic}: coordinators are chosen by its partition count, \
         so {contents} would no longer be found."
    );
    Err(Refusal::new(ErrorCode::InvalidTopicException, message))
}

/// Rejects configs under which a coordinator would lose state or fail to write it. `existing` is `None` for a new
/// topic. Only changed values are checked, so that a topic with unsuitable values can still be altered and repaired.
pub(crate) fn check_configs(
    topic: &str,
    existing: Option<&ConfigMap>,
    proposed: &ConfigMap,
) -> Result<(), Refusal> {
    crate::schemas_topic::check_configs(topic, proposed)?;
    let Some(CoordinatorTopic { contents, expiry_key, .. }) = find(topic) else {
        return Ok(());
    };
    let invalid = |message: String| Err(Refusal::new(ErrorCode::InvalidConfig, message));
    let changes =
        |key: &str| existing.is_none_or(|existing| existing.get(key) != proposed.get(key));
    let sets = |key: &str| proposed.contains_key(key) && changes(key);
    let config = TopicConfig::resolve(proposed, BrokerLayers::default());
    if changes(CLEANUP_POLICY) && !only_compacts(&config) {
        return invalid(format!(
            "The internal topic {topic} must have {CLEANUP_POLICY}=compact: it stores {contents}, which any other \
             policy would delete or let grow without limit."
        ));
    }
    for (key, value) in
        [("retention.ms", config.retention_ms), ("retention.bytes", config.retention_bytes)]
    {
        if sets(key) && value >= 0 {
            return invalid(format!(
                "The internal topic {topic} cannot have a limited {key}: it stores {contents}, whose expiry is set \
                 with the broker's {expiry_key}."
            ));
        }
    }
    // Tests create these topics with tiny segments, but a topic that is in use must not get them.
    let segment_bytes = existing.map_or(i32::MAX, |_| config.segment_bytes);
    for (key, bytes) in
        [(MAX_MESSAGE_BYTES, config.max_message_bytes), ("internal.segment.bytes", segment_bytes)]
    {
        if sets(key) && bytes < MIN_BATCH_BYTES {
            return invalid(format!(
                "The internal topic {topic} needs {key} of at least {MIN_BATCH_BYTES}: with less, coordinators could \
                 fail to store {contents}."
            ));
        }
    }
    Ok(())
}

/// Adds to a topic's own configs those that keep harmful broker defaults away from a coordinator's topic.
pub(crate) fn override_defaults(topic: &str, own: &mut ConfigMap, broker: BrokerLayers<'_>) {
    if find(topic).is_none() {
        return;
    }
    let config = TopicConfig::resolve(own, broker);
    if !only_compacts(&config) {
        own.entry(CLEANUP_POLICY.to_owned()).or_insert_with(|| "compact".to_owned());
    }
    if config.max_message_bytes < MIN_BATCH_BYTES {
        own.entry(MAX_MESSAGE_BYTES.to_owned()).or_insert_with(|| MIN_BATCH_BYTES.to_string());
    }
}

fn only_compacts(config: &TopicConfig) -> bool {
    config.cleanup_policy.compact && !config.cleanup_policy.delete
}
