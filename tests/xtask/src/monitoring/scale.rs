//! Measures whether scrapes of a node with many partitions stall its clients.
//!
//! A group has an offset in every partition. One client alternates between a produce and a commit for that group.
//! The result is its slowest request during a scrape, and during a pause of the same length, each as the median of
//! many rounds.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use super::{Process, http, until};
use crate::compat::broker::free_ports;
use crate::sh::{self, Result};

const PARTITIONS_PER_TOPIC: i32 = 25;
const ROUNDS: usize = 31;
/// How much longer the slowest request may take during a scrape.
const TOLERANCE: Duration = Duration::from_millis(10);

pub(super) fn run(odeon: &Path, home: &Path, partitions: i32) -> Result<()> {
    let [port, console, ..] = free_ports(1)[0];
    let (broker, console) = (format!("127.0.0.1:{port}"), format!("127.0.0.1:{console}"));
    let mut start = Command::new(odeon);
    start.args(["start", "--ephemeral", "--listen", &broker, "--console", &console]);
    let _node = Process::start(&mut start, &home.join("node.log"))?;
    until("the node is ready", || http::get(&console, "/health").map(|_| true))?;

    let count = (partitions + PARTITIONS_PER_TOPIC - 1) / PARTITIONS_PER_TOPIC;
    let topics: Vec<_> = (0..count).map(|index| format!("topic-{index}")).collect();
    for topics in topics.chunks(100) {
        let mut create = Command::new(odeon);
        create.args(["topic", "create", "--timeout", "300", "--bootstrap", &broker]);
        sh::output(create.arg(format!("-p{PARTITIONS_PER_TOPIC}")).args(topics))?;
    }
    let mut client = Client(TcpStream::connect(&broker)?);
    client.0.set_nodelay(true)?;
    until("the group has a coordinator", || {
        client.call(FIND_COORDINATOR, &string("billing"))?;
        Ok(client.commit(&topics[0], 1).is_ok())
    })?;
    for topic in &topics {
        client.commit(topic, PARTITIONS_PER_TOPIC)?;
    }

    let (mut durations, mut scraping, mut idle) = (Vec::new(), Vec::new(), Vec::new());
    let mut text = String::new();
    for _ in 0..ROUNDS {
        let start = Instant::now();
        let scrape = || http::get(&console, "/metrics").map_err(|error| error.to_string());
        let (slowest, scraped) = client.slowest_during(scrape)?;
        let duration = start.elapsed();
        text = scraped?;
        durations.push(duration);
        scraping.push(slowest);
        idle.push(client.slowest_during(|| std::thread::sleep(duration))?.0);
    }
    if !text.contains("\nodeon_group_lag_records{group=\"billing\",topic=\"topic-0\"} ") {
        return Err("the scrape has no lag for the group".into());
    }
    let [duration, scraping, idle] = [durations, scraping, idle].map(|mut all| {
        all.sort();
        all[ROUNDS / 2]
    });
    let series = text.lines().filter(|line| !line.starts_with('#')).count();
    println!(
        "{} partitions in {count} topics: a scrape has {series} series in {} KiB and takes {duration:.1?}\n\
         the slowest request takes {scraping:.1?} during a scrape, and {idle:.1?} without one",
        count * PARTITIONS_PER_TOPIC,
        text.len() / 1024
    );
    match scraping <= idle + TOLERANCE {
        true => Ok(()),
        false => Err("scrapes stall clients".into()),
    }
}

/// API keys and versions.
const PRODUCE: (i16, i16) = (0, 3);
const OFFSET_COMMIT: (i16, i16) = (8, 2);
const FIND_COORDINATOR: (i16, i16) = (10, 0);

struct Client(TcpStream);

impl Client {
    fn slowest_during<T: Send>(
        &mut self,
        work: impl FnOnce() -> T + Send,
    ) -> Result<(Duration, T)> {
        std::thread::scope(|scope| {
            let (working, mut slowest) = (scope.spawn(work), Duration::ZERO);
            while !working.is_finished() {
                let start = Instant::now();
                self.produce("topic-0")?;
                let produced = Instant::now();
                self.commit("topic-0", 1)?;
                slowest = slowest.max(produced - start).max(produced.elapsed());
                std::thread::sleep(Duration::from_micros(500));
            }
            Ok((slowest, working.join().map_err(|_| "the scrape panicked")?))
        })
    }

    /// Writes one empty record to partition 0, with `acks=all`.
    fn produce(&mut self, topic: &str) -> Result<()> {
        // From the attributes on: no timestamps and no producer id, then one record.
        let mut checked = [[0; 6].as_slice(), &[0xff; 30], &int(1)].concat();
        checked.extend([12, 0, 0, 0, 1, 0, 0]);
        let batch = [int(-1).as_slice(), &[2], &crc32c(&checked).to_be_bytes(), &checked].concat();
        let batch = [vec![0; 8], sized(&batch)].concat();
        let head = [int(-1), int(30_000), int(1)].concat();
        let body = [head, string(topic), [int(1), int(0)].concat(), sized(&batch)].concat();
        let response = self.call(PRODUCE, &body)?;
        check(&response, 4 + 2 + topic.len() + 4 + 4)
    }

    /// Commits offset 0 in the first partitions of a topic, without being a member.
    fn commit(&mut self, topic: &str, partitions: i32) -> Result<()> {
        let mut body = [string("billing"), int(-1).to_vec(), string(""), vec![0xff; 8]].concat();
        body.extend([int(1).as_slice(), &string(topic), &int(partitions)].concat());
        for partition in 0..partitions {
            body.extend([int(partition).as_slice(), &[0; 8], &string("")].concat());
        }
        let response = self.call(OFFSET_COMMIT, &body)?;
        check(&response, 4 + 2 + topic.len() + 4 + 4)
    }

    /// Returns the response without its header.
    fn call(&mut self, (key, version): (i16, i16), body: &[u8]) -> Result<Vec<u8>> {
        let api = [key.to_be_bytes(), version.to_be_bytes()].concat();
        let request = [api.as_slice(), &int(0), &string("xtask"), body].concat();
        self.0.write_all(&sized(&request))?;
        let mut size = [0; 4];
        self.0.read_exact(&mut size)?;
        let mut response = vec![0; u32::from_be_bytes(size).try_into()?];
        self.0.read_exact(&mut response)?;
        Ok(response.get(4..).ok_or("the response has no header")?.to_vec())
    }
}

/// Fails unless the error code at `position` is zero.
fn check(response: &[u8], position: usize) -> Result<()> {
    match response.get(position..position + 2) {
        Some([0, 0]) => Ok(()),
        code => Err(format!("a request failed with the error code {code:?}").into()),
    }
}

fn int(value: i32) -> [u8; 4] {
    value.to_be_bytes()
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

fn crc32c(bytes: &[u8]) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
    !(bytes.iter()).fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
}
