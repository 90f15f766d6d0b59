//! The measurements of `cargo xtask streams actors`. Each runs in its own process, and fails if a result is wrong.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use odeon_client::{Client, GroupConfig, Record};
use odeon_streams::{Application, Caller, Durable, DurableActor, Effects, MILLISECOND, MINUTE};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::Result;
use crate::wordcount::{create_topics, load};

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The brokers
    #[arg(long)]
    bootstrap: String,
    /// The directory for state
    #[arg(long)]
    state_dir: PathBuf,
    /// The size of the input, in percent
    #[arg(long)]
    percent: u32,
    row: Row,
}

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
enum Row {
    Ask,
    AskWithId,
    Memory,
    Consumer,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Account {
    cents: u32,
}

impl DurableActor for Account {
    type Key = String;
    type Command = u32;
    type Reply = u32;

    fn handle(&mut self, deposit: u32, _: &mut Effects<'_, Self>) -> Result<u32> {
        self.cents += deposit;
        Ok(self.cents)
    }
}

/// Distinct keys in a scattered order.
fn key(number: u32) -> String {
    format!("account-{:08x}", number.wrapping_mul(2_654_435_761))
}

#[tokio::main]
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let (client, percent) =
        (Client::connect(&arguments.bootstrap).await?, arguments.percent.max(1));
    if arguments.row == Row::Consumer {
        return consumer(&client, 1_000 * percent).await;
    }
    let bank = Durable::<Account>::new(format!("{:?}", arguments.row))
        .configure(|config| config.state_dir(&arguments.state_dir));
    let (host, accounts) = (bank.start(&client).await?, bank.connect(&client).await?);
    for number in 0..50 {
        accounts.ask(format!("warm-up-{number}"), 1).await?;
    }
    match arguments.row {
        Row::Memory => {
            memory(&client, bank.commands().name(), &host, &accounts, 10_000 * percent).await?
        }
        row => latency(&accounts, row, 400 * percent).await?,
    }
    Ok(host.stop().await?)
}

/// Starts a call every millisecond whatever the replies do, and measures from the time at which it was due.
async fn latency(accounts: &Caller<Account>, row: Row, count: u32) -> Result<()> {
    let (start, mut calls) = (Instant::now(), Vec::new());
    for number in 0..count {
        let (due, accounts) = (start + number * MILLISECOND, accounts.clone());
        sleep_until(due).await;
        calls.push(tokio::spawn(async move {
            let reply = match row {
                Row::AskWithId => accounts.ask_with_id("deposit", key(number), number).await,
                _ => accounts.ask(key(number), number).await,
            };
            (reply == Ok(number))
                .then(|| due.elapsed())
                .ok_or_else(|| format!("call {number} returned {reply:?}"))
        }));
    }
    let mut times = Vec::new();
    for call in calls {
        times.push(call.await??);
    }
    times.sort_unstable();
    let [p50, p99, max] = [50, 99, 100].map(|percent| times[(times.len() - 1) * percent / 100]);
    println!(
        "{row:?}: {count} calls at 1000/s: p50 {p50:.1?}, p99 {p99:.1?}, max {max:.1?} (goal: p99 25 ms)"
    );
    Ok(())
}

async fn memory(
    client: &Client,
    topic: &str,
    host: &Application,
    accounts: &Caller<Account>,
    count: u32,
) -> Result<()> {
    let start = Instant::now();
    for first in (0..count).step_by(10_000) {
        let deposit =
            |number| Ok(Record::to(topic).key(key(number)).value((number + 1).to_string()));
        load(client, (first..first + 10_000).map(deposit)).await?;
    }
    let accounts = accounts.with_timeout(10 * MINUTE);
    for number in (0..count).step_by(count as usize / 100) {
        if accounts.ask(key(number), 0).await? != number + 1 {
            return Err(format!("account {number} has a wrong balance").into());
        }
    }
    host.stop().await?;
    let (status, took) = (std::fs::read_to_string("/proc/self/status")?, start.elapsed());
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
    let megabytes = peak.ok_or("no VmHWM")?.trim().parse::<u64>()? * 1024 / 1_000_000;
    println!(
        "Memory: {count} actors in {took:.1?}, with a peak of {megabytes} MB (goal: a million in 200 MB)"
    );
    Ok(())
}

async fn consumer(client: &Client, count: u32) -> Result<()> {
    create_topics(client, &["jobs"], 1).await?;
    let job =
        |number: u32| Ok(Record::to("jobs").key(key(number % 1_000)).value(number.to_string()));
    load(client, (0..count).map(job)).await?;
    let (sender, mut handled) = tokio::sync::mpsc::unbounded_channel();
    let handler = move |number: u32| {
        let sender = sender.clone();
        async move {
            let started = Instant::now();
            sleep(Duration::from_millis(10)).await;
            Ok(sender.send((number, started))?)
        }
    };
    let jobs = client.typed_consumer(GroupConfig::for_topics("workers", ["jobs"]));
    let subscription = jobs.concurrency(128).start(handler).await?;
    let (mut next, mut start) = (Vec::from_iter(0..1_000), None);
    for _ in 0..count {
        let (number, started) =
            timeout(MINUTE, handled.recv()).await?.ok_or("the consumer ended")?;
        start.get_or_insert(started);
        if std::mem::replace(&mut next[number as usize % 1_000], number + 1_000) != number {
            return Err(format!("record {number} was handled out of order").into());
        }
    }
    let rate = f64::from(count) / start.ok_or("no records")?.elapsed().as_secs_f64();
    subscription.stop().await;
    println!("Consumer: {count} records of one partition, 10 ms each: {rate:.0}/s (goal: 5000/s)");
    Ok(())
}
