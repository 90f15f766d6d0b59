//! `kafka-get-offsets`. Kafka: `GetOffsetShell`.
//!
//! Kafka's script skips a partition that it cannot query, and exits with 0. This one then exits with 1.

use std::collections::BTreeMap;
use std::ops::Range;

use clap::Args;
use odeon_client::{Isolation, OffsetSpec, PartitionId, TopicPartition};
use odeon_connect::data::JavaRegex;

use super::connection::{ConnectionArgs, client_config, connect};
use super::print::line;
use super::topics::topic_filter;
use crate::cli::Failure;

/// The names of the timestamps -1, -2 and so on, which have these meanings in a ListOffsets request.
const POSITIONS: [&str; 6] = [
    "latest",
    "earliest",
    "max-timestamp",
    "earliest-local",
    "latest-tiered",
    "earliest-pending-upload",
];
const ALL_PARTITIONS: Range<PartitionId> = 0..PartitionId::MAX;

#[derive(Debug, Args)]
#[command(allow_negative_numbers = true)]
pub(in crate::cli) struct GetOffsetsArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// The topics, as a regular expression or a comma-separated list.
    #[arg(long, default_value = ".*")]
    topic: String,
    /// The partitions, as in 0,2 [default: all].
    #[arg(long, alias = "partition", value_name = "INDEX,...")]
    partitions: Option<String>,
    /// Topics with partitions, as in a:1,b:0-3,c.*,d:5-,:-2. A range excludes its end.
    #[arg(long, value_name = "PATTERN,...", conflicts_with_all = ["topic", "partitions"])]
    topic_partitions: Option<String>,
    /// Milliseconds since 1970, latest (-1), earliest (-2), max-timestamp (-3), earliest-local (-4),
    /// latest-tiered (-5) or earliest-pending-upload (-6).
    #[arg(long, default_value = "latest", value_parser = parse_time)]
    time: OffsetSpec,
    /// Leave out internal topics.
    #[arg(long)]
    exclude_internal_topics: bool,
}

/// Topics, and a range of their partitions.
type Rule = (JavaRegex, Range<PartitionId>);

fn parse_time(text: &str) -> Result<OffsetSpec, String> {
    let named = POSITIONS.into_iter().zip(1_i64..).find(|(name, _)| *name == text);
    match named.map_or_else(|| text.parse(), |(_, number)| Ok(-number)) {
        Ok(-1) => Ok(OffsetSpec::Latest),
        Ok(-2) => Ok(OffsetSpec::Earliest),
        Ok(-3) => Ok(OffsetSpec::MaxTimestamp),
        Ok(timestamp @ -6..) => Ok(OffsetSpec::Timestamp(timestamp)),
        _ => Err(format!("expected a timestamp, or one of {}", POSITIONS.join(", "))),
    }
}

fn parse_index(text: &str) -> Option<Range<PartitionId>> {
    let index: PartitionId = text.parse().ok()?;
    Some(index..index.saturating_add(1))
}

/// Parses `N`, `N-M`, `N-`, `-M` or nothing.
fn parse_range(text: &str) -> Option<Range<PartitionId>> {
    let bound = |text: &str, default: PartitionId| match text {
        "" => Some(default),
        _ => text.parse().ok().filter(|index| *index >= 0),
    };
    match text.split_once('-') {
        Some((start, end)) => Some(bound(start, 0)?..bound(end, PartitionId::MAX)?),
        None if text.is_empty() => Some(ALL_PARTITIONS),
        None => parse_index(text),
    }
}

fn parse_rule(text: &str) -> Result<Rule, Failure> {
    let (topics, range) = text.split_once(':').unwrap_or((text, ""));
    let invalid = || Failure::new(format!("invalid partitions in --topic-partitions {text}"));
    let topics = topic_filter(if topics.is_empty() { ".*" } else { topics })?;
    Ok((topics, parse_range(range).ok_or_else(invalid)?))
}

fn rules(args: &GetOffsetsArgs) -> Result<Vec<Rule>, Failure> {
    // Java's `split` drops empty items at the end.
    if let Some(list) = &args.topic_partitions {
        return list.trim_end_matches(',').split(',').map(parse_rule).collect();
    }
    let topics = topic_filter(&args.topic)?;
    let invalid = || Failure::new("--partitions takes numbers, as in 0,2");
    let rule = |text: &str| Ok((topics.clone(), parse_index(text).ok_or_else(invalid)?));
    match args.partitions.as_deref().unwrap_or_default().trim_end_matches(',') {
        "" => Ok(vec![(topics.clone(), ALL_PARTITIONS)]),
        list => list.split(',').map(rule).collect(),
    }
}

pub(super) async fn run(args: &GetOffsetsArgs) -> Result<(), Failure> {
    let rules = rules(args)?;
    let config = client_config(args.connection.properties(&[])?, "GetOffsetShell")?;
    let admin = connect(config, 1).await?.admin();
    let mut topics = admin.cluster().await?.topics();
    topics.retain(|topic| !(args.exclude_internal_topics && topic.internal));
    let (mut online, mut leaderless) = (BTreeMap::new(), BTreeMap::new());
    for topic in topics {
        for (_, range) in rules.iter().filter(|(filter, _)| filter.matches(&topic.name)) {
            for one in topic.partitions.iter().filter(|one| range.contains(&one.index)) {
                let queries = if one.leader.is_some() { &mut online } else { &mut leaderless };
                queries.insert(TopicPartition::new(&*topic.name, one.index), args.time);
            }
        }
    }
    if online.is_empty() && leaderless.is_empty() {
        return Err(Failure::new("no partition matches, or this user may not describe its topic"));
    }
    // An election may still be running. If it does not end in time, the other offsets are printed nevertheless.
    let late = admin.list_offsets(&leaderless, Isolation::ReadUncommitted).await;
    let mut offsets =
        Vec::from_iter(admin.list_offsets(&online, Isolation::ReadUncommitted).await?);
    let outcome = late.map(|late| offsets.extend(late));
    offsets.sort_by_cached_key(|(one, _)| format!("{}-{}", one.topic, one.partition));
    for (TopicPartition { topic, partition }, found) in offsets {
        if let Some(found) = found {
            line(&format!("{topic}:{partition}:{}", found.offset))?;
        }
    }
    Ok(outcome?)
}
