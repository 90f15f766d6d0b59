//! Creating the topics that Connect needs.

use odeon_client::{Client, ClientError, ErrorCode, NewTopic};

/// Small segments let compaction keep short what a starting worker or task reads. Kafka allows no smaller ones.
const SEGMENT_BYTES: &str = "1048576";

/// Whether a topic exists. This never creates it.
pub(crate) async fn exists(client: &Client, name: &str) -> Result<bool, ClientError> {
    match client.admin().describe_topics(&[name]).await?.pop() {
        Some((_, Err(error))) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            Ok(false)
        }
        Some((_, Err(error))) if !error.is_retriable() => Err(error),
        _ => Ok(true),
    }
}

/// Creates a topic unless it exists. Returns whether it was there before.
pub(crate) async fn ensure(client: &Client, topic: NewTopic) -> Result<bool, ClientError> {
    if exists(client, &topic.name).await? {
        return Ok(true);
    }
    match client.admin().create_topics(&[topic], false).await?.pop() {
        Some((_, Err(error))) if error.code() != Some(ErrorCode::TopicAlreadyExists) => Err(error),
        _ => Ok(false),
    }
}

/// Creates a compacted topic for Connect's own state, or checks that the existing one keeps its records.
pub(crate) async fn ensure_compacted(
    client: &Client,
    mut topic: NewTopic,
) -> Result<(), ClientError> {
    let name = topic.name.clone();
    client.disable_auto_create(&name);
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", SEGMENT_BYTES),
    ];
    topic.configs = configs
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into();
    if !ensure(client, topic).await? {
        return Ok(());
    }
    // As in Kafka, a worker that may not read the topic's configuration trusts it.
    let configs = client
        .admin()
        .topic_configs(&name)
        .await
        .unwrap_or_default();
    let policy = configs
        .into_iter()
        .find(|config| config.name == "cleanup.policy");
    match policy.and_then(|policy| policy.value) {
        Some(policy) if policy.trim() != "compact" => Err(ClientError::InvalidConfig(format!(
            "topic {name} has cleanup.policy={policy}, which would delete Connect's state; set it to compact"
        ))),
        _ => Ok(()),
    }
}
