//! `cargo xtask counts --cluster`: what one produce request with `acks=all` costs three nodes together.
//!
//! Requests are sent one at a time, and what the idle cluster does in the same time is subtracted. The kernel and the
//! console do the counting, so `ODEON_BINARY` can name an older build.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::compat::{self, broker::fresh};
use crate::monitoring::{cluster::Cluster, http};
use crate::sh::{self, Result};

const REQUESTS: u32 = 200;
/// Lets the cluster become idle between two requests.
const INTERVAL: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(30);
const TOPIC: &str = "counted";
/// Each node leads eight of them.
const PARTITIONS: i32 = 24;
/// The columns that perf counts. Socket writes include the response to the client, and need Linux 6.3.
const EVENTS: [(&str, &str); 4] = [
    ("Socket writes", "sock:sock_send_length"),
    ("Flushes", "syscalls:sys_enter_fdatasync"),
    ("Context switches", "context-switches"),
    ("System calls", "raw_syscalls:sys_enter"),
];
/// A record batch with one record, whose value is `x`.
const BATCH: &[u8] = b"\0\0\0\0\0\0\0\0\0\0\0\x39\0\0\0\0\x02\xdc\x16\xb1\xe2\0\0\0\0\0\0\
    \xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\
    \xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\0\0\0\x01\x0e\0\0\0\x01\x02\x78\0";

pub(super) fn run() -> Result<()> {
    let home = fresh(&sh::target().join("counts"))?;
    let cluster = Cluster::start(&compat::odeon("release")?, &home)?;
    let broker = &cluster.brokers()[0];
    cluster.run(&format!("topic create {TOPIC} -p {PARTITIONS} -b {broker}"), "")?;
    let mut stream = TcpStream::connect(broker)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let led = odeon_launcher::poll(TIMEOUT, || -> Result<Vec<i32>> {
        let led = produce(&mut stream, &Vec::from_iter(0..PARTITIONS))?;
        match led.len() {
            8 => Ok(led),
            _ => Err(format!("node 1 leads the partitions {led:?}; expected eight").into()),
        }
    })?;
    let names = EVENTS.map(|(name, _)| name).join(" | ");
    println!("| Partitions | Actor messages | {names} | Median latency, ms |");
    println!("|{}", "--:|".repeat(EVENTS.len() + 3));
    for partitions in [&led[..], &led[..1]] {
        let mut latencies = Vec::new();
        let loaded = count(&cluster, &mut || {
            for _ in 0..REQUESTS {
                let began = Instant::now();
                if produce(&mut stream, partitions)? != partitions {
                    return Err("a produce request failed".into());
                }
                latencies.push(began.elapsed());
                sleep(INTERVAL);
            }
            Ok(())
        })?;
        let idle = count(&cluster, &mut || {
            sleep(latencies.iter().sum::<Duration>() + INTERVAL * REQUESTS);
            Ok(())
        })?;
        print!("| {} |", partitions.len());
        for (loaded, idle) in loaded.iter().zip(idle) {
            print!(" {:.1} |", (loaded - idle) / f64::from(REQUESTS));
        }
        latencies.sort();
        println!(" {:.2} |", latencies[latencies.len() / 2].as_secs_f64() * 1e3);
    }
    Ok(())
}

/// Returns the actor messages and the [`EVENTS`] of all nodes during `work`.
fn count(cluster: &Cluster, work: &mut dyn FnMut() -> Result<()>) -> Result<Vec<f64>> {
    let before = messages(cluster)?;
    let pids: Vec<String> = cluster.pids().map(|pid| pid.to_string()).collect();
    let events = EVENTS.map(|(_, event)| event).join(",");
    // perf counts from the shell's first output until its input is closed.
    let mut perf = Command::new("perf")
        .args(["stat", "-x,", "-e", &events, "-p", &pids.join(",")])
        .args(["--", "sh", "-c", "echo; cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| format!("failed to start perf: {error}"))?;
    BufReader::new(perf.stdout.as_mut().ok_or("perf has no output")?)
        .read_line(&mut String::new())?;
    let worked = work();
    let report = String::from_utf8(perf.wait_with_output()?.stderr)?;
    worked?;
    let mut counts = vec![messages(cluster)? - before];
    for (_, event) in EVENTS {
        let line = report.lines().find(|line| line.contains(event));
        let count = line.and_then(|line| line.split(',').next()?.parse().ok());
        counts.push(count.ok_or_else(|| format!("perf did not count {event}: {report}"))?);
    }
    Ok(counts)
}

/// The messages that the nodes' supervision trees have handled. The mesh's own actors are not in them.
fn messages(cluster: &Cluster) -> Result<f64> {
    let body = http::get(&cluster.consoles()[0], "/api/v1/actors")?;
    let actors: serde_json::Value = serde_json::from_str(&body)?;
    let counts = (0..3).map(|node| actors["nodes"][node]["tree"]["messages"].as_f64());
    let sum: Option<f64> = counts.sum();
    sum.ok_or_else(|| format!("a node did not report its actors: {body}").into())
}

/// Sends one Produce request of version 3, and returns the partitions that acknowledged it. A client library would
/// choose by itself which partitions share a request.
fn produce(stream: &mut TcpStream, partitions: &[i32]) -> Result<Vec<i32>> {
    // Key, version, correlation id, no client id, no transactional id, acks=all, a timeout of 16 s, one topic.
    let mut request = b"\0\0\0\x03\0\0\0\0\xff\xff\xff\xff\xff\xff\0\0\x40\0\0\0\0\x01".to_vec();
    request.extend((TOPIC.len() as u16).to_be_bytes());
    request.extend(TOPIC.bytes());
    request.extend((partitions.len() as u32).to_be_bytes());
    for partition in partitions {
        request.extend(partition.to_be_bytes());
        request.extend((BATCH.len() as u32).to_be_bytes());
        request.extend(BATCH);
    }
    stream.write_all(&[&(request.len() as u32).to_be_bytes()[..], &request].concat())?;
    // Each partition has its index, an error code, an offset and a time. The throttle time follows them.
    let (head_bytes, partition_bytes) = (18 + TOPIC.len(), 22);
    let mut response = vec![0; head_bytes + partitions.len() * partition_bytes + 4];
    stream.read_exact(&mut response)?;
    let results = response[head_bytes..].chunks(partition_bytes).zip(partitions);
    let acknowledged = results.filter(|(result, _)| result[4..6] == [0, 0]);
    Ok(acknowledged.map(|(_, partition)| *partition).collect())
}
