//! Partitions as a command line names them: `TOPIC` or `TOPIC:NUMBER,...`.

use std::collections::BTreeSet;

use odeon_client::{Client, Topic};
use odeon_model::TopicPartition;

use super::Failure;

/// The value name of such an argument, for `--help`.
pub(super) const PARTITIONS: &str = "TOPIC[:NUMBER,...]";

/// Returns the named partitions, which must exist.
pub(super) async fn named(
    client: &Client,
    arguments: &[String],
) -> Result<BTreeSet<TopicPartition>, Failure> {
    let mut partitions = BTreeSet::new();
    for text in arguments {
        let Some((name, numbers)) = text.split_once(':') else {
            partitions.extend(all_of(&*client.topic(text, false).await?));
            continue;
        };
        let topic = client.topic(name, false).await?;
        for number in numbers.split(',') {
            let index = number.trim().parse().ok();
            let found = index.and_then(|index| topic.partition(index));
            let found = found.ok_or_else(|| {
                Failure::usage(format!("topic '{name}' has no partition '{number}'"))
            })?;
            partitions.insert(TopicPartition::new(name, found.index));
        }
    }
    Ok(partitions)
}

/// Like [`named`], but returns all partitions of the cluster if none is named.
pub(super) async fn named_or_all(
    client: &Client,
    arguments: &[String],
) -> Result<BTreeSet<TopicPartition>, Failure> {
    if !arguments.is_empty() {
        return named(client, arguments).await;
    }
    let topics = client.admin().cluster().await?.topics();
    Ok(topics.iter().flat_map(|topic| all_of(topic)).collect())
}

/// Returns all partitions of a topic.
pub(super) fn all_of(topic: &Topic) -> impl Iterator<Item = TopicPartition> {
    let partitions = topic.partitions.iter();
    partitions.map(|one| TopicPartition::new(topic.name.clone(), one.index))
}
