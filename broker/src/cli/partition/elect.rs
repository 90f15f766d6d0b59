//! `odeon partition elect`.

use std::collections::BTreeSet;

use clap::Args;
use odeon_client::{Cluster, ElectionType, Partition};
use odeon_model::TopicPartition;
use serde_json::json;

use crate::cli::reassignment::Mover;
use crate::cli::selection::{self, PARTITIONS};
use crate::cli::{ClusterArgs, Failure, output};

#[derive(Debug, Args)]
pub(in crate::cli) struct ElectArgs {
    /// The partitions [default: all].
    #[arg(value_name = PARTITIONS)]
    partitions: Vec<String>,
    /// In partitions without a leader, elect a replica that is out of sync. The records that it lacks are lost. Without
    /// --execute, only shows the partitions.
    #[arg(long)]
    unclean: bool,
    /// Carry out the unclean election.
    #[arg(long, requires = "unclean")]
    execute: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

fn state<'a>(cluster: &'a Cluster, of: &TopicPartition) -> Option<&'a Partition> {
    cluster.topic(&of.topic)?.partition(of.partition)
}

pub(super) async fn run(args: ElectArgs) -> Result<(), Failure> {
    let client = args.cluster.connect().await?;
    let admin = client.admin();
    let named = selection::named_or_all(&client, &args.partitions).await?;
    let before = admin.cluster().await?;
    let is_needed = |one: &TopicPartition| {
        state(&before, one).is_some_and(|now| match args.unclean {
            true => now.leader.is_none(),
            false => now.leader != now.replicas.first().copied(),
        })
    };
    let partitions: Vec<_> = named.into_iter().filter(is_needed).collect();
    let is_preview = args.unclean && !args.execute;
    let results = match (is_preview, args.unclean) {
        (true, _) => partitions.into_iter().map(|one| (one, Ok(false))).collect(),
        (_, true) => admin.elect_leaders(ElectionType::Unclean, &partitions).await?,
        (_, false) => admin.elect_leaders(ElectionType::Preferred, &partitions).await?,
    };
    let succeeded = results.iter().filter(|(_, result)| result.is_ok());
    let succeeded: BTreeSet<_> = succeeded.map(|(one, _)| one.clone()).collect();
    if !args.unclean {
        Mover::connect(admin, &args.cluster).await?.settle_leaders(&succeeded).await?;
    }
    let rows = results.iter().map(|(partition, result)| {
        let old = state(&before, partition);
        json!({
            "topic": &*partition.topic,
            "partition": partition.partition,
            "old_leader": old.and_then(|old| old.leader),
            "replicas": old.map(|old| &old.replicas),
            "elected": matches!(result, Ok(true)),
            "error": result.as_ref().err().map(ToString::to_string),
        })
    });
    let columns = ["topic", "partition", "old_leader", "replicas", "elected", "error"];
    output::objects_or(args.json, &columns, rows.collect(), "No partition needs an election.")?;
    if is_preview && !results.is_empty() {
        output::note("Nothing was changed. Add --execute to elect leaders that may lack records.");
    }
    match results.len() - succeeded.len() {
        0 => Ok(()),
        failed => Err(Failure::new(format!(
            "the election failed for {}",
            output::count(failed, "partition")
        ))),
    }
}
