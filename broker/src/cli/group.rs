//! `odeon group`: list, describe, delete, reset-offsets, config.

mod config;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use odeon_client::{Admin, GroupStatus, Isolation, OffsetSpec, OffsetTarget};
use odeon_model::{ErrorCode, TopicPartition};
use serde_json::{Value, json};

use super::offset_spec::{POSITION_HELP, Position};
use super::printable::printable;
use super::selection::{self, PARTITIONS};
use super::units::parse_duration;
use super::{ClusterArgs, Failure, output};

#[derive(Debug, Subcommand)]
pub(super) enum GroupCommand {
    /// List consumer, share and streams groups.
    List(ListArgs),
    /// Show a group's members, offsets and lag.
    Describe(DescribeArgs),
    /// Delete empty groups and their committed offsets.
    Delete(DeleteArgs),
    /// Reset a group's offsets. Without --execute, only shows the new offsets.
    ResetOffsets(ResetArgs),
    /// Show or change a group's settings, such as the lock duration and dead letter topic of a queue.
    Config(config::ConfigArgs),
}

#[derive(Debug, Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Print the groups as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct DescribeArgs {
    /// Id of the group.
    group: String,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Print the group as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct DeleteArgs {
    /// Ids of the groups to delete.
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("target").required(true))]
pub(super) struct ResetArgs {
    /// Id of the group. The group must have no active members.
    group: String,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Topic to reset, optionally with a list of partitions. Can be repeated [default: all partitions for which
    /// the group has committed offsets].
    #[arg(long = "topic", short = 't', value_name = PARTITIONS)]
    topics: Vec<String>,
    #[arg(long, value_name = "PLACE", allow_hyphen_values = true, group = "target", help = to_help())]
    to: Option<Position>,
    /// Reset to the first record that is at most this old, such as 30m or 2d.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, group = "target")]
    by_duration: Option<Duration>,
    /// Add this number to each committed offset: a negative one to read records again, a positive one to skip them.
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true, group = "target")]
    shift_by: Option<i64>,
    /// If the group does not exist yet, create it as a share group (a queue).
    #[arg(long)]
    share: bool,
    /// Commit the new offsets instead of only showing them.
    #[arg(long)]
    execute: bool,
    /// Print the offsets as JSON.
    #[arg(long)]
    json: bool,
}

fn to_help() -> String {
    format!("The new offset: {POSITION_HELP}")
}

pub(super) async fn run(command: GroupCommand) -> Result<(), Failure> {
    match command {
        GroupCommand::List(args) => list(args).await,
        GroupCommand::Describe(args) => describe(args).await,
        GroupCommand::Delete(args) => delete(args).await,
        GroupCommand::ResetOffsets(args) => reset(args).await,
        GroupCommand::Config(args) => config::run(args).await,
    }
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let groups = args.cluster.connect().await?.admin().list_groups().await?;
    if args.json {
        let groups = groups.iter().map(|one| {
            json!({
                "group": one.group_id,
                "protocol_type": one.protocol_type,
                "state": one.state,
                "type": one.kind,
            })
        });
        return output::json(&groups.collect());
    }
    let rows: Vec<_> = groups
        .into_iter()
        .map(|one| vec![one.group_id, one.kind, one.state, one.protocol_type])
        .collect();
    output::table(&["GROUP", "TYPE", "STATE", "PROTOCOL"], &rows)
}

/// A group's progress in one partition.
struct Progress {
    partition: TopicPartition,
    committed: Option<i64>,
    end: Option<i64>,
    lag: Option<i64>,
    /// The members that read the partition. Only a share group has several.
    readers: Vec<String>,
}

async fn progress(admin: &Admin, status: &GroupStatus) -> Result<Vec<Progress>, Failure> {
    let mut readers = BTreeMap::<TopicPartition, Vec<String>>::new();
    for member in &status.group.members {
        for partition in &member.assignment {
            readers.entry(partition.clone()).or_default().push(member.member_id.clone());
        }
    }
    let partitions: BTreeSet<_> = status.offsets.keys().chain(readers.keys()).cloned().collect();
    let mut ends = BTreeMap::new();
    let topics: BTreeSet<_> = partitions.iter().map(|one| one.topic.clone()).collect();
    for topic in topics {
        let of_topic = partitions.iter().filter(|one| one.topic == topic);
        let wanted = of_topic.map(|one| (one.clone(), OffsetSpec::Latest)).collect();
        match admin.list_offsets(&wanted, Isolation::default()).await {
            Ok(found) => ends.extend(found),
            // Offsets outlive their topic for a while.
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let progress = partitions.into_iter().map(|partition| {
        let committed = status.offsets.get(&partition).copied().flatten();
        let end = ends.get(&partition).copied().flatten().map(|found| found.offset);
        let lag = match &status.share_lags {
            Some(lags) => lags.get(&partition).map(|lag| lag.cast_signed()),
            None => end.zip(committed).map(|(end, committed)| (end - committed).max(0)),
        };
        Progress {
            readers: readers.remove(&partition).unwrap_or_default(),
            partition,
            committed,
            end,
            lag,
        }
    });
    Ok(progress.collect())
}

async fn describe(args: DescribeArgs) -> Result<(), Failure> {
    let admin = args.cluster.connect().await?.admin();
    let status = admin.group_status(&args.group).await?;
    let (group, progress) = (&status.group, progress(&admin, &status).await?);
    let retries = match status.share_lags {
        Some(_) => config::retries(&admin, &args.group).await?,
        None => None,
    };
    if args.json {
        let mut described = to_json(&status, &progress);
        if let Some((_, span_ms)) = retries {
            described["retry_span_ms"] = span_ms.into();
        }
        return output::json(&described);
    }
    let (kind, offset) = match status.share_lags {
        Some(_) => ("share group, ", "START"),
        None => ("", "OFFSET"),
    };
    let count = group.members.len();
    let members = output::count(count, "member");
    let assignor = if group.assignor.is_empty() { "none" } else { &group.assignor };
    output::line(&printable(&format!(
        "{}: {kind}{}, {members}, assignor {assignor}",
        group.group_id, group.state
    )))?;
    if let Some((deliveries, span_ms)) = retries {
        let seconds = span_ms as f64 / 1000.0;
        output::line(&format!(
            "  A failing record gets {deliveries} deliveries, with {seconds} s of backoff in all."
        ))?;
    }
    if count > 0 {
        let rows: Vec<_> = group
            .members
            .iter()
            .map(|one| {
                vec![
                    format!("  {}", one.member_id),
                    one.client_id.clone(),
                    one.host.clone(),
                    one.assignment.len().to_string(),
                ]
            })
            .collect();
        output::table(&["  MEMBER", "CLIENT", "HOST", "PARTITIONS"], &rows)?;
    }
    let number = |number: Option<i64>| number.map_or("-".to_owned(), |number| number.to_string());
    let rows: Vec<_> = progress
        .iter()
        .map(|one| {
            vec![
                format!("  {}", one.partition.topic),
                one.partition.partition.to_string(),
                number(one.committed),
                number(one.end),
                number(one.lag),
                match one.readers.as_slice() {
                    [] => "-".to_owned(),
                    [only] => only.clone(),
                    several => output::count(several.len(), "member"),
                },
            ]
        })
        .collect();
    if rows.is_empty() {
        return Ok(());
    }
    output::table(&["  TOPIC", "PARTITION", offset, "END", "LAG", "MEMBER"], &rows)
}

fn to_json(status: &GroupStatus, progress: &[Progress]) -> Value {
    let group = &status.group;
    let members = group.members.iter().map(|one| {
        json!({
            "member": one.member_id,
            "instance": one.instance_id,
            "client": one.client_id,
            "host": one.host,
        })
    });
    let offsets = progress.iter().map(|one| {
        json!({
            "topic": &*one.partition.topic,
            "partition": one.partition.partition,
            "offset": one.committed,
            "end": one.end,
            "lag": one.lag,
            "member": one.readers.first(),
        })
    });
    json!({
        "group": group.group_id,
        "share": status.share_lags.is_some(),
        "state": group.state,
        "assignor": group.assignor,
        "members": members.collect::<Vec<_>>(),
        "offsets": offsets.collect::<Vec<_>>(),
    })
}

async fn delete(args: DeleteArgs) -> Result<(), Failure> {
    let admin = args.cluster.connect().await?.admin();
    let (mut failure, mut results) = (None, Vec::new());
    for group in &args.groups {
        match admin.delete_group(group).await {
            Ok(()) if args.json => results.push(json!({"group": group, "deleted": true})),
            Ok(()) => output::line(&format!("{}: deleted", printable(group)))?,
            Err(error) => Failure::from(error).supersede(&mut failure),
        }
    }
    if args.json {
        output::json(&results.into())?;
    }
    failure.map_or(Ok(()), Err)
}

async fn reset(args: ResetArgs) -> Result<(), Failure> {
    let target = match (args.to, args.by_duration) {
        (Some(place), _) => place.target(),
        (None, Some(age)) => OffsetTarget::Ago(age),
        (None, None) => OffsetTarget::Shift(args.shift_by.unwrap_or(0)),
    };
    let client = args.cluster.connect().await?;
    let (admin, partitions) = (client.admin(), selection::named(&client, &args.topics).await?);
    let mut plan = admin.plan_offset_reset(&args.group, &partitions, target).await?;
    plan.is_share |= args.share;
    if plan.changes.is_empty() {
        let message =
            format!("group '{}' has no committed offsets; select topics with --topic", args.group);
        return Err(Failure::usage(message));
    }
    if plan.active_members > 0 {
        let members = output::count(plan.active_members, "active member");
        output::note(&format!("warning: the group has {members}, which must stop before a reset"));
    }
    if args.execute {
        admin.apply_offset_reset(&plan).await?;
    }
    if args.json {
        let offsets = plan.changes.iter().map(|one| {
            json!({
                "topic": &*one.partition.topic,
                "partition": one.partition.partition,
                "old_offset": one.old_offset,
                "new_offset": one.new_offset,
                "new_lag": one.end_offset - one.new_offset,
                "executed": args.execute,
            })
        });
        return output::json(&offsets.collect());
    }
    let rows = plan.changes.iter().map(|one| {
        vec![
            one.partition.topic.to_string(),
            one.partition.partition.to_string(),
            one.old_offset.map_or("-".to_owned(), |offset| offset.to_string()),
            one.new_offset.to_string(),
            (one.end_offset - one.new_offset).to_string(),
        ]
    });
    output::table(&["TOPIC", "PARTITION", "OLD", "NEW", "NEW LAG"], &rows.collect::<Vec<_>>())?;
    if !args.execute {
        output::note("Nothing was changed. Add --execute to commit these offsets.");
    }
    Ok(())
}
