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
    let cases =
        std::fs::read_to_string(std::env::var("ODEON_AVRO_CASES").as_deref().unwrap_or(fixture))
            .unwrap();
    let mut differences = Vec::new();
    for line in cases.lines() {
        let pair: [Value; 2] = serde_json::from_str(line).unwrap();
        let schemas =
            pair.each_ref().map(|side| Schema::parse(side["input"].as_str().unwrap(), &[], true));
        for (at, side) in pair.iter().enumerate() {
            let mut compare = |key: &str, ours: Result<Value, Error>| {
                if ours.as_ref().unwrap_or(&Value::Null) != &side[key] {
                    differences.push(format!("{key} {at}: {ours:?} for {line}"));
                }
            };
            compare(
                "text",
                schemas[at].as_ref().map(|schema| schema.text().into()).map_err(Clone::clone),
            );
            let (Ok(schema), Ok(other), true) =
                (&schemas[at], &schemas[1 - at], side["reads"].is_boolean())
            else {
                continue;
            };
            compare(
                "reads",
                schema.incompatibilities(other).map(|problems| problems.is_empty().into()),
            );
            if !schema.is_raw() {
                let encode = |json: &str| {
                    schema.encode(json).map(|bytes| BASE64_STANDARD.encode(bytes).into())
                };
                let binary = BASE64_STANDARD.decode(side["binary"].as_str().unwrap()).unwrap();
                compare("binary", schema.decode(&binary).and_then(|json| encode(&json)));
                // Java writes a decimal's bytes in a string, which is rejected if it could be typed text.
                match side["json"].as_str().map(encode) {
                    Some(Err(error)) if error.0.contains("a number without quotes") => {}
                    Some(encoded) => compare("binary", encoded),
                    None => {}
                }
            }
        }
    }
    assert!(!cases.is_empty() && differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn a_reference_is_stored_by_name_and_compared_by_content() {
    let part = record("n.Part", json!("int"));
    let import = Import { name: "n.Part", text: &part.to_string() };
    let whole =
        Schema::parse(&record("n.R", json!("n.Part")).to_string(), &[import], true).unwrap();
    assert!(whole.text().ends_with(r#""type":"Part"}]}"#));
    assert_eq!(whole.identity(), parse(record("n.R", part)).unwrap().identity());
    let changed = parse(record("n.R", json!(["null", record("Part", json!("string"))]))).unwrap();
    let expected = r#"field "a": field "a": the reader's string cannot read the writer's int"#;
    assert_eq!(changed.incompatibilities(&whole).unwrap(), [expected]);
}

#[test]
fn json_has_plain_nullables_and_exact_decimals_and_rejects_what_would_be_lost() {
    let decimal = json!({
        "type": "fixed", "name": "D", "size": 3, "logicalType": "decimal", "precision": 4, "scale": 2,
    });
    let schema = parse(record("R", json!(["null", decimal]))).unwrap();
    assert_eq!(schema.encode(r#"{"a":-5e-2}"#).unwrap(), [2, 0xff, 0xff, 0xfb]);
    assert_eq!(schema.decode(&[2, 0xff, 0xff, 0xfb]).unwrap(), r#"{"a":-0.05}"#);
    for json in [r#"{"a":0.001}"#, r#"{"a":100}"#, r#"{"a":"1.5"}"#, r#"{"a":1,"b":2}"#, "{}"] {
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
    assert!(parse(record("R", json!("R"))).unwrap().decode(&[]).unwrap_err().0.contains("levels"));
    let nulls = parse(json!({"type": "array", "items": "null"})).unwrap();
    assert!(nulls.decode(&[0xfe, 0xff, 0xff, 0x7f, 0]).unwrap_err().0.contains("at most"));
    assert!(nulls.decode(&[0xff; 11]).unwrap_err().0.contains("out of range"));
}

#[test]
fn a_value_that_looks_like_a_unions_wrapper_is_wrapped() {
    let schema = parse(json!(["null", {"type": "map", "values": "int"}])).unwrap();
    for json in [r#"{"map":{"map":1}}"#, r#"{"maps":1}"#] {
        assert_eq!(schema.decode(&schema.encode(json).unwrap()).unwrap(), json);
    }
}

#[test]
fn a_decimal_of_any_width_is_a_number_and_text_is_not_taken_for_its_bytes() {
    let schema =
        parse(json!({"type": "bytes", "logicalType": "decimal", "precision": 76, "scale": 38}))
            .unwrap();
    let zeros = "0".repeat(36);
    let bytes = schema.encode("19.99").unwrap();
    assert_eq!((bytes.len(), &bytes[..3]), (17, &[0x05, 0xdf, 0xe1][..]));
    assert_eq!(schema.decode(&bytes).unwrap(), format!("19.99{zeros}"));
    let nines = "9".repeat(38);
    for number in [format!("-{nines}.{nines}"), format!("0.{zeros}00"), format!("-0.{zeros}01")] {
        assert_eq!(schema.decode(&schema.encode(&number).unwrap()).unwrap(), number);
    }
    assert_eq!(schema.encode("-128e-38").unwrap(), [0x80]);
    assert_eq!(schema.encode(r#""\u0004â""#).unwrap(), [4, 0xe2]);
    for json in ["1e38", "1e-39", r#""12,50""#, r#""N/A""#, r#""£5""#, r#""""#, r#""1\t""#] {
        assert!(schema.encode(json).is_err(), "{json}");
    }
    assert!(schema.decode(&[]).is_err() && schema.decode(&[1; 1025]).is_err());
}

#[test]
fn a_union_takes_the_branch_that_keeps_the_value_and_never_guesses_a_record() {
    let (a, b) = (record("A", json!("int")), record("B", json!("long")));
    let schema = parse(json!(["float", "double", "bytes", "long", "string", a, b])).unwrap();
    let copy = |json| schema.decode(&schema.encode(json)?);
    for (json, branch) in [
        ("9007199254740993", "long"),
        ("0.123456789012", "double"),
        (r#""é""#, "string"),
        (r#""NaN""#, "string"),
        (r#"{"a":4294967296}"#, "B"),
    ] {
        assert_eq!(copy(json).unwrap(), format!(r#"{{"{branch}":{json}}}"#));
    }
    assert!(copy(r#"{"a":1}"#).unwrap_err().0.contains("several branches"));
    assert!(copy(r#"{"float":16777217}"#).is_err());
}
