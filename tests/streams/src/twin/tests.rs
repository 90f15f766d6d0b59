//! The twin against output that Kafka Streams 4.3.1 wrote for the same input.

use std::collections::BTreeMap;

use super::{Case, Input, Output};

/// Each case's topology and lines.
fn cases<T: serde::de::DeserializeOwned>(text: &str) -> Vec<(String, Vec<T>)> {
    let mut cases: Vec<(String, Vec<T>)> = Vec::new();
    for line in text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()) {
        match line.get("topology") {
            Some(name) => cases.push((name.as_str().unwrap().to_owned(), Vec::new())),
            None => cases.last_mut().unwrap().1.push(serde_json::from_value(line).unwrap()),
        }
    }
    cases
}

fn fixtures() -> impl Iterator<Item = (String, Vec<Input>, Vec<Output>)> {
    let inputs = cases(include_str!("../../fixtures/inputs.jsonl"));
    let outputs = cases(include_str!("../../fixtures/kafka-streams.jsonl"));
    assert_eq!((inputs.len(), outputs.len()), (19, 19));
    inputs.into_iter().zip(outputs).map(|((name, inputs), (_, outputs))| (name, inputs, outputs))
}

/// The records of each topic and key, without what differs on purpose.
fn comparable(
    topology: &str,
    outputs: Vec<Output>,
) -> BTreeMap<(String, Option<String>), Vec<Output>> {
    let mut keys: BTreeMap<_, Vec<Output>> = BTreeMap::new();
    for output in outputs {
        keys.entry((output.topic.clone(), output.key.clone())).or_default().push(output);
    }
    for outputs in keys.values_mut() {
        match topology {
            // Kafka Streams repeats some updates.
            "sliding" => outputs.dedup(),
            // Kafka Streams passes some unmatched records on later.
            "stream-outer-join" => {
                outputs.iter_mut().for_each(|output| output.input = 0);
                outputs.sort_by_key(|output| (output.timestamp, output.value.clone()));
            }
            _ => {}
        }
    }
    keys
}

fn feed_all(mut case: Case, inputs: &[Input]) -> Vec<Output> {
    inputs.iter().flat_map(|input| case.feed(input).unwrap()).collect()
}

#[test]
fn every_topology_agrees_with_kafka_streams_with_and_without_crashes() {
    for (name, inputs, expected) in fixtures() {
        assert!(!expected.is_empty(), "{name}");
        for crash in [false, true] {
            let actual = feed_all(Case::new(&name, crash, |driver| driver).unwrap(), &inputs);
            assert_eq!(
                comparable(&name, actual),
                comparable(&name, expected.clone()),
                "{name}, crash: {crash}"
            );
        }
    }
}

/// The last value of each topic and key, without deleted keys and empty groups. A group that a row enters
/// and leaves within one commit is never created.
fn last_values(outputs: Vec<Output>) -> BTreeMap<(String, Option<String>), String> {
    let last: BTreeMap<_, _> =
        outputs.into_iter().map(|output| ((output.topic, output.key), output.value)).collect();
    last.into_iter()
        .filter_map(|(key, value)| Some((key, value.filter(|value| value != "0:0")?)))
        .collect()
}

#[test]
fn caches_small_bundles_and_uncommitted_crashes_do_not_change_last_values() {
    // The results of the others depend on the order in which a task takes its inputs.
    let order_free = [
        "word-count",
        "aggregate",
        "cogroup",
        "table",
        "table-regroup",
        "time-windows",
        "sliding",
        "session",
        "final",
        "table-join",
        "foreign-key-join",
    ];
    for (name, inputs, expected) in
        fixtures().filter(|(name, ..)| order_free.contains(&name.as_str()))
    {
        for (cache, bundle, batch) in
            [(1 << 20, 1 << 20, 9), (1 << 20, 1, 4), (700, 500, 100), (0, 1, 5)]
        {
            let mut case = Case::new(&name, false, |driver| {
                driver
                    .configure(|config| (config.cache_bytes, config.bundle_bytes) = (cache, bundle))
            })
            .unwrap();
            let mut actual = Vec::new();
            for (index, inputs) in inputs.chunks(batch).enumerate() {
                case.driver.pause();
                inputs.iter().for_each(|input| assert_eq!(case.feed(input).unwrap(), []));
                if index % 2 == 1 {
                    case.driver.crash().unwrap();
                }
                case.driver.resume().unwrap();
                actual.extend(case.read().unwrap());
            }
            assert_eq!(
                last_values(actual),
                last_values(expected.clone()),
                "{name}, {cache}, {bundle}"
            );
        }
    }
}
