//! Time zones of MySQL sessions, on a server at +05:00.

use serde_json::{Value, json};

use super::{Kind, Setup};
use crate::harness::{Odeon, merged, wait_until};

/// 2024-06-01 10:00 UTC.
const INSTANT_MS: i64 = 1_717_236_000_000;
const HOUR_MS: i64 = 3_600_000;

const TABLE: &str =
    "CREATE TABLE t (id int NOT NULL, at timestamp NOT NULL, loaded datetime DEFAULT NOW())";
/// The hours by which the sink's session was ahead of UTC, and the number of rows.
const SESSIONS: &str =
    "SELECT (TIMESTAMPDIFF(MINUTE, UTC_TIMESTAMP(), loaded) + 30) DIV 60, count(*)
    FROM t GROUP BY 1";

/// Creates a sink that inserts into `t`, and a source that polls it.
async fn create_pipeline(setup: &Setup, keys: Value) {
    setup.sql(TABLE).await;
    let sink = json!({"insert.mode": "insert", "offsets.table": "offsets"});
    setup.odeon.create_topic("t", 1).await;
    setup.odeon.create("sink", setup.sink(merged(sink, keys.clone()))).await;
    setup.odeon.create("source", source(setup, "", keys)).await;
}

fn source(setup: &Setup, parameters: &str, keys: Value) -> Value {
    let base = json!({
        "connection.url": format!("{}?{parameters}", setup.url(setup.port())), "table.whitelist": "t",
        "mode": "timestamp+incrementing", "incrementing.column.name": "id", "timestamp.column.name": "AT",
    });
    setup.source(merged(base, keys))
}

/// Sends row `id`, whose time is `id` seconds after `start`. Checks that every row so far has arrived once, and returns
/// the hours by which the source's time for `start` is after [`INSTANT_MS`].
async fn pass_row(setup: &Setup, id: i64, (start, offset): (&str, &str)) -> i64 {
    let row = json!({"at": format!("2024-06-01T{start}:{id:02}{offset}")});
    setup.odeon.produce("t", [(json!(id), row)]).await;
    let events = setup
        .odeon
        .consume_until("db-t", |events| events.iter().any(|event| event.value["id"] == id))
        .await;
    let ids: Vec<_> = events.iter().map(|event| event.value["id"].clone()).collect();
    assert_eq!(ids, (0..=id).collect::<Vec<_>>());
    (events[id as usize].value["at"].as_i64().unwrap() - id * 1_000 - INSTANT_MS) / HOUR_MS
}

async fn reconfigure(setup: &Setup, parameters: &str, keys: Value) {
    setup.odeon.stop_connector("source").await;
    setup.odeon.create("source", source(setup, parameters, keys)).await;
    setup.odeon.resume_connector("source").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn sessions_keep_the_servers_zone_and_positions_survive_a_change_of_zone() {
    for kind in [Kind::MySql, Kind::MariaDb] {
        let (setup, time) = (Setup::start(kind).await, ("06:00", "-04:00"));
        create_pipeline(&setup, json!({})).await;
        assert_eq!(pass_row(&setup, 0, time).await, 5);
        assert!(setup.odeon.log().contains("TIMESTAMP values are shifted"));
        reconfigure(&setup, "", json!({"db.timezone": "Asia/Karachi"})).await;
        assert_eq!(pass_row(&setup, 1, time).await, 0);
        reconfigure(
            &setup,
            "connectionTimeZone=UTC&forceConnectionTimeZoneToSession=true",
            json!({}),
        )
        .await;
        assert_eq!(pass_row(&setup, 2, time).await, 0);
        assert_eq!(setup.sql(SESSIONS).await, [["5", "3"]]);
        assert!(!setup.odeon.log().contains("is ambiguous"));

        // The position that Confluent's source stores after that row.
        setup.odeon.stop_connector("source").await;
        let mut offsets = setup.odeon.offsets("source").await;
        offsets[0]["offset"] =
            json!({"timestamp": INSTANT_MS + 5 * HOUR_MS + 2_000, "incrementing": 2});
        setup
            .odeon
            .expect("PATCH", "/connectors/source/offsets", Some(json!({"offsets": offsets})))
            .await;
        reconfigure(&setup, "", json!({})).await;
        assert_eq!(pass_row(&setup, 3, time).await, 5);
        assert!(setup.odeon.log().contains("is ambiguous"));

        setup
            .sql(
                "ALTER TABLE t MODIFY loaded datetime NOT NULL; INSERT INTO t VALUES (4, NOW(), 0)",
            )
            .await;
        assert_eq!(setup.odeon.consume("db-t", 5).await[4].value.get("loaded"), Some(&Value::Null));
    }
}

#[tokio::test]
#[ignore = "needs servers and release 0.1.0"]
async fn an_upgrade_keeps_utc_sessions_and_neither_skips_nor_repeats_a_row() {
    let (mut setup, time) = (Setup::start(Kind::MySql).await, ("10:00", ""));
    setup.odeon = Odeon::start_released().await;
    let zone = || json!({"db.timezone": "America/Lima"});
    create_pipeline(&setup, zone()).await;
    for id in 0..4 {
        if id == 2 {
            assert!(setup.odeon.offsets("source").await[0]["offset"]["session_zone"].is_null());
            setup.odeon.upgrade().await;
        } else if id == 3 {
            reconfigure(&setup, "", merged(zone(), json!({"batch.max.rows": "7"}))).await;
        }
        assert_eq!(pass_row(&setup, id, time).await, 0);
    }
    wait_until("a marked position", async || {
        setup.odeon.offsets("source").await[0]["offset"]["session_zone"] == "+00:00"
    })
    .await;
    reconfigure(&setup, "forceConnectionTimeZoneToSession=false", json!({})).await;
    assert_eq!(pass_row(&setup, 4, time).await, 5);
    assert_eq!(setup.sql(SESSIONS).await, [["0", "5"]]);
    assert!(!setup.odeon.log().contains("is ambiguous"));
}
