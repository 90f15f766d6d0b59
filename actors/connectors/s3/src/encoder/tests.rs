use odeon_connect::data::{Decimal, Struct};
use odeon_connect::{Record, json};

use super::*;
use crate::config::tests::config;

/// The key and the bytes of each object that the record is written to.
fn objects(keys: &[(&str, &str)], record: Record) -> Result<Vec<(String, String)>, String> {
    let mut encoder = Encoder::new(&config(keys)).unwrap();
    let (naming, record) =
        (Arc::clone(encoder.naming()), SinkRecord::new(record.partition(2).offset(42)));
    let encoded = encoder.encode(&record, 86_400_000)?;
    let (directory, source) = (encoded.directory, &record.original().partition);
    let object = |piece: &Piece| {
        naming.check(directory, source, &piece.format.ending)?;
        let key = naming.stem(directory, source, 42) + &piece.format.ending;
        Ok((key, String::from_utf8(piece.bytes.clone()).unwrap()))
    };
    encoded.pieces.iter().map(object).collect()
}

fn path(keys: &[(&str, &str)], value: serde_json::Value) -> Result<String, String> {
    let (key, _) =
        objects(keys, Record::to("t").value(value).timestamp_ms(1_769_848_200_000))?.remove(0);
    Ok(key
        .strip_prefix("topics/t/")
        .unwrap()
        .strip_suffix("/t+2+0000000042.json")
        .unwrap()
        .to_owned())
}

#[test]
fn values_keys_and_headers_get_the_usual_names() {
    let keys = [
        ("s3.compression.type", "gzip"),
        ("store.kafka.keys", "true"),
        ("keys.format.class", "ByteArrayFormat"),
        ("format.bytearray.separator", r"\u003B\n"),
        ("store.kafka.headers", "true"),
        ("headers.format.class", "JsonFormat"),
        ("behavior.on.null.values", "write"),
    ];
    let record = Record::to("t").key("k").header("n", 1);
    let expected = [
        ("topics/t/partition=2/t+2+0000000042.json.gz", "{\"a\":1}\n"),
        ("topics/t/partition=2/t+2+0000000042.keys.bin.gz", "k;\n"),
        (
            "topics/t/partition=2/t+2+0000000042.headers.json.gz",
            "[{\"key\":\"n\",\"value\":\"1\"}]\n",
        ),
    ];
    let written = objects(&keys, record.clone().value(json!({"a": 1}))).unwrap();
    assert_eq!(written, expected.map(|(key, bytes)| (key.to_owned(), bytes.to_owned())));
    let tombstone = objects(&keys, record).unwrap();
    assert_eq!(
        (tombstone.len(), &*tombstone[0].0),
        (2, "topics/t/tombstone/t+2+0000000042.keys.bin.gz")
    );
}

#[test]
fn json_keeps_a_null_that_has_a_default() {
    let fields = [("a", Schema::int32().optional().default_value(7)), ("b", Schema::decimal(2))];
    let row = Struct::new(
        Schema::structure(fields).into(),
        vec![Value::Null, Decimal::new(150, 2).into()],
    )
    .unwrap();
    let written =
        objects(&[("json.decimal.format", "numeric")], Record::to("t").value(row)).unwrap();
    assert_eq!(written[0].1, "{\"a\":null,\"b\":1.50}\n");
}

#[test]
fn a_time_field_is_read_in_the_unit_of_its_schema() {
    let keys = [
        ("partitioner.class", "DailyPartitioner"),
        ("timestamp.extractor", "RecordField"),
        ("timestamp.field", "at"),
    ];
    let write = |schema: Schema, name, value| {
        let schema = Schema::structure([("at", schema.named(format!("io.debezium.time.{name}")))]);
        objects(&keys, Record::to("t").value(Struct::new(schema.into(), vec![value]).unwrap()))
    };
    let ms = 1_769_848_200_000;
    for written in [
        write(Schema::int32(), "Date", Value::Int32(20_484)),
        write(Schema::int64(), "Timestamp", Value::Int64(ms)),
        write(Schema::int64(), "MicroTimestamp", Value::Int64(ms * 1_000)),
        write(Schema::int64(), "NanoTimestamp", Value::Int64(ms * 1_000_000)),
    ] {
        let (key, _) = written.unwrap().remove(0);
        assert!(key.contains("year=2026/month=01/day=31"), "{key}");
    }
    let error = write(Schema::int64(), "MicroTime", Value::Int64(1)).unwrap_err();
    assert!(error.contains("\"at\" (MicroTime)"), "{error}");
}

#[test]
fn field_values_and_topics_cannot_leave_their_directory() {
    let keys = [("partitioner.class", "FieldPartitioner"), ("partition.field.name", "a,b.c")];
    let by = |a: serde_json::Value| path(&keys, json!({"a": a, "b": {"c": 7}}));
    assert_eq!(by(json!("../x\\y=%\n é")).unwrap(), "a=..%2Fx%5Cy%3D%25%0A é/b.c=7");
    assert_eq!(by(json!(null)).unwrap(), "a=null/b.c=7");
    assert!(by(json!(1.5)).unwrap_err().contains("must be a string, integer or boolean"));
    assert!(by(json!("x".repeat(300))).unwrap_err().contains("at most 255 bytes"));
    assert!(path(&keys, json!({"a": 1})).unwrap_err().contains("no field \"b.c\""));

    let (naming, mut directory) =
        (Naming::new(&config(&[("topics.dir", "")])).unwrap(), String::new());
    ["..", "a/b"].iter().for_each(|topic| naming.push_topic(&mut directory, topic));
    assert_eq!(directory, "%2E%2E/a%2Fb/");
}

#[test]
fn time_directories_use_the_local_time_of_the_chosen_timestamp() {
    let hourly = |extractor, value| {
        let keys = [
            ("partitioner.class", "HourlyPartitioner"),
            ("timestamp.extractor", extractor),
            ("timezone", "Europe/Berlin"),
        ];
        path(&keys, json!({"timestamp": value}))
    };
    assert_eq!(hourly("Record", json!(0)).unwrap(), "year=2026/month=01/day=31/hour=09");
    assert_eq!(hourly("Wallclock", json!(0)).unwrap(), "year=1970/month=01/day=02/hour=01");
    for time in
        [json!("2024-12-31T22:30:00Z"), json!("2024-12-31 23:30:00"), json!(1_735_684_200_000_i64)]
    {
        assert_eq!(hourly("RecordField", time).unwrap(), "year=2024/month=12/day=31/hour=23");
    }
    assert!(hourly("RecordField", json!("31.12.2024")).unwrap_err().contains("ISO 8601"));
    assert!(
        hourly("RecordField", json!(1_735_684_200_000_000_i64))
            .unwrap_err()
            .contains("milliseconds")
    );

    let quarters = [
        ("partitioner.class", "TimeBasedPartitioner"),
        ("path.format", "'t'=HHmm/"),
        ("partition.duration.ms", "900000"),
        ("timestamp.extractor", "RecordField"),
    ];
    assert_eq!(path(&quarters, json!({"timestamp": -1})).unwrap(), "t=2345");
}
