//! The processes of `cargo xtask streams wordcount`: an instance, the loader of the text, and the reader of the counts.

use std::collections::BTreeMap;
use std::io::{BufRead, BufWriter, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use odeon_client::{Client, ConsumerConfig, Isolation, NewTopic, Record, Start, TopicPartition};
use odeon_streams::{BigEndian, Config, Plan, Text, Topic};

use crate::Result;

const PARTITIONS: i32 = 6;
/// How long the reader waits for a count that is missing, and for one too many.
const STALL: Duration = Duration::from_secs(120);
const QUIET: Duration = Duration::from_secs(3);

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
    /// Create the input and the output topic
    Create,
    /// Write the lines of standard input
    Load,
    /// Run an instance
    Run { state_dir: PathBuf, standbys: usize },
    /// Wait until this many words are counted, and print `COUNT WORD` for each word in byte order
    Print { words: i64 },
}

#[tokio::main]
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).init();
    let client = Client::connect(&arguments.bootstrap).await?;
    match &arguments.step {
        Step::Create => create_topics(&client, &["lines", "word-counts"], PARTITIONS).await,
        Step::Load => {
            load(
                &client,
                std::io::stdin().lock().lines().map(|line| Ok(Record::to("lines").value(line?))),
            )
            .await
        }
        Step::Run { state_dir, standbys } => {
            let plan = Plan::new("word-count");
            plan.stream(&Topic::<String, String>::new("lines", Text))
                .flat_map_values(|line| {
                    line.split_ascii_whitespace().map(str::to_owned).collect::<Vec<_>>()
                })
                .group_by("words", |_, word| word.clone())
                .count("counts")
                .to(&Topic::new("word-counts", BigEndian));
            let config =
                Config::default().state_dir(state_dir).standbys(*standbys).memory_bytes(64 << 20);
            Ok(plan
                .build()?
                .run(&client, config.maintenance_interval(Duration::from_secs(10)))
                .await?)
        }
        Step::Print { words } => print(&client, *words).await,
    }
}

pub(crate) async fn create_topics(client: &Client, names: &[&str], partitions: i32) -> Result<()> {
    let topics: Vec<_> = names
        .iter()
        .map(|name| NewTopic { partitions: Some(partitions), ..NewTopic::named(*name) })
        .collect();
    for (_, created) in client.admin().create_topics(&topics, false).await? {
        created?;
    }
    Ok(())
}

/// Writes the records, and fails unless all are acknowledged.
pub(crate) async fn load(
    client: &Client,
    records: impl Iterator<Item = Result<Record>>,
) -> Result<()> {
    let (producer, mut deliveries) = (client.producer(Default::default())?, Vec::new());
    for record in records {
        deliveries.push(producer.enqueue(record?).await?);
    }
    for mut delivery in deliveries {
        delivery.wait().await?;
    }
    Ok(())
}

async fn print(client: &Client, words: i64) -> Result<()> {
    let mut consumer = client
        .consumer(ConsumerConfig { isolation: Isolation::ReadCommitted, ..Default::default() });
    consumer.assign(
        (0..PARTITIONS)
            .map(|partition| (TopicPartition::new("word-counts", partition), Start::At(0))),
    );
    let (mut counts, mut total, mut last_record) = (BTreeMap::new(), 0, Instant::now());
    while last_record.elapsed() < if total < words { STALL } else { QUIET } {
        for record in consumer.poll(Duration::from_millis(500)).await? {
            let (word, count) =
                record.key.zip(record.value).ok_or("a result has no word or no count")?;
            let count = i64::from_be_bytes(count[..].try_into()?);
            let before = counts.insert(word.to_vec(), count).unwrap_or(0);
            if count <= before {
                return Err(format!("the count of {word:?} went from {before} to {count}").into());
            }
            (total, last_record) = (total + count - before, Instant::now());
        }
    }
    let mut output = BufWriter::new(std::io::stdout().lock());
    for (word, count) in counts {
        writeln!(output, "{count:7} {}", String::from_utf8(word)?)?;
    }
    Ok(output.flush()?)
}
