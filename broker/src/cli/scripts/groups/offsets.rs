//! `kafka-consumer-groups --reset-offsets` and `--delete-offsets`. Kafka: `OffsetsUtils`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use odeon_client::{Admin, ErrorCode, OffsetTarget, TopicPartition};
use odeon_console::groups::review_reset;
use odeon_model::config::iso_duration_ms;

use super::{GroupsArgs, reset_file};
use crate::cli::offset_spec::parse_time;
use crate::cli::scripts::error::{ScriptError, check, exception, message};
use crate::cli::scripts::java;
use crate::cli::scripts::print::Width::{Fit, Fixed};
use crate::cli::scripts::print::{join, line, paragraph, table};
use crate::cli::{output, text_file};

#[derive(Debug, Args)]
pub(super) struct ResetArgs {
    /// Commit the new offsets.
    #[arg(long)]
    execute: bool,
    /// Only print the new offsets (the default).
    #[arg(long, conflicts_with_all = ["execute", "delete", "delete_offsets"])]
    dry_run: bool,
    /// Reset to the start of the log.
    #[arg(long, group = "target")]
    to_earliest: bool,
    /// Reset to the end of the log.
    #[arg(long = "to-latest", group = "target")]
    _to_latest: bool,
    /// Keep committed offsets, and reset the others to the end.
    #[arg(long, group = "target")]
    to_current: bool,
    /// Reset to this offset.
    #[arg(long, group = "target", value_name = "OFFSET", allow_negative_numbers = true)]
    to_offset: Option<i64>,
    /// Add this number to the committed offsets.
    #[arg(long, group = "target", value_name = "COUNT", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// Reset to a time such as 2026-11-22T09:30:00.000, in UTC unless it has a zone.
    #[arg(long, group = "target", value_name = "TIME", value_parser = parse_datetime)]
    to_datetime: Option<OffsetTarget>,
    /// Reset to this long ago, as in PT1H30M.
    #[arg(long, group = "target", value_name = "DURATION", value_parser = parse_age)]
    by_duration: Option<OffsetTarget>,
    /// Reset to the offsets in a CSV file of GROUP,TOPIC,PARTITION,OFFSET. With one --group, GROUP is optional.
    #[arg(long, group = "target", value_name = "FILE")]
    from_file: Option<PathBuf>,
}

fn parse_datetime(text: &str) -> Result<OffsetTarget, &'static str> {
    parse_time(text)
        .map(OffsetTarget::Timestamp)
        .ok_or("expected YYYY-MM-DDThh:mm:ss.sss[Z|+hh:mm]")
}

fn parse_age(text: &str) -> Result<OffsetTarget, &'static str> {
    let ms = iso_duration_ms(text).and_then(|ms| u64::try_from(ms).ok());
    Ok(OffsetTarget::Ago(Duration::from_millis(ms.ok_or("expected PnDTnHnMnS")?)))
}

/// Resolves the values of `--topic`.
async fn partitions(
    admin: &Admin,
    topics: &[String],
) -> Result<BTreeSet<TopicPartition>, ScriptError> {
    let mut partitions = BTreeSet::new();
    for text in topics {
        if let Some((topic, indexes)) = text.split_once(':') {
            for index in indexes.split(',') {
                let invalid = |_| ScriptError::new(format!("invalid partition in --topic {text}"));
                partitions.insert(TopicPartition::new(topic, index.parse().map_err(invalid)?));
            }
        } else {
            for (_, topic) in admin.describe_topics(&[text.as_str()]).await? {
                partitions.extend(
                    topic?
                        .partitions
                        .iter()
                        .map(|one| TopicPartition::new(text.as_str(), one.index)),
                );
            }
        }
    }
    Ok(partitions)
}

async fn check_exist(
    admin: &Admin,
    selected: &BTreeSet<TopicPartition>,
) -> Result<(), ScriptError> {
    let cluster = admin.cluster().await?;
    let is_missing = |one: &&TopicPartition| {
        cluster.topic(&one.topic).is_none_or(|topic| topic.partition(one.partition).is_none())
    };
    let missing = join(selected.iter().filter(is_missing), ",");
    if !missing.is_empty() {
        let text = format!("The partitions \"{missing}\" do not exist");
        check("reset offsets", ErrorCode::UnknownTopicOrPartition.code(), Some(text))?;
    }
    Ok(())
}

pub(super) async fn reset(
    admin: &Admin,
    args: &GroupsArgs,
    ids: &[String],
) -> Result<(), ScriptError> {
    let reset = &args.reset;
    if !reset.execute && !reset.dry_run {
        output::note("warning: without --execute, no offset is changed");
    }
    let time = reset.to_datetime.or(reset.by_duration);
    let target = time
        .or(reset.to_offset.map(OffsetTarget::Offset))
        .or(reset.shift_by.map(OffsetTarget::Shift))
        .or(reset.to_earliest.then_some(OffsetTarget::Earliest))
        .unwrap_or(OffsetTarget::Latest);
    let text = reset.from_file.as_deref().map(text_file::read).transpose()?;
    let file = text.map(|text| reset_file::parse(&text, &args.group)).transpose()?;
    if file.is_some() && !args.topic.is_empty() {
        output::note("warning: ignoring --topic, because --from-file names the partitions");
    }
    let selected = match &file {
        Some(file) => {
            ids.iter().filter_map(|id| file.get(id)).flat_map(|one| one.keys().cloned()).collect()
        }
        None => partitions(admin, &args.topic).await?,
    };
    check_exist(admin, &selected).await?;
    let mut rows = Vec::new();
    for id in ids {
        let mut plan = admin.plan_offset_reset(id, &selected, target).await?;
        if plan.is_share {
            return Err(ScriptError::new(format!(
                "'{id}' is a share group; use `odeon group reset-offsets`"
            )));
        }
        if plan.active_members > 0 {
            let state = admin.describe_group(id).await?.state;
            paragraph(&format!(
                "Error: Assignments can only be reset if the group '{id}' is inactive, \
                 but the current state is {state}."
            ))?;
            continue;
        }
        if let Some(file) = &file {
            let Some(offsets) = file.get(id) else {
                paragraph(&format!("Error: No reset plan for group {id} found"))?;
                continue;
            };
            plan.changes.retain(|change| offsets.contains_key(&change.partition));
            for change in &mut plan.changes {
                let offset = offsets[&change.partition];
                change.new_offset = offset.clamp(change.start_offset, change.end_offset);
                if change.new_offset != offset {
                    output::note(&format!(
                        "warning: {} has no offset {offset}; using {}",
                        change.partition, change.new_offset
                    ));
                }
            }
        }
        // Like Kafka's tool, this only warns.
        if time.is_none()
            && let Ok(Some(text)) | Err(text) = review_reset(&plan, target)
        {
            output::note(&format!("warning: {}", text.split(';').next().unwrap_or(&text)));
        }
        java::sort_as_map(&mut plan.changes, java::DEFAULT_CAPACITY, |one| {
            java::partition_hash(&one.partition)
        });
        for change in &mut plan.changes {
            let TopicPartition { topic, partition } = &change.partition;
            if reset.to_current {
                change.new_offset = change.old_offset.unwrap_or(change.end_offset);
            } else if time.is_some() && change.new_offset == change.end_offset {
                paragraph(&format!(
                    "Warn: Partition {partition} from topic {topic} is empty. Falling back to latest known offset."
                ))?;
            }
            rows.push([
                id.clone(),
                topic.to_string(),
                partition.to_string(),
                change.new_offset.to_string(),
            ]);
        }
        if reset.execute && !plan.changes.is_empty() {
            admin.apply_offset_reset(&plan).await?;
        }
    }
    print_reset(ids, &rows)
}

fn print_reset(ids: &[String], rows: &[[String; 4]]) -> Result<(), ScriptError> {
    line("")?;
    if let Some(longest) = ids.iter().map(|id| id.chars().count().max(15)).max() {
        let columns = [
            ("GROUP", Fixed(longest)),
            ("TOPIC", Fit(15)),
            ("PARTITION", Fixed(10)),
            ("NEW-OFFSET", Fixed(0)),
        ];
        table(columns, rows)?;
    }
    Ok(())
}

pub(super) async fn delete(admin: &Admin, id: &str, topics: &[String]) -> Result<(), ScriptError> {
    let (mut rows, mut problem) = (Vec::new(), None);
    let selected = Vec::from_iter(partitions(admin, topics).await?);
    let whole = admin.delete_group_offsets(id, &selected).await;
    for partition in selected {
        // Only a request of its own tells which partitions an error applies to.
        let result = match whole {
            Ok(()) => Ok(()),
            Err(_) => admin.delete_group_offsets(id, std::slice::from_ref(&partition)).await,
        };
        let mut status = "Successful".to_owned();
        if let Err(error) = result {
            problem = Some(match error.code() {
                Some(ErrorCode::GroupIdNotFound | ErrorCode::NonEmptyGroup) => message(&error),
                _ => {
                    "Encountered some partition-level error, see the follow-up details.".to_owned()
                }
            });
            status = format!("Error: {}", exception(error)?);
        }
        rows.push([partition.topic.to_string(), partition.partition.to_string(), status]);
    }
    match problem {
        Some(problem) => paragraph(&format!("Error: {problem}"))?,
        None => line(&format!("Request succeeded for deleting offsets from group {id}."))?,
    }
    rows.sort_by_key(|[topic, index, _]| format!("{topic}{index}"));
    line("")?;
    Ok(table([("TOPIC", Fit(15)), ("PARTITION", Fixed(10)), ("STATUS", Fixed(15))], &rows)?)
}
