//! What CI runs: a few seeds of the generated test on both databases, and one small pipeline for the other connectors.

use std::ops::Range;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::harness::{Minio, Mosquitto, Odeon, SourceDatabase, wait_for};
use crate::{copy, generated, mqtt, s3};

/// Replays the events of the first two seeds, and copies the others within the same server.
async fn check(database: SourceDatabase, seeds: Range<u64>) {
    let first_copied = seeds.start + 2;
    generated::check(&mut [database], seeds, |seed| (seed >= first_copied).then_some(0)).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn fixed_seeds_pass_on_postgres() {
    check(generated::postgres().await, 1..5).await;
}

/// Its copies have the other two formats.
#[tokio::test]
#[ignore = "needs servers"]
async fn fixed_seeds_pass_on_mysql() {
    check(generated::mysql().await, 3..7).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_copy_is_loaded_verified_and_repaired() {
    let (server, odeon) = tokio::join!(generated::postgres(), Odeon::start());
    copy::check_repair(&mut copy::prepare(&odeon, "shop", &server, &server).await).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn mqtt_messages_reach_s3_through_a_kill_of_the_node() {
    let (broker, minio, mut odeon) =
        tokio::join!(Mosquitto::start_with(&[], None), Minio::start(), Odeon::start());
    minio.create_bucket(s3::BUCKET).await;
    odeon.create_topic("t", 1).await;
    mqtt::subscribe(&odeon, mqtt::config(broker.port, json!({}))).await;
    let sink = json!({
        "flush.size": "20",
        "rotate.schedule.interval.ms": "1000",
        "timezone": "UTC",
        "transforms": "wrap",
        "transforms.wrap.type": "org.apache.kafka.connect.transforms.HoistField$Value",
        "transforms.wrap.field": "id",
    });
    odeon.create("sink", s3::config(&minio.url, sink)).await;
    mqtt::publish(&broker, "1", 0..50);
    mqtt::wait_all_below(&odeon, 50).await;

    odeon.nodes[0].kill();
    mqtt::publish(&broker, "1", 50..100);
    odeon.restart(0).await;
    // The source may repeat a message, but the sink stores each record once.
    let events = mqtt::wait_all_below(&odeon, 100).await;
    let mut expected = Vec::from_iter(events.iter().map(|event| event.value.as_u64().unwrap()));
    expected.sort_unstable();
    wait_for("the objects to equal the topic", async || {
        let stored = s3::stored_ids(&minio).await;
        (stored == expected).then_some(()).ok_or(stored)
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn sample_orders_reach_an_http_server_in_order_despite_an_error() {
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr().unwrap();
    let odeon = Odeon::start_with(1, &[&format!("odeon.connect.http.hosts={address}")]).await;
    odeon.create_topic("orders", 1).await;
    let source = json!({
        "connector.class": "Datagen",
        "kafka.topic": "orders",
        "quickstart": "orders",
        "iterations": "20",
        "max.interval": "0",
    });
    let sink = json!({"connector.class": "HTTP", "topics": "orders", "http.api.url": format!("http://{address}/")});
    odeon.create("source", source).await;
    odeon.create("sink", sink).await;
    let serve = async {
        for id in 0..20 {
            if id == 7 {
                assert_eq!(
                    respond(&server, "503 Unavailable\r\nRetry-After: 1").await["orderid"],
                    id
                );
            }
            assert_eq!(respond(&server, "200 OK").await["orderid"], id);
        }
    };
    tokio::time::timeout(Duration::from_secs(180), serve).await.unwrap();
    odeon.wait_caught_up("sink").await;
}

/// Responds to the next request with `status`, and returns the request's body.
async fn respond(server: &TcpListener, status: &str) -> Value {
    let (mut client, mut body) = (BufReader::new(server.accept().await.unwrap().0), Vec::new());
    let mut lines = (&mut client).lines();
    while let Some(line) = lines.next_line().await.unwrap().filter(|line| !line.is_empty()) {
        if let Some(length) = line.to_lowercase().strip_prefix("content-length: ") {
            body.resize(length.parse().unwrap(), 0);
        }
    }
    client.read_exact(&mut body).await.unwrap();
    let response = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
    client.write_all(response.as_bytes()).await.unwrap();
    serde_json::from_slice(&body).unwrap()
}
