use std::sync::Arc;

use bytes::Bytes;
use odeon_client::RecordHeader;
use odeon_formats::client::{Part, RegistryError, Transport, prefix};
use odeon_formats::{Format, Schema};
use serde_json::json;

use crate::Fields;
use crate::filter::{Filter, Query};
use crate::schema::Decoder;

const AVRO: &str = r#"{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "int"},
    {"name": "status", "type": {"type": "enum", "name": "Status", "symbols": ["NEW", "PAID"]}}]}"#;
const PROTOBUF: &str = r#"syntax = "proto3"; message Order { int32 id = 1; Status status = 2; }
    enum Status { NEW = 0; PAID = 1; }"#;
/// The schemas with the ids 0, 1 and 2.
const SCHEMAS: [(Format, &str); 3] =
    [(Format::Avro, AVRO), (Format::Protobuf, PROTOBUF), (Format::Json, "{}")];
const UNKNOWN_ID: i32 = 3;
const UNAVAILABLE_ID: i32 = 4;

#[derive(Debug)]
struct Registry;

impl Transport for Registry {
    fn request(&self, _: &str, path: &str, _: &[u8]) -> Result<(u16, Vec<u8>), String> {
        let id = path.trim_start_matches("/schemas/ids/").split('?').next();
        let (status, body) = match id.unwrap().parse::<i32>().unwrap() {
            UNAVAILABLE_ID => return Err("no leader".to_owned()),
            UNKNOWN_ID.. => (404, json!({"error_code": 40403, "message": "not found"})),
            id => {
                let (format, text) = SCHEMAS[id as usize];
                (200, json!({"schemaType": format, "schema": text}))
            }
        };
        Ok((status, body.to_string().into_bytes()))
    }
}

/// An order with the prefix of a schema.
fn order(id: i32) -> Vec<u8> {
    let (format, text) = SCHEMAS[id as usize];
    let schema = Schema::parse(format, text, &[], false).unwrap();
    let payload = schema.encode(r#"{"id":70000007,"status":"PAID"}"#).unwrap();
    [&prefix(id), &payload[..]].concat()
}

fn text(text: &str) -> Query {
    Query { text: Some(text.to_owned()), ..Query::default() }
}

fn field(condition: &str) -> Query {
    Query { fields: vec![condition.to_owned()], ..Query::default() }
}

fn matches(
    query: &Query,
    key: &[u8],
    value: &[u8],
    headers: &[RecordHeader],
) -> Result<bool, RegistryError> {
    let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
    let record = Fields { timestamp_ms: 0, key: Some(&key), value: Some(&value), headers };
    let mut decoder = Decoder::new(Arc::new(Registry), "orders");
    Filter::new(query).unwrap().matches(record, |part| decoder.for_search(record, part))
}

#[test]
fn decoded_keys_and_values_match_in_every_format() {
    for id in 0..3 {
        let data = order(id);
        let header = [RecordHeader::new("__value_schema_id", prefix(id).to_vec())];
        let key = |key: &str| Query { key: Some(key.into()), ..Query::default() };
        for (query, in_key, in_value) in [
            (text("paid"), true, true),
            (text(r#""status": "PAID""#), true, true),
            (text("NEW"), false, false),
            (field("id=70000007"), false, true),
            (field("id=7"), false, false),
            (key(r#"{"status": "PAID", "id": 70000007}"#), true, false),
            (key("70000007"), false, false),
        ] {
            let found = [
                matches(&query, &data, b"{}", &[]),
                matches(&query, b"", &data, &[]),
                matches(&query, b"", &data[5..], &header),
            ];
            assert_eq!(found.map(Result::unwrap), [in_key, in_value, in_value], "{query:?}, {id}");
        }
    }
}

#[test]
fn data_that_is_not_decoded_is_searched_as_bytes_and_a_miss_is_reported() {
    let [unknown, unavailable] =
        [UNKNOWN_ID, UNAVAILABLE_ID].map(|id| [&prefix(id)[..], b"some hay"].concat());
    assert!(matches(&text("hay"), b"", &unavailable, &[]).unwrap());
    let miss = |key: &[u8]| matches(&text("needle"), key, &unknown, &[]);
    assert!(matches!(miss(b""), Err(RegistryError::Rejected(_))));
    assert!(matches!(miss(&unavailable), Err(RegistryError::Unavailable(_))));
    assert!(matches!(matches(&field("a=1"), b"", b"a=1", &[]), Err(RegistryError::Rejected(_))));
}

#[test]
fn numbers_are_not_reported_but_a_value_whose_schema_was_not_looked_up_is() {
    let mut decoder = Decoder::new(Arc::new(Registry), "orders");
    let mut decode = |value: Vec<u8>| {
        let value = Bytes::from(value);
        decoder.for_search(Fields { value: Some(&value), ..Fields::default() }, Part::Value)
    };
    assert!((5..30_i64).all(|id| decode((id << 24).to_be_bytes().to_vec()).is_none()));
    assert!(matches!(decode(order(0)), Some(Err(RegistryError::Unavailable(_)))));
}

#[test]
fn text_matches_in_any_case_behind_escapes_and_as_json_is_indented() {
    let json = r#"{"a" :[1,{}],"b":"x:y\",  z","c":{"d":2}}"#;
    let indented = "{\n  \"a\": [\n    1,\n    {}\n  ],\n  \"b\": \"x:y\\\",  z\",\n  \"c\": {\n    \"d\": 2\n  }\n}";
    for (value, wanted, expected) in [
        (json, json, true),
        (json, indented, true),
        (json, r#""d": 2"#, true),
        (json, "x: y", false),
        (json, r#""d": 1"#, false),
        ("[INFO] a,b", "a, b", false),
        (r#"{"n":"M\u00fcller"}"#, r#""n": "MÜLLER""#, true),
        (r#"{"n":"M\u00fcller"}"#, r"M\u00fc", true),
        (r#"{"n":"M\\u00fcller"}"#, "Müller", false),
        (r#"INFO "\ud83d \ud83d\ude00 a\/b \"c\"""#, r#"😀 a/b "c""#, true),
        ("Ölaf Straße ΟΔΟΣ İzmir", "ölaf STRASSE οδος izmir", true),
        ("Ölaf", "olaf", false),
    ] {
        let found = matches(&text(wanted), b"", value.as_bytes(), &[]).unwrap();
        assert_eq!(found, expected, "{wanted} in {value}");
    }
}

#[test]
fn a_field_matches_only_its_whole_value_at_its_path() {
    let json = br#" {"id": 9007199254740993, "sum": 1.250E1, "zip": "007", "a.b": {"c": null},
        "items": [{"sku": "x"}, {"sku": "y", "tags": [true, 0]}]}"#;
    let finds = |condition| matches(&field(condition), b"", json, &[]).unwrap();
    for condition in [
        "id=9007199254740993",
        "sum=12.5",
        "zip=007",
        "a.b.c=null",
        "items.sku=y",
        "items.tags=0.0",
    ] {
        assert!(finds(condition), "{condition}");
    }
    for condition in ["id=9007199254740992", "sum=125", "zip=7", "sku=x", "items.sku=X", "no=null"]
    {
        assert!(!finds(condition), "{condition}");
    }
    for condition in ["id", "=1", "id!=1", "id==1", ".id=1", "items[0].sku=x"] {
        assert!(Filter::new(&field(condition)).is_err(), "{condition}");
    }
}
