//! The processes of `cargo xtask streams large-state`: a table that is much larger than the memory budget.

use std::ops::Bound;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use odeon_client::{Client, Record};
use odeon_streams::{Answer, Config, KeyValueQuery, Phase, Plan, StoreHandle, Text, Topic};

use crate::Result;
use crate::wordcount::{create_topics, load};

const PARTITIONS: i32 = 4;
/// A prime above any number of keys, so that its multiples visit every key once, in a scattered order.
const STRIDE: u64 = 2_654_435_761;

/// How often a key was updated, and padding.
type Row = (u64, String);

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The brokers
    #[arg(long)]
    bootstrap: String,
    #[command(subcommand)]
    step: Step,
}

#[derive(Debug, Subcommand)]
enum Step {
    /// Create the input topic and write updates of scattered keys
    Load { keys: u64, updates: u64 },
    /// Run an instance until it has committed this many updates. It prints `processing` once all tasks do, `committed
    /// N` as it progresses, and `rows N updates N` at the end
    Run { state_dir: PathBuf, memory_bytes: usize, row_bytes: usize, updates: i64 },
}

#[tokio::main]
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).init();
    let client = Client::connect(&arguments.bootstrap).await?;
    match arguments.step {
        Step::Load { keys, updates } => {
            create_topics(&client, &["updates"], PARTITIONS).await?;
            let key = |number: u64| format!("key-{:012}", number % keys * STRIDE % keys);
            load(
                &client,
                (0..updates).map(|number| Ok(Record::to("updates").key(key(number)).value("x"))),
            )
            .await
        }
        Step::Run { ref state_dir, memory_bytes, row_bytes, updates } => {
            let config = Config::default().state_dir(state_dir).memory_bytes(memory_bytes);
            process(&client, config, row_bytes, updates).await
        }
    }
}

async fn process(client: &Client, config: Config, row_bytes: usize, updates: i64) -> Result<()> {
    let plan = Plan::new("large-state");
    let updated = plan.stream(&Topic::<String, String>::new("updates", Text)).group_by_key();
    let _table = updated.aggregate(
        "rows",
        move || (0, "x".repeat(row_bytes)),
        |row: &mut Row, _| row.0 += 1,
    );
    let application = plan.build()?.start(client, config).await?;
    let store = application.key_value_store::<String, Row>("rows")?;
    let (mut is_processing, mut committed) = (false, 0);
    while committed < updates {
        tokio::time::sleep(Duration::from_millis(if is_processing { 200 } else { 10 })).await;
        let tasks = application.status().tasks;
        if !is_processing
            && tasks
                .values()
                .all(|task| task.phase == Phase::Running && task.counters.processed > 0)
        {
            is_processing = true;
            println!("processing");
        }
        committed = 0;
        for partition in 0..PARTITIONS {
            if let Answer::Here(found) = store.range(partition, .., 0).await? {
                committed += found.offsets.iter().map(|(_, offset)| offset).sum::<i64>();
            }
        }
        println!("committed {committed}");
    }
    let (rows, updates) = totals(&store).await?;
    println!("rows {rows} updates {updates}");
    // The caller reads this process's memory, and then kills it.
    Ok(application.ended().await?)
}

async fn totals(store: &StoreHandle<KeyValueQuery<String, Row>>) -> Result<(u64, u64)> {
    let (mut rows, mut updates) = (0, 0);
    for partition in 0..PARTITIONS {
        let mut after = Bound::Unbounded;
        loop {
            let page = store
                .range(partition, (after, Bound::Unbounded), 1_000)
                .await?
                .here()
                .ok_or("a task is gone")?;
            rows += page.len() as u64;
            updates += page.iter().map(|(_, row)| row.0).sum::<u64>();
            let Some((last, _)) = page.into_iter().next_back() else {
                break;
            };
            after = Bound::Excluded(last);
        }
    }
    Ok((rows, updates))
}
