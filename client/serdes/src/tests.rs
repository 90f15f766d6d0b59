//! Serdes against a registry in memory: wire bytes, schema changes, bad records and outages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use odeon_client::{ConsumedRecord, RecordHeader, Reject, TopicPartition};
use odeon_formats::avro::Schema as Avro;
use odeon_registry::MemoryRegistry;
use odeon_streams::{Driver, Error, Json, Nullable, Plan, Raw, RawRecord, Topic};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{Registry, Schema, SubjectStrategy, Transport, avro};

#[derive(Debug, Default)]
struct Server {
    registry: MemoryRegistry,
    is_down: AtomicBool,
}

impl Transport for Server {
    fn request(&self, method: &str, path: &str, body: &[u8]) -> Result<(u16, Vec<u8>), String> {
        match self.is_down.load(Ordering::Relaxed) {
            true => Ok((503, Vec::new())),
            false => self.registry.request(method, path, body),
        }
    }
}

fn start() -> (Arc<Server>, Registry) {
    let server = Arc::new(Server::default());
    (server.clone(), Registry::with_transport(server))
}

fn record(value: &[u8]) -> ConsumedRecord {
    let (partition, value) = (TopicPartition::new("t", 0), Some(Bytes::copy_from_slice(value)));
    ConsumedRecord { partition, offset: 0, timestamp_ms: 0, key: None, value, headers: Vec::new() }
}

fn long() -> Schema<i64> {
    Schema::avro(r#""long""#)
}

fn parse(schema: &Value) -> Avro {
    Avro::parse(&schema.to_string(), &[], true).unwrap()
}

fn fields(fields: Value) -> Value {
    json!({"type": "record", "name": "R", "fields": fields})
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Choice {
    Long(i64),
    String(String),
    Red,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Everything {
    next: Option<Box<Everything>>,
    ratio: Option<f32>,
    data: Vec<u8>,
    pair: [u8; 2],
    color: Choice,
    choices: BTreeMap<String, Vec<Option<Choice>>>,
}

#[test]
fn avro_values_have_the_specified_bytes_and_corrupt_ones_never_panic() {
    let schema = parse(&fields(json!([
        {"name": "ratio", "type": ["float", "null"]},
        {"name": "data", "type": "bytes"},
        {"name": "pair", "type": {"type": "fixed", "name": "F", "size": 2}},
        {"name": "color", "type": {"type": "enum", "name": "E", "symbols": ["blue", "red"]}},
        {"name": "choices", "type": {"type": "map", "values": {"type": "array", "items": ["null", "string", "long"]}}},
        {"name": "omitted", "type": "boolean", "default": true},
        {"name": "next", "type": ["null", "R"]},
    ])));
    let choices =
        [("k".into(), vec![None, Some(Choice::Long(-2)), Some(Choice::String("s".into()))])].into();
    let value = Everything {
        next: None,
        ratio: Some(f32::INFINITY),
        data: vec![255],
        pair: [1, 2],
        color: Choice::Red,
        choices,
    };
    let mut bytes = Vec::new();
    avro::encode(&schema, &value, &mut bytes).unwrap();
    assert_eq!(
        bytes,
        b"\0\0\0\x80\x7f\x02\xff\x01\x02\x02\x02\x02k\x06\0\x04\x03\x02\x02s\0\0\x01\0"
    );
    let decode = |bytes: &[u8]| avro::decode::<Everything>(&schema, &schema, bytes);
    assert_eq!(decode(&bytes).unwrap(), value);
    assert!((0..bytes.len()).all(|end| decode(&bytes[..end]).is_err()));
    let nested = |levels| {
        [[&bytes[..bytes.len() - 1], &[2]].concat().repeat(levels), bytes.clone()].concat()
    };
    assert!(decode(&nested(90)).is_ok() && decode(&nested(10_000)).is_err());
    let rng = odeon_kernel::Rng::from_seed(0);
    for _ in 0..2_000 {
        let mut corrupt = nested(1);
        (0..2).for_each(|_| corrupt[rng.below(48) as usize] = rng.next_u64() as u8);
        drop(decode(&corrupt));
    }
}

#[test]
fn avro_records_are_resolved_to_the_readers_schema_or_fail_with_the_reason() {
    let a = || fields(json!([{"name": "a", "type": "int"}]));
    let b = |aliases| {
        fields(json!([{"name": "b", "type": "long", "default": 7, "aliases": [aliases]}]))
    };
    let symbols =
        |symbols| json!({"type": "enum", "name": "E", "symbols": symbols, "default": "X"});
    let named = |name| json!({"type": "record", "name": name, "fields": [], "aliases": ["Old"]});
    let decimal =
        |scale| json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": scale});
    let nulls = || json!({"type": "array", "items": "null"});
    for (writer, value, reader, expected) in [
        (a(), json!({"a": 1}), b("a"), r#"{"b":1}"#),
        (a(), json!({"a": 1}), b("z"), r#"{"b":7}"#),
        (b("z"), json!({}), a(), "field a: the writer lacks it"),
        (a(), json!({"a": 1, "c": 2}), a(), r#"has no field "c""#),
        (a(), json!({"a": 1_i64 << 31}), a(), "field a: the value does not fit"),
        (json!("int"), json!(3), json!(["null", "double"]), "3.0"),
        (json!("int"), json!(3), json!(["long", "int"]), r#"{"int":3}"#),
        (json!("long"), json!(3), json!("int"), "cannot read"),
        (json!("bytes"), json!([104, 105]), json!("string"), r#""hi""#),
        (symbols(["X", "Y"]), json!("Y"), symbols(["Y", "X"]), r#""Y""#),
        (symbols(["X", "Y"]), json!("Y"), symbols(["X", "Z"]), r#""X""#),
        (named("B"), json!({}), json!([named("A"), named("B")]), r#"{"B":{}}"#),
        (named("B"), json!({}), json!(["null", named("A")]), "cannot read"),
        (named("Old"), json!({}), named("A"), "{}"),
        (decimal(2), json!([1]), decimal(3), "another unit or scale"),
        (nulls(), json!(vec![(); 20_000]), nulls(), "values"),
    ] {
        let (writer, mut bytes) = (parse(&writer), Vec::new());
        let read = avro::encode(&writer, &value, &mut bytes)
            .and_then(|()| avro::decode::<Value>(&parse(&reader), &writer, &bytes));
        let text = read.map_or_else(|error| error.to_string(), |value| value.to_string());
        assert!(text.contains(expected), "{text:.200} instead of {expected}");
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct Line {
    #[prost(int64, tag = "1")]
    cents: i64,
}

#[tokio::test]
async fn records_name_their_schema_and_message_and_others_are_rejected() {
    let (server, registry) = start();
    let proto = r#"syntax = "proto3"; package p; message A {} message B { message Line { int64 cents = 1; } }"#;
    let schema = Schema::protobuf(proto, "p.B.Line").subject_strategy(SubjectStrategy::Record);
    let lines = registry.writer("t", schema).await.unwrap();
    let bytes = lines.write(&Line { cents: 5 }).unwrap();
    assert_eq!(bytes[..], [0, 0, 0, 0, 1, 4, 2, 0, 8, 5]);
    assert_eq!(lines.read(&record(&bytes)).await.unwrap(), Line { cents: 5 });

    let keys = registry
        .writer("t", Schema::<i64>::json(r#"{"type":"integer"}"#).for_keys())
        .await
        .unwrap();
    let key = keys.write(&12).unwrap();
    assert_eq!(key[..], *b"\0\0\0\0\x0212");
    assert_eq!(
        keys.read(&ConsumedRecord { key: Some(key.clone()), ..record(b"") }).await.unwrap(),
        12
    );
    for (bytes, reason) in [
        (&key[..], "not Protobuf"),
        (b"\0\0\0\0\x01\0", "is a p.A"),
        (b"\0\0\0\0\x09", "404"),
        (b"{}", "magic"),
    ] {
        let error = lines.read(&record(bytes)).await.unwrap_err();
        assert!(error.is::<Reject>() && error.to_string().contains(reason), "{error}");
    }
    assert!(registry.reader("t", long()).await.unwrap().write(&1).is_err());
    assert!(registry.writer("t", long().auto_register(false)).await.is_err());
    assert_eq!(server.request("GET", "/subjects", &[]).unwrap().1, br#"["p.B.Line","t-key"]"#);
}

#[tokio::test]
async fn a_schema_can_refer_to_a_registered_one() {
    let (_, registry) = start();
    let inner = fields(json!([{"name": "a", "type": "int"}])).to_string();
    registry.writer("r", Schema::<Value>::avro(&inner)).await.unwrap();
    let schema = Schema::avro(r#"{"type":"array","items":"R"}"#).reference("R", "r-value", 1);
    let (serde, value) = (registry.writer("t", schema).await.unwrap(), json!([{"a": 1}]));
    assert_eq!(serde.read(&record(&serde.write(&value).unwrap())).await.unwrap(), value);
}

#[tokio::test]
async fn an_outage_makes_no_dead_letter_and_skips_no_global_row() {
    let (server, registry) = start();
    let bytes = registry.writer("old", Schema::avro(r#""int""#)).await.unwrap().write(&21).unwrap();
    let serde = registry.reader("in", long()).await.unwrap();
    let (plan, out) = (Plan::new("app"), Topic::<String, i64>::new("out", Json));
    plan.dead_letters("dead");
    let rates = Topic::<String, i64>::new("rates", registry.reader("rates", long()).await.unwrap());
    let table = plan.global_table("rates", &rates);
    plan.stream(&Topic::<String, Option<i64>>::new("in", Nullable(serde.clone())))
        .some_values()
        .join_global(table, |key, _| key.cloned(), |value, rate| value + rate)
        .to(&out);
    let mut driver = Driver::new(plan.build().unwrap());
    let raw = |value: &[u8]| RawRecord::new(Some(b"k"), Some(value), 0);
    let mut with_header = raw(&bytes[5..]);
    with_header.headers.push(RecordHeader::new("__value_schema_id", bytes.slice(..5)));

    server.is_down.store(true, Ordering::Relaxed);
    assert!(!serde.read(&record(&bytes)).await.unwrap_err().is::<Reject>());
    driver.send_raw("rates", raw(&bytes)).unwrap();
    assert!(matches!(driver.send_raw("in", with_header), Err(Error::Unavailable(_))));
    server.is_down.store(false, Ordering::Relaxed);
    serde.read(&record(&bytes)).await.unwrap();
    // Now only the join needs the registry.
    server.is_down.store(true, Ordering::Relaxed);
    assert!(matches!(driver.crash(), Err(Error::Unavailable(_))));
    server.is_down.store(false, Ordering::Relaxed);
    driver.crash().unwrap();
    assert_eq!((driver.values(&out).unwrap(), driver.counters().dead_letters), (vec![42], 0));
    driver.send_raw("in", raw(b"junk")).unwrap();
    assert_eq!(driver.counters().dead_letters, 1);
}

#[tokio::test]
async fn an_output_does_not_inherit_the_schema_id_header_of_its_input() {
    let registry = Registry::with_transport(Arc::new(MemoryRegistry::default()));
    let serde = registry.writer("t", long()).await.unwrap();
    let [input, output] = ["in", "out"].map(|name| Topic::<String, i64>::new(name, serde.clone()));
    let (plan, bytes) = (Plan::new("app"), serde.write(&7).unwrap());
    plan.stream(&input).to(&output);
    let mut driver = Driver::new(plan.build().unwrap());
    let mut record = RawRecord::new(Some(b"k"), Some(&bytes[5..]), 0);
    record.headers.push(RecordHeader::new("__value_schema_id", bytes.slice(..5)));
    driver.send_raw("in", record).unwrap();
    assert!(driver.read_raw("out").unwrap()[0].headers.is_empty());

    let floats = registry.writer("f", Schema::<f64>::json("{}")).await.unwrap();
    assert!(floats.write(&1.0).is_ok() && floats.write(&f64::NAN).is_err());
}

#[test]
fn a_schema_id_header_stays_only_with_the_bytes_that_it_describes() {
    let (key, value) = ("__key_schema_id", "__value_schema_id");
    let (plan, topic) = (Plan::new("app"), |name: &str| Topic::<String, Vec<u8>>::new(name, Raw));
    let input = plan.stream(&topic("in"));
    let moved = input.repartition("moved");
    input.to(&topic("same"));
    input.select_key(|_, _| "other".to_owned()).to(&topic("new-key"));
    input.map_values(|_| vec![2_u8]).to(&topic("new-value"));
    moved.to(&topic("raw"));
    moved.to(&Topic::new("json", Json));
    let mut driver = Driver::new(plan.build().unwrap());
    let mut record = RawRecord::new(Some(b"k"), Some(b"v"), 0);
    record.headers.extend([key, value].map(|name| RecordHeader::new(name, "id")));
    driver.send_raw("in", record).unwrap();
    for (output, expected) in [
        ("same", vec![key, value]),
        ("new-key", vec![value]),
        ("new-value", vec![key]),
        ("raw", vec![key, value]),
        ("json", vec![key]),
    ] {
        let records = driver.read_raw(output).unwrap();
        let names: Vec<_> = records[0].headers.iter().map(|header| header.key.clone()).collect();
        assert_eq!(names, expected, "{output}");
    }
}

#[test]
fn a_promotion_never_rounds_an_integer() {
    let writer = parse(&json!("int"));
    let bytes = [0x82, 0x80, 0x80, 0x10];
    let read = |reader| avro::decode::<Value>(&parse(&reader), &writer, &bytes);
    assert_eq!(read(json!("double")), Ok(json!(16_777_217.0)));
    assert_eq!(read(json!(["float", "long"])), Ok(json!({"long": 16_777_217})));
    assert!(read(json!("float")).unwrap_err().to_string().contains("would round"));
}
