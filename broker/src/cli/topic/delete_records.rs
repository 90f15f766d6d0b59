//! `odeon topic delete-records`.

use clap::Args;
use odeon_client::OffsetTarget;
use serde_json::json;

use crate::cli::offset_spec::{POSITION_HELP, Position};
use crate::cli::selection::{self, PARTITIONS};
use crate::cli::{ClusterArgs, Failure, output};

const EXAMPLES: &str = "\
Examples:
  odeon topic delete-records orders --before -7d
  odeon topic delete-records orders:0,1 --before 1500 --execute
  odeon topic delete-records orders --before end --execute";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(in crate::cli) struct DeleteRecordsArgs {
    /// The partitions.
    #[arg(required = true, value_name = PARTITIONS)]
    partitions: Vec<String>,
    #[arg(long, value_name = "PLACE", allow_hyphen_values = true)]
    #[arg(help = format!("The first record to keep: {POSITION_HELP}"))]
    before: Position,
    /// Delete the records instead of only showing the new start offsets.
    #[arg(long)]
    execute: bool,
    /// Print the offsets as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) async fn run(args: DeleteRecordsArgs) -> Result<(), Failure> {
    let client = args.cluster.connect().await?;
    let (admin, partitions) = (client.admin(), selection::named(&client, &args.partitions).await?);
    let old = admin.resolve_offsets(&partitions, OffsetTarget::Earliest).await?;
    let mut new = admin.resolve_offsets(&partitions, args.before.target()).await?;
    // A mistyped offset must not empty a partition.
    if let Position::Offset(offset) = args.before
        && let Some((partition, end)) = new.iter().find(|(_, found)| **found < offset)
    {
        let message = format!("offset {offset} is beyond the end of {partition}, which is {end}");
        return Err(Failure::usage(message).hint("`--before end` deletes all records."));
    }
    args.before.note_time();
    if args.execute {
        new = admin.delete_records(&new).await?;
    }
    let rows = new.iter().map(|(partition, start)| {
        let old = old.get(partition).unwrap_or(start);
        json!({
            "topic": &*partition.topic,
            "partition": partition.partition,
            "old_start": old,
            "new_start": start,
            "deleted_offsets": start.saturating_sub(*old).max(0),
            "executed": args.execute,
        })
    });
    let columns = ["topic", "partition", "old_start", "new_start", "deleted_offsets"];
    output::objects(args.json, &columns, rows.collect())?;
    if !args.execute {
        output::note("Nothing was changed. Add --execute to delete these records.");
    }
    Ok(())
}
