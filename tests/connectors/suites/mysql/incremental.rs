//! Incremental snapshots, and the repairs that use them.

use mysql_async::prelude::Queryable;

use super::*;

const COMPLETED: &str = "incremental_snapshots_completed";

/// The type of a column `k`, the table's key and options, and values of `k`.
const KEYS: &[(&str, &str, &str)] = &[
    ("varchar(9)", "(k, id DESC))", "'a'|'B'|'é'|'Z'|''|'a\\t'|'A'"),
    ("char(4) CHARSET sjis", "(k DESC, id))", "'a'|'〜'|'表'|'a\\t'"),
    ("char(4)", "(k, id))", "'a'|'a\\t'|'a\\0'|''|'b'"),
    ("varchar(300)", "(k(5), id))", "'aaaaaz'|'aaaaab'|'b'"),
    ("binary(2)", "(k, id)) ENGINE MyISAM", "x'00'|x'ff'|x'7f80'|x'20'"),
    ("date", "(k, id))", "'0000-00-00'|'2024-02-30'|'2024-00-05'|'2024-02-31'|'2024-03-01'"),
    ("datetime(3)", "(k, id))", "'0000-00-00'|'2024-02-30 01:02:03.4'|'2024-03-01'"),
    ("timestamp", "(k, id))", "'0000-00-00'|'1970-01-01 00:00:01'|'2024-03-01'"),
    ("time(2)", "(k, id))", "'-100:00:00'|'-00:00:00.5'|'09:00:00'|'838:00:00'"),
    ("year", "(k, id))", "0|1901|2000|2155"),
    ("float", "(k, id))", "0.1|-1e-30|1.1|3e38"),
    ("float(7, 2)", "(k, id))", "0.1|0.11|-1.1"),
    ("decimal(30, 1)", "(k, id))", "-0.1|12345678901234567890123.1|12345678901234567890123.2"),
    ("bit(64)", "(k, id))", "0|1|9223372036854775808|18446744073709551615"),
    ("enum('z', '1', 'a')", "(k, id))", "'a'|'z'|'1'|'invalid'"),
    ("set('z', 'a')", "(k, id))", "''|'a'|'z'|'z,a'"),
    ("int", "(k DESC, id)) PARTITION BY HASH (k) PARTITIONS 3", "1|2|3|4"),
];

async fn signal(pipeline: &Pipeline, data: Value) {
    let signal = json!({"type": "execute-snapshot", "data": data});
    pipeline.odeon.expect("POST", "/connectors/cdc/signals", Some(signal)).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn chunks_of_one_row_read_every_row_once_with_any_key() {
    for flavor in FLAVORS {
        let pipeline = Pipeline::start(flavor, &["--sql-mode=ALLOW_INVALID_DATES"]).await;
        let mut script =
            "CREATE DATABASE other; CREATE TABLE other.signals (id int, type text, data text);"
                .to_owned();
        for (index, (kind, key, values)) in KEYS.iter().enumerate() {
            script +=
                &format!("CREATE TABLE k{index} (k {kind}, id int, j json, PRIMARY KEY {key};");
            for (id, value) in values.split('|').flat_map(|value| [value; 2]).enumerate() {
                // The server cannot sort the first row in its default buffer.
                let json = format!("JSON_ARRAY(REPEAT('x', IF({id} = 0, 300000, 0)))");
                script += &format!("INSERT INTO k{index} VALUES ({value}, {id}, {json});");
            }
        }
        pipeline.db.sql(&script).await;
        let config = json!({
            "incremental.snapshot.chunk.size": 1, "signal.data.collection": "other.signals",
            "column.truncate.to.1.chars": ".*j", "database.connectionTimeZone": "Asia/Seoul",
        });
        pipeline.capture(config).await;
        let insert = r#"INSERT other.signals VALUES (1, 'execute-snapshot', '{"data-collections": [".*k[0-9]+"]}')"#;
        pipeline.db.sql(insert).await;
        pipeline.wait_count(COMPLETED, KEYS.len() as u64).await;
        pipeline.catch_up().await;
        let mut wrong = Vec::new();
        for (index, (kind, _, values)) in KEYS.iter().enumerate() {
            let (rows, count) =
                (pipeline.rows(&format!("k{index}")).await, 2 * values.split('|').count());
            wrong.extend((rows[..count] != rows[count..]).then_some((kind, rows.len() - count)));
        }
        assert_eq!(wrong, [], "{flavor:?}");
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn xa_transactions_are_written_when_they_commit_whatever_a_snapshot_has_seen() {
    for (flavor, args) in [(Flavor::MySql, &["--gtid-mode=OFF"][..]), (Flavor::MariaDb, &[])] {
        let pipeline = Pipeline::start(flavor, args).await;
        let db = &pipeline.db;
        let prepare = async |id: u32| {
            let mut session = db.connect().await;
            let update = format!("UPDATE t SET n = 1 WHERE id = {id}");
            for sql in ["XA START '#'", &update, "XA END '#'", "XA PREPARE '#'"] {
                session.query_drop(sql.replace('#', &id.to_string())).await.unwrap();
            }
            session
        };
        db.sql("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0), (3, 0), (4, 0)").await;
        let mut before_snapshot = prepare(1).await;
        db.sql("FLUSH BINARY LOGS").await;
        pipeline.capture(json!({})).await;
        let mut before_restart = prepare(2).await;
        pipeline.catch_up().await;
        pipeline.odeon.stop_connector(NAME).await;
        pipeline.odeon.resume_connector(NAME).await;
        let (mut before_chunk, mut rolled_back) = (prepare(3).await, prepare(4).await);
        pipeline.catch_up().await;
        let filter = json!([{"data-collection": "test.t", "filter": "id > 1"}]);
        signal(&pipeline, json!({"data-collections": ["test.t"], "additional-conditions": filter}))
            .await;
        pipeline.wait_count(COMPLETED, 1).await;
        before_snapshot.query_drop("XA COMMIT '1'").await.unwrap();
        before_restart.query_drop("XA COMMIT '2'").await.unwrap();
        before_chunk.query_drop("XA COMMIT '3'").await.unwrap();
        rolled_back.query_drop("XA ROLLBACK '4'").await.unwrap();
        db.sql("XA START '5'; INSERT INTO t VALUES (5, 0); XA END '5'; XA COMMIT '5' ONE PHASE")
            .await;
        pipeline.catch_up().await;
        let events = pipeline.assert_converged("t").await;
        let operations: String =
            events.iter().map(|event| event.value["op"].as_str().unwrap()).collect();
        assert_eq!(operations, "rrrrrrruuuc", "{flavor:?}");
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn tables_that_change_during_a_snapshot_or_are_added_later_end_with_their_current_rows() {
    for flavor in FLAVORS {
        let pipeline = Pipeline::start(flavor, &[]).await;
        let (db, odeon) = (&pipeline.db, &pipeline.odeon);
        let columns = "(id int PRIMARY KEY, n int)";
        db.sql(&format!(
            "CREATE DATABASE crm; \
             CREATE TABLE m (PRIMARY KEY (i)) SELECT i, REPEAT('x', 9000) FROM {}",
            numbers(300)
        ))
        .await;
        for table in ["renamed", "swapped", "widened", "outside", "crm.t"] {
            db.sql(&format!(
                "CREATE TABLE {table} {columns}; INSERT INTO {table} VALUES (1, 0), (2, 0)"
            ))
            .await;
        }
        // The copy has a row that is deleted before the swap.
        db.sql(
            "CREATE TABLE ghost (id int PRIMARY KEY, n bigint); INSERT INTO ghost VALUES (3, 0)",
        )
        .await;
        let proxy = Proxy::to(db.port).await;
        proxy.block_responses_after(2_000_000);
        odeon
            .create(
                NAME,
                pipeline.config(
                    json!({"database.port": proxy.port, "table.exclude.list": "test.outside"}),
                ),
            )
            .await;
        wait_until("a stored key", async || pipeline.offset().await["snapshot_key"].is_string())
            .await;
        db.sql(
            "RENAME TABLE renamed TO earlier; DELETE FROM ghost; \
             INSERT INTO ghost SELECT * FROM swapped; \
             RENAME TABLE swapped TO old, ghost TO swapped; DROP TABLE old; \
             UPDATE widened SET n = 1; ALTER TABLE widened CHANGE n was int, ADD n int DEFAULT 7",
        )
        .await;
        proxy.heal();
        pipeline.wait_repaired().await;

        odeon.stop_connector(NAME).await;
        db.sql(&format!(
            "CREATE TABLE parts {columns} PARTITION BY HASH (id); CREATE TABLE crm.staged {columns}; \
             INSERT INTO crm.staged VALUES (1, 1); ALTER TABLE parts EXCHANGE PARTITION p0 WITH TABLE crm.staged; \
             CREATE TABLE IF NOT EXISTS crm.t (n int, id int); DELETE FROM crm.t WHERE id = 1; \
             UPDATE crm.t SET n = 5; ALTER TABLE crm.t MODIFY n int FIRST"
        )).await;
        odeon.create(NAME, pipeline.config(json!({"database.include.list": "test,crm"}))).await;
        odeon.resume_connector(NAME).await;
        assert_eq!(odeon.consume("cdc.crm.t", 1).await[0].value["after"], json!({"id": 2, "n": 5}));
        pipeline.wait_repaired().await;
        for table in ["earlier", "swapped", "widened", "outside", "parts"] {
            pipeline.assert_converged(table).await;
        }
    }
}
