//! The Connect runtime in real processes. Each test is a suite of `cargo xtask connect`.

mod bench;
mod failover;
mod isolation;
mod rest;
mod singer;

use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::*;

/// [`wait_until`] for a condition whose moment matters.
async fn watch(what: &str, seconds: u64, mut check: impl AsyncFnMut() -> bool) {
    let (interval, timeout) = (Duration::from_millis(10), Duration::from_secs(seconds));
    let check = async || check().await.then_some(()).ok_or(());
    wait_every(interval, timeout, what, check).await;
}

/// A group of workers. They are Kafka Connect's if the group is named `kafka`.
async fn workers(count: usize, bootstrap: &str, group: &str) -> Odeon {
    let jars = (group == "kafka").then(|| std::env::var("ODEON_KAFKA_JARS").unwrap());
    let settings = "offset.flush.interval.ms=1000";
    Odeon::start_workers(count, bootstrap, group, jars.as_deref(), settings).await
}

/// The configuration of a connector whose keys and values are strings.
fn strings(class: &str, keys: Value) -> Value {
    let text = "org.apache.kafka.connect.storage.StringConverter";
    let base = json!({"connector.class": class, "key.converter": text, "value.converter": text});
    merged(base, keys)
}

/// The status of a connector's first task according to one node, or null. The request is not retried.
async fn task(odeon: &Odeon, node: usize, connector: &str) -> Value {
    let url = format!("{}/connectors/{connector}/tasks/0/status", odeon.urls[node]);
    match request_json(&odeon.http, "GET", &url, None).await {
        Ok((200, status)) => status,
        _ => Value::Null,
    }
}

fn cli(odeon: &Odeon, words: &str) -> Command {
    let mut command = Command::new(Odeon::binary());
    command.args(words.split(' '));
    command.args(["--bootstrap", &odeon.bootstrap]);
    command
}

/// The committed values of a topic, one a line. The binary reads them faster than this unoptimised program.
fn committed(odeon: &Odeon, topic: &str) -> String {
    run(cli(odeon, "consume --from beginning --until-end --committed").arg(topic))
}

/// Real text in several scripts: the prose of Debian's translated manual pages. Sorting by name mixes the languages.
fn corpus() -> String {
    let script = r#"set -o pipefail; export LC_ALL=C
        find "$0" -type f -name '*.gz' -printf '%f\t%p\n' | sort | cut -f2 | xargs -d '\n' zcat |
        tr -d '\r' | grep -a "^[^.']""#;
    run(Command::new("bash").args(["-c", script, &installed("manpages/usr/share/man")]))
}

/// How many bytes of text a suite copies, at least.
fn text_bytes() -> usize {
    env_number("ODEON_MEGABYTES", 200) as usize * 1_000_000
}

/// The size of a file, or 0 until it exists.
fn size(path: &str) -> u64 {
    std::fs::metadata(path).map_or(0, |file| file.len())
}

fn summary(mut times: Vec<Duration>) -> String {
    times.sort();
    let count = times.len();
    let median = (times[(count - 1) / 2] + times[count / 2]) / 2;
    let longest = times[count - 1];
    format!("median {median:.2?}, longest {longest:.2?}, {count} times")
}
