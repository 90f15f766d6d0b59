//! `odeon topic describe`.

use std::collections::BTreeMap;

use clap::Args;
use indicatif::HumanBytes;
use odeon_client::{ConfigEntry, PartitionStats, Topic};
use odeon_model::{ErrorCode, TopicPartition};
use serde_json::{Value, json};

use super::{factors_of_moving, replication_factor, shown};
use crate::cli::printable::printable;
use crate::cli::{ClusterArgs, Failure, output, selection};

/// What acks=all means for a topic.
const DURABILITY: &str = "odeon.acks.durability";

type Stats = BTreeMap<TopicPartition, PartitionStats>;

#[derive(Debug, Args)]
pub(in crate::cli) struct DescribeArgs {
    /// Names of the topics to describe.
    #[arg(required = true, value_name = "TOPIC")]
    names: Vec<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Show all configuration properties, including inherited defaults.
    #[arg(long)]
    all_configs: bool,
    /// Print the topics as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: DescribeArgs) -> Result<(), Failure> {
    let admin = args.cluster.connect().await?.admin();
    let names: Vec<_> = args.names.iter().map(String::as_str).collect();
    let results = admin.describe_topics(&names).await?;
    let topics =
        Vec::from_iter(results.iter().filter_map(|(_, topic)| topic.as_ref().ok()).cloned());
    let partitions: Vec<_> = topics.iter().flat_map(|topic| selection::all_of(topic)).collect();
    let stats = admin.partition_stats(&partitions, args.cluster.node_timeout()).await?;
    // The JSON has no replication factor.
    let moving = factors_of_moving(&admin, if args.json { &[] } else { &topics[..] }).await;
    let (mut failure, mut described) = (None, Vec::new());
    for (_, result) in results {
        match result {
            Ok(topic) => {
                let mut configs = match admin.topic_configs(&topic.name).await {
                    Err(error)
                        if !args.all_configs
                            && error.code() == Some(ErrorCode::TopicAuthorizationFailed) =>
                    {
                        let name = printable(&topic.name);
                        output::note(&format!(
                            "warning: the configuration of {name} needs DescribeConfigs"
                        ));
                        None
                    }
                    configs => Some(configs?),
                };
                if let Some(configs) = &mut configs {
                    // The durability is always shown, because it determines what an acknowledgement guarantees.
                    configs.retain(|one| args.all_configs || one.is_set || one.name == DURABILITY);
                }
                if args.json {
                    described.push(to_json(&topic, configs.as_deref(), &stats));
                } else {
                    print(
                        &topic,
                        replication_factor(&topic, &moving),
                        &configs.unwrap_or_default(),
                        &stats,
                    )?;
                }
            }
            Err(error) => Failure::from(error).supersede(&mut failure),
        }
    }
    if args.json {
        output::json(&Value::Array(described))?;
    }
    failure.map_or(Ok(()), Err)
}

/// The stats of each partition, in the order of the topic's partitions.
fn stats_of(topic: &Topic, stats: &Stats) -> Vec<PartitionStats> {
    let partitions = selection::all_of(topic);
    partitions.map(|one| stats.get(&one).cloned().unwrap_or_default()).collect()
}

/// The size of one replica of each partition, if all are known.
fn size_bytes(stats: &[PartitionStats]) -> Option<u64> {
    stats.iter().map(|one| one.size_bytes).sum()
}

fn to_json(topic: &Topic, configs: Option<&[ConfigEntry]>, stats: &Stats) -> Value {
    let stats = stats_of(topic, stats);
    let partitions = topic.partitions.iter().zip(&stats).map(|(one, stats)| {
        json!({
            "partition": one.index,
            "leader": one.leader,
            "leader_epoch": one.leader_epoch,
            "replicas": one.replicas,
            "isr": one.isr,
            "offline": one.offline_replicas,
            "start_offset": stats.start_offset,
            "end_offset": stats.end_offset,
            "size_bytes": stats.size_bytes,
            "replica_size_bytes": stats.replica_sizes,
            "tiered": stats.tiered,
        })
    });
    let configs = configs.map(|all| all.iter().map(|one| (one.name.clone(), json!(one.value))));
    json!({
        "topic": &*topic.name,
        "id": topic.id.to_string(),
        "internal": topic.internal,
        "size_bytes": size_bytes(&stats),
        "partitions": partitions.collect::<Vec<_>>(),
        "configs": configs.map(serde_json::Map::from_iter),
    })
}

fn print(
    topic: &Topic,
    factor: usize,
    configs: &[ConfigEntry],
    stats: &Stats,
) -> Result<(), Failure> {
    let stats = stats_of(topic, stats);
    let counts = (
        i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
        i16::try_from(factor).unwrap_or(i16::MAX),
    );
    let size = size_bytes(&stats).map(|bytes| format!(", {}", HumanBytes(bytes)));
    let remote: Option<u64> = stats.iter().map(|one| one.tiered.as_ref()?.remote_bytes).sum();
    let remote = remote.map(|bytes| format!(" local, {} remote", HumanBytes(bytes)));
    let heading = format!(
        "{} ({}): {}{}{}",
        topic.name,
        topic.id,
        shown(counts),
        size.unwrap_or_default(),
        remote.unwrap_or_default()
    );
    output::line(&printable(&heading))?;
    for config in configs {
        let value = match &config.value {
            _ if config.is_sensitive => "[hidden]",
            Some(value) => value,
            None => "",
        };
        output::line(&printable(&format!("  {} = {value}", config.name)))?;
    }
    let list = |ids: &[i32]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let offset = |offset: Option<i64>| offset.map_or("-".to_owned(), |offset| offset.to_string());
    let rows = topic.partitions.iter().zip(&stats).map(|(one, stats)| {
        vec![
            format!("  {}", one.index),
            one.leader.map_or("none".to_owned(), |id| id.to_string()),
            one.leader_epoch.to_string(),
            list(&one.replicas),
            list(&one.isr),
            offset(stats.start_offset),
            offset(stats.end_offset),
            stats.size_bytes.map_or("-".to_owned(), |bytes| HumanBytes(bytes).to_string()),
        ]
    });
    let heads = ["  PARTITION", "LEADER", "EPOCH", "REPLICAS", "IN SYNC", "START", "END", "SIZE"];
    output::table(&heads, &rows.collect::<Vec<_>>())?;
    print_tiered(topic, &stats)
}

/// Prints nothing for a topic without tiered storage.
fn print_tiered(topic: &Topic, stats: &[PartitionStats]) -> Result<(), Failure> {
    let size =
        |bytes: Option<u64>| bytes.map_or("-".to_owned(), |bytes| HumanBytes(bytes).to_string());
    let (mut rows, mut errors) = (Vec::new(), Vec::new());
    for (partition, stats) in topic.partitions.iter().zip(stats) {
        let (index, Some(tiered)) = (partition.index, &stats.tiered) else {
            continue;
        };
        rows.push(vec![
            format!("  {index}"),
            tiered.local_start_offset.to_string(),
            size(stats.size_bytes),
            tiered.remote_end_offset.map_or("-".to_owned(), |end| end.to_string()),
            size(tiered.remote_bytes),
            size(Some(tiered.upload_lag_bytes)),
        ]);
        errors.extend(
            tiered.error.iter().map(|error| format!("  warning: partition {index}: {error}")),
        );
    }
    if !rows.is_empty() {
        output::line("  Tiered storage:")?;
        output::table(
            &[
                "  PARTITION",
                "LOCAL START",
                "LOCAL SIZE",
                "REMOTE END",
                "REMOTE SIZE",
                "UPLOAD LAG",
            ],
            &rows,
        )?;
    }
    errors.iter().try_for_each(|error| output::line(&printable(error)))
}
