use odeon_connect_data::Data;
use serde_json::json;

use super::*;
use crate::registry::tests::{converter, every_type, from_envelope, read, round_trip, to_envelope};

#[test]
fn every_value_survives_with_its_type_and_name() {
    for wrapper in [false, true] {
        let config =
            json!({"wrapper.for.nullables": wrapper, "ignore.default.for.nullables": true});
        let copy = round_trip("ProtobufConverter", &config, &every_type()).unwrap();
        assert_eq!(
            to_envelope(&copy)["payload"],
            to_envelope(&every_type())["payload"]
        );
        let types = |data: Data| {
            Vec::from_iter(
                data.schema
                    .unwrap()
                    .fields()
                    .iter()
                    .map(|field| (field.schema.kind.name(), field.schema.name.clone())),
            )
        };
        assert_eq!(types(copy), types(every_type()));
    }
    let key = from_envelope(&json!({"schema": {"type": "string"}, "payload": ""}));
    assert_eq!(
        round_trip("ProtobufConverter", &json!({}), &key)
            .unwrap()
            .value,
        key.value
    );
}

#[test]
fn an_invalid_name_is_rejected_or_scrubbed() {
    let fields = json!([{"field": "a-b", "type": "int32"}]);
    let data = from_envelope(
        &json!({"schema": {"type": "struct", "fields": fields}, "payload": {"a-b": 1}}),
    );
    let copy = |scrub| {
        round_trip(
            "ProtobufConverter",
            &json!({"scrub.invalid.names": scrub}),
            &data,
        )
    };
    assert!(
        copy(false)
            .unwrap_err()
            .to_string()
            .contains("scrub.invalid.names")
    );
    assert_eq!(
        to_envelope(&copy(true).unwrap())["payload"],
        json!({"a_b": 1})
    );
}

#[test]
fn an_applications_messages_keep_their_values_or_are_rejected() {
    let text = "syntax = 'proto3'; enum E { A = 0; B = 1; }
        message M { oneof o { bool flag = 1; int32 count = 2; } E e = 3; map<string, uint64> m = 4; }
        message Tree { Tree child = 1; }";
    let schema = odeon_formats::Schema::parse(Format::Protobuf, text, &[], true).unwrap();
    let read = |bytes: &[u8]| read("ProtobufConverter", Format::Protobuf, text, bytes);
    let found = read(&schema.encode(r#"{"flag": false, "m": {"k": 7}}"#).unwrap());
    assert_eq!(
        found.unwrap(),
        json!({"o_0": {"flag": false, "count": null}, "e": "A", "m": {"k": 7}})
    );
    let huge = schema
        .encode(r#"{"m": {"k": "18446744073709551615"}}"#)
        .unwrap();
    assert!(read(&huge).unwrap_err().contains("exceeds int64"));
    assert!(read(&[2, 2]).unwrap_err().contains("Tree is recursive"));
}

#[test]
fn a_struct_may_have_the_name_of_its_field() {
    let inner = json!({"field": "address", "type": "struct", "name": "p.address", "fields": []});
    let row = json!({"schema": {"type": "struct", "fields": [inner]}, "payload": {"address": {}}});
    let mut converter = converter("Protobuf", &json!({}), &Default::default()).unwrap();
    let bytes = converter.encode("t", &from_envelope(&row)).unwrap();
    assert_eq!(
        converter.decode("t", bytes, &[]).unwrap().to_string(),
        r#"{"address":{}}"#
    );
}
