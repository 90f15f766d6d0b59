//! Looking up and creating the topics that Connect needs.

use std::collections::BTreeMap;
use std::sync::Arc;

use odeon_client::{Client, ClientError, ErrorCode, NewTopic, Topic};
use odeon_model::config::ConfigMap;
use odeon_model::mirror::{MirrorState, RESERVED};

/// Small segments let compaction keep short what a starting worker or task reads. Kafka allows no smaller ones.
const SEGMENT_BYTES: &str = "1048576";
const MIRRORED: &str =
    "the topic is a mirror's copy, so Connect waits for `odeon mirror promote` or `failover`";
const REPLACED: &str =
    "the topic was a mirror's copy, so Connect waits for a fresh copy for up to an hour";
const AWAITED: &str = "the node has --await-failback, so Connect waits for `odeon mirror failback`";

/// Why a topic with Connect's own state cannot be used.
#[derive(Debug, Clone)]
pub(crate) enum Unusable {
    /// The topic waits for a promotion or a failback. On a standby cluster, that lasts indefinitely.
    NotPromoted(ClientError),
    Failed(ClientError),
}

impl From<ClientError> for Unusable {
    fn from(error: ClientError) -> Self {
        Self::Failed(error)
    }
}

impl From<Unusable> for ClientError {
    fn from(unusable: Unusable) -> Self {
        let (Unusable::NotPromoted(error) | Unusable::Failed(error)) = unusable;
        error
    }
}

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

/// Those of the topics that the cluster describes now.
pub(crate) async fn existing(
    client: &Client,
    names: &[&str],
) -> Result<BTreeMap<String, Arc<Topic>>, ClientError> {
    let described = client.admin().describe_topics(names).await?;
    Ok(described.into_iter().filter_map(|(name, topic)| Some((name, topic.ok()?))).collect())
}

/// The number of partitions that a topic has now.
pub(crate) async fn partition_count(client: &Client, name: &str) -> Result<usize, ClientError> {
    let described = client.admin().describe_topics(&[name]).await?;
    described.into_iter().map(|(_, topic)| topic.map(|topic| topic.partitions.len())).sum()
}

/// Some settings of each topic. They are empty if the topic is missing, or if the client may not read them.
pub(crate) async fn settings(
    client: &Client,
    names: &[&str],
    keys: &[&str],
) -> Result<BTreeMap<String, ConfigMap>, ClientError> {
    let mut all = BTreeMap::new();
    for (name, entries) in client.admin().topics_configs(names, keys).await? {
        let entries = entries.or_else(|error| match error.code() {
            Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::UnknownTopicOrPartition) => {
                Ok(Vec::new())
            }
            _ => Err(error),
        })?;
        all.insert(
            name,
            entries.into_iter().filter_map(|one| Some((one.name, one.value?))).collect(),
        );
    }
    Ok(all)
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

/// Creates a compacted topic for Connect's own state, or checks that the existing one keeps its records and
/// that no mirror still copies it.
pub(crate) async fn ensure_compacted(client: &Client, mut topic: NewTopic) -> Result<(), Unusable> {
    let name = topic.name.clone();
    client.disable_auto_create(&name);
    let configs = [("cleanup.policy", "compact"), ("segment.bytes", SEGMENT_BYTES)];
    topic.configs = configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    if !exists(client, &name).await? && is_reserved(client, &name).await? {
        return Err(not_promoted(&name, REPLACED));
    }
    if !ensure(client, topic).await? {
        return Ok(());
    }
    let configs = match client.admin().topic_configs(&name).await {
        Err(error) if error.is_retriable() => return Err(error.into()),
        // As in Kafka, a worker that may not read the topic's configuration trusts it.
        configs => configs.unwrap_or_default().into_iter(),
    };
    let configs = configs.filter_map(|config| Some((config.name, config.value?)));
    check_configs(&name, &configs.collect())
}

/// Whether a mirror is about to create a copy with this name.
async fn is_reserved(client: &Client, name: &str) -> Result<bool, ClientError> {
    match client.admin().topic_configs(RESERVED).await {
        Ok(names) => Ok(names.iter().any(|one| one.name == name)),
        // A cluster without mirroring has no such list.
        Err(error)
            if error.code() == Some(ErrorCode::UnknownTopicOrPartition)
                || !error.is_retriable() =>
        {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

fn not_promoted(name: &str, reason: &str) -> Unusable {
    // A producer would get the same code.
    Unusable::NotPromoted(ClientError::Refused {
        what: format!("use topic '{name}'"),
        code: ErrorCode::NotEnoughReplicas,
        message: Some(reason.to_owned()),
    })
}

/// The error of a worker whose node waits for a failback.
pub(crate) fn before_failback(name: &str) -> Unusable {
    not_promoted(name, AWAITED)
}

fn check_configs(name: &str, configs: &ConfigMap) -> Result<(), Unusable> {
    if MirrorState::of(configs).is_some_and(MirrorState::is_read_only) {
        return Err(not_promoted(name, MIRRORED));
    }
    match configs.get("cleanup.policy") {
        Some(policy) if policy.trim() != "compact" => Err(ClientError::InvalidConfig(format!(
            "topic {name} has cleanup.policy={policy}, which would delete Connect's state; set it to compact"
        )).into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use odeon_model::mirror::STATE;

    use super::*;

    #[test]
    fn a_copy_is_used_only_after_its_promotion() {
        let check = |state: &str| check_configs("t", &[(STATE.into(), state.into())].into());
        for state in ["copying", "sealed"] {
            let error = check(state).unwrap_err();
            assert!(
                matches!(&error, Unusable::NotPromoted(cause) if cause.is_retriable()),
                "{error:?}"
            );
        }
        assert!(check("promoted").is_ok());
    }
}
