//! `odeon cluster recover`: reports what a stopped node may lack, and moves it to a new cluster.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use odeon_actors::controller::note_recovery;
use odeon_kernel::{Seams, SharedDisk};
use odeon_log::MetaProperties;
use odeon_metadata::{ConfigResource, MetadataImage, Position};
use odeon_model::config::BrokerConfig;
use odeon_model::{NodeId, Uuid};
use serde::Serialize;
use serde_json::json;

use crate::cli::topic::parse_pair;
use crate::cli::{Failure, output, start};
use crate::internal::Survivor;

const STATES: &str = "
in sync  A survivor was in sync at that time. If it fell behind later, the newest records are missing.
behind   No survivor was in sync, so acknowledged records may be missing.
lost     No survivor has a replica, so all records are missing.

Later changes to topics, settings, users and ACLs are missing: removed users and old passwords may work again.
Group offsets, transactions and connectors are as recent as their internal topics.
A group whose offset is beyond the recovered log continues at the first new record.";

const RETENTION: &str = "\
Expired records and group offsets are kept for 24 hours after the recovery; records only while their disk has space.
Retention then deletes them. To keep a topic's records, run `odeon topic alter TOPIC --set retention.ms=-1`.";

const NEXT_STEPS: &str = "\
Start this node, and then the lost nodes with empty directories. Until they have caught up, min.insync.replicas
can block writes and groups. If odeon.cluster.id or CLUSTER_ID is set, first change it on every node.";

#[derive(Debug, Args)]
pub(in crate::cli) struct RecoverArgs {
    /// The node's server.properties file. KAFKA_* environment variables apply as they do at a start.
    #[arg(long, short = 'c', value_name = "FILE")]
    config: Option<PathBuf>,
    /// The node's data directory (log.dirs) [default: that of the configuration, or ./odeon-data].
    #[arg(long, short = 'd', value_name = "DIR")]
    data: Option<String>,
    /// Set a configuration property, overriding `--config`. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    set: Vec<(String, String)>,
    /// Other nodes that still have their data. The report counts their replicas too.
    #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
    survivors: Vec<NodeId>,
    /// Move this node and its partitions to the cluster that this command has created on another survivor.
    #[arg(long, value_name = "CLUSTER_ID", conflicts_with = "survivors")]
    into: Option<Uuid>,
    /// Change the node's directories. Without this, only reports what may be missing or stale.
    #[arg(long)]
    execute: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &RecoverArgs) -> Result<(), Failure> {
    let Seams { clock, disk, rng, .. } = Seams::real();
    let config = node_config(args, &disk)?;
    let node = Survivor::lock(&config, &disk).map_err(|error| {
        Failure::from(error)
            .hint("Stop the node, and name its directories with --config or --data.")
    })?;
    let mut report = None;
    if !(args.execute && node.is_interrupted()) {
        let stale = node.metadata()?;
        let mut image =
            Survivor::plan(&stale, args.into.map(|id| id.to_string()).as_deref(), &rng)?;
        if args.into.is_some() {
            let Position { term, index } = stale.position();
            output::note(&format!(
                "The new cluster's metadata replaces this node's, which ends at term {term}, index {index}. If it was \
                 recovered from an earlier index, later changes are lost, and the logs of later topics become strays."
            ));
        } else {
            note_recovery(&mut image, clock.now_ms());
            let report =
                report.insert(Report::new(&node, &stale, config.node_id, &args.survivors)?);
            if !args.json {
                report.print()?;
            }
            // Without a file, the roles may be the defaults of a standalone node.
            let knows_roles = args.config.is_some() || report.voters.contains(&config.node_id);
            if args.execute && !(knows_roles && config.roles.controller) {
                return Err(Failure::usage("only a controller can become the voter of the new cluster").hint(
                    "Use --into, or pass a --config with the controller role and a controller listener.",
                ));
            }
        }
        if args.execute {
            node.commit(&image)?;
        }
    }
    let cluster_id = args.execute.then(|| node.complete(&rng)).transpose().map_err(|error| {
        Failure::from(error)
            .hint("The recovery is incomplete. Remove the cause, and run the command again.")
    })?;
    output::note(RETENTION);
    match cluster_id {
        _ if args.json => output::json(&json!({"new_cluster_id": cluster_id, "report": report})),
        Some(id) => output::line(&format!(
            "Node {} now belongs to cluster {id}.\n{NEXT_STEPS}",
            config.node_id
        )),
        None => output::line(
            "Nothing was changed. Stop all nodes of the old cluster, and add --execute.",
        ),
    }
}

fn node_config(args: &RecoverArgs, disk: &SharedDisk) -> Result<BrokerConfig, Failure> {
    let mut config = start::node_config(args.config.clone(), args.data.clone(), args.set.clone())?;
    let dir = Path::new(&config.metadata_log_dir);
    // A node that is started with --cluster has no file that gives its id. `Survivor::lock` reports a failed read.
    if let (None, Ok(Some(meta))) = (&args.config, MetaProperties::read(disk, dir)) {
        config.node_id = meta.node_id;
    }
    let (user, _) = start::user_and_group()?;
    if let Ok(file) = dir.join("meta.properties").metadata()
        && args.execute
        && file.uid() != user
    {
        let text = format!(
            "{} belongs to user {}, who could not read the new files",
            dir.display(),
            file.uid()
        );
        return Err(Failure::new(text).hint("Run the command as the user that runs the node."));
    }
    Ok(config)
}

/// What the survivors have, according to one node's metadata.
#[derive(Debug, Serialize)]
struct Report {
    node: NodeId,
    cluster_id: String,
    voters: Vec<NodeId>,
    metadata_term: u64,
    metadata_index: u64,
    metadata_modified_ms: i64,
    users: BTreeSet<String>,
    acls: usize,
    topics: Vec<serde_json::Value>,
    /// Partition directories that the metadata does not assign to this node.
    strays: BTreeSet<String>,
    /// Log directories whose replicas do not count as in sync.
    damaged_journals: Vec<PathBuf>,
}

impl Report {
    fn new(
        survivor: &Survivor<'_>,
        image: &MetadataImage,
        node: NodeId,
        others: &[NodeId],
    ) -> Result<Self, Failure> {
        let (mut strays, mut topics) = (survivor.partitions()?, Vec::new());
        let damaged_journals = survivor.damaged_journals()?;
        for topic in image.topics() {
            let (mut in_sync, mut behind, mut lost) = (0, Vec::new(), Vec::new());
            for (index, partition) in &topic.partitions {
                let name = format!("{}-{index}", topic.name);
                let is_intact = !damaged_journals.iter().any(|dir| dir.join(&name).exists());
                let mut copies = partition.replicas.clone();
                copies.retain(|id| match *id == node {
                    true => strays.remove(&name),
                    false => others.contains(id),
                });
                match copies
                    .iter()
                    .any(|id| partition.is_eligible(*id) && (is_intact || *id != node))
                {
                    true => in_sync += 1,
                    false if copies.is_empty() => lost.push(*index),
                    false => behind.push(*index),
                }
            }
            let resources =
                [ConfigResource::topic(topic.name.clone()), ConfigResource::default_broker()];
            let min_isr =
                resources.iter().find_map(|one| image.config_value(one, "min.insync.replicas"));
            topics.push(json!({
                "topic": &*topic.name,
                "min_isr": min_isr.and_then(|value| value.trim().parse::<u32>().ok()),
                "partitions": topic.partitions.len(),
                "in_sync": in_sync,
                "partitions_behind": behind,
                "partitions_lost": lost,
            }));
        }
        Ok(Self {
            node,
            cluster_id: image.cluster_id().to_string(),
            voters: survivor.voters()?,
            metadata_term: image.position().term,
            metadata_index: image.position().index,
            metadata_modified_ms: survivor.metadata_modified_ms()?,
            users: image.scram_credentials().map(|user| user.name.clone()).collect(),
            acls: image.acls().count(),
            topics,
            strays,
            damaged_journals,
        })
    }

    fn print(&self) -> Result<(), Failure> {
        let modified = UNIX_EPOCH + Duration::from_millis(self.metadata_modified_ms.unsigned_abs());
        output::line(&format!(
            "Node {} belongs to cluster {}, whose voters are {:?}.\n\
             Its metadata ends at term {}, index {}, and was last written at {}. It has {} and {}.\n",
            self.node,
            self.cluster_id,
            self.voters,
            self.metadata_term,
            self.metadata_index,
            humantime::format_rfc3339_seconds(modified),
            output::count(self.users.len(), "user"),
            output::count(self.acls, "ACL"),
        ))?;
        let columns =
            ["topic", "min_isr", "partitions", "in_sync", "partitions_behind", "partitions_lost"];
        // Without brackets, partition 0 would look like a count.
        let mut rows = self.topics.clone();
        let cells = rows.iter_mut().filter_map(|row| row.as_object_mut()).flatten();
        for (_, list) in cells.filter(|(_, cell)| cell.is_array()) {
            *list = list.to_string().into();
        }
        output::objects(false, &columns, rows)?;
        output::line(STATES)?;
        for dir in &self.damaged_journals {
            let dir = dir.display();
            output::line(&format!("The journal in {dir} is damaged, so its logs are behind."))?;
        }
        if !self.strays.is_empty() {
            output::line(&format!(
                "These logs are not in the metadata and will be kept as strays: {:?}",
                self.strays
            ))?;
        }
        output::line("")
    }
}
