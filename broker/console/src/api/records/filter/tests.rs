use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use odeon_formats::client::{Transport, prefix};
use odeon_formats::{Format, Schema};
use odeon_kernel::Clock;
use odeon_records::{BatchBuilder, Limits, RecordHeader, records};
use serde_json::json;

use super::super::position::Cursor;
use super::super::scan::Scan;
use super::*;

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

/// Advances by `step` whenever it is read, so that decoding a value takes that long.
#[derive(Debug, Default)]
struct SteppingClock {
    step: Duration,
    readings: AtomicU64,
}

impl Clock for SteppingClock {
    fn now_ms(&self) -> i64 {
        0
    }

    fn monotonic(&self) -> Duration {
        self.step * self.readings.fetch_add(1, Ordering::Relaxed) as u32
    }

    fn sleep(&self, _: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(std::future::pending())
    }
}

fn decoding(text: &str, step: Duration) -> Filter {
    let clock = SteppingClock { step, ..SteppingClock::default() };
    let decoder = Decoder::new(Arc::new(Registry), "orders");
    Filter::new(text, Some((decoder, Arc::new(clock))))
}

/// An order with the prefix of a schema.
fn order(id: i32) -> Vec<u8> {
    let (format, text) = SCHEMAS[id as usize];
    let schema = Schema::parse(format, text, &[], false).unwrap();
    let payload = schema.encode(r#"{"id":70000007,"status":"PAID"}"#).unwrap();
    [&prefix(id), &payload[..]].concat()
}

fn matches(filter: &mut Filter, key: &[u8], value: &[u8], headers: &[RecordHeader]) -> bool {
    let mut batch = BatchBuilder::new();
    batch.push(0, Some(key), Some(value), headers).unwrap();
    let batch = batch.build().unwrap().into();
    let record = records(&batch, Limits::default()).next().unwrap().unwrap();
    filter.matches(&record, &mut Vec::new())
}

#[test]
fn decoded_keys_and_values_match_in_every_format() {
    for id in 0..3 {
        let data = order(id);
        let header = [RecordHeader::new("__value_schema_id", prefix(id).to_vec())];
        for (text, expected) in [
            ("70000007", true),
            ("paid", true),
            (r#""status":"PAID""#, true),
            (r#""status": "PAID""#, true),
            ("NEW", false),
        ] {
            let mut filter = decoding(text, Duration::ZERO);
            let found = [
                matches(&mut filter, b"", &data, &[]),
                matches(&mut filter, &data, b"", &[]),
                matches(&mut filter, b"", &data[5..], &header),
            ];
            assert_eq!(found, [expected; 3], "{text} with schema {id}");
            assert_eq!((filter.undecoded, filter.failure), (None, None));
        }
    }
}

#[test]
fn data_that_is_not_decoded_is_searched_as_bytes_and_reported() {
    let mut filter = decoding("needle", Duration::ZERO);
    let data = |id, text: &str| [&prefix(id), text.as_bytes()].concat();
    for id in [0, UNKNOWN_ID, UNAVAILABLE_ID] {
        assert!(matches(&mut filter, b"", &data(id, "a needle"), &[]));
    }
    assert!(filter.undecoded.is_none() && filter.failure.is_none());

    let unknown = data(UNKNOWN_ID, "some hay");
    assert!(!matches(&mut filter, &unknown, &unknown, &[]));
    assert!(!matches(&mut filter, b"", &data(0, ""), &[]));
    assert_eq!(filter.failure, None);
    let unavailable = data(UNAVAILABLE_ID, "some hay");
    assert!(!matches(&mut filter, b"", &unavailable, &[]));
    let (count, reason) = filter.undecoded.unwrap();
    assert!(count == 2 && reason.contains("not found"), "{reason}");
    assert!(filter.failure.unwrap().contains("no leader"));
}

#[test]
fn numbers_are_not_reported_but_a_value_whose_schema_was_not_looked_up_is() {
    let mut filter = decoding("paid", Duration::ZERO);
    for id in 5..30_i64 {
        let number = (id << 24).to_be_bytes();
        assert!(!matches(&mut filter, &number, &number, &[]));
    }
    assert!(filter.undecoded.is_none() && filter.failure.is_none());
    assert!(!matches(&mut filter, b"", &order(0), &[]));
    assert!(filter.failure.unwrap().contains("not looked up"));
}

#[test]
fn slow_decoding_ends_a_scan_after_a_batch_and_says_if_it_skipped_records() {
    for (batch_records, cursor, skips) in [(2, "f0:4", false), (7, "f0:7", true)] {
        let batches = (0..5).flat_map(|index| {
            let mut batch = BatchBuilder::new().base_offset(index * batch_records);
            for _ in 0..batch_records {
                batch.push(0, None, Some(&order(0)), &[]).unwrap();
            }
            batch.build().unwrap()
        });
        let (start, bounds) = (Cursor::parse("f0:0").unwrap(), [(0, [0, 99, 99])].into());
        let filter = decoding("needle", SCAN_TIME / 3);
        let mut scan = Scan::new(&start, &bounds, 50, Some(filter));
        scan.absorb(0, batches.collect(), None);
        assert!(scan.advance().is_empty() && scan.has_more());
        assert_eq!(scan.cursor().to_string(), cursor);
        assert_eq!(scan.filter.unwrap().failure.is_some(), skips);
    }
}

#[test]
fn json_matches_as_it_is_stored_and_as_it_is_indented() {
    let json = r#"{"a" :[1,{}],"b":"x:y\",  z","c":{"d":2}}"#;
    let indented = "{\n  \"a\": [\n    1,\n    {}\n  ],\n  \"b\": \"x:y\\\",  z\",\n  \"c\": {\n    \"d\": 2\n  }\n}";
    for (value, text, expected) in [
        (json, json, true),
        (json, indented, true),
        (json, r#""d": 2"#, true),
        (json, "x: y", false),
        (json, r#""d": 1"#, false),
        ("[INFO] a,b", "a, b", false),
    ] {
        let found = matches(&mut Filter::new(text, None), b"", value.as_bytes(), &[]);
        assert_eq!(found, expected, "{text} in {value}");
    }
}

#[test]
fn indented_json_matches_across_the_end_of_a_window() {
    for padding in WINDOW_BYTES - 20..WINDOW_BYTES + 5 {
        let json = format!(r#"{{"a":"{}","id":7,"z":1}}"#, "x".repeat(padding));
        assert!(is_in_indented(&Finder::new(r#""id": 7"#), json.as_bytes()));
    }
}
