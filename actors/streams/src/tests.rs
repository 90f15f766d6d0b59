//! Tests of the operators and the engine through the public API. `tests/streams` compares them with Kafka Streams.

mod backlogs;
mod calls;
mod differences;
mod durable;
mod failures;
mod keys;
mod plans;
mod processors;
mod tables;
mod tasks;
mod values;

use std::time::Duration;

use crate::{BigEndian, Driver, Key, Plan, Text, Topic, Windowed};

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn text(name: &str) -> Topic<String, String> {
    Topic::new(name, Text)
}

fn numbers(name: &str) -> Topic<String, i64> {
    Topic::new(name, BigEndian)
}

/// The topic `out`, for windowed counts.
fn counts() -> Topic<Windowed<String>, i64> {
    Topic::new("out", BigEndian)
}

fn driver(define: impl FnOnce(&Plan)) -> Driver {
    let plan = Plan::new("test");
    define(&plan);
    Driver::new(plan.build().unwrap())
}

fn cached(driver: Driver) -> Driver {
    driver.configure(|config| config.cache_bytes = 1 << 20)
}

fn send(driver: &mut Driver, topic: &str, key: &str, value: &str, time: i64) {
    driver.send_at(&text(topic), key.to_owned(), value.to_owned(), time).unwrap();
}

/// The new records of a topic as `KEY=VALUE`, with `-` for a null.
fn read<K: Key + ToString, V: ToString + 'static>(
    driver: &mut Driver,
    topic: &Topic<K, V>,
) -> Vec<String> {
    let show = |part: Option<String>| part.unwrap_or_else(|| "-".to_owned());
    let records = driver.changes(topic).unwrap().into_iter();
    let parts = records.map(|record| {
        (record.key.map(|key| key.to_string()), record.value.map(|value| value.to_string()))
    });
    parts.map(|(key, value)| format!("{}={}", show(key), show(value))).collect()
}

fn pair(left: Option<&String>, right: Option<&String>) -> String {
    format!("{}|{}", left.map_or("-", String::as_str), right.map_or("-", String::as_str))
}

const NOTHING: [&str; 0] = [];
