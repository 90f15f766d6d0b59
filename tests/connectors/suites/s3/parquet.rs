//! Parquet objects, read by pyarrow. The binary needs the feature `parquet`.

use std::process::Command;

use super::*;

/// The column types and the rows of an object.
fn read(bytes: &[u8]) -> Value {
    let directory = Scratch::new();
    let mut command = Command::new(installed("pyarrow/bin/python"));
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/read_parquet.py"));
    serde_json::from_str(&run(command.arg(directory.write("object.parquet", bytes)))).unwrap()
}

fn with_schema(fields: &Value, payload: &Value) -> (Value, Value) {
    (Value::Null, json!({"schema": {"type": "struct", "fields": fields}, "payload": payload}))
}

fn parquet(url: &str, changes: Value) -> Value {
    let keys = json!({
        "format.class": "io.confluent.connect.s3.format.parquet.ParquetFormat",
        "value.converter.schemas.enable": "true",
        "value.converter.replace.null.with.default": "false",
    });
    merged(config(url, keys), changes)
}

#[tokio::test]
#[ignore = "needs servers"]
async fn pyarrow_reads_every_type_with_every_codec() {
    let (minio, odeon) = start().await;
    let logical = |name| format!("org.apache.kafka.connect.data.{name}");
    let item = json!({"type": "struct", "optional": true, "fields": [
        {"field": "sizes", "type": "array", "optional": true, "items": {"type": "int16", "optional": true}},
    ]});
    let fields = json!([
        {"field": "id", "type": "int64"},
        {"field": "flag", "type": "boolean", "optional": true, "default": true},
        {"field": "tiny", "type": "int8", "optional": true},
        {"field": "ratio", "type": "float", "optional": true},
        {"field": "weight", "type": "double", "optional": true},
        {"field": "a name", "type": "string", "optional": true},
        {"field": "blob", "type": "bytes", "optional": true},
        {"field": "price", "type": "bytes", "optional": true, "name": logical("Decimal"), "parameters": {"scale": "2"}},
        {"field": "wide", "type": "bytes", "optional": true, "name": logical("Decimal"),
            "parameters": {"scale": "0", "connect.decimal.precision": "65"}},
        {"field": "day", "type": "int32", "optional": true, "name": logical("Date")},
        {"field": "time", "type": "int32", "optional": true, "name": logical("Time")},
        {"field": "at", "type": "int64", "optional": true, "name": logical("Timestamp")},
        {"field": "items", "type": "array", "optional": true, "items": item},
        {"field": "tags", "type": "map", "optional": true, "keys": {"type": "string"},
            "values": {"type": "string", "optional": true}},
    ]);
    let full = json!({
        "id": i64::MIN, "flag": false, "tiny": -128, "ratio": 0.5, "weight": -1e300, "a name": "é\n😀", "blob": "AP8=",
        "price": "z8c=", "wide": "AQAAAAAAAAAAAAAAAAAAAAAA", "day": 20_484, "time": 3_723_004, "at": -1,
        "items": [{"sizes": [1, null]}, null, {"sizes": null}, {"sizes": []}], "tags": {"a": "b", "c": null},
    });
    let mut nulls = full.clone();
    nulls.as_object_mut().unwrap().values_mut().for_each(|value| *value = Value::Null);
    nulls["id"] = json!(2);
    let mut empty = nulls.clone();
    (empty["items"], empty["tags"]) = (json!([]), json!({}));
    odeon.create_topic("t", 1).await;
    odeon.produce("t", [&full, &nulls, &empty].map(|row| with_schema(&fields, row))).await;

    let as_read = json!({
        "blob": "00ff", "price": "-123.45", "wide": "87112285931760246646623899502532662132736", "day": "2026-01-31",
        "time": "01:02:03.004000", "at": "1969-12-31 23:59:59.999000+00:00", "tags": [["a", "b"], ["c", null]],
    });
    empty["tags"] = json!([]);
    let rows = json!([merged(full, as_read), nulls, empty]);
    for (codec, ending) in [
        ("snappy", "snappy.parquet"),
        ("gzip", "gz.parquet"),
        ("zstd", "zstd.parquet"),
        ("none", "parquet"),
    ] {
        odeon
            .create(
                codec,
                parquet(&minio.url, json!({"topics.dir": codec, "parquet.codec": codec})),
            )
            .await;
        wait_committed(&odeon, codec, 3).await;
        let read = read(
            &minio.objects(BUCKET).await[&format!("{codec}/t/partition=0/t+0+0000000000.{ending}")],
        );
        assert_eq!(read["rows"], rows, "{codec}");
        let types = ["price", "wide", "day", "time", "at"]
            .map(|name| read["types"][name].as_str().unwrap());
        assert_eq!(
            types,
            [
                "decimal128(38, 2)",
                "decimal256(65, 0)",
                "date32[day]",
                "time32[ms]",
                "timestamp[ms, tz=UTC]"
            ]
        );
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn an_object_of_several_row_groups_and_parts_is_readable() {
    let (minio, odeon) = start().await;
    let fields = json!([{"field": "id", "type": "int32"}, {"field": "text", "type": "string"}]);
    let text = |id: u64| format!("{id:08}").repeat(64 << 10);
    let record = |id| {
        let schema = json!({"type": "struct", "fields": fields});
        let value =
            format!(r#"{{"schema":{schema},"payload":{{"id":{id},"text":"{}"}}}}"#, text(id));
        Record { value: Some(value.into()), ..Record::to("t") }
    };
    odeon.create_topic("t", 1).await;
    odeon.produce_records((0..70).map(record)).await;
    let changes = json!({"flush.size": "70", "parquet.codec": "none", "s3.part.size": "5242880"});
    odeon.create("sink", parquet(&minio.url, changes)).await;
    wait_committed(&odeon, "sink", 70).await;
    let read = read(&minio.objects(BUCKET).await["topics/t/partition=0/t+0+0000000000.parquet"]);
    assert_eq!(read["row_groups"], 2);
    assert!(
        read["rows"] == Value::from_iter((0..70).map(|id| json!({"id": id, "text": text(id)})))
    );
}
