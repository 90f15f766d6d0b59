//! Tests of Avro schemas and records.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use super::*;
use crate::Import;

fn parse(schema: Value) -> Result<Schema, Error> {
    Schema::parse(&schema.to_string(), &[], true)
}

fn record(name: &str, kind: Value) -> Value {
    json!({"type": "record", "name": name, "fields": [{"name": "a", "type": kind}]})
}

#[test]
fn texts_verdicts_and_records_equal_javas() {
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/avro.jsonl");
    let cases = std::fs::read_to_string(
        std::env::var("ODEON_AVRO_CASES")
            .as_deref()
            .unwrap_or(fixture),
    )
    .unwrap();
    let mut differences = Vec::new();
    for line in cases.lines() {
        let pair: [Value; 2] = serde_json::from_str(line).unwrap();
        let schemas = pair
            .each_ref()
            .map(|side| Schema::parse(side["input"].as_str().unwrap(), &[], true));
        for (at, side) in pair.iter().enumerate() {
            let mut compare = |key: &str, ours: Result<Value, Error>| {
                if ours.as_ref().unwrap_or(&Value::Null) != &side[key] {
                    differences.push(format!("{key} {at}: {ours:?} for {line}"));
                }
            };
            compare(
                "text",
                schemas[at]
                    .as_ref()
                    .map(|schema| schema.text().into())
                    .map_err(Clone::clone),
            );
            let (Ok(schema), Ok(other), true) =
                (&schemas[at], &schemas[1 - at], side["reads"].is_boolean())
            else {
                continue;
            };
            compare(
                "reads",
                schema
                    .incompatibilities(other)
                    .map(|problems| problems.is_empty().into()),
            );
            if !schema.is_raw() {
                let encode = |json: &str| {
                    schema
                        .encode(json)
                        .map(|bytes| BASE64_STANDARD.encode(bytes).into())
                };
                let binary = BASE64_STANDARD
                    .decode(side["binary"].as_str().unwrap())
                    .unwrap();
                compare(
                    "binary",
                    schema.decode(&binary).and_then(|json| encode(&json)),
                );
                side["json"]
                    .as_str()
                    .into_iter()
                    .for_each(|json| compare("binary", encode(json)));
            }
        }
    }
    assert!(
        !cases.is_empty() && differences.is_empty(),
        "{}",
        differences.join("\n")
    );
}

#[test]
fn a_reference_is_stored_by_name_and_compared_by_content() {
    let part = record("n.Part", json!("int"));
    let import = Import {
        name: "n.Part",
        text: &part.to_string(),
    };
    let whole =
        Schema::parse(&record("n.R", json!("n.Part")).to_string(), &[import], true).unwrap();
    assert!(whole.text().ends_with(r#""type":"Part"}]}"#));
    assert_eq!(
        whole.identity(),
        parse(record("n.R", part)).unwrap().identity()
    );
    let changed = parse(record(
        "n.R",
        json!(["null", record("Part", json!("string"))]),
    ))
    .unwrap();
    let expected = r#"field "a": field "a": the reader's string cannot read the writer's int"#;
    assert_eq!(changed.incompatibilities(&whole).unwrap(), [expected]);
}

#[test]
fn json_has_plain_nullables_and_exact_decimals_and_rejects_what_would_be_lost() {
    let decimal = json!({
        "type": "fixed", "name": "D", "size": 3, "logicalType": "decimal", "precision": 4, "scale": 2,
    });
    let schema = parse(record("R", json!(["null", decimal]))).unwrap();
    assert_eq!(
        schema.encode(r#"{"a":-5e-2}"#).unwrap(),
        [2, 0xff, 0xff, 0xfb]
    );
    assert_eq!(
        schema.decode(&[2, 0xff, 0xff, 0xfb]).unwrap(),
        r#"{"a":-0.05}"#
    );
    for json in [
        r#"{"a":0.001}"#,
        r#"{"a":100}"#,
        r#"{"a":"1.5"}"#,
        r#"{"a":1,"b":2}"#,
        "{}",
    ] {
        assert!(schema.encode(json).is_err(), "{json}");
    }
}

#[test]
fn schemas_and_records_beyond_the_limits_are_rejected() {
    let nested = |levels| {
        let level = |at| {
            format!(r#"["null",{{"type":"record","name":"R{at}","fields":[{{"name":"a","type":"#)
        };
        let text = (0..levels).map(level).collect::<String>() + "\"int\"" + &"}]}]".repeat(levels);
        Schema::parse(&text, &[], true)
    };
    let deepest = nested(MAX_DEPTH).unwrap();
    assert!(
        deepest
            .incompatibilities(&Schema::parse(&deepest.text(), &[], true).unwrap())
            .unwrap()
            .is_empty()
    );
    assert!(nested(MAX_DEPTH + 1).is_err());
    let chain = (0..200).map(|at| record(&format!("R{at}"), json!(format!("R{}", (at + 1) % 200))));
    assert!(parse(chain.collect()).unwrap_err().0.contains("levels"));
    assert!(
        parse(record("R", json!("R")))
            .unwrap()
            .decode(&[])
            .unwrap_err()
            .0
            .contains("levels")
    );
    let nulls = parse(json!({"type": "array", "items": "null"})).unwrap();
    assert!(
        nulls
            .decode(&[0xfe, 0xff, 0xff, 0x7f, 0])
            .unwrap_err()
            .0
            .contains("at most")
    );
    assert!(
        nulls
            .decode(&[0xff; 11])
            .unwrap_err()
            .0
            .contains("out of range")
    );
}

#[test]
fn a_value_that_looks_like_a_unions_wrapper_is_wrapped() {
    let schema = parse(json!(["null", {"type": "map", "values": "int"}])).unwrap();
    for json in [r#"{"map":{"map":1}}"#, r#"{"maps":1}"#] {
        assert_eq!(schema.decode(&schema.encode(json).unwrap()).unwrap(), json);
    }
}
