//! `odeon group`: list, describe, delete, reset-offsets, delete-offsets, config.

mod config;
mod lag;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use odeon_client::OffsetTarget;
use odeon_console::groups::{Group, Lag, Logs, applied_part, review_reset};
use odeon_model::TopicPartition;
use serde_json::{Value, json};

use super::offset_spec::{POSITION_HELP, Position};
use super::printable::printable;
use super::selection::{self, PARTITIONS};
use super::units::parse_duration;
use super::{ClusterArgs, Failure, output, suggestion};

#[derive(Debug, Subcommand)]
pub(super) enum GroupCommand {
    /// List consumer, share and streams groups, with their lag and the age of their oldest unread record.
    List(ListArgs),
    /// Show a group's members, offsets and lag.
    Describe(DescribeArgs),
    /// Delete empty groups and their committed offsets.
    Delete(DeleteArgs),
    /// Reset a group's offsets. Without --execute, only shows the new offsets.
    ResetOffsets(ResetArgs),
    /// Delete a group's offsets in some topics. Without --execute, only shows them.
    DeleteOffsets(DeleteOffsetsArgs),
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

#[derive(Debug, Args)]
pub(super) struct DeleteOffsetsArgs {
    /// Id of the group.
    group: String,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// A topic that no member of the group reads any more. Can be repeated.
    #[arg(long = "topic", short = 't', value_name = "TOPIC", required = true)]
    topics: Vec<String>,
    /// Delete the offsets instead of only showing them.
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
        GroupCommand::DeleteOffsets(args) => delete_offsets(args).await,
        GroupCommand::Config(args) => config::run(args).await,
    }
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let client = args.cluster.connect().await?;
    let groups = client.admin().list_groups().await?;
    let lags = Box::pin(lag::totals(&client, &groups, &args.cluster)).await;
    let groups = groups.into_iter().zip(lags);
    if args.json {
        let groups = groups.map(|(one, lag)| {
            json!({
                "group": one.group_id,
                "protocol_type": one.protocol_type,
                "state": one.state,
                "type": one.kind,
                "lag": lag.records,
                "deleted_unread": lag.deleted,
                "oldest_unread_age_ms": lag.age_ms,
            })
        });
        return output::json(&groups.collect());
    }
    let rows = groups.map(|(one, lag)| {
        let protocol = if one.protocol_type.is_empty() { "-".into() } else { one.protocol_type };
        vec![
            one.group_id,
            one.kind,
            one.state,
            protocol,
            lag::records(lag),
            lag::age(lag) + &lag::deleted(lag),
        ]
    });
    output::table(
        &["GROUP", "TYPE", "STATE", "PROTOCOL", "LAG", "OLDEST UNREAD"],
        &rows.collect::<Vec<_>>(),
    )
}

/// A group's progress in one partition.
struct Progress {
    partition: TopicPartition,
    committed: Option<i64>,
    start: Option<i64>,
    end: Option<i64>,
    lag: Lag,
    /// The members that read the partition. Only a share group has several.
    readers: Vec<String>,
}

fn progress(group: &Group, logs: &Logs) -> Vec<Progress> {
    let mut readers = BTreeMap::<TopicPartition, Vec<String>>::new();
    for member in &group.described.members {
        for partition in &member.assignment {
            readers.entry(partition.clone()).or_default().push(member.member_id.clone());
        }
    }
    let progress = group.offsets.iter().map(|(partition, committed)| {
        let lag = group.lag(partition, logs);
        Progress {
            partition: partition.clone(),
            committed: *committed,
            start: logs.starts.get(partition).copied(),
            end: logs.ends.get(partition).copied(),
            lag: Lag { records: committed.and(lag.records), ..lag },
            readers: readers.remove(partition).unwrap_or_default(),
        }
    });
    progress.collect()
}

async fn describe(args: DescribeArgs) -> Result<(), Failure> {
    let client = args.cluster.connect().await?;
    let admin = client.admin();
    let status = Group::new(admin.group_status(&args.group).await?, |_| true);
    let logs = Box::pin(lag::logs_of(&client, &status, args.cluster.node_timeout())).await?;
    let (group, progress) = (&status.described, progress(&status, &logs));
    let total = status.total(status.offsets.keys(), &logs);
    let retries = match status.share_lags {
        Some(_) => config::retries(&admin, &args.group).await?,
        None => None,
    };
    if args.json {
        let mut described = to_json(&status, total, &progress);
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
    if !progress.is_empty() {
        let age = if total.age_ms == Some(0) { "none".to_owned() } else { lag::age(total) };
        output::line(&format!(
            "  Total lag: {}{}. Oldest unread record: {age}.",
            lag::records(total),
            lag::deleted(total)
        ))?;
    }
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
                number(one.lag.records.map(u64::cast_signed)),
                match one.readers.as_slice() {
                    [] => "-".to_owned(),
                    [only] => only.clone(),
                    several => output::count(several.len(), "member"),
                },
                lag::age(one.lag) + &lag::deleted(one.lag),
            ]
        })
        .collect();
    if rows.is_empty() {
        return Ok(());
    }
    output::table(&["  TOPIC", "PARTITION", offset, "END", "LAG", "MEMBER", "OLDEST UNREAD"], &rows)
}

fn to_json(status: &Group, lag: Lag, progress: &[Progress]) -> Value {
    let group = &status.described;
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
            "start": one.start,
            "end": one.end,
            "lag": one.lag.records,
            "deleted_unread": one.lag.deleted,
            "oldest_unread_age_ms": one.lag.age_ms,
            "member": one.readers.first(),
        })
    });
    json!({
        "group": group.group_id,
        "share": status.share_lags.is_some(),
        "state": group.state,
        "assignor": group.assignor,
        "lag": lag.records,
        "deleted_unread": lag.deleted,
        "oldest_unread_age_ms": lag.age_ms,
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

async fn delete_offsets(mut args: DeleteOffsetsArgs) -> Result<(), Failure> {
    if args.topics.iter().any(|topic| topic.contains(':')) {
        return Err(Failure::usage("delete-offsets takes whole topics, without partitions"));
    }
    args.topics.sort();
    args.topics.dedup();
    let admin = args.cluster.connect().await?.admin();
    let group = Group::new(admin.group_status(&args.group).await?, |_| true);
    if let Some(topic) = args.topics.iter().find(|topic| group.partitions_of(topic).is_empty()) {
        let message = format!("group '{}' has no offsets in topic '{topic}'", args.group);
        let hint = suggestion::question(topic, group.offsets.keys().map(|one| &*one.topic));
        return Err(Failure::new(message).hint(hint.unwrap_or_default()));
    }
    let (mut failure, mut rows) = (None, Vec::new());
    for topic in &args.topics {
        if args.execute
            && let Err(error) = group.delete_offsets(&admin, topic).await
        {
            Failure::from(error).supersede(&mut failure);
            continue;
        }
        rows.extend(group.partitions_of(topic).iter().map(|one| {
            json!({"topic": topic, "partition": one.partition, "offset": group.offsets[one], "deleted": args.execute})
        }));
    }
    output::objects(args.json, &["topic", "partition", "offset", "deleted"], rows)?;
    if !args.execute {
        output::note("Nothing was changed. Add --execute to delete these offsets.");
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
        let hint = suggestion::for_new_group(&admin, &args.group).await;
        return Err(Failure::usage(message).hint(hint.unwrap_or_default()));
    }
    if let Some(warning) = review_reset(&plan, target).map_err(Failure::usage)? {
        output::note(&format!("warning: {warning}"));
    }
    if let Some(place) = args.to {
        place.note_time();
    }
    if plan.changes.iter().all(|one| one.old_offset.is_none())
        && let Some(text) = suggestion::for_new_group(&admin, &args.group).await
    {
        output::note(&format!("warning: the reset creates a group. {text}"));
    }
    if plan.active_members > 0 {
        let members = output::count(plan.active_members, "active member");
        output::note(&format!("warning: the group has {members}, which must stop before a reset"));
    }
    if args.execute
        && let Err(error) = Box::pin(admin.apply_offset_reset(&plan)).await
    {
        if let Some(moved) = applied_part(&admin, &plan).await {
            output::note(&printable(&moved));
        }
        return Err(error.into());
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
