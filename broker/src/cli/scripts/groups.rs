//! `kafka-consumer-groups`. Kafka: `ConsumerGroupCommand`.
//!
//! Kafka's script prints any error and exits with 0. This one does so only if a group or topic is missing or in use.

use std::time::Duration;

use clap::{ArgGroup, Args};
use odeon_client::{Admin, ClientConfig, ClientError, GroupListing};

use super::connection::{ConnectionArgs, connect};
use super::error::{ScriptError, exception, message};
use super::java;
use super::print::{Width, join, line, paragraph, table};
use crate::cli::Failure;

mod describe;
mod offsets;
mod reset_file;

const STATES: [&str; 7] = [
    "Assigning",
    "CompletingRebalance",
    "Dead",
    "Empty",
    "PreparingRebalance",
    "Reconciling",
    "Stable",
];
const TYPES: [&str; 2] = ["Classic", "Consumer"];

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("action").required(true)))]
#[command(group(ArgGroup::new("view").conflicts_with_all(["delete", "reset_offsets", "delete_offsets"])))]
#[command(group(ArgGroup::new("scope").multiple(true).args(["topic", "all_topics", "from_file"])))]
pub(in crate::cli) struct GroupsArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// List consumer groups.
    #[arg(long, group = "action")]
    list: bool,
    /// Describe groups.
    #[arg(long, group = "action", requires = "groups")]
    describe: bool,
    /// Delete groups that have no members.
    #[arg(long, group = "action", requires = "groups")]
    delete: bool,
    /// Reset the offsets of groups that have no members.
    #[arg(long, group = "action", requires_all = ["groups", "scope", "target"])]
    reset_offsets: bool,
    /// Delete a group's offsets of --topic.
    #[arg(long, group = "action", requires_all = ["groups", "topics"])]
    #[arg(conflicts_with_all = ["all_groups", "all_topics"])]
    delete_offsets: bool,
    /// A group. Can be repeated.
    #[arg(long, group = "groups", conflicts_with = "list")]
    group: Vec<String>,
    /// All consumer groups.
    #[arg(long, group = "groups")]
    all_groups: bool,
    /// A topic, or some of its partitions as in orders:0,1. Can be repeated.
    #[arg(long, group = "topics", conflicts_with_all = ["list", "describe", "delete"])]
    topic: Vec<String>,
    /// All partitions for which the group has an offset.
    #[arg(long, group = "topics")]
    all_topics: bool,
    /// Describe offsets and lag (the default).
    #[arg(long = "offsets", group = "view", conflicts_with = "list")]
    _offsets: bool,
    /// Describe members.
    #[arg(long, group = "view", conflicts_with = "list")]
    members: bool,
    /// Show each group's state. With --list, a value selects states.
    #[arg(long, group = "view", num_args = 0..=1, value_delimiter = ',', value_parser = STATES, ignore_case = true)]
    state: Option<Vec<String>>,
    /// With --list, show each group's type. A value selects types.
    #[arg(long = "type", num_args = 0..=1, value_delimiter = ',', value_parser = TYPES, ignore_case = true)]
    #[arg(conflicts_with_all = ["describe", "delete", "reset_offsets", "delete_offsets"])]
    types: Option<Vec<String>>,
    /// Also describe epochs and assignments.
    #[arg(long)]
    verbose: bool,
    /// How long to retry a request.
    #[arg(long, value_name = "MS", default_value_t = 30_000)]
    timeout: u32,
    #[command(flatten)]
    reset: offsets::ResetArgs,
}

pub(super) async fn run(args: &GroupsArgs) -> Result<(), Failure> {
    if args.describe && args.state.as_ref().is_some_and(|states| !states.is_empty()) {
        return Err(Failure::new("with --describe, --state takes no value"));
    }
    let mut config = args.connection.config()?;
    config.api_timeout = Duration::from_millis(args.timeout.into());
    match execute(args, config).await {
        Ok(()) => Ok(()),
        Err(ScriptError::Other(failure)) => Err(failure),
        Err(ScriptError::Client(error)) => {
            let (text, with_class) = (message(&error), exception(error)?);
            let cause = if args.reset_offsets { text } else { with_class };
            paragraph(&format!("Error: Executing consumer group command failed due to {cause}"))
        }
    }
}

async fn execute(args: &GroupsArgs, config: ClientConfig) -> Result<(), ScriptError> {
    let client = connect(config, 1).await?;
    let admin = client.admin();
    if args.list {
        return Ok(list(args, consumer_groups(&admin).await?)?);
    }
    let mut ids = args.group.clone();
    if args.all_groups {
        ids.extend(consumer_groups(&admin).await?.into_iter().map(|group| group.group_id));
    }
    ids.sort();
    ids.dedup();
    if args.describe {
        return Box::pin(describe::print(&client, args, &ids)).await;
    }
    java::sort_as_map(&mut ids, java::DEFAULT_CAPACITY, |id| java::hash(id));
    match &ids[..] {
        _ if args.delete => delete(&admin, &ids).await,
        _ if args.reset_offsets => Box::pin(offsets::reset(&admin, args, &ids)).await,
        [id] if args.delete_offsets => Box::pin(offsets::delete(&admin, id, &args.topic)).await,
        _ => Err(ScriptError::new("--delete-offsets takes one --group")),
    }
}

async fn consumer_groups(admin: &Admin) -> Result<Vec<GroupListing>, ClientError> {
    let mut groups = admin.list_groups().await?;
    groups.retain(|group| matches!(group.protocol_type.as_str(), "" | "consumer"));
    Ok(groups)
}

fn list(args: &GroupsArgs, mut groups: Vec<GroupListing>) -> Result<(), Failure> {
    let selects = |filter: &Option<Vec<String>>, value: &str| {
        let filter = filter.as_deref().unwrap_or_default();
        filter.is_empty() || filter.iter().any(|one| one.eq_ignore_ascii_case(value))
    };
    groups.retain(|group| selects(&args.state, &group.state) && selects(&args.types, &group.kind));
    java::sort_as_map(&mut groups, java::DEFAULT_CAPACITY, |group| java::hash(&group.group_id));
    if args.state.is_none() && args.types.is_none() {
        return groups.iter().try_for_each(|group| line(&group.group_id));
    }
    let longest = groups.iter().map(|group| group.group_id.chars().count()).fold(15, usize::max);
    let columns = [
        ("GROUP", Width::Fixed(longest + 10)),
        ("TYPE", Width::Fixed(20).only_if(args.types.is_some())),
        ("STATE", Width::Fixed(20).only_if(args.state.is_some())),
    ];
    let row = |group: GroupListing| {
        let kind = TYPES.into_iter().find(|kind| kind.eq_ignore_ascii_case(&group.kind));
        [group.group_id, kind.unwrap_or("Unknown").to_owned(), group.state]
    };
    table(columns, &groups.into_iter().map(row).collect::<Vec<_>>())
}

async fn delete(admin: &Admin, ids: &[String]) -> Result<(), ScriptError> {
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    for id in ids {
        match admin.delete_group(id).await {
            Ok(()) => deleted.push(format!("'{id}'")),
            Err(mut error) => {
                // Kafka 4.3 uses a version of the request whose response has no message.
                if let ClientError::Refused { message: text, .. } = &mut error {
                    *text = None;
                }
                let cause = exception(error)?;
                failed.push(format!("* Group '{id}' could not be deleted due to: {cause}"));
            }
        }
    }
    let deleted = join(deleted, ", ");
    if failed.is_empty() {
        return Ok(line(&format!(
            "Deletion of requested consumer groups ({deleted}) was successful."
        ))?);
    }
    paragraph("Error: Deletion of some consumer groups failed:")?;
    failed.iter().try_for_each(|text| line(text))?;
    if !deleted.is_empty() {
        paragraph(&format!("These consumer groups were deleted successfully: {deleted}"))?;
    }
    Ok(())
}
