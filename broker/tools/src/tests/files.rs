use bytes::Bytes;
use odeon_client::{Record, RecordHeader};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::Fields;
use crate::array::{Error, Splitter};
use crate::lines::{parse, to_json};

fn text() -> impl Strategy<Value = String> {
    vec(any::<char>(), 0..8).prop_map(String::from_iter)
}

fn data() -> impl Strategy<Value = Bytes> {
    prop_oneof![vec(any::<u8>(), 0..8), text().prop_map(String::into_bytes)].prop_map(Bytes::from)
}

fn header() -> impl Strategy<Value = RecordHeader> {
    let name = prop_oneof![Just(Bytes::from("repeated")), data()];
    (name, option::of(data())).prop_map(|(key, value)| RecordHeader { key, value })
}

/// Returns the elements, or the error with its line.
fn split(input: &str, longest: usize) -> Result<Vec<String>, (u64, Error)> {
    let (mut splitter, mut elements) = (Splitter::new(longest), Vec::new());
    for byte in input.bytes() {
        let element = splitter.push(byte).map_err(|error| (splitter.line(), error))?;
        elements.extend(element.map(|one| String::from_utf8(one).unwrap()));
    }
    splitter.finish().map(|()| elements).map_err(|error| (splitter.line(), error))
}

proptest! {
    #![proptest_config(super::seeded())]

    #[test]
    fn any_record_is_imported_as_it_was_exported(
        key in option::of(data()),
        value in option::of(data()),
        headers in vec(header(), 0..5),
        timestamp_ms in prop_oneof![Just(-1_i64), any::<i64>()],
        partition in 0..i32::MAX,
    ) {
        let fields = Fields { timestamp_ms, key: key.as_ref(), value: value.as_ref(), headers: &headers };
        let line = to_json("source", partition, 7, fields).to_string();
        prop_assert!(!line.contains(['\n', '\r']));
        let empty = Record::to("copy").partition(partition).timestamp_ms(timestamp_ms);
        let expected = Record { key, value, headers, ..empty };
        prop_assert_eq!(parse(line.as_bytes(), "copy".into()).unwrap().record, expected);
    }

    #[test]
    fn an_indented_array_gives_its_compact_elements(texts in vec(text(), 0..4)) {
        let shapes = |text: &String| [json!(text), json!({"a": [text, {}, -1.5, null]})];
        let values: Vec<Value> = texts.iter().flat_map(shapes).collect();
        let expected: Vec<String> = values.iter().map(Value::to_string).collect();
        prop_assert_eq!(split(&serde_json::to_string_pretty(&values).unwrap(), 999), Ok(expected));
    }
}

#[test]
fn an_export_of_the_consoles_api_is_imported() {
    let line = json!({
        "partition": 1, "offset": 2, "timestamp_ms": 3, "transaction": null, "headers": [],
        "key": {"text": "k", "size": 1, "truncated": false},
        "value": {"base64": "//4=", "size": 2, "truncated": false},
    });
    let expected = Record::to("t").partition(1).timestamp_ms(3).key("k").value(vec![0xff_u8, 0xfe]);
    assert_eq!(parse(line.to_string().as_bytes(), "t".into()).unwrap().record, expected);
}

#[test]
fn a_line_that_would_lose_data_is_rejected() {
    for (line, reason) in [
        (r#"{"key":"k"}"#, "'value' is missing"),
        (r#"{"key":"k","payload":"v"}"#, "unknown field 'payload'"),
        (r#"{"value":{"text":"hello"}}"#, "'value' must be a string or null"),
        (r#"{"value":"a","value_base64":"YQ=="}"#, "only one of"),
        (r#"{"value_base64":"!"}"#, "not valid Base64"),
        (r#"{"value":{"text":"a","size":9,"truncated":true}}"#, "only the start of its 9 bytes"),
        (r#"{"value":"","partition":4294967296}"#, "'partition' must be"),
        (r#"{"value":"","headers":[{"value":""}]}"#, "header 1: 'key' is missing"),
        (r#"{"value":"a"#, "invalid JSON"),
        ("[]", "expected a JSON object"),
    ] {
        let error = parse(line.as_bytes(), "t".into()).unwrap_err();
        assert!(error.contains(reason), "{line}: {error}");
    }
}

#[test]
fn an_array_keeps_its_numbers_and_a_fault_is_named_with_its_line() {
    assert_eq!(split("[1.10, 1e999]", 5).unwrap(), ["1.10", "1e999"]);
    for (input, line, reason) in [
        ("[1,\r\n2 3]", 2, "invalid JSON"),
        ("[1,\r\r123456]", 3, "longer than 5 bytes"),
        ("[1,]", 1, "a comma too many"),
        ("[1]\n[2]", 2, "more text follows"),
        ("[1,\n2", 2, "ends before"),
        ("{}", 1, "does not start"),
    ] {
        let (found, error) = split(input, 5).unwrap_err();
        assert!(found == line && error.to_string().contains(reason), "{input}: {found}, {error}");
    }
}
