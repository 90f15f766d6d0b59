//! The transforms against the recorded results of Debezium 3.7.1's classes, and what those do not cover.

use odeon_connect::data::{Bytes, Converter, Transform, converters};
use odeon_connect::{ConfigError, Data, Properties, Record, json};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::Value as Json;

use super::expand_json::Expansion;
use crate::config::NameAdjustment;

/// Written by `tests/differential/debezium/TransformCases.java`.
const CASES: &str = include_str!("../../fixtures/transforms.jsonl");

const EXPANSION: Expansion =
    Expansion { names: NameAdjustment::None, keeps_nulls: false, keeps_empty_arrays: false };

fn create(class: &str, config: Json) -> Result<Box<dyn Transform>, Vec<ConfigError>> {
    let mut factories = super::factories().into_iter();
    let factory = factories.find(|factory| factory.is_named(class)).unwrap();
    factory.create(&serde_json::from_value(config).unwrap())
}

fn converter() -> Box<dyn Converter> {
    let mut all = converters().into_iter();
    let factory = all.find(|one| one.is_named("JsonConverter")).unwrap();
    let keeps_nulls = [("replace.null.with.default".into(), "false".into())];
    factory.create(&Properties::from(keeps_nulls)).unwrap()
}

fn inputs(line: &Json) -> Option<Vec<Record>> {
    let data = |json: &Json| {
        let bytes = (!json.is_null()).then(|| Bytes::from(json.to_string()));
        converter().decode("t", bytes).unwrap()
    };
    let record = |json: &Json| {
        let record = Record::to(json["topic"].as_str().unwrap());
        record.key(data(&json["key"])).value(data(&json["value"]))
    };
    Some(line["inputs"].as_array()?.iter().map(record).collect())
}

fn describe(record: Record) -> Json {
    let data = |data: &Data| match converter().encode("t", data).unwrap() {
        Some(bytes) => serde_json::from_slice(&bytes).unwrap(),
        None => Json::Null,
    };
    let headers = record.headers.iter();
    let headers = headers.map(|header| json!([&*header.key, data(&header.data)]));
    json!({
        "topic": record.topic, "partition": record.partition, "timestamp": record.timestamp_ms,
        "key": data(&record.key), "value": data(&record.value), "headers": headers.collect::<Vec<_>>(),
    })
}

#[test]
fn every_recorded_case_has_debeziums_result() {
    let (mut records, mut differences, mut compared) = (Vec::new(), String::new(), 0);
    for line in CASES.lines() {
        let line: Json = serde_json::from_str(line).unwrap();
        if let Some(new) = inputs(&line) {
            records = new;
            continue;
        }
        let (class, config) = (line["class"].as_str().unwrap(), &line["config"]);
        let mut transform = create(class, config.clone()).unwrap();
        for (index, record) in records.iter().enumerate() {
            let result = match transform.apply(record.clone()) {
                Ok(record) => record.map_or(Json::Null, describe),
                Err(_) => json!("error"),
            };
            let expected = &line["outputs"][index];
            if result != *expected {
                differences +=
                    &format!("{class} {config}, input {index}:\n{result}\nDebezium:\n{expected}\n");
            }
            compared += 1;
        }
    }
    assert!(differences.is_empty(), "{differences}");
    assert!(compared > 80, "{compared}");
}

#[test]
fn the_old_name_and_keys_select_what_they_did_before_debezium_3() {
    let first = serde_json::from_str(CASES.lines().next().unwrap()).unwrap();
    let delete_and_tombstone = &inputs(&first).unwrap()[2..4];
    let values = |class, config| {
        let mut transform = create(class, config).unwrap();
        let outputs = delete_and_tombstone.iter().cloned();
        let outputs = outputs.map(|record| transform.apply(record).unwrap());
        let text = |record: Option<Record>| record.map_or("-".into(), |r| r.value.to_string());
        outputs.map(text).collect::<Vec<String>>()
    };
    let new = "ExtractNewRecordState";
    assert_eq!(values("UnwrapFromEnvelope", json!({})), ["-", "-"]);
    assert_eq!(values(new, json!({})), ["null", "-"]);
    let keeps = json!({"drop.tombstones": "false"});
    assert_eq!(values(new, keeps), ["-", "null"]);
    let none = json!({"drop.tombstones": "false", "delete.handling.mode": "none"});
    assert_eq!(values(new, none), ["null", "null"]);
    let both = json!({"drop.tombstones": "false", "delete.tombstone.handling.mode": "drop"});
    assert_eq!(values(new, both), ["-", "-"]);
    let rewrite = json!({"delete.handling.mode": "rewrite", "add.source.fields": "table"});
    let row = r#"{"id":1,"note":"eu","__deleted":"true","__table":"orders"}"#;
    assert_eq!(values(new, rewrite), [row, "-"]);
}

#[test]
fn an_invalid_or_unimplemented_setting_is_rejected_by_name() {
    for (class, key, value) in [
        ("ExtractNewRecordState", "add.fields", "a:b:c"),
        ("ExtractNewRecordState", "drop.fields.header.name", "x"),
        ("EventRouter", "table.fields.additional.placement", "a:key"),
        ("EventRouter", "route.topic.replacement", "${absent}"),
        ("EventRouter", "field.name.adjustment.mode", "other"),
        ("ByLogicalTableRouter", "topic.regex", "(?!a)"),
        ("TimezoneConverter", "converted.timezone", "GMT+8"),
        ("TimezoneConverter", "include.list", "source:a:b:c"),
    ] {
        let mut config =
            json!({"topic.regex": "a", "topic.replacement": "b", "converted.timezone": "UTC"});
        config[key] = value.into();
        assert_eq!(create(class, config).err().unwrap()[0].key, key);
    }
}

#[test]
fn names_are_adjusted_for_avro() {
    let expand = |names, json| {
        Expansion { names, ..EXPANSION }.expand("p", json).map(|data| data.to_string())
    };
    let json = r#"{"1a":[{"é_语":1}]}"#;
    assert_eq!(expand(NameAdjustment::Avro, json).unwrap(), r#"{"_1a":[{"___":1}]}"#);
    assert_eq!(
        expand(NameAdjustment::AvroUnicode, json).unwrap(),
        r#"{"_u0031a":[{"_u00e9_u005f_u8bed":1}]}"#
    );
    assert!(expand(NameAdjustment::Avro, r#"{"a-b":1,"a.b":2}"#).is_err());

    let first = serde_json::from_str(CASES.lines().next().unwrap()).unwrap();
    let config = json!({"topic.regex": ".*", "topic.replacement": "a-b", "schema.name.adjustment.mode": "avro"});
    let mut router = create("ByLogicalTableRouter", config).unwrap();
    let routed = router.apply(inputs(&first).unwrap().remove(0)).unwrap().unwrap();
    let names = [routed.key, routed.value].map(|data| data.schema.unwrap().name.clone().unwrap());
    assert_eq!([&*routed.topic, &names[0], &names[1]], ["a-b", "a_b.Key", "a_b.Envelope"]);
}

#[test]
fn objects_in_an_array_share_their_fields_at_every_level() {
    let expanded = EXPANSION.expand("p", r#"[{"a":{"x":1}},{"a":{"y":"z"}},null]"#);
    let expected = r#"[{"a":{"x":1,"y":null}},{"a":{"x":null,"y":"z"}},null]"#;
    assert_eq!(expanded.unwrap().to_string(), expected);
}

#[test]
fn a_payload_that_would_expand_quadratically_is_not_expanded() {
    let objects: Vec<_> = (0..1100).map(|n| json!({format!("f{n}"): 1})).collect();
    let error = EXPANSION.expand("p", &json!(objects).to_string());
    assert!(error.unwrap_err().message().contains("expands to more"));
}

fn documents() -> impl Strategy<Value = Json> {
    let leaves = prop_oneof![
        Just(Json::Null),
        any::<bool>().prop_map(Json::from),
        any::<i8>().prop_map(Json::from),
        any::<u64>().prop_map(Json::from),
    ];
    leaves.prop_recursive(4, 24, 3, |inner| {
        let fields = prop::collection::btree_map("[ab]?", inner.clone(), 0..3);
        prop_oneof![
            prop::collection::vec(inner, 0..3).prop_map(Json::from),
            fields.prop_map(|fields| json!(fields)),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn an_expanded_payload_has_its_schema(json in documents(), keeps_nulls: bool, keeps_empty_arrays: bool) {
        let expansion = Expansion { keeps_nulls, keeps_empty_arrays, ..EXPANSION };
        if let Ok(data) = expansion.expand("p", &json.to_string()) {
            prop_assert_eq!(data.schema.unwrap().validate(&data.value), Ok(()));
        }
    }
}
