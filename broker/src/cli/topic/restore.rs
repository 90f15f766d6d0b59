//! `odeon topic restore`: recreates topics from the store of a running cluster.
//!
//! A broker takes each topic over. This command then waits for its leaders and commits its groups' offsets. It never
//! replaces a committed offset, so it can be repeated.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use indicatif::HumanBytes;
use odeon_actors::tiering::restore::{
    Listing, RestoreOptions, RestoreRequest, StoredPartition, StoredTopic,
};
use odeon_client::{Admin, ClientError};
use odeon_kernel::{Clock, SystemClock};
use odeon_model::{ErrorCode, Offset, PartitionId, TopicPartition};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::{parse_setting, shown};
use crate::cli::printable::printable;
use crate::cli::{ClusterArgs, Failure, output};

mod take_over;

const HELP: &str = "\
Examples:
  odeon topic restore
  odeon topic restore --take-over
  odeon topic restore orders --take-over --config retention.ms=2592000000

Start the new cluster with the old one's store settings, and restore before clients connect.
Restored topics have unlimited retention unless --config sets one.

--take-over also resumes the uploads of a topic that this cluster has: after `cluster recover`, a rollback, or another
cluster's take-over. It keeps this cluster's records, and sets other records in the store aside. A backup's retention
becomes unlimited only if it would delete history.";
const NOT_IN_THE_STORE: &str = "\
The store does not have:
  - records from each END offset on, so a committed transaction can be incomplete
  - the groups' latest commits (by default, up to five minutes), and the state of share groups
  - topics without tiered storage, such as compacted topics and connectors
  - users, ACLs, quotas and the brokers' settings";

/// How long a broker may take for one topic.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(900);
/// How long the command waits while no further partition is served.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The first timestamp that RFC 3339 cannot express.
const YEAR_10000_MS: i64 = 253_402_300_800_000;

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(in crate::cli) struct RestoreArgs {
    /// Names or ids of the topics [default: all in the store].
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Restore the topics. The cluster that wrote them can then no longer upload or delete their objects.
    #[arg(long)]
    take_over: bool,
    /// Take the topics over even if another cluster is still writing them to the store.
    #[arg(long, requires = "take_over")]
    force: bool,
    /// Restore the history that an earlier take-over has set aside, in place of the current one.
    #[arg(long)]
    set_aside: bool,
    /// Only show what the store has. This is the default.
    #[arg(long, conflicts_with = "take_over")]
    dry_run: bool,
    /// Restore the topic under this name.
    #[arg(long = "as", value_name = "TOPIC")]
    name: Option<String>,
    /// Number of replicas of each partition [default: as before, or the number of brokers if that is lower].
    #[arg(long, short = 'r', value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Set a topic configuration property, overriding the stored one. Can be repeated.
    #[arg(long = "config", short = 'c', value_name = "KEY=VALUE", value_parser = parse_setting)]
    configs: Vec<(String, String)>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl RestoreArgs {
    fn dry_run_of(&self, id: &str) -> RestoreOptions {
        RestoreOptions {
            id: id.to_owned(),
            set_aside: self.set_aside,
            name: self.name.clone(),
            replication_factor: self.replication_factor,
            configs: self.configs.iter().cloned().collect(),
            ..RestoreOptions::default()
        }
    }
}

pub(super) async fn run(args: RestoreArgs) -> Result<(), Failure> {
    let admin = args.cluster.connect().await?.admin();
    let listing: Listing = request(&admin, &RestoreRequest::List).await?;
    let selected = select(&listing, &args.topics, args.take_over)?;
    if args.name.is_some() && selected.len() != 1 {
        return Err(Failure::usage("--as requires exactly one topic"));
    }
    let (mut results, mut failure) = (Vec::new(), None);
    let reclaimed = Box::pin(take_over::prepare(&admin, &args, &selected)).await?;
    for (number, ((name, id), reclaim)) in (1..).zip(selected.iter().zip(reclaimed)) {
        let bar = output::spinner();
        bar.set_message(format!("{} ({number} of {})", printable(name), selected.len()));
        let result = match reclaim {
            Ok(reclaim) => restore(&admin, &args, id, reclaim, &bar).await,
            Err(failure) => Err(failure),
        };
        bar.finish_and_clear();
        match result {
            Ok((topic, failures)) => {
                if !args.json {
                    print(&topic, args.take_over)?;
                }
                results.push(json!(topic));
                for one in failures {
                    one.prefix(name).supersede(&mut failure);
                }
            }
            Err(error) => error.prefix(name).supersede(&mut failure),
        }
    }
    if args.json {
        output::json(&results.into())?;
    } else if !results.is_empty() {
        if results.iter().any(|topic| topic["existed"] == false) {
            output::line(NOT_IN_THE_STORE)?;
        }
        if args.dry_run || !args.take_over {
            output::line(
                "Nothing was changed. Stop the old cluster, and add --take-over to restore.",
            )?;
        }
    }
    failure.map_or(Ok(()), Err)
}

async fn request<T: DeserializeOwned>(
    admin: &Admin,
    request: &RestoreRequest,
) -> Result<T, Failure> {
    let json = json!(request).to_string();
    let response = Box::pin(admin.restore_request(json.into(), REQUEST_TIMEOUT)).await?;
    let response = response.ok_or_else(|| {
        Failure::new("the broker is Apache Kafka, or a release of Odeon without this command")
    })?;
    let result = serde_json::from_slice::<Result<T, String>>(&response);
    let result = result
        .map_err(|error| Failure::new(format!("the broker's response is invalid: {error}")))?;
    result.map_err(Failure::new)
}

/// Returns the name and the id of each requested topic, by name. A topic whose name is unreadable has its id as name.
fn select<'a>(
    listing: &'a Listing,
    requested: &[String],
    take_over: bool,
) -> Result<Vec<(&'a String, &'a String)>, Failure> {
    if listing.is_empty() {
        let hint = "The brokers need the old cluster's bucket or directory, and its rsm.config.key.prefix.";
        return Err(Failure::new("the store has no topics").hint(hint));
    }
    let mut topics: Vec<_> =
        listing.iter().map(|(id, name)| (name.as_ref().unwrap_or(id), id)).collect();
    for one in requested {
        if !topics.iter().any(|&(name, id)| name == one || id == one) {
            let failure = Failure::new(format!("the store has no readable topic {one}"));
            return Err(failure.hint("Run `odeon topic restore` to list its topics."));
        }
    }
    topics.retain(|&(name, id)| {
        requested.is_empty() || requested.contains(name) || requested.contains(id)
    });
    topics.sort();
    match topics.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        Some([(name, first), (_, second)]) if take_over => {
            let failure =
                Failure::usage(format!("the topics {first} and {second} are both named {name}"));
            Err(failure.hint("Compare them without --take-over, and select one by its id."))
        }
        _ => Ok(topics),
    }
}

/// Also returns the failures of groups, which do not undo the restore.
async fn restore(
    admin: &Admin,
    args: &RestoreArgs,
    id: &str,
    reclaim: bool,
    bar: &indicatif::ProgressBar,
) -> Result<(StoredTopic, Vec<Failure>), Failure> {
    let options = RestoreOptions { take_over: args.take_over, reclaim, ..args.dry_run_of(id) };
    let mut topic: StoredTopic = request(admin, &RestoreRequest::Restore(options)).await?;
    let mut failures = Vec::new();
    if args.take_over && topic.needs_take_over {
        Box::pin(take_over::finish(admin, args, &mut topic)).await?;
    } else if topic.needs_take_over {
        Box::pin(take_over::preview(admin, args, &mut topic)).await?;
    } else if args.take_over {
        Box::pin(until_served(admin, &topic, args.cluster.node_timeout(), bar)).await?;
        for (group, offsets) in &topic.groups {
            match Box::pin(commit(admin, &topic.topic, group, offsets)).await {
                Ok(true) => {}
                Ok(false) => topic
                    .notes
                    .push(format!("group {group} keeps the offsets that it has in this cluster")),
                Err(error) => {
                    let failure = Failure::new(format!(
                        "the offsets of group {group} were not restored: {error}"
                    ));
                    failures.push(
                        failure.hint("Stop the group's consumers, and run the command again."),
                    );
                }
            }
        }
    }
    Ok((topic, failures))
}

async fn until_served(
    admin: &Admin,
    topic: &StoredTopic,
    limit: Duration,
    bar: &indicatif::ProgressBar,
) -> Result<(), Failure> {
    let end =
        |one: &StoredPartition| (TopicPartition::new(&*topic.topic, one.partition), one.end_offset);
    let mut pending: BTreeMap<_, _> = topic.partitions.iter().map(end).collect();
    let clock = SystemClock::new();
    let mut progressed = clock.monotonic();
    let label = bar.message();
    loop {
        let left = output::count(pending.len(), "partition");
        bar.set_message(format!("{label}: waiting for {left}"));
        let partitions: Vec<_> = pending.keys().cloned().collect();
        for (partition, stats) in admin.partition_stats(&partitions, limit).await? {
            if stats.end_offset >= pending.get(&partition).copied() {
                pending.remove(&partition);
                progressed = clock.monotonic();
            }
        }
        let Some((partition, end)) = pending.first_key_value() else {
            return Ok(());
        };
        if clock.monotonic() - progressed > LEADER_TIMEOUT {
            let failure = Failure::new(format!(
                "the topic exists, but {partition} is not served up to offset {end}"
            ));
            return Err(failure.hint("Its leader's log has the cause."));
        }
        clock.sleep(POLL_INTERVAL).await;
    }
}

/// Commits the offsets of the partitions for which the group has none. Returns whether that was all of them.
async fn commit(
    admin: &Admin,
    topic: &str,
    group: &str,
    offsets: &BTreeMap<PartitionId, Offset>,
) -> Result<bool, ClientError> {
    let committed = match admin.group_offsets(group).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => BTreeMap::new(),
        result => result?,
    };
    let mut absent: BTreeMap<_, _> = offsets
        .iter()
        .map(|(index, offset)| (TopicPartition::new(topic, *index), *offset))
        .collect();
    absent.retain(|partition, _| !committed.contains_key(partition));
    if !absent.is_empty() {
        admin.alter_group_offsets(group, &absent).await?;
    }
    Ok(absent.len() == offsets.len())
}

fn print(topic: &StoredTopic, take_over: bool) -> Result<(), Failure> {
    let state = match (topic.existed, take_over) {
        (true, true) if topic.needs_take_over => "taken over",
        (true, false) if topic.needs_take_over => {
            "in this cluster, but not uploaded until it is taken over"
        }
        (true, _) => "already in this cluster",
        (false, true) => "restored",
        (false, false) => "can be restored",
    };
    let counts = shown((topic.partitions.len() as i32, topic.replication_factor));
    let size = HumanBytes(topic.partitions.iter().map(|one| one.size_bytes).sum());
    let line = |text: String| output::line(&printable(&text));
    line(format!("{} ({}): {state}, {counts}, {size}", topic.topic, topic.id))?;
    let rows: Vec<_> = topic.partitions.iter().map(row).collect();
    output::table(&["  PARTITION", "START", "END", "SEGMENTS", "SIZE", "NEWEST RECORD"], &rows)?;
    for (group, offsets) in &topic.groups {
        line(format!("  group {group}: offsets in {}", output::count(offsets.len(), "partition")))?;
    }
    for note in &topic.notes {
        line(format!("  note: {note}"))?;
    }
    for one in &topic.partitions {
        for offsets in &one.missing {
            let (index, first, last) = (one.partition, offsets.start, offsets.end - 1);
            line(format!(
                "  warning: partition {index} lacks objects for offsets {first} to {last}; reading them fails"
            ))?;
        }
    }
    Ok(())
}

fn row(one: &StoredPartition) -> Vec<String> {
    let newest = match one.max_timestamp {
        Some(ms @ 0..YEAR_10000_MS) => {
            let time = UNIX_EPOCH + Duration::from_millis(ms.unsigned_abs());
            humantime::format_rfc3339_seconds(time).to_string()
        }
        Some(ms) => ms.to_string(),
        None => "-".to_owned(),
    };
    vec![
        format!("  {}", one.partition),
        one.start_offset.to_string(),
        one.end_offset.to_string(),
        one.segments.to_string(),
        HumanBytes(one.size_bytes).to_string(),
        newest,
    ]
}
