//! Tests of the Avro mapping. The fixture has the results of Confluent's `AvroConverter` 8.3.1.

use bytes::Bytes;
use odeon_connect_data::Data;
use odeon_formats::client::{RegistryError, prefix};
use serde_json::{Value as Json, json};

use super::*;
use crate::registry::tests::{OneSchema, converter, from_envelope, to_envelope};

fn framed(datum: &[u8]) -> Bytes {
    [&prefix(1), datum].concat().into()
}

fn record(fields: Json) -> Json {
    json!({"type": "record", "name": "R", "fields": fields})
}

fn decode(schema: impl ToString, datum: &[u8]) -> Result<Data, RegistryError> {
    let registry = OneSchema::with(Format::Avro, schema);
    converter("Avro", &json!({}), &registry).unwrap().decode("t", Some(framed(datum)), &[])
}

#[test]
fn schemas_bytes_and_decoded_values_equal_confluents() {
    let cases = include_str!("../../../fixtures/avro-converter.jsonl");
    assert_eq!(cases.lines().count(), 53);
    for line in cases.lines() {
        let mut case: Json = serde_json::from_str(line).unwrap();
        // Odeon keeps the unit that Confluent's converter drops, and has no cyclic schemas.
        if case["case"] == "timestamp-micros" {
            let field = &mut case["decoded"]["schema"]["fields"][0];
            field["name"] = "io.debezium.time.MicroTimestamp".into();
            field["parameters"] = json!({"logicalType": "timestamp-micros"});
        } else if case["case"] == "recursion" {
            let field =
                json!({"field": "a", "type": "string", "optional": true, "name": JSON_TEXT});
            let schema = json!({"type": "struct", "fields": [field], "optional": false, "name": "n.R", "version": 1});
            case["decoded"] = json!({"schema": schema, "payload": {"a": r#"{"a":null}"#}});
        }
        let (name, text) = (&case["case"], case["avro"].as_str().unwrap_or_default());
        let bytes = case["hex"].as_str().map(|hex| {
            let bytes = (0..hex.len())
                .step_by(2)
                .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap());
            framed(&bytes.collect::<Vec<_>>())
        });
        // The order of parameters is part of the schema text.
        let ordered = odeon_formats::ordered::Json::parse(line).unwrap();
        let input = ordered.get("connect");
        let registry = OneSchema::with(Format::Avro, if input.is_some() { "" } else { text });
        let mut converter = converter("Avro", &case["config"], &registry).unwrap();
        let encoded =
            input.map_or(Ok(bytes.clone()), |input| converter.encode("t", &from_envelope(input)));
        let decoded = encoded.and_then(|encoded| {
            assert_eq!(registry.schema.lock().unwrap().as_ref().unwrap().text, text, "{name}");
            assert_eq!(encoded, bytes, "{name}");
            converter.decode("t", encoded, &[]).map(|data| to_envelope(&data))
        });
        match case.get("decoded") {
            Some(expected) => assert_eq!(decoded.as_ref(), Ok(expected), "{name}"),
            None => {
                assert!(matches!(decoded, Err(RegistryError::Rejected(_))), "{name}: {decoded:?}")
            }
        }
    }
}

#[test]
fn a_record_of_another_producer_has_the_same_bytes_in_a_file() {
    let decimal =
        |name, size| json!({"type": "fixed", "name": name, "size": size, "logicalType": "decimal"});
    let inner =
        json!({"type": "record", "name": "In", "fields": [{"name": "x", "type": ["null", "int"]}]});
    let schema = record(json!([
        {"name": "a", "type": {"type": "enum", "name": "E", "symbols": ["X", "Y"], "doc": "d"}, "default": "Y"},
        {"name": "b", "type": inner, "default": {"x": null}, "doc": "d"},
        {"name": "c", "type": {"type": "array", "items": ["null", "string", "E", "In", "long", "int"]}},
        {"name": "d", "type": decimal("D", 1), "default": "\u{ff}"},
        {"name": "e", "type": decimal("F", 2)},
        {"name": "f", "type": {"type": "string", "connect.parameters": {"doc": null}}, "default": 1},
        {"name": "g", "type": [{"type": "int", "connect.default": 5}, "null"], "default": 5},
    ]));
    let datum = [0, 2, 2, 12, 0, 2, 2, b'Y', 4, 2, 6, 0, 8, 2, 10, 2, 0, 7, 0xff, 0xfe, 0, 2];
    let data = decode(schema, &datum).unwrap();
    let settings =
        json!({"enhanced_avro_schema_support": true, "ignore_default_for_nullables": true});
    let (text, write) =
        AvroMapping::deserialize(settings).unwrap().for_file(data.schema.as_ref()).unwrap();
    let mut written = Vec::new();
    write(&data.value, &mut written).unwrap();
    assert_eq!(written, datum);
    assert_eq!(decode(text, &datum).unwrap().to_string(), data.to_string());

    let data = decode(record(json!([{"name": "a", "type": ["string"], "default": "x"}])), &[0, 0])
        .unwrap();
    assert_eq!(data.schema.unwrap().fields()[0].schema.default, Some("x".into()));
}

#[test]
fn a_selected_schema_is_filled_by_field_name_and_never_with_another_unit() {
    let at =
        json!({"field": "at", "type": "int64", "name": "org.apache.kafka.connect.data.Timestamp"});
    let fields = json!([{"field": "id", "type": "int32"}, at]);
    let data = json!({"schema": {"type": "struct", "name": "R", "fields": fields}, "payload": {"id": 1, "at": 2}});
    for (key, value) in [("use.latest.version", "true"), ("use.schema.id", "1")] {
        let encode = |fields| {
            let registry = OneSchema::with(Format::Avro, record(fields));
            let config = json!({"auto.register.schemas": false, key: value});
            let encoded =
                converter("Avro", &config, &registry).unwrap().encode("t", &from_envelope(&data));
            encoded.map_err(|error| error.to_string())
        };
        let evolved = json!([
            {"name": "new", "type": "int", "default": 3},
            {"name": "at", "type": "long"},
            {"name": "key", "aliases": ["id"], "type": ["null", "string", "long"]},
        ]);
        assert_eq!(encode(evolved), Ok(Some(framed(&[6, 4, 4, 2]))));
        assert!(
            encode(json!([{"name": "id", "type": "string"}]))
                .unwrap_err()
                .contains("not backward compatible")
        );
        let micros =
            json!([{"name": "at", "type": {"type": "long", "logicalType": "timestamp-micros"}}]);
        assert!(encode(micros).unwrap_err().contains("timestamp-micros"));
    }
}

#[test]
fn a_schema_that_doubles_at_each_level_is_rejected() {
    let leaf = json!({"type": "record", "name": "R0", "doc": "d".repeat(100_000), "fields": []});
    let schema = (1..30).fold(leaf, |inner, level| {
        let fields = json!([{"name": "a", "type": inner}, {"name": "b", "type": inner["name"]}]);
        json!({"type": "record", "name": format!("R{level}"), "fields": fields})
    });
    assert!(decode(schema, &[]).unwrap_err().to_string().contains("expands to more than"));
}

#[test]
fn a_time_in_any_unit_keeps_its_logical_type_in_a_file() {
    for (name, _) in LONG_TIMES {
        let schema =
            record(json!([{"name": "a", "type": ["null", {"type": "long", "logicalType": name}]}]));
        let data = decode(schema, &[2, 14]).unwrap();
        assert_eq!(data.value.get("a"), Some(&Value::Int64(7)));
        let mapping = AvroMapping::deserialize(json!({"connect_meta_data": false})).unwrap();
        let (text, _) = mapping.for_file(data.schema.as_ref()).unwrap();
        assert!(text.contains(&format!(r#"{{"type":"long","logicalType":"{name}"}}"#)), "{text}");
    }
}

#[test]
fn a_selected_schema_neither_rounds_an_integer_nor_changes_debeziums_unit() {
    let encode = |kind: Json, number: i64| {
        let field =
            json!({"field": "a", "type": "int64", "name": "io.debezium.time.MicroTimestamp"});
        let data = json!({"schema": {"type": "struct", "name": "R", "fields": [field]}, "payload": {"a": number}});
        let registry = OneSchema::with(Format::Avro, record(json!([{"name": "a", "type": kind}])));
        let config = json!({"auto.register.schemas": false, "use.latest.version": true});
        let mut converter = converter("Avro", &config, &registry).unwrap();
        converter.encode("t", &from_envelope(&data)).map_err(|error| error.to_string())
    };
    let time = |name| json!({"type": "long", "logicalType": name});
    assert_eq!(encode(time("local-timestamp-micros"), 1), Ok(Some(framed(&[2]))));
    assert_eq!(encode(json!("float"), 1), Ok(Some(framed(&1_f32.to_le_bytes()))));
    for (kind, number) in [
        (time("timestamp-millis"), 1),
        (json!("float"), (1 << 24) + 1),
        (json!("double"), i64::MAX),
    ] {
        assert!(encode(kind, number).unwrap_err().contains(r#"field "a""#));
    }
}
