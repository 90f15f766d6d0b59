//! `odeon transaction`: list and describe transactions, and find and abort those that hang.

use std::time::Duration;

use clap::{Args, Subcommand};
use odeon_client::{DescribedTransaction, OpenTransaction, TransactionalConfig};
use odeon_kernel::{Clock, SystemClock};
use odeon_model::TopicPartition;
use serde_json::{Value, json};

use super::selection::{self, PARTITIONS};
use super::units::parse_duration;
use super::{ClusterArgs, Failure, output};

const ABORT_HELP: &str = "\
Examples:
  odeon transaction abort payments-1 --execute
  odeon transaction abort --partition orders:3 --start-offset 1200 --execute";

#[derive(Debug, Subcommand)]
pub(super) enum TransactionCommand {
    /// List transactional ids and their states.
    List(CommonArgs),
    /// Show the current transaction of a transactional id.
    Describe(DescribeArgs),
    /// Find transactions that block read_committed consumers, and that no coordinator will end.
    FindHanging(FindHangingArgs),
    /// Abort a transaction. Without --execute, only shows it.
    Abort(AbortArgs),
}

#[derive(Debug, Args)]
pub(super) struct CommonArgs {
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Args)]
pub(super) struct DescribeArgs {
    /// The transactional id.
    id: String,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
pub(super) struct FindHangingArgs {
    /// The partitions to search [default: all].
    #[arg(value_name = PARTITIONS)]
    partitions: Vec<String>,
    /// Ignore transactions whose last record is newer than this.
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = parse_duration)]
    min_age: Duration,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
#[command(after_help = ABORT_HELP)]
pub(super) struct AbortArgs {
    /// Abort the ongoing transaction of this transactional id, which fences its producer.
    #[arg(required_unless_present = "partition", conflicts_with_all = ["partition", "start_offset"])]
    id: Option<String>,
    /// Abort a hanging transaction in this partition.
    #[arg(long, value_name = "TOPIC:NUMBER", requires = "start_offset")]
    partition: Option<String>,
    /// The offset at which the hanging transaction starts, as `find-hanging` shows it.
    #[arg(long, value_name = "OFFSET", requires = "partition")]
    start_offset: Option<i64>,
    /// Abort the transaction instead of only showing it.
    #[arg(long)]
    execute: bool,
    #[command(flatten)]
    common: CommonArgs,
}

const DESCRIBED: [&str; 6] =
    ["transactional_id", "state", "producer_id", "age_ms", "timeout_ms", "partitions"];
const OPEN: [&str; 6] =
    ["topic", "partition", "start_offset", "producer_id", "producer_epoch", "age_ms"];

fn age_ms(since_ms: i64) -> i64 {
    SystemClock::new().now_ms().saturating_sub(since_ms).max(0)
}

fn described_json(one: &DescribedTransaction) -> Value {
    let partitions = one.partitions.iter();
    let partitions =
        partitions.map(|one| json!({"topic": &*one.topic, "partition": one.partition}));
    json!({
        "transactional_id": one.transactional_id,
        "state": one.state,
        "producer_id": one.producer_id,
        "producer_epoch": one.producer_epoch,
        "timeout_ms": one.timeout_ms,
        "start_time_ms": one.start_time_ms,
        "age_ms": one.start_time_ms.map(age_ms),
        "partitions": partitions.collect::<Value>(),
    })
}

fn open_json(one: &OpenTransaction) -> Value {
    json!({
        "topic": &*one.partition.topic,
        "partition": one.partition.partition,
        "start_offset": one.start_offset,
        "producer_id": one.producer_id,
        "producer_epoch": one.producer_epoch,
        "coordinator_epoch": one.coordinator_epoch,
        "last_timestamp_ms": one.last_timestamp_ms,
        "age_ms": age_ms(one.last_timestamp_ms),
    })
}

fn print_one(as_json: bool, columns: &[&str], object: Value) -> Result<(), Failure> {
    match as_json {
        true => output::json(&object),
        false => output::objects(false, columns, vec![object]),
    }
}

pub(super) async fn run(command: TransactionCommand) -> Result<(), Failure> {
    match command {
        TransactionCommand::List(args) => {
            let listings = args.cluster.connect().await?.admin().list_transactions().await?;
            let rows = listings.iter().map(|one| {
                json!({
                    "transactional_id": one.transactional_id,
                    "state": one.state,
                    "producer_id": one.producer_id,
                    "coordinator": one.coordinator,
                })
            });
            let columns = ["transactional_id", "state", "producer_id", "coordinator"];
            output::objects(args.json, &columns, rows.collect())
        }
        TransactionCommand::Describe(args) => {
            let admin = args.common.cluster.connect().await?.admin();
            let described = admin.describe_transaction(&args.id).await?;
            print_one(args.common.json, &DESCRIBED, described_json(&described))
        }
        TransactionCommand::FindHanging(args) => {
            let client = args.common.cluster.connect().await?;
            let partitions =
                Vec::from_iter(selection::named_or_all(&client, &args.partitions).await?);
            let hanging = client.admin().hanging_transactions(&partitions, args.min_age).await?;
            let rows = hanging.iter().map(open_json).collect();
            output::objects_or(args.common.json, &OPEN, rows, "No hanging transaction was found.")
        }
        TransactionCommand::Abort(args) => {
            let (columns, mut result) = match &args.id {
                Some(id) => (DESCRIBED, Box::pin(abort_ongoing(id, &args)).await?),
                None => (OPEN, Box::pin(abort_hanging(&args)).await?),
            };
            result["executed"] = args.execute.into();
            print_one(args.common.json, &columns, result)?;
            output::note(match args.execute {
                true => "This transaction is aborted.",
                false => "Nothing was changed. Add --execute to abort this transaction.",
            });
            Ok(())
        }
    }
}

async fn abort_ongoing(id: &str, args: &AbortArgs) -> Result<Value, Failure> {
    let client = args.common.cluster.connect().await?;
    let described = client.admin().describe_transaction(id).await?;
    if described.state != "Ongoing" {
        let state = &described.state;
        return Err(Failure::new(format!(
            "'{id}' has no ongoing transaction; its state is {state}"
        )));
    }
    if args.execute {
        // The coordinator aborts a transaction when another producer takes over its id.
        let mut config = TransactionalConfig::new(id);
        config.timeout = Duration::from_millis(described.timeout_ms.unsigned_abs().into());
        Box::pin(client.transactional_producer(config)).await?;
    }
    Ok(described_json(&described))
}

async fn abort_hanging(args: &AbortArgs) -> Result<Value, Failure> {
    let client = args.common.cluster.connect().await?;
    let named = selection::named(&client, args.partition.as_slice()).await?;
    let Ok(partition) = <[TopicPartition; 1]>::try_from(Vec::from_iter(named)) else {
        return Err(Failure::usage("--partition must name one partition, such as orders:3"));
    };
    let (admin, offset) = (client.admin(), args.start_offset.unwrap_or_default());
    let starts_there = |one: &OpenTransaction| one.start_offset == offset;
    let hanging = admin.hanging_transactions(&partition, Duration::ZERO).await?;
    let Some(open) = hanging.into_iter().find(starts_there) else {
        let place = format!("offset {offset} of {}", partition[0]);
        return Err(match admin.open_transactions(&partition).await?.iter().any(starts_there) {
            // Its other partitions could still be committed.
            true => Failure::new(format!("the transaction at {place} does not hang: its coordinator will end it"))
                .hint("To abort it now, give its transactional id; `odeon transaction list` shows the ids."),
            false => Failure::new(format!("no open transaction starts at {place}")),
        });
    };
    if args.execute {
        admin.abort_transaction(&open).await?;
    }
    Ok(open_json(&open))
}
