//! `odeon topic`: create, list, describe, alter, delete.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand};
use odeon_client::{Admin, ClientError, ConfigChange, NewTopic, Topic};
pub(super) use odeon_connect::program::parse_pair;
use odeon_kernel::Ambient;
use odeon_kernel::clock::timeout;
use odeon_model::goal::{Goal, GoalRequest};
use odeon_model::{ErrorCode, TopicPartition, is_user_topic};
use serde_json::{Value, json};

use super::printable::printable;
use super::reassignment::{GOAL_INTERRUPTED, Mover, min_insync};
use super::units::{parse_bytes, parse_setting};
use super::{ClusterArgs, Failure, interruptible, interruptible_with, output};

mod adopt;
mod delete_records;
mod describe;
mod differences;
mod redrive;
mod restore;

#[derive(Debug, Subcommand)]
pub(super) enum TopicCommand {
    /// Create topics.
    Create(CreateArgs),
    /// List topics.
    List(ListArgs),
    /// Show the partitions, leaders, replicas, offsets, sizes and configuration of topics.
    Describe(describe::DescribeArgs),
    /// Add partitions to a topic, or change its replication factor or configuration.
    Alter(AlterArgs),
    /// Delete topics and all their records.
    Delete(DeleteArgs),
    /// Delete the oldest records of partitions. Without --execute, only shows the new start offsets.
    DeleteRecords(delete_records::DeleteRecordsArgs),
    /// Send the dead letters in a topic again, each at most once. Without --execute, only lists them.
    Redrive(redrive::RedriveArgs),
    /// Import topics from Apache Kafka's log directories.
    Adopt(adopt::AdoptArgs),
    /// Restore topics from tiered storage. Without --take-over, only shows what the store has.
    Restore(restore::RestoreArgs),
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
    /// Set a topic configuration property, such as retention.ms=7d or retention.bytes=10GiB. Can be repeated.
    #[arg(long = "config", short = 'c', value_name = "KEY=VALUE", value_parser = parse_setting)]
    configs: Vec<(String, String)>,
    /// Do not fail if a topic already exists. It stays as it is, with a warning if it differs from the options.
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
pub(super) struct AlterArgs {
    /// Name of the topic.
    #[arg(value_name = "TOPIC")]
    name: String,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// New total number of partitions. It cannot be less than the current number.
    #[arg(long, short = 'p', value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// New number of replicas of each partition. The command waits until they are in sync, and the cluster continues
    /// if it is interrupted.
    #[arg(long, short = 'r', value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    replication_factor: Option<u16>,
    /// Limit the copying to this many bytes per second into and out of each node, such as 50MiB [default: no limit].
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes, requires = "replication_factor")]
    throttle: Option<u64>,
    /// Set a topic configuration property, such as retention.ms=7d. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_setting)]
    set: Vec<(String, String)>,
    /// Reset a topic configuration property to its default. Can be repeated.
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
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
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(command: TopicCommand) -> Result<(), Failure> {
    match command {
        TopicCommand::Create(args) => interruptible(create(args)).await,
        TopicCommand::List(args) => interruptible(list(args)).await,
        TopicCommand::Describe(args) => interruptible(describe::run(args)).await,
        TopicCommand::Alter(args) => {
            let hint = if args.replication_factor.is_some() { GOAL_INTERRUPTED } else { "" };
            interruptible_with(hint, alter(args)).await
        }
        TopicCommand::Delete(args) => interruptible(delete(args)).await,
        TopicCommand::DeleteRecords(args) => interruptible(delete_records::run(args)).await,
        TopicCommand::Redrive(args) => interruptible(redrive::run(args)).await,
        TopicCommand::Restore(args) => interruptible(Box::pin(restore::run(args))).await,
        // It handles signals itself, so that a topic is imported completely.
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
                    let verb = if args.validate_only { "could be created" } else { "created" };
                    output::line(&format!("{name}: {verb}, {}", shown(counts)))?;
                }
            }
            Err(error)
                if args.if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) =>
            {
                if !args.json {
                    output::line(&format!("{name}: already exists"))?;
                }
                Box::pin(differences::warn(&admin, &name, &args)).await;
            }
            Err(error) => Failure::from(error).supersede(&mut failure),
        }
    }
    if args.json {
        output::json(&Value::Array(created))?;
    }
    failure.map_or(Ok(()), Err)
}

fn shown((partitions, replicas): (i32, i16)) -> String {
    format!("{}, {}", output::count(partitions, "partition"), output::count(replicas, "replica"))
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let admin = args.cluster.connect().await?.admin();
    let mut topics = admin.cluster().await?.topics();
    // Scripts rely on getting every topic that lacks Kafka's flag.
    let is_shown = |topic: &Topic| !topic.internal && (args.json || is_user_topic(&topic.name));
    topics.retain(|topic| args.internal || is_shown(topic));
    topics.sort_by_key(|topic| !is_user_topic(&topic.name));
    let moving = factors_of_moving(&admin, &topics).await;
    if args.json {
        let topics = topics.iter().map(|topic| {
            json!({
                "topic": &*topic.name,
                "id": topic.id.to_string(),
                "partitions": topic.partitions.len(),
                "replication_factor": replication_factor(topic, &moving),
                "internal": topic.internal,
                "user_topic": is_user_topic(&topic.name),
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
                replication_factor(topic, &moving).to_string(),
            ]
        })
        .collect();
    output::table(&["TOPIC", "PARTITIONS", "REPLICAS"], &rows)
}

/// The original number of replicas of each topic whose first partition is being reassigned. Topics can also be listed
/// without the permission or the controller that this needs, so a failure is a warning.
async fn factors_of_moving(admin: &Admin, topics: &[Arc<Topic>]) -> BTreeMap<Arc<str>, usize> {
    const LIMIT: Duration = Duration::from_secs(5);
    let mut firsts = topics.iter().filter_map(|topic| topic.partitions.first());
    if firsts.all(|one| one.isr.len() >= one.replicas.len()) {
        return BTreeMap::new();
    }
    let clock = Ambient::current().clock;
    let cause = match timeout(&*clock, LIMIT, Box::pin(admin.reassignments_if_permitted())).await {
        Ok(Ok(Some(all))) => {
            let moving = all.iter().filter(|one| one.partition.partition == 0);
            return moving.map(|one| (one.partition.topic.clone(), one.original().len())).collect();
        }
        Ok(Ok(None)) => "listing reassignments needs Describe on the cluster".to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "listing reassignments timed out".to_owned(),
    };
    output::note(&format!(
        "warning: the numbers of replicas may include unfinished copies: {cause}"
    ));
    BTreeMap::new()
}

/// The number of the first partition's replicas, without those that are being added.
fn replication_factor(topic: &Topic, moving: &BTreeMap<Arc<str>, usize>) -> usize {
    let all = topic.partitions.first().map_or(0, |one| one.replicas.len());
    moving.get(&topic.name).copied().unwrap_or(all)
}

async fn set_replication_factor(
    mover: &Mover,
    args: &AlterArgs,
    factor: usize,
) -> Result<(), Failure> {
    let goal = Goal::ReplicationFactor { topic: args.name.clone(), factor };
    let cluster = mover.admin.cluster().await?;
    let partitions = cluster.topic(&args.name).into_iter().flat_map(|topic| &topic.partitions);
    let counts = partitions
        .map(|one| (TopicPartition::new(args.name.as_str(), one.index), factor))
        .collect();
    min_insync::warn(&mover.admin, "this replication factor", counts).await?;
    mover.goals(GoalRequest::Set(goal.clone(), args.throttle)).await?;
    output::note("Waiting for the replicas. `odeon partition reassignments` shows their progress.");
    Box::pin(mover.follow(&[goal], &[], args.cluster.timeout())).await?;
    Box::pin(mover.confirm_factor(&args.name, factor)).await
}

async fn alter(args: AlterArgs) -> Result<(), Failure> {
    warn_of_ignored(&args.set);
    let keys: Vec<_> = args.set.iter().map(|(key, _)| key).collect();
    let mut result = json!({"topic": args.name, "partitions": args.partitions, "set": keys, "unset": args.unset});
    let sets = args.set.iter().cloned();
    let mut changes: Vec<_> = sets.map(|(key, value)| ConfigChange::Set(key, value)).collect();
    changes.extend(args.unset.iter().cloned().map(ConfigChange::Unset));
    if changes.is_empty() && args.partitions.is_none() && args.replication_factor.is_none() {
        return Err(Failure::usage(
            "nothing to change: specify --partitions, --replication-factor, --set or --unset",
        ));
    }
    let client = args.cluster.connect().await?;
    let admin = client.admin();
    let mut resize = None;
    if let Some(factor) = args.replication_factor {
        let mover = Mover::connect(admin.clone(), &args.cluster).await?;
        Box::pin(mover.validate_factor(factor.into())).await?;
        resize = Some((mover, factor));
    }
    let mut partitions = args.partitions;
    if let Some(count) = partitions {
        let current = Box::pin(client.topic(&args.name, false)).await?.partitions.len();
        if (count as usize) < current {
            let message = format!(
                "topic '{}' has {current} partitions, which cannot be reduced to {count}",
                args.name
            );
            return Err(Failure::new(message).hint("Nothing was changed."));
        }
        partitions = partitions.filter(|_| count as usize > current);
    }
    let is_changed = !changes.is_empty() || partitions.is_some() || resize.is_some();
    if !changes.is_empty() {
        admin.alter_topic_configs(&args.name, &changes).await?;
    }
    if let Some(count) = partitions {
        admin.create_partitions(&args.name, count).await?;
    }
    if let Some((mover, factor)) = resize {
        result["replication_factor"] = factor.into();
        Box::pin(set_replication_factor(&mover, &args, factor.into())).await?;
    }
    let outcome = if is_changed { "changed" } else { "unchanged" };
    output::result(args.json, &result, &format!("{}: {outcome}", args.name))
}

async fn delete(args: DeleteArgs) -> Result<(), Failure> {
    let admin = args.cluster.connect().await?.admin();
    let names: Vec<_> = args.names.iter().map(String::as_str).collect();
    let (mut failure, mut results) = (None, Vec::new());
    for (name, result) in admin.delete_topics(&names).await? {
        let is_missing =
            |error: &ClientError| error.code() == Some(ErrorCode::UnknownTopicOrPartition);
        match result {
            Err(error) if !(args.if_exists && is_missing(&error)) => {
                Failure::from(error).supersede(&mut failure)
            }
            _ if args.json => results.push(json!({"topic": name, "deleted": result.is_ok()})),
            Ok(()) => output::line(&format!("{name}: deleted"))?,
            Err(_) => output::line(&format!("{}: does not exist", printable(&name)))?,
        }
    }
    if args.json {
        output::json(&results.into())?;
    }
    failure.map_or(Ok(()), Err)
}
