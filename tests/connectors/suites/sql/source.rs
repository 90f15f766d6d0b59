//! What the polling source reads.

use serde_json::{Value, json};

use super::{Kind, Setup, dead_letters};
use crate::harness::{Event, merged, wait_until};

on_each_database!(
    a_row_that_commits_late_within_the_delay_is_read,
    a_restart_among_equal_timestamps_loses_no_row,
    rows_have_confluents_schema_and_position,
);

fn ids(events: &[Event]) -> Vec<i64> {
    events.iter().map(|event| event.value["id"].as_i64().unwrap()).collect()
}

async fn a_row_that_commits_late_within_the_delay_is_read(kind: Kind) {
    let setup = Setup::start(kind).await;
    let zoned = setup.pick("timestamptz", "timestamp(6)");
    setup.sql(&format!("CREATE TABLE t (id int PRIMARY KEY, changed {zoned} NOT NULL)")).await;
    let keys = json!({
        "mode": "timestamp+incrementing", "incrementing.column.name": "id", "timestamp.column.name": "changed",
    });
    let delayed = json!({"timestamp.delay.interval.ms": "15000"});
    let prompt = json!({"topic.prefix": "prompt-"});
    setup.odeon.create("delayed", setup.source(merged(keys.clone(), delayed))).await;
    setup.odeon.create("prompt", setup.source(merged(keys, prompt))).await;
    setup.sql("INSERT INTO t VALUES (0, '2020-01-01')").await;
    setup.odeon.consume("db-t", 1).await;
    setup.odeon.consume("prompt-t", 1).await;

    let mut slow = setup.session().await;
    slow.run("BEGIN; INSERT INTO t VALUES (1, CURRENT_TIMESTAMP(6))").await;
    setup.sql("INSERT INTO t VALUES (2, CURRENT_TIMESTAMP(6))").await;
    // Without a delay, the position has now passed the row that is not committed.
    assert_eq!(ids(&setup.odeon.consume("prompt-t", 2).await), [0, 2]);
    slow.run("COMMIT").await;
    assert_eq!(ids(&setup.odeon.consume("db-t", 3).await), [0, 1, 2]);
    assert_eq!(ids(&setup.odeon.consume_all("prompt-t").await), [0, 2]);
}

async fn a_restart_among_equal_timestamps_loses_no_row(kind: Kind) {
    let mut setup = Setup::start(kind).await;
    let (local, bad) = setup.pick(("timestamp", "'24:00:00'"), ("datetime(6)", "'30:00:00'"));
    setup
        .sql(&format!("CREATE TABLE t (id int PRIMARY KEY, changed {local} NOT NULL, opens time)"))
        .await;
    // Rows 10 to 29 have one timestamp. Row 20 has no Connect form, which stops the tasks among them.
    let row = |id: i64| {
        let (micros, opens) = (id.min(10) + id / 30, if id == 20 { bad } else { "NULL" });
        format!("({id}, '2024-01-01 00:00:00.{micros:06}', {opens})")
    };
    setup
        .sql(&format!("INSERT INTO t VALUES {}", (0..40).map(row).collect::<Vec<_>>().join(",")))
        .await;
    let modes = [("both", "timestamp+incrementing"), ("time", "timestamp")];
    for (name, mode) in modes {
        let keys = json!({
            "mode": mode,
            "topic.prefix": format!("{name}-"),
            "incrementing.column.name": "id",
            "timestamp.column.name": "changed",
            "db.timezone": "Asia/Kolkata",
            "batch.max.rows": "3",
        });
        setup.odeon.create(name, setup.source(keys)).await;
        assert!(setup.odeon.wait_fatal(name).await.contains("opens"));
    }
    let position = setup.odeon.offsets("both").await[0]["offset"].take();
    let among_equals = json!({
        "timestamp": 1_704_047_400_000i64, "timestamp_nanos": 10_000, "incrementing": 19, "timestamp_zone": "+05:30",
    });
    assert_eq!(position, among_equals);

    setup.sql("UPDATE t SET opens = NULL").await;
    setup.odeon.restart(0).await;
    for (name, _) in modes {
        setup.odeon.expect("POST", &format!("/connectors/{name}/tasks/0/restart"), None).await;
        let mut ids = ids(&setup.odeon.consume(&format!("{name}-t"), 40).await);
        ids.sort_unstable();
        assert_eq!(ids, (0..40).collect::<Vec<_>>(), "{name}");
    }
}

async fn rows_have_confluents_schema_and_position(kind: Kind) {
    let setup = Setup::start(kind).await;
    let (id, local, zoned, bytes) = setup.pick(
        ("serial", "timestamp", "timestamptz", "bytea"),
        ("int AUTO_INCREMENT", "datetime(3)", "timestamp NULL", "blob"),
    );
    let columns = format!(
        "id {id} PRIMARY KEY, small smallint, price decimal(10, 2), ratio double precision, name text, raw {bytes}, \
         born date, opens time, naive {local}, zoned {zoned}"
    );
    let values = "-1, -123.45, 0.1, 'é😀', 'ab', '1969-12-31', '01:02:03', \
        '2024-02-29 01:02:03.456', '2024-02-29 05:00:00'";
    let insert = |id, values| format!("INSERT INTO t VALUES ({id}, {values});");
    let bad = values.replace("01:02:03',", "24:00:00',");
    let charset = setup.pick("", "CHARSET utf8mb4");
    setup
        .sql(&format!(
            "CREATE TABLE t ({columns}) {charset}; {}{}{}",
            insert(1, values),
            insert(2, &bad),
            insert(3, values)
        ))
        .await;

    // It continues from a position that Confluent's source has stored.
    let keys = json!({
        "mode": "incrementing", "table.poll.interval.ms": "500", "value.converter.schemas.enable": "true",
    });
    let config = merged(setup.source(merged(dead_letters(), keys)), json!({"tasks.max": "2"}));
    let body = json!({"name": "source", "config": config, "initial_state": "STOPPED"});
    setup.odeon.expect("POST", "/connectors", Some(body)).await;
    let partition = json!({"protocol": "1", "table": setup.pick("public.t", "test.t")});
    let position = |last| json!({"partition": partition, "offset": {"incrementing": last}});
    setup
        .odeon
        .expect("PATCH", "/connectors/source/offsets", Some(json!({"offsets": [position(1)]})))
        .await;
    setup.odeon.resume_connector("source").await;

    let first = setup.odeon.consume("db-t", 1).await.remove(0);
    let payload = json!({
        "id": 3, "small": -1, "price": "z8c=", "ratio": 0.1, "name": "é😀", "raw": "YWI=", "born": -1,
        "opens": 3_723_000, "naive": 1_709_168_523_456i64,
        // As with Connector/J, the text of a TIMESTAMP is read in db.timezone.
        "zoned": setup.pick(1_709_164_800_000i64, 1_709_182_800_000),
    });
    assert_eq!((&first.key, &first.value["payload"]), (&Value::Null, &payload));
    let schema = &first.value["schema"];
    assert_eq!(
        (&schema["name"], &schema["fields"][0]),
        (&json!("t"), &json!({"type": "int32", "optional": false, "field": "id"}))
    );
    assert_eq!(
        schema["fields"][2]["parameters"],
        json!({"scale": "2", "connect.decimal.precision": "10"})
    );
    assert_eq!(setup.odeon.consume("dead", 1).await[0].value["opens"], "24:00:00");
    wait_until("the position", async || setup.odeon.offsets("source").await == [position(3)]).await;

    // New columns and tables are found.
    setup.sql("ALTER TABLE t ADD extra int; INSERT INTO t (id, extra) VALUES (4, 7)").await;
    setup.sql(&format!("CREATE TABLE u (id {id} PRIMARY KEY); INSERT INTO u VALUES (1)")).await;
    assert_eq!(setup.odeon.consume("db-t", 2).await[1].value["payload"]["extra"], 7);
    assert_eq!(setup.odeon.consume("db-u", 1).await[0].value["payload"], json!({"id": 1}));

    let query = "SELECT t.id, u.id AS other FROM t LEFT JOIN u ON u.id = t.id WHERE t.id <> 2;";
    let keys = json!({
        "query": query, "mode": "incrementing", "incrementing.column.name": "id", "topic.prefix": "joined",
    });
    setup.odeon.create("query", setup.source(keys)).await;
    let events = setup.odeon.consume("joined", 3).await;
    assert_eq!((ids(&events), &events[1].value["other"]), (vec![1, 3, 4], &Value::Null));
}
