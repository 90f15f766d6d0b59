//! The cost of an embedded node and of the transport to it: `cargo bench --bench embedded`.
//!
//! | Measurement | Method |
//! |---|---|
//! | Start | The time until the first acknowledged record, each in a new process |
//! | Memory | The growth of resident memory during that start |
//! | Paths | The same client with and without a socket; the CPU time of both ends together |

// Real time, on purpose.
#![allow(clippy::disallowed_methods)]

use std::error::Error;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use odeon::Node;
use odeon_client::{Client, ConsumerConfig, OffsetSpec, ProducerConfig, Record, Start};
use odeon_model::TopicPartition;
use tokio::runtime::Runtime;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The argument that makes the program start one node and print the cost.
const ONE: &str = "--one-node";
const STARTS: usize = 11;
/// The number of records in a throughput run, and in a latency run.
const RECORDS: i64 = 2_000_000;
const ROUND_TRIPS: usize = 20_000;
const RECORD_BYTES: usize = 100;

fn main() -> Result<()> {
    let runtime = Runtime::new()?;
    if std::env::args().any(|argument| argument == ONE) {
        return runtime.block_on(start_one());
    }
    starts()?;
    runtime.block_on(paths())
}

/// Memory that is resident, in kB.
fn resident_kb() -> Result<i64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let number = line.and_then(|line| line.split_whitespace().next());
    Ok(number.ok_or("no resident memory")?.parse()?)
}

/// This process's CPU time so far.
fn cpu_time() -> Result<Duration> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    // User and system time, in ticks, are the 12th and 13th fields after the name, which may contain anything.
    let (_, fields) = stat.rsplit_once(')').ok_or("no times")?;
    let ticks = fields.split_whitespace().skip(11).take(2);
    let ticks = ticks.map(str::parse::<u64>).sum::<std::result::Result<u64, _>>()?;
    Ok(Duration::from_millis(ticks * 10))
}

async fn start_one() -> Result<()> {
    let (before_kb, begun) = (resident_kb()?, Instant::now());
    let node = Node::builder().start().await?;
    let client = node.client().await?;
    let producer = client.producer(Default::default())?;
    producer.send(Record::to("orders").value("paid")).await?;
    let elapsed = begun.elapsed();
    println!("{} {}", elapsed.as_micros(), resident_kb()? - before_kb);
    node.stop().await;
    Ok(())
}

fn starts() -> Result<()> {
    let (mut times_us, mut grown_kb) = (Vec::new(), Vec::new());
    for _ in 0..STARTS {
        let output = Command::new(std::env::current_exe()?).arg(ONE).output()?;
        let text = String::from_utf8(output.stdout)?;
        let (time_us, kb) = text.trim().split_once(' ').ok_or("no node")?;
        times_us.push(time_us.parse::<u64>()?);
        grown_kb.push(kb.parse::<u64>()?);
    }
    times_us.sort_unstable();
    grown_kb.sort_unstable();
    let ms = |at: usize| times_us[at] as f64 / 1_000.0;
    println!(
        "start to first record: {:.1} ms, at worst {:.1} (of {STARTS})",
        ms(STARTS / 2),
        ms(STARTS - 1)
    );
    println!("resident growth: {:.1} MB", grown_kb[STARTS / 2] as f64 / 1_000.0);
    Ok(())
}

async fn paths() -> Result<()> {
    println!(
        "{RECORDS} records of {RECORD_BYTES} B; processor time is that of client and node together"
    );
    println!("path    what       records/s   us/record   p50 us   p99 us");
    // Each path twice, so that neither has the colder start alone.
    for path in ["socket", "local", "socket", "local"] {
        let node = Node::builder().memory(2 << 30).start().await?;
        let client = match path {
            "local" => node.client().await?,
            _ => Client::connect(&node.bootstrap()).await?,
        };
        let (p50_us, p99_us) = round_trips(&client).await?;
        let written = measured(write(&client)).await?;
        println!("{path:<7} produce {written}{p50_us:>9}{p99_us:>9}");
        println!("{path:<7} consume {}", measured(read(&client)).await?);
        node.stop().await;
    }
    Ok(())
}

/// The rate and the CPU time of `work`, which moves all records.
async fn measured(work: impl Future<Output = Result<()>>) -> Result<String> {
    let (begun, before) = (Instant::now(), cpu_time()?);
    work.await?;
    let (elapsed, used) = (begun.elapsed(), cpu_time()? - before);
    let rate = RECORDS as f64 / elapsed.as_secs_f64();
    let each_us = used.as_secs_f64() * 1e6 / RECORDS as f64;
    Ok(format!("{rate:>12.0}{each_us:>12.2}"))
}

async fn round_trips(client: &Client) -> Result<(u128, u128)> {
    // With the default linger, every record would wait 5 ms and hide the difference between the paths.
    let producer =
        client.producer(ProducerConfig { linger: Duration::ZERO, ..ProducerConfig::default() })?;
    let mut times_us = Vec::with_capacity(ROUND_TRIPS);
    for _ in 0..ROUND_TRIPS {
        let begun = Instant::now();
        producer.send(Record::to("single").value("x")).await?;
        times_us.push(begun.elapsed().as_micros());
    }
    producer.close().await;
    times_us.sort_unstable();
    Ok((times_us[ROUND_TRIPS / 2], times_us[ROUND_TRIPS * 99 / 100]))
}

async fn write(client: &Client) -> Result<()> {
    let producer = client.producer(Default::default())?;
    let value = bytes::Bytes::from(vec![b'x'; RECORD_BYTES]);
    for _ in 0..RECORDS {
        producer.enqueue(Record::to("many").value(value.clone())).await?;
    }
    producer.close().await;
    Ok(())
}

async fn read(client: &Client) -> Result<()> {
    let mut consumer = client.consumer(ConsumerConfig::default());
    let all = (TopicPartition::new("many", 0), Start::Find(OffsetSpec::Earliest));
    consumer.assign([all]);
    let mut left = RECORDS;
    while left > 0 {
        left -= consumer.poll(Duration::from_secs(10)).await?.len() as i64;
    }
    Ok(())
}
