//! `kafka-topics`. Kafka: `TopicCommand`.

use std::sync::Arc;

use clap::{ArgGroup, Args};
use odeon_client::{Admin, ErrorCode, NewTopic, NodeId, PartitionId, Topic};
use odeon_connect::data::JavaRegex;

use super::connection::{ConnectionArgs, connect};
use super::error::{ScriptError, message};
use super::print::line;
use crate::cli::Failure;

mod describe;

const COLLISION_WARNING: &str = "WARNING: Due to limitations in metric names, topics with a period ('.') or \
    underscore ('_') could collide. To avoid issues it is best to use either, but not both.";

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("action").required(true)), allow_negative_numbers = true)]
#[command(group(ArgGroup::new("report").multiple(true).conflicts_with_all(["list", "create", "alter", "delete"])))]
pub(in crate::cli) struct TopicsArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// List topics.
    #[arg(long, group = "action")]
    list: bool,
    /// Describe topics and their partitions.
    #[arg(long, group = "action")]
    describe: bool,
    /// Create a topic.
    #[arg(long, group = "action", requires = "topic")]
    create: bool,
    /// Add partitions to topics.
    #[arg(long, group = "action", requires = "topic")]
    alter: bool,
    /// Delete topics.
    #[arg(long, group = "action", requires = "topic")]
    delete: bool,
    /// The topic. Except with --create, it is a regular expression or a comma-separated list.
    #[arg(long)]
    topic: Option<String>,
    /// The number of partitions [default: the cluster's].
    #[arg(long, alias = "partition", conflicts_with_all = ["list", "describe", "delete"])]
    partitions: Option<i32>,
    /// The number of replicas of a new topic [default: the cluster's].
    #[arg(long, conflicts_with_all = ["list", "describe", "delete", "alter"])]
    replication_factor: Option<i32>,
    /// The brokers of each partition of a new topic, as in 1:2,2:3.
    #[arg(long, conflicts_with_all = ["list", "describe", "delete", "replication_factor"])]
    replica_assignment: Option<String>,
    /// A config of a new topic. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", conflicts_with_all = ["list", "describe", "delete"])]
    config: Vec<String>,
    /// Succeed if no topic matches.
    #[arg(long, conflicts_with_all = ["list", "create"])]
    if_exists: bool,
    /// Succeed if the topic to create exists.
    #[arg(long, conflicts_with_all = ["list", "describe", "delete", "alter"])]
    if_not_exists: bool,
    /// Leave out internal topics.
    #[arg(long, conflicts_with_all = ["create", "delete", "alter"])]
    exclude_internal: bool,
    /// Describe only partitions with a replica that is not in sync.
    #[arg(long, group = "report")]
    under_replicated_partitions: bool,
    /// Describe only partitions without a leader.
    #[arg(long, group = "report")]
    unavailable_partitions: bool,
    /// Describe only partitions with fewer in-sync replicas than min.insync.replicas.
    #[arg(long, group = "report")]
    under_min_isr_partitions: bool,
    /// Describe only partitions with exactly min.insync.replicas in sync.
    #[arg(long, group = "report")]
    at_min_isr_partitions: bool,
    /// Describe only topics with configs that are not defaults, without their partitions.
    #[arg(long, conflicts_with_all = ["report", "list", "create", "alter", "delete"])]
    topics_with_overrides: bool,
}

pub(super) async fn run(args: &TopicsArgs) -> Result<(), Failure> {
    if args.alter && !args.config.is_empty() {
        let hint = "Use `kafka-configs --alter` or `odeon topic alter --set`.";
        return Err(Failure::new("--alter does not support --config").hint(hint));
    }
    if args.replica_assignment.is_some() && (args.alter || args.partitions.is_some()) {
        let failure =
            Failure::new("--replica-assignment is not supported with --alter or --partitions");
        return Err(failure.hint("Use `odeon partition reassign` to move replicas."));
    }
    if args.alter && args.partitions.is_none() {
        return Err(Failure::new("--alter needs --partitions"));
    }
    let (text, failure) = match execute(args, args.connection.config()?).await {
        Ok(()) => return Ok(()),
        Err(ScriptError::Client(error)) => (message(&error), error.into()),
        Err(ScriptError::Other(failure)) => (failure.to_string(), failure),
    };
    line(&format!("Error while executing topic command : {text}"))?;
    Err(failure)
}

async fn execute(args: &TopicsArgs, config: odeon_client::ClientConfig) -> Result<(), ScriptError> {
    let client = connect(config, 1).await?;
    let (admin, name) = (client.admin(), args.topic.as_deref().unwrap_or_default());
    if args.create {
        return create(&admin, args, name).await;
    }
    let topics = select(admin.cluster().await?.topics(), args)?;
    let names: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
    if args.list {
        let lines = if names.is_empty() { vec![""] } else { names };
        lines.into_iter().try_for_each(line)?;
    } else if topics.is_empty() {
        if !name.is_empty() && !args.if_exists {
            return Err(ScriptError::new(format!("Topic '{name}' does not exist as expected")));
        }
    } else if args.describe {
        Box::pin(describe::print(&client, args, topics)).await?;
    } else if args.delete {
        admin.delete_topics(&names).await?.into_iter().try_for_each(|(_, result)| result)?;
    } else if let Some(count) = args.partitions {
        let mut result = Ok(());
        for name in names {
            result = result.and(admin.create_partitions(name, count).await);
        }
        result?;
    }
    Ok(())
}

/// Kafka: `TopicFilter`.
pub(super) fn topic_filter(pattern: &str) -> Result<JavaRegex, Failure> {
    let pattern = pattern.trim().replace(',', "|").replace(' ', "");
    let regex = JavaRegex::new("--topic", pattern.trim_matches(['"', '\'']));
    regex.map_err(|error| Failure::new(error.to_string()))
}

fn select(mut topics: Vec<Arc<Topic>>, args: &TopicsArgs) -> Result<Vec<Arc<Topic>>, ScriptError> {
    topics.retain(|topic| !(args.exclude_internal && topic.internal));
    if let Some(pattern) = &args.topic {
        let regex = topic_filter(pattern)?;
        topics.retain(|topic| regex.matches(&topic.name));
    }
    Ok(topics)
}

async fn create(admin: &Admin, args: &TopicsArgs, name: &str) -> Result<(), ScriptError> {
    let mut topic = NewTopic::named(name);
    for config in &args.config {
        let (key, value) = config.split_once('=').ok_or_else(|| ScriptError::new(
            "requirement failed: Invalid topic config: all configs to be added must be in the format \"key=val\".",
        ))?;
        topic.configs.retain(|(earlier, _)| earlier != key.trim());
        topic.configs.push((key.trim().to_owned(), value.trim().to_owned()));
    }
    if let Some(text) = &args.replica_assignment {
        let invalid = || ScriptError::new("--replica-assignment takes broker ids, as in 1:2,2:3");
        topic.assignment = parse_assignment(text).ok_or_else(invalid)?;
    }
    if name.contains(['.', '_']) {
        line(COLLISION_WARNING)?;
    }
    topic.replication_factor = match args.replication_factor.map(i16::try_from) {
        None => None,
        Some(Ok(factor @ 1..)) => Some(factor),
        Some(_) => {
            return Err(ScriptError::new(
                "The replication factor must be between 1 and 32767 inclusive",
            ));
        }
    };
    if args.partitions.is_some_and(|count| count < 1) {
        return Err(ScriptError::new("The partitions must be greater than 0"));
    }
    topic.partitions = args.partitions;
    for (_, result) in admin.create_topics(&[topic], false).await? {
        match result {
            Ok(_) => line(&format!("Created topic {name}."))?,
            Err(error)
                if args.if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn parse_assignment(text: &str) -> Option<Vec<(PartitionId, Vec<NodeId>)>> {
    let brokers = |list: &str| {
        list.split(':').map(|id| id.trim().parse().ok()).collect::<Option<Vec<NodeId>>>()
    };
    (0..).zip(text.split(',')).map(|(index, list)| Some((index, brokers(list)?))).collect()
}
