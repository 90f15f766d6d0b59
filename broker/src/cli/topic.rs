//! `odeon topic`: create, list, describe, alter, delete.

use clap::{Args, Subcommand};
use odeon_client::{Admin, ConfigChange, ConfigEntry, NewTopic, Topic};
use odeon_model::ErrorCode;
use serde_json::{Value, json};

use super::printable::printable;
use super::{ClusterArgs, Failure, interruptible, output};

/// What acks=all means for a topic.
const DURABILITY: &str = "odeon.acks.durability";

mod adopt;

#[derive(Debug, Subcommand)]
pub(super) enum TopicCommand {
    /// Create topics.
    Create(CreateArgs),
    /// List topics.
    List(ListArgs),
    /// Show the partitions, leaders, replicas and configuration of topics.
    Describe(DescribeArgs),
    /// Add partitions to a topic, or change its configuration.
    Alter(AlterArgs),
    /// Delete topics and all their records.
    Delete(DeleteArgs),
    /// Import topics from Apache Kafka's log directories.
    Adopt(adopt::AdoptArgs),
}

#[derive(Debug, Args)]
pub(super) struct CreateArgs {
    /// Names of the topics to create.
    #[arg(required = true, value_name = "TOPIC")]
    names: Vec<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Number of partitions [default: the broker's num.partitions].
    #[arg(long, short = 'p', value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Number of replicas of each partition [default: the broker's default.replication.factor].
    #[arg(long, short = 'r', value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Set a topic configuration property, such as retention.ms=-1. Can be repeated.
    #[arg(long = "config", short = 'c', value_name = "KEY=VALUE", value_parser = parse_pair)]
    configs: Vec<(String, String)>,
    /// Do not fail if a topic already exists.
    #[arg(long)]
    if_not_exists: bool,
    /// Check that the topics can be created, without creating them.
    #[arg(long)]
    validate_only: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Include internal topics such as __consumer_offsets.
    #[arg(long)]
    internal: bool,
    /// Print the topics as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct DescribeArgs {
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

#[derive(Debug, Args)]
pub(super) struct AlterArgs {
    /// Name of the topic.
    #[arg(value_name = "TOPIC")]
    name: String,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// New total number of partitions. It must be larger than the current number.
    #[arg(long, short = 'p', value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Set a topic configuration property. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    set: Vec<(String, String)>,
    /// Reset a topic configuration property to its default. Can be repeated.
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
}

#[derive(Debug, Args)]
pub(super) struct DeleteArgs {
    /// Names of the topics to delete.
    #[arg(required = true, value_name = "TOPIC")]
    names: Vec<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Do not fail if a topic does not exist.
    #[arg(long)]
    if_exists: bool,
}

/// Reads `KEY=VALUE`.
pub(super) fn parse_pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    if key.trim().is_empty() {
        return Err("expected KEY=VALUE".to_owned());
    }
    Ok((key.trim().to_owned(), value.to_owned()))
}

pub(super) async fn run(command: TopicCommand) -> Result<(), Failure> {
    match command {
        TopicCommand::Create(args) => interruptible(create(args)).await,
        TopicCommand::List(args) => interruptible(list(args)).await,
        TopicCommand::Describe(args) => interruptible(describe(args)).await,
        TopicCommand::Alter(args) => interruptible(alter(args)).await,
        TopicCommand::Delete(args) => interruptible(delete(args)).await,
        // It sees to signals itself: a topic is taken over whole.
        TopicCommand::Adopt(args) => Box::pin(adopt::run(args)).await,
    }
}

/// Warns of configs that Odeon stores but does not act on. The cluster may be Kafka's, so they are sent anyway.
fn warn_of_ignored(configs: &[(String, String)]) {
    use odeon_model::config::{find_topic, review_setting};
    for (key, value) in configs {
        if let Some(ignored) = find_topic(key).and_then(|def| review_setting(def, value)) {
            output::note(&format!("warning: Odeon brokers do not honour {ignored}"));
        }
    }
}

async fn create(args: CreateArgs) -> Result<(), Failure> {
    warn_of_ignored(&args.configs);
    let admin = args.cluster.connect().await?.admin();
    let topics = args.names.iter().map(|name| NewTopic {
        partitions: args.partitions,
        replication_factor: args.replication_factor,
        configs: args.configs.clone(),
        ..NewTopic::named(name)
    });
    let topics: Vec<_> = topics.collect();
    let results = admin.create_topics(&topics, args.validate_only).await?;
    let mut failure = None;
    let mut created = Vec::new();
    for (name, result) in results {
        match result {
            Ok(topic) => {
                let counts = (topic.partitions, topic.replication_factor);
                if args.json {
                    created.push(json!({
                        "topic": name,
                        "id": topic.id.to_string(),
                        "partitions": counts.0,
                        "replication_factor": counts.1,
                    }));
                } else {
                    let verb = if args.validate_only {
                        "could be created"
                    } else {
                        "created"
                    };
                    output::line(&format!("{name}: {verb}, {}", shown(counts)))?;
                }
            }
            Err(error)
                if args.if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) =>
            {
                if !args.json {
                    output::line(&format!("{name}: already exists"))?;
                }
            }
            Err(error) => failure = last(failure, error.into()),
        }
    }
    if args.json {
        output::json(&Value::Array(created))?;
    }
    failure.map_or(Ok(()), Err)
}

fn shown((partitions, replicas): (i32, i16)) -> String {
    let plural = |count: i32| if count == 1 { "" } else { "s" };
    format!(
        "{partitions} partition{}, {replicas} replica{}",
        plural(partitions),
        plural(i32::from(replicas))
    )
}

/// Reports all failures but the last, which ends the command.
fn last(before: Option<Failure>, failure: Failure) -> Option<Failure> {
    if let Some(before) = before {
        let _ = before.report();
    }
    Some(failure)
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let admin = args.cluster.connect().await?.admin();
    let topics = admin.cluster().await?.topics();
    let topics: Vec<_> = topics
        .into_iter()
        .filter(|topic| args.internal || !topic.internal)
        .collect();
    if args.json {
        let topics = topics.iter().map(|topic| {
            json!({
                "topic": &*topic.name,
                "id": topic.id.to_string(),
                "partitions": topic.partitions.len(),
                "replication_factor": replication_factor(topic),
                "internal": topic.internal,
            })
        });
        return output::json(&topics.collect());
    }
    let rows: Vec<_> = topics
        .iter()
        .map(|topic| {
            vec![
                topic.name.to_string(),
                topic.partitions.len().to_string(),
                replication_factor(topic).to_string(),
            ]
        })
        .collect();
    output::table(&["TOPIC", "PARTITIONS", "REPLICAS"], &rows)
}

fn replication_factor(topic: &Topic) -> usize {
    topic.partitions.first().map_or(0, |one| one.replicas.len())
}

async fn describe(args: DescribeArgs) -> Result<(), Failure> {
    let admin = args.cluster.connect().await?.admin();
    let names: Vec<_> = args.names.iter().map(String::as_str).collect();
    let mut failure = None;
    let mut described = Vec::new();
    for (_, result) in admin.describe_topics(&names).await? {
        match result {
            Ok(topic) => {
                let mut configs = admin.topic_configs(&topic.name).await?;
                // What an acknowledgement is worth is never a secret.
                configs.retain(|one| args.all_configs || one.is_set || one.name == DURABILITY);
                if args.json {
                    described.push(to_json(&topic, &configs));
                } else {
                    print(&topic, &configs)?;
                }
            }
            Err(error) => failure = last(failure, error.into()),
        }
    }
    if args.json {
        output::json(&Value::Array(described))?;
    }
    failure.map_or(Ok(()), Err)
}

fn to_json(topic: &Topic, configs: &[ConfigEntry]) -> Value {
    let partitions = topic.partitions.iter().map(|one| {
        json!({
            "partition": one.index,
            "leader": one.leader,
            "leader_epoch": one.leader_epoch,
            "replicas": one.replicas,
            "isr": one.isr,
            "offline": one.offline_replicas,
        })
    });
    let configs = configs
        .iter()
        .map(|one| (one.name.clone(), json!(one.value)));
    json!({
        "topic": &*topic.name,
        "id": topic.id.to_string(),
        "internal": topic.internal,
        "partitions": partitions.collect::<Vec<_>>(),
        "configs": configs.collect::<serde_json::Map<_, _>>(),
    })
}

fn print(topic: &Topic, configs: &[ConfigEntry]) -> Result<(), Failure> {
    let counts = (
        i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
        i16::try_from(replication_factor(topic)).unwrap_or(i16::MAX),
    );
    output::line(&format!("{} ({}): {}", topic.name, topic.id, shown(counts)))?;
    for config in configs {
        let value = match &config.value {
            _ if config.is_sensitive => "[hidden]",
            Some(value) => value,
            None => "",
        };
        output::line(&printable(&format!("  {} = {value}", config.name)))?;
    }
    let list = |ids: &[i32]| {
        ids.iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(",")
    };
    let rows: Vec<_> = topic
        .partitions
        .iter()
        .map(|one| {
            vec![
                format!("  {}", one.index),
                one.leader.map_or("none".to_owned(), |id| id.to_string()),
                one.leader_epoch.to_string(),
                list(&one.replicas),
                list(&one.isr),
            ]
        })
        .collect();
    output::table(
        &["  PARTITION", "LEADER", "EPOCH", "REPLICAS", "IN SYNC"],
        &rows,
    )
}

async fn alter(args: AlterArgs) -> Result<(), Failure> {
    warn_of_ignored(&args.set);
    let sets = args.set.into_iter();
    let mut changes: Vec<_> = sets
        .map(|(key, value)| ConfigChange::Set(key, value))
        .collect();
    changes.extend(args.unset.into_iter().map(ConfigChange::Unset));
    if changes.is_empty() && args.partitions.is_none() {
        return Err(Failure::usage(
            "nothing to change: specify --partitions, --set or --unset",
        ));
    }
    let admin: Admin = args.cluster.connect().await?.admin();
    if !changes.is_empty() {
        admin.alter_topic_configs(&args.name, &changes).await?;
    }
    if let Some(count) = args.partitions {
        admin.create_partitions(&args.name, count).await?;
    }
    output::line(&format!("{}: changed", args.name))
}

async fn delete(args: DeleteArgs) -> Result<(), Failure> {
    let admin = args.cluster.connect().await?.admin();
    let names: Vec<_> = args.names.iter().map(String::as_str).collect();
    let mut failure = None;
    for (name, result) in admin.delete_topics(&names).await? {
        match result {
            Ok(()) => output::line(&format!("{name}: deleted"))?,
            Err(error)
                if args.if_exists && error.code() == Some(ErrorCode::UnknownTopicOrPartition) =>
            {
                output::line(&format!("{}: does not exist", printable(&name)))?;
            }
            Err(error) => failure = last(failure, error.into()),
        }
    }
    failure.map_or(Ok(()), Err)
}
