//! What a queue (share group) has in addition to other groups: records in flight, a dead letter topic and settings.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use odeon_client::{ConfigResource, TopicPartition};
use odeon_gateway::{Operation, Resource};
use serde_json::Value;

use super::offsets::Leaders;
use super::{ApiError, Call, topics};
use crate::agent::{LockedRecords, Task};

/// How many records the members hold in each partition whose leader responds. Only the leaders know that.
///
/// The call's client must have the metadata of the partitions.
pub(super) async fn in_flight(
    call: &Call,
    group: &str,
    partitions: Vec<TopicPartition>,
) -> Result<BTreeMap<TopicPartition, i64>, ApiError> {
    let leaders = Leaders::of(&call.client().await?.cluster(), partitions);
    let requests = leaders.nodes().map(|(node, _)| async move {
        let task = Task::LockedRecords(group.to_owned());
        let reply = call.link.run(node, task).await?;
        serde_json::from_slice::<LockedRecords>(&reply).map_err(ApiError::internal)
    });
    let mut counts = BTreeMap::new();
    for ((_, partitions), reply) in leaders.nodes().zip(join_all(requests).await) {
        match reply {
            Ok(locked) => counts.extend(partitions.iter().map(|one| {
                let topic = locked.get(&*one.topic);
                let count = topic.and_then(|topic| topic.get(&one.partition));
                (one.clone(), count.copied().unwrap_or(0))
            })),
            Err(error) => {
                call.warn(format!("the number of records in flight is unknown: {}", error.message))
            }
        }
    }
    Ok(counts)
}

/// Adds `in_flight`, `configs` and `dead_letter_topic` to a queue's JSON, as far as they are known.
pub(super) async fn add_details(
    call: &Call,
    group: &str,
    partitions: Vec<TopicPartition>,
    json: &mut Value,
) -> Result<(), ApiError> {
    let counts = in_flight(call, group, partitions.clone()).await?;
    let total: Option<i64> = partitions.iter().map(|one| counts.get(one)).sum();
    json["in_flight"] = total.into();
    let resource = ConfigResource::Group(group.to_owned());
    if call.may(Operation::DescribeConfigs, Resource::group(group))
        && let Some(Value::Array(mut configs)) =
            call.optional(topics::configs_of(call, &resource).await)
    {
        configs.retain(|config| {
            let name = config["name"].as_str().unwrap_or_default();
            name.starts_with("share.") || name.starts_with("errors.deadletterqueue.")
        });
        let topic = (configs.iter())
            .find(|config| config["name"] == "errors.deadletterqueue.topic.name")
            .and_then(|config| config["value"].as_str());
        let mut topic = topic.map(str::trim).filter(|name| !name.is_empty());
        if call.gateway().node.image.get().share_version() < 2 && topic.take().is_some() {
            call.warn("the dead letter topic is not used until `odeon cluster upgrade`".to_owned());
        }
        json["dead_letter_topic"] = topic.into();
        json["configs"] = configs.into();
    }
    Ok(())
}
