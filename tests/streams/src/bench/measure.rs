//! Runs one application until it has committed all its input, and reads its CPU time, memory and results.

use std::collections::{BTreeMap, HashMap};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use odeon_client::{Client, ConsumerConfig, Isolation, OffsetSpec, Start, TopicPartition};
use serde::{Deserialize, Serialize};

use super::inputs::{PARTITIONS, create_topic};
use super::rows::Row;
use crate::Result;

/// How long an application may go without committing.
const STALL: Duration = Duration::from_secs(180);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Measurement {
    /// The input records after the warm-up.
    records: u64,
    cpu_seconds: f64,
    pub(super) peak_kib: u64,
    /// The number of results, and a hash of them that does not depend on their order.
    pub(super) results: (u64, u64),
}

impl Measurement {
    pub(super) fn rate(&self) -> f64 {
        self.records as f64 / self.cpu_seconds
    }
}

/// Kills the process when it is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

/// The name and the CPU time in a `stat` file. Linux counts it in hundredths of a second.
fn cpu_time(path: &std::path::Path) -> Option<(String, f64)> {
    let stat = std::fs::read_to_string(path).ok()?;
    let (name, fields) = stat.rsplit_once(')')?;
    let ticks = fields.split_whitespace().skip(11).take(2).map(|ticks| ticks.parse::<f64>().ok());
    Some((name.to_owned(), ticks.sum::<Option<f64>>()? / 100.0))
}

impl Process {
    /// User and system time, without that of the JVM's compiler threads.
    fn cpu_seconds(&self) -> Result<f64> {
        let directory = std::path::PathBuf::from(format!("/proc/{}", self.0.id()));
        let (_, total) = cpu_time(&directory.join("stat")).ok_or("cannot read the CPU time")?;
        let threads = std::fs::read_dir(directory.join("task"))?.flatten();
        let threads = threads.filter_map(|thread| cpu_time(&thread.path().join("stat")));
        Ok(total
            - threads
                .filter(|(name, _)| name.contains("CompilerThre"))
                .map(|(_, time)| time)
                .sum::<f64>())
    }

    fn peak_kib(&self) -> Result<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.0.id()))?;
        let peak =
            status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
        Ok(peak.ok_or("cannot read the peak memory")?.parse()?)
    }
}

fn partitions(topic: &str) -> impl Iterator<Item = TopicPartition> {
    (0..PARTITIONS).map(move |partition| TopicPartition::new(topic, partition))
}

async fn internal_topics(client: &Client, id: &str) -> Result<Vec<String>> {
    let topics = client.admin().cluster().await?.topics();
    Ok(topics
        .iter()
        .map(|topic| topic.name.to_string())
        .filter(|name| name.starts_with(&format!("{id}-")))
        .collect())
}

/// Whether the application has committed everything in its repartition topics, apart from a last transaction marker.
async fn is_drained(
    client: &Client,
    id: &str,
    committed: &BTreeMap<TopicPartition, i64>,
) -> Result<bool> {
    let mut topics = internal_topics(client, id).await?;
    topics.retain(|topic| !topic.ends_with("-changelog") && !topic.ends_with("-topology"));
    let ends = topics
        .iter()
        .flat_map(|topic| partitions(topic))
        .map(|partition| (partition, OffsetSpec::Latest));
    let ends = client.admin().list_offsets(&ends.collect(), Isolation::ReadUncommitted).await?;
    Ok(ends.iter().all(|(partition, end)| {
        end.as_ref().is_some_and(|end| end.offset <= committed.get(partition).unwrap_or(&0) + 1)
    }))
}

/// Counts from when `warm_up` of the input's `records` are committed, or from the start of the process if that is 0.
pub(super) async fn measure(
    client: &Client,
    row: &Row,
    id: &str,
    mut command: Command,
    (warm_up, records): (u64, u64),
) -> Result<Measurement> {
    create_topic(client, id).await?;
    let mut process = Process(command.spawn()?);
    let (mut start, mut last, mut moved) = ((0, 0.0), BTreeMap::new(), Instant::now());
    let cpu_seconds = loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        if let Some(status) = process.0.try_wait()? {
            return Err(format!("the application ended with {status}").into());
        }
        let offsets = client.admin().group_offsets(id).await?.into_iter();
        let committed: BTreeMap<_, _> =
            offsets.map(|(partition, committed)| (partition, committed.offset)).collect();
        let inputs = committed
            .iter()
            .filter(|(partition, _)| row.input.topics().contains(&&*partition.topic));
        let (done, cpu_seconds) =
            (inputs.map(|(_, offset)| offset.cast_unsigned()).sum::<u64>(), process.cpu_seconds()?);
        if start.0 < warm_up && (warm_up..records).contains(&done) {
            start = (done, cpu_seconds);
        }
        if done == records && is_drained(client, id, &committed).await? {
            break cpu_seconds;
        }
        if committed != last {
            (last, moved) = (committed, Instant::now());
        } else if moved.elapsed() > STALL {
            return Err(format!("no commit for {STALL:?}, at {done} of {records} records").into());
        }
    };
    let peak_kib = process.peak_kib()?;
    drop(process);
    let results = results(client, id, row.is_table).await?;
    let mut topics = internal_topics(client, id).await?;
    topics.push(id.to_owned());
    client.admin().delete_topics(&topics.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    Ok(Measurement {
        records: records - start.0,
        cpu_seconds: cpu_seconds - start.1,
        peak_kib,
        results,
    })
}

fn hash(key: &[u8], value: &[u8]) -> u64 {
    let part = |bytes| u64::from(odeon_client::partitioner::murmur2(bytes).cast_unsigned());
    let mixed = (part(key) << 32 | part(value)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed ^ mixed >> 29
}

/// Counts and hashes the committed records of a topic, or for a table the last value of each key.
async fn results(client: &Client, topic: &str, is_table: bool) -> Result<(u64, u64)> {
    let mut consumer = client
        .consumer(ConsumerConfig { isolation: Isolation::ReadCommitted, ..Default::default() });
    consumer.assign(partitions(topic).map(|partition| (partition, Start::At(0))));
    let ends = partitions(topic).map(|partition| (partition, OffsetSpec::Latest)).collect();
    let ends = client.admin().list_offsets(&ends, Isolation::ReadUncommitted).await?;
    let (mut hashes, mut last, began) = (Vec::new(), HashMap::new(), Instant::now());
    while ends
        .iter()
        .any(|(partition, end)| consumer.position(partition) < end.as_ref().map(|end| end.offset))
    {
        if began.elapsed() > 4 * STALL {
            return Err("the output has a transaction that does not end".into());
        }
        for record in consumer.poll(Duration::from_millis(100)).await? {
            let key = record.key.unwrap_or_default();
            let hash = record.value.map(|value| hash(&key, &value));
            if is_table {
                last.insert(key.to_vec(), hash);
            } else {
                hashes.extend(hash);
            }
        }
    }
    hashes.extend(last.into_values().flatten());
    Ok((hashes.len() as u64, hashes.iter().fold(0, |sum, hash| sum.wrapping_add(*hash))))
}
