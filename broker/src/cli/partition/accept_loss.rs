//! `odeon partition accept-loss`.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use odeon_client::{Admin, ElectionType};
use odeon_kernel::Ambient;
use odeon_model::TopicPartition;
use serde_json::{Value, json};

use crate::cli::selection::{self, PARTITIONS};
use crate::cli::{ClusterArgs, Failure, output};

/// Accepting a loss can reveal another: a new leader reports what it lacks. This limits the repetitions.
const MAX_ROUNDS: usize = 15;
/// The time for replicas to act between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
const BROKER_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub(in crate::cli) struct AcceptLossArgs {
    /// The partitions [default: all].
    #[arg(value_name = PARTITIONS)]
    partitions: Vec<String>,
    /// Elect the best live replica where there is no leader, skip corrupt records that no in-sync replica has, discard
    /// records that a follower has and its leader lacks, and clear the reports. Without this, only lists them.
    #[arg(long)]
    execute: bool,
    /// Print the list as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) async fn run(args: AcceptLossArgs) -> Result<(), Failure> {
    let client = args.cluster.connect().await?;
    let admin = client.admin();
    let named = selection::named_or_all(&client, &args.partitions).await?;
    let (mut partitions, mut rows) = (BTreeSet::from_iter(named), Vec::new());
    let mut outcome = Ok(());
    for number in 1..=MAX_ROUNDS {
        // A partition that goes offline later is not part of the operator's decision.
        outcome = round(&admin, &mut partitions, args.execute, &mut rows).await;
        if outcome.is_err() || partitions.is_empty() || !args.execute || number == MAX_ROUNDS {
            break;
        }
        Ambient::current().clock.sleep(ROUND_INTERVAL).await;
    }
    // Reports that were cleared before an error are printed too.
    if outcome.is_ok() || !rows.is_empty() {
        let mut seen = BTreeSet::new();
        rows.retain(|row| seen.insert(row.to_string()));
        let columns = ["topic", "partition", "state", "node", "first_offset", "last_offset"];
        output::objects_or(args.json, &columns, rows, "No partition reports a loss.")?;
    }
    outcome?;
    match partitions.first() {
        Some(first) if args.execute => {
            let count = output::count(partitions.len(), "partition");
            return Err(Failure::new(format!(
                "{count}, such as {first}, did not recover; each needs a replica on a running broker"
            )));
        }
        Some(_) => output::note("Nothing was changed. Add --execute to give up these records."),
        None => {}
    }
    Ok(())
}

/// Adds the problems of `partitions` to `rows`, accepts them if `execute` is set, and keeps the affected partitions.
async fn round(
    admin: &Admin,
    partitions: &mut BTreeSet<TopicPartition>,
    execute: bool,
    rows: &mut Vec<Value>,
) -> Result<(), Failure> {
    let cluster = admin.cluster().await?;
    let is_offline = |one: &&TopicPartition| cluster.leader(&one.topic, one.partition).is_none();
    let mut affected: Vec<_> = partitions.iter().filter(is_offline).cloned().collect();
    for one in &affected {
        rows.push(json!({"topic": &*one.topic, "partition": one.partition, "state": "offline"}));
    }
    if execute {
        // A partition whose election fails is still offline in the next round.
        admin.elect_leaders(ElectionType::Unclean, &affected).await?;
    }
    for (node, dirs) in admin.log_dirs(Some(&[]), BROKER_TIMEOUT).await? {
        let before = affected.len();
        let losses = dirs?.into_iter().flat_map(|dir| dir.losses);
        for loss in losses.filter(|loss| partitions.contains(&loss.partition)) {
            rows.push(json!({
                "topic": &*loss.partition.topic,
                "partition": loss.partition.partition,
                "state": loss.kind.name(),
                "node": node,
                "first_offset": loss.offsets.start,
                "last_offset": loss.offsets.max(),
            }));
            affected.push(loss.partition);
        }
        if execute && affected.len() > before {
            admin.accept_losses(node, &affected[before..]).await?;
        }
    }
    *partitions = BTreeSet::from_iter(affected);
    Ok(())
}
