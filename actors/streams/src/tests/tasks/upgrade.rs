//! A task continues from the changelog records and the offset metadata that version 0.1.0 wrote.
//!
//! The fixture is that version's bundle for the key `k` at the times 500, 1,200 and 1,300. Do not regenerate it.

use super::*;
use crate::{Json, SECOND, Sessions};

#[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(tag = "type")]
enum Event {
    Login { ip: std::net::IpAddr },
}

fn define(plan: &Plan) {
    let stream = plan.stream(&Topic::<String, String>::new("a", Text));
    let (grouped, out) = (stream.group_by_key(), Topic::new("out", Json));
    grouped.windowed(Tumbling::of(SECOND)).count("seconds").when_closed().to(&out);
    grouped.windowed(Sessions::with_gap(SECOND)).count("sessions").when_closed().to(&out);
    grouped.aggregate("logins", Vec::new, |all, _| {
        all.push(Event::Login { ip: [10, 0, 0, 1].into() })
    });
}

#[test]
fn state_of_the_previous_release_is_continued() {
    type Row = (usize, Vec<u8>, Vec<u8>);
    let (metadata, rows): (String, Vec<Row>) =
        serde_json::from_str(include_str!("state-0.1.0.json")).unwrap();
    let mut task = Harness::new(EngineConfig::default(), define);
    for (store, key, value) in rows {
        task.stores.put(store, &key, Some(&value));
    }
    task.metadata = metadata;
    task.restart();
    // The first is late for its second, which has been emitted, but not for the session.
    for (offset, time) in [(3, 900), (4, 1400), (5, 9000)] {
        task.push(0, offset, "k", time);
    }
    task.process(0);
    let bundle = task.seal();
    let mut results = Vec::from_iter(bundle.outputs().map(|output| {
        let window = Windowed::<String>::decode(output.key.unwrap()).unwrap();
        format!("{window}={}", output.value.unwrap().escape_ascii())
    }));
    results.sort();
    assert_eq!(results, ["k@1000-2000=3", "k@500-1400=5"]);
    let logins = task.topology.key_value_store("logins").unwrap();
    let expected = vec![Event::Login { ip: [10, 0, 0, 1].into() }; 6];
    assert_eq!(logins.get(&task.stores, &"k".to_owned()).unwrap(), Some(expected));
}
