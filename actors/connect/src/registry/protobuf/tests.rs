use odeon_connect_data::{Data, Value};
use serde_json::json;

use super::*;
use crate::registry::tests::{
    OneSchema, Subject, converter, event, every_type, from_envelope, read, round_trip, to_envelope,
};

#[test]
fn every_value_survives_with_its_type_and_name() {
    for wrapper in [false, true] {
        let config =
            json!({"wrapper.for.nullables": wrapper, "ignore.default.for.nullables": true});
        let copy = round_trip("ProtobufConverter", &config, &every_type()).unwrap();
        assert_eq!(to_envelope(&copy)["payload"], to_envelope(&every_type())["payload"]);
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
    assert_eq!(round_trip("ProtobufConverter", &json!({}), &key).unwrap().value, key.value);
}

#[test]
fn an_invalid_name_is_rejected_or_scrubbed() {
    let fields = json!([{"field": "a-b", "type": "int32"}]);
    let data = from_envelope(
        &json!({"schema": {"type": "struct", "fields": fields}, "payload": {"a-b": 1}}),
    );
    let copy =
        |scrub| round_trip("ProtobufConverter", &json!({"scrub.invalid.names": scrub}), &data);
    assert!(copy(false).unwrap_err().to_string().contains("scrub.invalid.names"));
    assert_eq!(to_envelope(&copy(true).unwrap())["payload"], json!({"a_b": 1}));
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
    let huge = schema.encode(r#"{"m": {"k": "18446744073709551615"}}"#).unwrap();
    assert!(read(&huge).unwrap_err().contains("exceeds int64"));
    assert_eq!(read(&[2, 2, 10, 2, 10, 0]).unwrap(), json!({"child": r#"{"child":{}}"#}));
}

#[test]
fn a_struct_may_have_the_name_of_its_field() {
    let inner = json!({"field": "address", "type": "struct", "name": "p.address", "fields": []});
    let row = json!({"schema": {"type": "struct", "fields": [inner]}, "payload": {"address": {}}});
    let mut converter = converter("Protobuf", &json!({}), &Default::default()).unwrap();
    let bytes = converter.encode("t", &from_envelope(&row)).unwrap();
    assert_eq!(converter.decode("t", bytes, &[]).unwrap().to_string(), r#"{"address":{}}"#);
}

fn decode(config: &serde_json::Value, text: &str, json: &str) -> serde_json::Value {
    let schema = odeon_formats::Schema::parse(Format::Protobuf, text, &[], true).unwrap();
    let bytes = [&[0, 0, 0, 0, 1][..], &schema.encode(json).unwrap()].concat();
    let mut converter =
        converter("Protobuf", config, &OneSchema::with(Format::Protobuf, text)).unwrap();
    to_envelope(&converter.decode("t", Some(bytes.into()), &[]).unwrap())["payload"].take()
}

#[test]
fn free_form_messages_are_read_as_json() {
    let text = "syntax = 'proto3'; import 'google/protobuf/struct.proto'; package google.protobuf.test;
        message M { Struct s = 1; Struct unset = 2; repeated ListValue l = 3; map<string, Value> m = 4; }";
    assert_eq!(
        decode(&json!({}), text, r#"{"s": {"tier": "gold"}, "l": [[true]], "m": {"k": null}}"#),
        json!({"s": r#"{"tier":"gold"}"#, "unset": null, "l": ["[true]"], "m": {"k": "null"}})
    );
}

#[test]
fn a_fraction_of_a_millisecond_is_dropped_only_if_the_setting_says_so() {
    let text = "syntax = 'proto3'; import 'google/protobuf/timestamp.proto'; import 'google/type/timeofday.proto';
        message M { repeated google.protobuf.Timestamp at = 1; google.type.TimeOfDay time = 2; }";
    let read = |mode, at: &str, nanos: i32| {
        let record = json!({"at": [at], "time": {"hours": 1, "nanos": nanos}}).to_string();
        decode(&json!({"time.precision.mode": mode}), text, &record)
    };
    let (coarse, fine) = ("1970-01-01T00:00:01.002Z", "9999-12-31T23:59:59.999999Z");
    assert_eq!(read("adaptive", coarse, 0), json!({"at": [1002], "time": 3_600_000}));
    assert_eq!(read("adaptive", fine, 0), json!({"at": [fine], "time": "01:00:00"}));
    assert_eq!(read("adaptive", coarse, 1), json!({"at": [coarse], "time": "01:00:00.000000001"}));
    assert_eq!(read("isostring", coarse, 0)["at"][0], coarse);
    assert_eq!(read("connect", fine, 0)["at"][0], 253_402_300_799_999_i64);
}

#[test]
fn a_null_array_or_map_differs_from_an_empty_one() {
    let list = Schema::array(Schema::int32()).optional();
    let map = Schema::map(Schema::string(), list.clone()).optional();
    let data = event(&[
        ("a", list.clone(), Value::Null),
        ("b", list, Value::Array(Vec::new())),
        ("c", map.clone(), Value::Null),
        ("d", map, Value::Map(vec![("k".into(), Value::Null)])),
    ]);
    assert_eq!(round_trip("Protobuf", &json!({}), &data).unwrap().to_string(), data.to_string());
}

/// The fields of a row in the version with this id, as `name=number`.
fn numbers(subject: &Subject, id: usize) -> String {
    let schema = subject.parse(id);
    let odeon_formats::Schema::Protobuf(schema) = &schema else { unreachable!() };
    let row = schema.file().parent_pool().get_message_by_name("shop.Envelope.Value").unwrap();
    Vec::from_iter(row.fields().map(|field| format!("{}={}", field.name(), field.number())))
        .join(" ")
}

fn text(name: &'static str) -> (&'static str, Schema, Value) {
    (name, Schema::string().optional(), name.into())
}

#[test]
fn a_number_never_passes_to_another_column_type_or_unit() {
    let subject = Arc::new(Subject::default());
    let time = |name: &str| {
        ("at", Schema::int64().named(format!("io.debezium.time.{name}")), 7_i64.into())
    };
    let map = |name| {
        (
            name,
            Schema::map(Schema::string(), Schema::int32()),
            Value::Map(vec![("k".into(), 1.into())]),
        )
    };
    let (narrow, wide) =
        (("n", Schema::int32(), 1.into()), ("n", Schema::int64(), i64::MAX.into()));
    let (real, double) =
        (("f", Schema::float32(), 0.5_f32.into()), ("f", Schema::float64(), 0.1.into()));
    let steps = [
        (vec![text("nick"), text("mail"), text("last")], "nick=1 mail=2 last=3"),
        (vec![text("mail")], "mail=2"),
        (vec![text("email"), narrow, real, time("Timestamp")], "email=4 n=5 f=6 at=7"),
        (vec![text("email"), wide, double, time("MicroTimestamp")], "email=4 n=5 f=8 at=9"),
        (vec![map("x"), map("y"), text("nick")], "nick=1 x=10 y=11"),
        (vec![map("y")], "y=11"),
    ];
    for (at, (columns, expected)) in steps.iter().enumerate() {
        assert_eq!(subject.copy("Protobuf", &json!({}), &event(columns)), at + 1);
        assert_eq!(numbers(&subject, at + 1), *expected);
    }
    let latest = json!({"auto.register.schemas": false, "use.latest.version": true});
    for config in [json!({}), json!({"auto.register.schemas": false}), latest] {
        assert_eq!(subject.copy("Protobuf", &config, &event(&steps[5].0)), 6);
    }
    assert_eq!(subject.copy("Protobuf", &json!({}), &event(&steps[0].0)), 1);
}

#[test]
fn the_versions_of_0_1_1_keep_their_ids_and_the_latest_keeps_its_numbers() {
    let version = |fields| {
        format!(
            "syntax = 'proto3'; package shop; import 'confluent/meta.proto'; message Envelope {{
             Value before = 1 [(confluent.field_meta) = {{ params: {{ key: 'connect.name', value: 'shop.Value' }} }}];
             Value after = 2 [(confluent.field_meta) = {{ params: {{ key: 'connect.name', value: 'shop.Value' }} }}];
             message Value {{ {fields} }} }}"
        )
    };
    let subject = Subject::with(
        Format::Protobuf,
        &[
            version("optional string nick = 1; optional string mail = 2;"),
            version("optional string mail = 1;"),
        ],
    );
    let copy = |columns: &[_]| subject.copy("Protobuf", &json!({}), &event(columns));
    assert_eq!(copy(&[text("nick"), text("mail")]), 1);
    assert_eq!(copy(&[text("mail")]), 2);
    assert_eq!(copy(&[text("mail"), text("nick")]), 3);
    assert_eq!(numbers(&subject, 3), "mail=1 nick=3");
}

#[test]
fn a_source_continues_a_subject_of_confluents_converter() {
    let confluents = r#"syntax = "proto3"; package shop; message Envelope { Value before = 1; Value after = 2;
        message Value { string nick = 1; reserved 3 to 5;
          int32 n = 2 [(confluent.field_meta) = { params: [{ value: "int16", key: "connect.type" }] }]; } }"#;
    let subject = Subject::with(Format::Protobuf, &[confluents.to_owned()]);
    let data = event(&[("n", Schema::int16(), 3_i16.into()), text("note")]);
    assert_eq!(subject.copy("Protobuf", &json!({}), &data), 2);
    assert_eq!(numbers(&subject, 2), "n=2 note=6");
}
