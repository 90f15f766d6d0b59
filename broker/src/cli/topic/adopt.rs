//! `odeon topic adopt`: imports topics of Apache Kafka into a stopped node.
//!
//! Only a node may write its log directories, so the command starts one without sockets, imports the topics, and stops
//! it. A running node keeps the directories locked.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use odeon_actors::node::OFFSETS_TOPIC;
use odeon_kernel::{RealDisk, SharedDisk};
use odeon_log::{LogError, LogSource};
use serde_json::json;

use super::{parse_pair, parse_setting};
use crate::cli::signal::Interrupts;
use crate::cli::{Failure, output, start};
use crate::internal::{SHARE_STATE_TOPIC, SourceCluster, TopicSettings};
use crate::{AdoptError, AdoptedTopic, Node, NodeOptions, TopicAdoption};

const ADOPT_HELP: &str = "\
Examples:
  odeon topic adopt /var/kafka-logs/orders-0 /var/kafka-logs/orders-1 --data ./odeon-data
  odeon topic adopt /var/kafka-logs --topic orders --config retention.ms=-1
  odeon topic adopt /var/kafka-logs --all --move --server-config server.properties

Stop both the broker that wrote the directories and the node that imports them.
Import __consumer_offsets too (or use --all) to keep the offsets of consumer and share groups.
Topics keep the settings in Kafka's metadata log. If Kafka had a separate metadata.log.dir or
dedicated controllers, name that directory as a DIR too. A topic whose settings are not found
gets unlimited retention.";

#[derive(Debug, Args)]
#[command(after_help = ADOPT_HELP)]
pub(in crate::cli) struct AdoptArgs {
    /// Partition directories (such as orders-0), or log directories that contain them.
    #[arg(required = true, value_name = "DIR")]
    sources: Vec<PathBuf>,
    /// Import this topic from the log directories. Can be repeated.
    #[arg(long, short = 't', value_name = "TOPIC")]
    topic: Vec<String>,
    /// Import every topic except the internal ones for transactions and cluster metadata.
    #[arg(long, conflicts_with = "topic")]
    all: bool,
    /// Import the topic under this name.
    #[arg(long = "as", value_name = "TOPIC")]
    name: Option<String>,
    /// Move the directories instead of copying them.
    #[arg(long = "move")]
    moves: bool,
    /// Set a topic configuration property, such as retention.ms=-1, overriding Kafka's. Can be repeated.
    #[arg(long = "config", short = 'c', value_name = "KEY=VALUE", value_parser = parse_setting)]
    configs: Vec<(String, String)>,
    /// The server.properties of the Kafka broker, for the retention and compaction defaults that it sets.
    #[arg(long, value_name = "FILE")]
    kafka_config: Option<PathBuf>,
    /// Verify every batch in the directories without importing anything.
    #[arg(long)]
    validate_only: bool,
    /// Data directory of the node (log.dirs) [default: ./odeon-data].
    #[arg(long, short = 'd', value_name = "DIR")]
    data: Option<String>,
    /// The node's server.properties, as given to `odeon start --config`.
    #[arg(long, value_name = "FILE")]
    server_config: Option<PathBuf>,
    /// Set a configuration property of the node, as with `odeon start`. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    set: Vec<(String, String)>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

/// The topics that `--all` skips, because they are meaningless outside their original cluster.
const NOT_ALL: [&str; 2] = ["__cluster_metadata", "__transaction_state"];

type Found = BTreeMap<String, Vec<LogSource>>;

pub(super) async fn run(args: AdoptArgs) -> Result<(), Failure> {
    let found = find(&args)?;
    if args.name.is_some() && found.len() != 1 {
        return Err(Failure::usage("--as requires exactly one topic, but several were found"));
    }
    let cluster = source_cluster(&args, &found)?;
    let config =
        start::node_config(args.server_config.clone(), args.data.clone(), args.set.clone())?;
    let options = NodeOptions { serves: false, ..NodeOptions::new(config) };
    let mut interrupts = Interrupts::new()?;
    let node = tokio::select! {
        node = Box::pin(Node::start(options)) => node.map_err(start::failed_start)?,
        _ = interrupts.next() => return Err(Failure::interrupted()),
    };
    let adopted = adopt_all(&node, &args, &cluster, found, &mut interrupts).await;
    tokio::select! {
        _ = node.stop() => {}
        _ = interrupts.next() => {}
    }
    adopted
}

/// Reads Kafka's configuration from the directories that were named and those that hold the partitions.
fn source_cluster(args: &AdoptArgs, found: &Found) -> Result<SourceCluster, Failure> {
    let disk: SharedDisk = Arc::new(RealDisk);
    let roots = found.values().flatten().map(|source| source.root().to_owned());
    let named = args.sources.iter().filter_map(|path| std::path::absolute(path).ok());
    let named = named.map(|path| match path.parent() {
        Some(parent) if path.ends_with("__cluster_metadata-0") => parent.to_owned(),
        _ => path,
    });
    let statics = args.kafka_config.as_deref().map(start::read_properties).transpose()?;
    Ok(SourceCluster::read(&disk, roots.chain(named).collect(), statics))
}

/// Finds the selected partitions, by topic.
fn find(args: &AdoptArgs) -> Result<Found, Failure> {
    let disk: SharedDisk = Arc::new(RealDisk);
    let mut found = Found::new();
    for path in &args.sources {
        let sources = LogSource::find(&disk, path).map_err(failed)?;
        // A path to a partition's own directory selects that partition.
        let is_one = matches!(&sources[..], [one] if one.folder.ends_with(path.file_name().unwrap_or_default()));
        for source in sources {
            let topic = &*source.partition.topic;
            let is_named = |topic: &str| args.topic.iter().any(|name| name == topic);
            // Without their state, imported share groups would skip their backlog.
            let named = is_named(topic)
                || (topic == SHARE_STATE_TOPIC && is_named(OFFSETS_TOPIC) && args.name.is_none());
            let wanted = if args.topic.is_empty() {
                (is_one && topic != "__cluster_metadata") || (args.all && !NOT_ALL.contains(&topic))
            } else {
                named
            };
            if wanted {
                found.entry(topic.to_owned()).or_default().push(source);
            }
        }
    }
    if let Some(missing) = args.topic.iter().find(|name| !found.contains_key(*name)) {
        return Err(Failure::new(format!("{missing} was not found in these directories")));
    }
    if found.is_empty() {
        let failure = Failure::usage("no matching partition was found in these directories");
        return Err(failure.hint(
            "Use --topic NAME to import one topic from a log directory, or --all \
            to import every topic.",
        ));
    }
    Ok(found)
}

/// Imports the topics one by one. Continues after a failed topic, and stops after the current one on a signal.
async fn adopt_all(
    node: &Node,
    args: &AdoptArgs,
    cluster: &SourceCluster,
    mut found: Found,
    interrupts: &mut Interrupts,
) -> Result<(), Failure> {
    let (mut results, mut failure) = (Vec::new(), None);
    let (mut is_interrupted, mut with_default_retention) = (false, 0);
    // The state of share groups refers to the other topics, so it comes last.
    let share_state = found.remove_entry(SHARE_STATE_TOPIC);
    for (topic, sources) in found.into_iter().chain(share_state) {
        if is_interrupted {
            Failure::interrupted()
                .hint("The remaining topics were not imported.")
                .supersede(&mut failure);
            break;
        }
        let name = args.name.clone().unwrap_or_else(|| topic.clone());
        let bytes: u64 = sources.iter().map(|source| source.size_bytes).sum();
        let passes = if args.validate_only { 1 } else { 3 };
        let bar = output::progress(Some(bytes * passes));
        bar.set_message(name.clone());
        let progress = {
            let bar = bar.clone();
            Arc::new(move |bytes| bar.inc(bytes))
        };
        let adoption = TopicAdoption {
            name: name.clone(),
            sources,
            configs: configs(args, &name),
            moves: args.moves,
            validate_only: args.validate_only,
        };
        let mut work = std::pin::pin!(node.adopt_from(cluster, adoption, progress));
        let adopted = loop {
            tokio::select! {
                adopted = &mut work => break adopted,
                _ = interrupts.next() => {
                    if is_interrupted {
                        return Err(Failure::new("aborted by a second signal"));
                    }
                    is_interrupted = true;
                    bar.set_message(format!("{name} (stopping after this topic)"));
                }
            }
        };
        bar.finish_and_clear();
        with_default_retention +=
            usize::from(adopted.as_ref().is_ok_and(|(_, one)| one.uses_default_retention));
        match adopted {
            Ok((adopted, settings)) if args.json => {
                results.push(to_json(&name, &adopted, &settings, bytes))
            }
            Ok((adopted, settings)) => print(args, &name, &adopted, &settings, bytes)?,
            Err(error) => adoption_failure(&name, error).supersede(&mut failure),
        }
    }
    if with_default_retention > 0 {
        output::note(&format!(
            "note: topics without a retention.ms in Kafka's metadata log ({with_default_retention}) use this node's \
             default. If Kafka's server.properties set another one, pass that file as --kafka-config."
        ));
    }
    if args.json {
        output::json(&results.into())?;
    }
    failure.map_or(Ok(()), Err)
}

/// The given settings apply only to user topics; the offsets topic has its own.
fn configs(args: &AdoptArgs, topic: &str) -> Vec<(String, String)> {
    if topic == OFFSETS_TOPIC { Vec::new() } else { args.configs.clone() }
}

fn to_json(
    name: &str,
    adopted: &AdoptedTopic,
    settings: &TopicSettings,
    bytes: u64,
) -> serde_json::Value {
    let partitions = (0..).zip(&adopted.partitions).map(|(index, report): (i32, _)| {
        json!({
            "partition": index,
            "start": report.log_start,
            "end": report.log_end,
            "batches": report.batches,
            "torn_bytes": report.torn_bytes,
            "latest_epoch": report.latest_epoch,
        })
    });
    json!({
        "topic": name,
        "id": adopted.topic_id.to_string(),
        "bytes": bytes,
        "partitions": partitions.collect::<Vec<_>>(),
        "expired_segments": adopted.expired_segments,
        "configs": settings.configs,
        "notes": settings.notes,
    })
}

fn print(
    args: &AdoptArgs,
    name: &str,
    adopted: &AdoptedTopic,
    settings: &TopicSettings,
    bytes: u64,
) -> Result<(), Failure> {
    let size = indicatif::HumanBytes(bytes);
    let partitions = output::count(adopted.partitions.len(), "partition");
    let verb = if args.validate_only { "could be adopted" } else { "adopted" };
    output::line(&format!("{name}: {verb}, {partitions}, {size}, id {}", adopted.topic_id))?;
    for (index, report) in adopted.partitions.iter().enumerate() {
        if report.batches == 0 && report.torn_bytes == 0 {
            continue;
        }
        let noun = if report.batches == 1 { "batch" } else { "batches" };
        let mut text = format!(
            "  {index}: offsets {} to {}, {} valid {noun}",
            report.log_start, report.log_end, report.batches
        );
        if report.torn_bytes > 0 {
            let torn = report.torn_bytes;
            text.push_str(&format!(", dropped {torn} bytes of an incomplete batch at the end"));
        }
        output::line(&text)?;
    }
    // Both come from files that another program wrote.
    let text = |text: &str| text.replace(char::is_control, " ");
    for (key, value) in &settings.configs {
        output::line(&text(&format!("  config: {key}={value}")))?;
    }
    for note in &settings.notes {
        output::line(&text(&format!("  note: {note}")))?;
    }
    if adopted.expired_segments > 0 {
        let count = adopted.expired_segments;
        output::line(&format!(
            "  note: retention.ms will delete {count} old segments at the next check; to keep \
                 them: odeon topic alter {name} --set retention.ms=-1"
        ))?;
    }
    if adopted.was_compacted {
        output::line(&format!(
            "  note: the offsets have gaps, from compaction or lost records; only if the source topic was \
                 compacted, run: odeon topic alter {name} --set cleanup.policy=compact"
        ))?;
    }
    for error in &adopted.left_behind {
        output::line(&format!("  note: the source could not be removed: {error}"))?;
    }
    Ok(())
}

fn adoption_failure(name: &str, error: AdoptError) -> Failure {
    match error {
        AdoptError::Log(error) => {
            let failure = failed(error);
            failure.prefix(name)
        }
        other => Failure::new(format!("{name}: {other}")),
    }
}

fn failed(error: LogError) -> Failure {
    let failure = Failure::new(error.to_string());
    match error {
        LogError::Locked { .. } => failure.hint("A broker is using this directory. Stop it first."),
        LogError::Corrupt { .. } => {
            failure.hint("Nothing was imported. Inspect the file with `odeon dump-log FILE`.")
        }
        LogError::Exists { .. } => {
            failure.hint("A directory for this partition exists without a topic. The next start renames it as a stray.")
        }
        _ => failure,
    }
}
