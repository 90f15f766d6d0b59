//! Connectors that an earlier release has stored resume on the current binary.
//!
//! The released node is killed, more data arrives, and the current binary starts on the same directory. Nothing may be
//! missing afterwards, and nothing repeated where the connector is exactly-once.

mod capture;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::ops::Range;

use serde_json::{Value, json};

use crate::harness::{Minio, Mosquitto, Odeon, Scratch, merged, wait_for, wait_until};
use crate::{mqtt, s3};

fn append(files: &Scratch, name: &str, text: &str) {
    let file = File::options().create(true).append(true).open(files.file(name));
    file.unwrap().write_all(text.as_bytes()).unwrap();
}

fn append_rows(files: &Scratch, ids: Range<u64>) {
    for id in ids {
        append(files, "app.log", &format!("line é{id}\n"));
        append(files, "stream.txt", &format!("line é{id}\n"));
        append(files, "orders.csv", &format!("{id};\"a\nb\";1.234,5\n"));
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn file_and_csv_connectors_continue_after_their_last_line() {
    let (mut odeon, files) = (Odeon::start_released().await, Scratch::new());
    append(&files, "orders.csv", "Orders of January\n\nid;note;price\n");
    append_rows(&files, 0..50);
    let sources = [
        ("log", json!({"connector.class": "FileSource", "path": files.file("*.log")})),
        (
            "stream",
            json!({"connector.class": "FileStreamSource", "file": files.file("stream.txt")}),
        ),
        (
            "csv",
            json!({"connector.class": "FileSource", "path": files.file("*.csv"), "format": "csv"}),
        ),
    ];
    for (name, config) in sources {
        odeon.create(name, merged(config, json!({"topic": name}))).await;
        odeon.consume(name, 50).await;
    }
    let sink = json!({"connector.class": "FileStreamSink", "topics": "log", "file": files.file("copy.txt")});
    odeon.create("sink", sink).await;
    odeon.wait_caught_up("sink").await;

    odeon.nodes[0].kill();
    append_rows(&files, 50..60);
    fs::rename(files.file("app.log"), files.file("app.log.1")).unwrap();
    append_rows(&files, 60..70);
    odeon.upgrade().await;
    // The second start reads the positions that the current binary has made of the released ones.
    for end in [70, 80] {
        for topic in ["log", "stream", "csv"] {
            let expected = (0..end).map(|id| match topic {
                "csv" => json!({"id": id.to_string(), "note": "a\nb", "price": "1234.5"}),
                _ => json!(format!("line é{id}")),
            });
            let events = odeon.consume(topic, end as usize).await;
            let found: Vec<Value> =
                events.iter().map(|event| event.value["payload"].clone()).collect();
            assert_eq!(found, Vec::from_iter(expected), "{topic}");
        }
        if end == 70 {
            let copy = || fs::read_to_string(files.file("copy.txt")).unwrap();
            wait_until("the sink's last line", async || copy().ends_with("69\n")).await;
            assert_eq!(copy(), fs::read_to_string(files.file("stream.txt")).unwrap());
            odeon.restart(0).await;
            append_rows(&files, 70..80);
        }
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn the_s3_sink_stores_each_record_once() {
    let (minio, mut odeon) = tokio::join!(Minio::start(), Odeon::start_released());
    minio.create_bucket(s3::BUCKET).await;
    odeon.create_topic("t", 1).await;
    // Each of the three groups has complete objects, and records for an incomplete one.
    odeon.produce("t", s3::numbered(0..23)).await;
    let by_group = json!({
        "partitioner.class": "io.confluent.connect.storage.partitioner.FieldPartitioner",
        "partition.field.name": "group",
        "flush.size": "9",
    });
    odeon.create("sink", s3::config(&minio.url, by_group)).await;
    wait_until("the first objects", async || s3::stored_ids(&minio).await.len() >= 18).await;

    odeon.upgrade().await;
    odeon.produce("t", s3::numbered(23..54)).await;
    wait_for("each record to be stored once", async || {
        let ids = s3::stored_ids(&minio).await;
        (ids == Vec::from_iter(0..54)).then_some(()).ok_or(ids)
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn the_mqtt_source_resumes_its_session() {
    let (broker, mut odeon) =
        tokio::join!(Mosquitto::start_with(&[], None), Odeon::start_released());
    mqtt::subscribe(&odeon, mqtt::config(broker.port, json!({}))).await;
    mqtt::publish(&broker, "1", 0..100);
    odeon.consume("t", 1).await;

    odeon.nodes[0].kill();
    mqtt::publish(&broker, "1", 100..200);
    odeon.upgrade().await;
    mqtt::wait_all_below(&odeon, 200).await;
    mqtt::publish(&broker, "1", 200..210);
    // The source is at-least-once, but only the broker's redeliveries may repeat a message.
    let mut seen = BTreeSet::new();
    for event in mqtt::wait_all_below(&odeon, 210).await {
        assert!(
            seen.insert(event.value.as_u64()) || event.headers["mqtt.duplicate"] == true,
            "{event:?}"
        );
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn sql_scenarios() {
    use crate::scenarios::{Server, run};
    let server = crate::harness::Postgres::start_with(&[], None).await;
    run("upgrade", Server::Sql(crate::harness::SourceDatabase::Postgres(server))).await;
}
