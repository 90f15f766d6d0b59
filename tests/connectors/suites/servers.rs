//! The harness itself: each server starts, and keeps its data through a kill.

use serde_json::json;

use crate::harness::{Certificates, Flavor, Minio, Mosquitto, MySql, Odeon, Postgres, Proxy, run};

#[tokio::test]
#[ignore = "needs servers"]
async fn postgres_keeps_rows_through_a_kill() {
    let certificates = Certificates::new();
    let mut server = Postgres::start_with(&[], Some(&certificates)).await;
    server.sql("CREATE TABLE t (a int, b text); INSERT INTO t VALUES (1, NULL)").await;
    server.restart().await;
    assert_eq!(server.sql("SELECT * FROM t").await, [["1", "NULL"]]);
    assert_eq!(run(server.client("psql").args(["-XAtc", "SHOW ssl"])), "on\n");
    server.process.stop().await;
    assert!(server.try_sql("SELECT 1").await.is_err());
}

#[tokio::test]
#[ignore = "needs servers"]
async fn mysql_and_mariadb_keep_rows_through_a_kill() {
    for flavor in [Flavor::MySql, Flavor::MariaDb] {
        let certificates = Certificates::new();
        let mut server = MySql::start_with(flavor, &[], Some(&certificates)).await;
        server.sql("CREATE TABLE t (a int, b text); INSERT INTO t VALUES (1, NULL)").await;
        server.restart().await;
        assert_eq!(server.sql("DO 1; SELECT * FROM t").await, [["1", "NULL"]]);
        assert!(server.try_sql("DO 1; DO 2; DROP TABLE missing").await.is_err());
        let login = ["-u", "test", "-ptest-secret", "-Ne", "SELECT @@log_bin"];
        assert_eq!(run(server.client().args(login)), "1\n");
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn minio_keeps_a_bucket_through_a_kill() {
    let certificates = Certificates::new();
    let mut server = Minio::start_with(Some(&certificates)).await;
    server.create_bucket("kept").await;
    server.restart().await;
    assert!(server.objects("kept").await.is_empty());
}

#[tokio::test]
#[ignore = "needs servers"]
async fn the_proxy_holds_responses_until_it_is_healed() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    const CONNECT: &[u8] = b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01a";

    let certificates = Certificates::new();
    let server = Mosquitto::start_with(&[], Some(&certificates)).await;
    let proxy = Proxy::to(server.port).await;
    proxy.block_responses();
    let mut client = tokio::net::TcpStream::connect(("127.0.0.1", proxy.port)).await.unwrap();
    client.write_all(CONNECT).await.unwrap();
    crate::harness::wait_until("the login", async || server.process.log().contains(" as a ")).await;
    assert_eq!((proxy.request_bytes(), proxy.response_bytes()), (15, 0));
    proxy.heal();
    assert_eq!(client.read_u32().await.unwrap(), 0x2002_0000);
    proxy.cut();
    assert!(client.read_u8().await.is_err());
}

#[tokio::test]
#[ignore = "needs the odeon binary"]
async fn a_node_keeps_records_and_connectors_through_a_kill() {
    let mut odeon = Odeon::start().await;
    odeon.produce("t", [(json!(1), json!({"a": 1})), (json!(1), json!(null))]).await;
    let config = json!({
        "connector.class": "FileStreamSink",
        "topics": "t",
        "file": odeon.directory.file("out"),
        "key.converter": "StringConverter",
        "value.converter": "StringConverter",
    });
    assert_eq!(odeon.validate(config.clone()).await, "");
    odeon.create("sink", config).await;
    odeon.wait_caught_up("sink").await;
    odeon.restart(0).await;
    odeon.wait_state("sink", "RUNNING").await;
    assert_eq!(odeon.offsets("sink").await[0]["offset"]["kafka_offset"], 2);
    let values: Vec<_> =
        odeon.consume_all("t").await.into_iter().map(|event| event.value).collect();
    assert_eq!(values, [json!({"a": 1}), json!(null)]);
    odeon.stop_connector("sink").await;
}
