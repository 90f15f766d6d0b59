//! `kafka-topics --describe`.

use std::collections::BTreeMap;
use std::sync::Arc;

use odeon_client::{
    Client, ClientError, ConfigSource, ErrorCode, Partition, PartitionId, Topic, TopicPartition,
};
use odeon_protocol::messages::DescribeTopicPartitionsRequest;
use odeon_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};

use super::TopicsArgs;
use crate::cli::scripts::connection::call;
use crate::cli::scripts::error::{ScriptError, check};
use crate::cli::scripts::java;
use crate::cli::scripts::print::{join, line};

pub(super) async fn print(
    client: &Client,
    args: &TopicsArgs,
    mut topics: Vec<Arc<Topic>>,
) -> Result<(), ScriptError> {
    let admin = client.admin();
    let reassignments: BTreeMap<_, _> = match admin.list_reassignments().await {
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            BTreeMap::new()
        }
        result => result?.into_iter().map(|one| (one.partition.clone(), one)).collect(),
    };
    let is_report = args.under_replicated_partitions
        || args.unavailable_partitions
        || args.under_min_isr_partitions
        || args.at_min_isr_partitions;
    java::sort_as_map(&mut topics, 1, |topic| java::hash(&topic.name));
    for topic in topics {
        let name = &*topic.name;
        let reassignment =
            |one: &Partition| reassignments.get(&TopicPartition::new(name, one.index));
        let factor = |one: &Partition| {
            reassignment(one).map_or(one.replicas.len(), |moving| moving.original().len())
        };
        let mut configs = Vec::new();
        for (_, result) in admin.topics_configs(&[name], &[]).await? {
            configs.extend(result?);
        }
        let min_isr = configs.iter().find(|config| config.name == "min.insync.replicas");
        let min_isr: usize =
            min_isr.and_then(|config| config.value.as_ref()?.parse().ok()).ok_or_else(|| {
                ScriptError::new(format!("topic '{name}' reports no min.insync.replicas"))
            })?;
        java::sort_as_map(&mut configs, java::DEFAULT_CAPACITY, |config| java::hash(&config.name));
        configs.retain(|config| config.source != ConfigSource::Default);
        if !(is_report || args.topics_with_overrides && configs.is_empty()) {
            let configs = configs
                .iter()
                .map(|one| format!("{}={}", one.name, one.value.as_deref().unwrap_or("null")));
            line(&format!(
                "Topic: {name}\tTopicId: {}\tPartitionCount: {}\tReplicationFactor: {}\tConfigs: {}",
                topic.id,
                topic.partitions.len(),
                topic.partitions.first().map_or(0, factor),
                join(configs, ",")
            ))?;
        }
        if args.topics_with_overrides {
            continue;
        }
        let eligible = eligible_leaders(client, name).await?;
        let is_shown = |one: &&Partition| {
            !is_report
                || args.under_replicated_partitions && one.isr.len() < factor(one)
                || args.unavailable_partitions && one.leader.is_none()
                || args.under_min_isr_partitions
                    && (one.leader.is_none() || one.isr.len() < min_isr)
                || args.at_min_isr_partitions && one.isr.len() == min_isr
        };
        for one in topic.partitions.iter().filter(is_shown) {
            let moving = reassignment(one).map(|moving| {
                let (adding, removing) = (join(&moving.adding, ","), join(&moving.removing, ","));
                format!("\tAdding Replicas: {adding}\tRemoving Replicas: {removing}")
            });
            line(&format!(
                "\tTopic: {name}\tPartition: {}\tLeader: {}\tReplicas: {}\tIsr: {}{}\t{}",
                one.index,
                one.leader.map_or_else(|| "none".to_owned(), |id| id.to_string()),
                join(&one.replicas, ","),
                join(&one.isr, ","),
                moving.unwrap_or_default(),
                eligible.get(&one.index).map_or("Elr: N/A\tLastKnownElr: N/A", String::as_str),
            ))?;
        }
    }
    Ok(())
}

/// Returns the last two columns of each partition, or nothing if the broker is too old to report them.
async fn eligible_leaders(
    client: &Client,
    topic: &str,
) -> Result<BTreeMap<PartitionId, String>, ClientError> {
    let mut columns = BTreeMap::new();
    let mut request = DescribeTopicPartitionsRequest::default();
    request.topics.push(TopicRequest { name: topic.to_owned(), ..Default::default() });
    loop {
        let response = match call(client, None, 0, &request).await {
            Err(ClientError::Unsupported { .. }) => return Ok(columns),
            response => response?,
        };
        let before = columns.len();
        for described in response.topics {
            check(&format!("describe topic '{topic}'"), described.error_code, None)?;
            for one in described.partitions {
                let lists = [one.eligible_leader_replicas, one.last_known_elr];
                let [elr, last] = lists.map(|ids| join(ids.unwrap_or_default(), ","));
                columns.insert(one.partition_index, format!("Elr: {elr}\tLastKnownElr: {last}"));
            }
        }
        let Some(next) = response.next_cursor.filter(|_| columns.len() > before) else {
            return Ok(columns);
        };
        request.cursor = Some(Cursor {
            topic_name: next.topic_name,
            partition_index: next.partition_index,
            ..Default::default()
        });
    }
}
