//! The routes on a topic in memory.

use std::collections::{BTreeMap, BTreeSet};

use odeon_kernel::Rng;
use serde_json::{Value, json};

use crate::record::Record;
use crate::routes::decide;
use crate::state::State;
use crate::{MemoryRegistry, Request, Right, Rights, Transport, Unrestricted};

mod identity;

/// What Confluent's registry 8.3.1 wrote.
const CONFLUENT_TOPIC: &str = include_str!("../fixtures/topic.tsv");
/// Requests with responses that agree with those of Confluent's registry 8.3.1, apart from the values of ids.
const REQUESTS: &str = include_str!("../fixtures/requests.tsv");
const EVERYTHING: &str = "GET /schemas?deleted=true&subjectPrefix=:*:";

#[derive(Clone, Default)]
struct Topic {
    records: Vec<Record>,
    state: State,
}

impl Topic {
    fn append(&mut self, records: impl IntoIterator<Item = Record>) {
        for record in records {
            self.state.apply(&record.0, record.1.as_deref(), 0);
            self.records.push(record);
        }
    }

    fn load(lines: &str) -> Self {
        let (mut topic, pairs) =
            (Self::default(), lines.lines().map(|line| line.split_once('\t').unwrap()));
        topic.append(
            pairs.map(|(key, value)| (key.into(), (!value.is_empty()).then(|| value.into()))),
        );
        topic
    }

    /// Compacts the topic, removes its tombstones, and loads it again.
    fn compact(&mut self) {
        let (records, mut seen) = (std::mem::take(self).records.into_iter().rev(), BTreeSet::new());
        let kept: Vec<_> =
            records.filter(|(key, value)| seen.insert(key.clone()) && value.is_some()).collect();
        self.append(kept.into_iter().rev());
    }

    fn send_as(&mut self, rights: &dyn Rights, line: &str, body: &str) -> (u16, Value) {
        let (method, target) = line.split_once(' ').unwrap_or_default();
        let (response, records) =
            decide(&self.state, &Request::new(method, target, body), rights, 2 << 20);
        self.append(records);
        (response.status, serde_json::from_str(&response.body).unwrap_or(response.body.into()))
    }

    fn send(&mut self, line: &str, body: &str) -> Value {
        self.send_as(&Unrestricted, line, body).1
    }
}

fn schema(doc: impl ToString) -> String {
    json!({"schema": json!({"type": "int", "note": doc.to_string()}).to_string()}).to_string()
}

fn covers(actual: &Value, expected: &Value) -> bool {
    match (actual, expected) {
        (_, Value::Object(fields)) => fields.iter().all(|(name, value)| actual[name] == *value),
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| covers(a, b))
        }
        _ => actual == expected,
    }
}

#[test]
fn responses_equal_confluents() {
    let registry = MemoryRegistry::default();
    assert!(REQUESTS.lines().count() > 250);
    for line in REQUESTS.lines() {
        let columns: Vec<_> = line.split('\t').collect();
        let (method, path) = columns[0].split_once(' ').unwrap();
        let (status, body) = registry.request(method, path, columns[1].as_bytes()).unwrap();
        let [actual, expected] =
            [&body, columns[3].as_bytes()].map(|json| serde_json::from_slice(json).unwrap());
        assert!(status.to_string() == columns[2] && covers(&actual, &expected), "{line}\n{actual}");
    }
}

#[test]
fn confluents_topic_loads_with_its_ids_and_guids() {
    let expected = include_str!("../fixtures/topic.jsonl").lines();
    let expected: Value = expected.map(|line| line.parse::<Value>().unwrap()).collect();
    let mut topic = Topic::load(CONFLUENT_TOPIC);
    assert_eq!(topic.send(EVERYTHING, ""), expected);
    topic.compact();
    assert_eq!(topic.send(EVERYTHING, ""), expected);
    let proto = "syntax='proto3';package shop;message M{map<string,int32> m=1;}";
    let proto = json!({"schemaType": "PROTOBUF", "schema": proto}).to_string();
    assert_eq!(topic.send("POST /subjects/p-value/versions", &proto)["id"], 6);
    assert_eq!(topic.send("POST /subjects/new/versions", &schema(1))["id"], 102);
}

#[test]
fn the_stored_records_keep_their_format() {
    let mut topic = Topic::default();
    topic.send("POST /subjects/:.c:s/versions", r#"{"schema": "\"int\""}"#);
    topic.send("PUT /config", r#"{"compatibility": "FULL"}"#);
    topic.send("PUT /mode/s", r#"{"mode": "READONLY"}"#);
    topic.send("DELETE /subjects/:.c:s", "");
    topic.send("DELETE /subjects/:.c:s?permanent=true", "");
    assert_eq!(topic.records, Topic::load(include_str!("../fixtures/written.tsv")).records);
}

#[test]
fn compaction_changes_no_response_and_no_id_is_reused() {
    let (rng, mut whole, mut compacted) = (Rng::from_seed(1), Topic::default(), Topic::default());
    let mut ids = BTreeMap::new();
    for step in 0..600 {
        let (context, name) = (["", ":.c:"][rng.below(2) as usize], rng.below(2));
        let (path, permanent) = (format!("/subjects/{context}s{name}"), rng.below(2) == 0);
        let line = match rng.below(6) {
            0 | 1 => format!("POST {path}/versions"),
            2 | 3 => format!("DELETE {path}?permanent={permanent}"),
            4 => format!("DELETE {path}/versions/{}?permanent={permanent}", 1 + rng.below(3)),
            _ => EVERYTHING.to_owned(),
        };
        let body = schema(rng.below(6));
        let response = whole.send(&line, &body);
        compacted.compact();
        assert_eq!(compacted.send(&line, &body), response, "step {step}: {line}");
        if let Some(id) = response["id"].as_i64() {
            assert_eq!(*ids.entry((context, id)).or_insert(body.clone()), body);
        }
    }
    assert!(ids.len() > 30, "too few schemas were deleted permanently");
}

#[test]
fn a_delete_covers_other_spellings_of_a_key_and_keeps_unknown_fields() {
    let other = CONFLUENT_TOPIC.replace(
        r#""subject":"d","version":1,"magic":1"#,
        r#""magic":0,"subject":"d","version":1"#,
    );
    let mut topic = Topic::load(&other.replace(r#""id":101"#, r#""id":101,"future":[1]"#));
    assert_eq!(topic.send("DELETE /subjects/d/versions/1", ""), 1);
    assert_eq!(topic.send("GET /schemas/ids/101", "")["future"], json!([1]));
    assert_eq!(topic.send("DELETE /subjects/d/versions/1?permanent=true", ""), 1);
    topic.compact();
    assert_eq!(topic.send("GET /schemas/ids/101", "")["error_code"], 40403);
}

#[test]
fn an_unreadable_record_blocks_new_schemas_until_it_has_a_tombstone() {
    let key = r#"{"keytype":"SCHEMA","subject":"x","version":1,"magic":1}"#;
    let mut topic =
        Topic::load(&format!("{CONFLUENT_TOPIC}{{\"keytype\":\"FUTURE\"}}\t?\n{key}\t{{"));
    assert_eq!(topic.send("GET /schemas/ids/100/schema", ""), "long");
    for line in ["GET /schemas/ids/102", "POST /subjects/s/versions"] {
        assert_eq!(topic.send(line, &schema(1))["error_code"], 50001);
    }
    topic.append([(key.into(), None)]);
    assert_eq!(topic.send("POST /subjects/s/versions", &schema(1))["id"], 102);
}

#[test]
fn an_id_that_another_registry_gave_twice_needs_its_subject() {
    let mut topic = Topic::load(&CONFLUENT_TOPIC.replace(r#""id":101"#, r#""id":100"#));
    assert_eq!(topic.send("GET /schemas/ids/100", "")["error_code"], 50001);
    assert_eq!(topic.send("GET /schemas/ids/100/schema?subject=imported", ""), "long");
    assert_eq!(topic.send("POST /subjects/s/versions", r#"{"schema": "\"long\""}"#)["id"], 101);
}

#[test]
fn limits_and_unsupported_features_are_rejected_without_a_write() {
    let mut topic = Topic::default();
    for doc in ["a", "b"] {
        assert!(
            topic.send(
                &format!("POST /subjects/{doc}/versions"),
                &schema(doc.repeat(550_000))
            )["id"]
                .is_i64()
        );
    }
    let register = "POST /subjects/s/versions";
    for (line, body, code) in [
        (register, &*schema("c".repeat(930_000)), 42209),
        (register, &schema("c".repeat(1_100_000)), 42205),
        (register, r#"{"schema": "\"int\"", "ruleSet": {"domainRules": [{}]}}"#, 42210),
        ("POST /subjects/a%0Ab/versions", &schema(1), 42208),
        ("PUT /config/__odeon_ids", "{}", 42208),
        ("PUT /config/:.:__odeon_ids", "{}", 42208),
        ("PUT /config", r#"{"compatibilityGroup": "major"}"#, 42205),
        ("GET /subjects/s/versions/1/referencedby", "", 40401),
        ("GET /subjects/a/versions/2/referencedby", "", 40402),
    ] {
        assert_eq!(topic.send(line, body)["error_code"], code, "{line}");
    }
    assert_eq!(topic.records.len(), 2);
}

/// Has every right but one.
#[derive(Debug)]
struct Without(Right, Option<&'static str>);

impl Rights for Without {
    fn allows(&self, right: Right, topic: Option<&str>) -> bool {
        (right, topic) != (self.0, self.1)
    }
}

#[test]
fn every_route_needs_its_right() {
    let (mut topic, orders) = (Topic::load(CONFLUENT_TOPIC), Some("orders"));
    let references = json!([{"name": "shop.Part", "subject": "shop-part", "version": 1}]);
    let body = json!({"schema": "\"int\"", "id": 500, "mode": "IMPORT", "references": references})
        .to_string();
    let reads = "GET /subjects/@/versions,GET /subjects/@/versions/2,GET /subjects/@/versions/2/schema,\
        GET /subjects/@/versions/2/referencedby,GET /subjects/@/metadata,POST /subjects/@,GET /config/@,GET /mode/@,\
        POST /compatibility/subjects/@/versions,GET /schemas/ids/2,GET /schemas/ids/2/schema,\
        GET /schemas/ids/2/subjects,GET /schemas/ids/2/versions,GET /contexts/./subjects/:.:@/versions,\
        GET /schemas/guids/0e0e0c4d-d3a1-7369-19c1-c9fdae9b5809";
    for (right, resource, lines) in [
        (Right::Describe, orders, reads),
        (Right::Describe, None, "GET /config,GET /mode"),
        (
            Right::Describe,
            Some("shop-part"),
            "POST /subjects/s/versions,GET /schemas/ids/5?format=resolved",
        ),
        (Right::Write, orders, "POST /subjects/@/versions,POST /subjects/orders-key/versions"),
        (Right::Delete, orders, "DELETE /subjects/@,DELETE /subjects/@/versions/2"),
        (Right::AlterConfigs, orders, "PUT /config/@,DELETE /config/@,PUT /mode/@,DELETE /mode/@"),
        (
            Right::AlterConfigs,
            None,
            "PUT /config,DELETE /mode,PUT /config/:.test:,DELETE /contexts/.test",
        ),
        (Right::AlterConfigs, None, "PUT /mode/s,POST /subjects/imported/versions"),
    ] {
        for line in lines.replace('@', "orders-value").split(',') {
            assert_eq!(topic.send_as(&Without(right, resource), line, &body).0, 403, "{line}");
            assert_ne!(
                topic.clone().send_as(&Without(right, Some("other")), line, &body).0,
                403,
                "{line}"
            );
        }
    }
    for line in ["GET /subjects", EVERYTHING, "GET /contexts"] {
        let hidden = topic.send_as(&Without(Right::Describe, orders), line, "");
        assert!(hidden.0 == 200 && !hidden.1.to_string().contains("\"orders-value"), "{line}");
    }
}

#[test]
fn mutated_requests_write_only_readable_records_and_mutated_records_cause_no_panic() {
    let (rng, lines) = (Rng::from_seed(2), REQUESTS.lines().collect::<Vec<_>>());
    let pieces: Vec<_> = "|/|:|:.|:*:|%|%FF|é|-1|0|2147483647|\"|null|?".split('|').collect();
    let mutate = |text: &str| {
        let at = text.floor_char_boundary(rng.below(2 * text.len() as u64 + 1) as usize);
        let piece =
            if at < text.len() { pieces[rng.below(pieces.len() as u64) as usize] } else { "" };
        [&text[..at], piece, &text[text.ceil_char_boundary(at + rng.below(3) as usize)..]].concat()
    };
    for _ in 0..std::env::var("ODEON_FUZZ_ROUNDS").map_or(3, |rounds| rounds.parse().unwrap()) {
        let (mut topic, mut damaged) = (Topic::default(), Topic::default());
        for mut columns in lines.iter().map(|line| line.split('\t').map(&mutate)) {
            topic.send(&columns.next().unwrap(), &columns.next().unwrap());
        }
        assert_eq!(topic.state.check_readable(), Ok(()));
        let mutate = |bytes: Vec<u8>| mutate(str::from_utf8(&bytes).unwrap()).into_bytes();
        damaged
            .append(topic.records.into_iter().map(|(key, value)| (mutate(key), value.map(mutate))));
        assert!(damaged.send(EVERYTHING, "").is_array());
    }
}

#[test]
fn validate_new_schemas_decides_whether_an_invalid_default_is_accepted() {
    let field = json!({"name": "a", "type": "int", "default": "x"});
    let text = json!({"type": "record", "name": "R", "fields": [field]}).to_string();
    let body = json!({"schema": text}).to_string();
    let mut topic = Topic::default();
    topic.send("PUT /config", r#"{"validateNewSchemas": false}"#);
    topic.send("PUT /config/strict", r#"{"validateNewSchemas": true}"#);
    assert_eq!(topic.send("GET /config", "")["validateNewSchemas"], false);
    assert_eq!(topic.send("POST /subjects/strict/versions", &body)["error_code"], 42201);
    assert_eq!(topic.send("POST /subjects/lenient/versions", &body)["id"], 1);
    let tested = topic.send("POST /compatibility/subjects/lenient/versions", &body);
    assert_eq!(tested["is_compatible"], true);
}

#[test]
fn a_migrated_config_that_is_not_supported_can_be_turned_off() {
    let key = json!({"keytype": "CONFIG", "subject": "s", "magic": 0});
    let mut topic = Topic::load(&format!("{key}\t{}", json!({"validateFields": true})));
    topic.send("PUT /config/s", r#"{"validateFields": null}"#);
    assert_eq!(topic.send("POST /subjects/s/versions", &schema(1))["error_code"], 42205);
    topic.send("PUT /config/s", r#"{"validateFields": false}"#);
    assert_eq!(topic.send("POST /subjects/s/versions", &schema(1))["id"], 1);
}
