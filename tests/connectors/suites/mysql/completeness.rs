//! Values and changes that the binlog lacks, or that the account cannot read, are read again or reported.

use super::*;
use crate::postgres::assert_contains;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1)";

async fn wait_row(odeon: &Odeon, table: &str, row: Value) {
    let has_row = |events: &[Event]| events.iter().any(|event| event.value["after"] == row);
    odeon.consume_until(&format!("{NAME}.test.{table}"), has_row).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn hidden_tables_stop_no_other_and_are_read_after_their_grants() {
    for flavor in FLAVORS {
        let pipeline = Pipeline::start(flavor, &[]).await;
        let (db, odeon) = (&pipeline.db, &pipeline.odeon);
        db.sql(&format!(
            "{TABLE}; CREATE TABLE idle LIKE t; INSERT INTO idle VALUES (7, 7); CREATE USER app IDENTIFIED BY 'pw';
            GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO app; GRANT SELECT ON zz_marks TO app"
        ))
        .await;
        let list = "test.(t|zz_marks),test.idle";
        pipeline.capture(json!({"database.user": "app", "database.password": "pw", "table.include.list": list})).await;
        odeon.wait_reported(NAME, "test.idle").await;
        db.sql("INSERT INTO t VALUES (2, 2)").await;
        pipeline.catch_up().await;
        let problem = odeon.wait_reported(NAME, "test.t may lack").await;
        db.sql(&problem[problem.find("GRANT").unwrap()..problem.find(". To repair").unwrap()])
            .await;
        pipeline.wait_repaired().await;
        pipeline.assert_converged("t").await;
        db.sql("GRANT SELECT ON idle TO app").await;
        wait_row(odeon, "idle", json!({"id": 7, "n": 7})).await;
        odeon.wait_unreported(NAME, "test.idle").await;

        odeon.stop_connector(NAME).await;
        db.sql("ALTER USER app ACCOUNT LOCK").await;
        odeon.resume_connector(NAME).await;
        odeon.wait_state(NAME, "FAILED").await;
        db.sql("ALTER USER app ACCOUNT UNLOCK").await;
        pipeline.catch_up().await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn older_rows_get_included_added_renamed_and_converted_columns() {
    let pipeline = Pipeline::start(Flavor::MariaDb, &[]).await;
    pipeline.db.sql(TABLE).await;
    pipeline.capture(json!({"column.exclude.list": "test.t.n"})).await;
    pipeline.capture(json!({})).await;
    wait_row(&pipeline.odeon, "t", json!({"id": 1, "n": 1})).await;
    for (change, row) in [
        ("ADD a int DEFAULT (1 + 2)", json!({"id": 1, "n": 1, "a": 3})),
        ("RENAME COLUMN a TO b", json!({"id": 1, "n": 1, "b": 3})),
        ("MODIFY b text", json!({"id": 1, "n": 1, "b": "3"})),
    ] {
        pipeline.db.sql(&format!("ALTER TABLE t {change}")).await;
        wait_row(&pipeline.odeon, "t", row).await;
    }
    pipeline
        .db
        .sql("ALTER TABLE t ADD c int, ADD d text DEFAULT NULL, MODIFY n bigint NOT NULL")
        .await;
    pipeline.db.sql("ALTER TABLE t RENAME COLUMN id TO other_key").await;
    pipeline.odeon.wait_reported(NAME, "test.t may lack").await;
    pipeline.wait_repaired().await;
    assert_eq!(pipeline.rows("t").await.len(), 5);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn cascades_a_discarded_position_and_the_retention_of_rds_are_reported() {
    for flavor in FLAVORS {
        let pipeline = Pipeline::start(flavor, &[]).await;
        let (db, odeon) = (&pipeline.db, &pipeline.odeon);
        let child = |name: &str, action: &str| {
            format!(
                "CREATE TABLE {name} (id int PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id) ON {action} CASCADE)"
            )
        };
        db.sql(&format!("{TABLE}; {}", child("a", "DELETE"))).await;
        pipeline.capture(json!({"snapshot.mode": "always"})).await;
        db.sql(&format!("{}; UPDATE t SET n = 2; DELETE FROM t", child("b", "UPDATE"))).await;
        odeon.wait_reported(NAME, "test.a may lack").await;
        assert_eq!(odeon.task_problems(NAME).await.len(), 1);
        db.sql("INSERT INTO t VALUES (1, 1); UPDATE t SET id = 2").await;
        odeon.wait_reported(NAME, "test.b may lack").await;

        odeon.stop_connector(NAME).await;
        db.sql(
            "CREATE TABLE mysql.rds_configuration (name text, value text);
            INSERT INTO mysql.rds_configuration VALUES ('binlog retention hours', NULL);
            CREATE PROCEDURE mysql.rds_set_configuration(n text, v int) UPDATE mysql.rds_configuration SET value = v",
        )
        .await;
        odeon.resume_connector(NAME).await;
        odeon.wait_reported(NAME, "snapshot.mode is always").await;
        let problem = odeon.wait_reported(NAME, "Amazon RDS").await;
        // Any DDL brings the next check forward.
        db.sql(&format!("{}; DROP TABLE a", printed_commands(&problem)[0])).await;
        odeon.wait_unreported(NAME, "Amazon RDS").await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn an_update_that_cascades_from_another_database_is_reported() {
    let pipeline = Pipeline::start(Flavor::MariaDb, &[]).await;
    let (db, odeon) = (&pipeline.db, &pipeline.odeon);
    let key = "id int PRIMARY KEY, FOREIGN KEY (id) REFERENCES other";
    db.sql(&format!(
        "CREATE DATABASE other; USE other; {TABLE}; CREATE TABLE u ({key}.t (id) ON UPDATE CASCADE);
        CREATE TABLE test.v ({key}.u (id) ON UPDATE CASCADE)"
    ))
    .await;
    pipeline.capture(json!({})).await;
    for change in [
        "UPDATE other.t SET n = 2",
        "ALTER TABLE other.t ADD m int FIRST; UPDATE other.t SET m = 2",
    ] {
        db.sql(change).await;
        pipeline.catch_up().await;
    }
    assert!(!odeon.has_stored_report(NAME).await);
    db.sql("UPDATE other.t SET id = 2").await;
    odeon.wait_reported(NAME, "test.v may lack").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_restart_with_a_new_snapshot_is_reported_only_if_it_skips_changes() {
    for flavor in FLAVORS {
        let pipeline = Pipeline::start(flavor, &[]).await;
        let (db, odeon) = (&pipeline.db, &pipeline.odeon);
        db.sql(&format!("{TABLE}, (2, 2), (3, 3); CREATE TABLE other SELECT * FROM t")).await;
        pipeline
            .capture(json!({"snapshot.mode": "always", "table.exclude.list": "test.other"}))
            .await;
        for (table, events) in [("other", 6), ("t", 8)] {
            pipeline.catch_up().await;
            odeon.stop_connector(NAME).await;
            db.sql(&format!("FLUSH BINARY LOGS; DELETE FROM {table} WHERE id = 1")).await;
            odeon.resume_connector(NAME).await;
            odeon.consume(&format!("{NAME}.test.t"), events).await;
            assert_eq!(odeon.has_stored_report(NAME).await, table == "t", "{flavor:?}");
        }
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_huge_row_in_the_first_snapshot_stops_no_other_row_unless_nothing_is_tolerated() {
    let pipeline = Pipeline::start(Flavor::MariaDb, &["--max-allowed-packet=64M"]).await;
    let (db, odeon) = (&pipeline.db, &pipeline.odeon);
    db.sql(&format!("{TABLE}, (2, 2), (3, 3); ALTER TABLE t ADD pad longblob")).await;
    db.sql("UPDATE t SET pad = REPEAT('x', 35000000) WHERE id = 2").await;
    odeon.create(NAME, pipeline.config(json!({"errors.tolerance": "none"}))).await;
    assert_contains(&odeon.wait_fatal(NAME).await, "32 MiB");
    odeon.create(NAME, pipeline.config(json!({}))).await;
    assert_contains(&odeon.wait_reported(NAME, "test.t may lack").await, "column.exclude.list");
    pipeline.catch_up().await;
    assert_eq!(pipeline.rows("t").await.len(), 2);
    pipeline.capture(json!({"column.exclude.list": "test.t.pad"})).await;
    pipeline.wait_repaired().await;
    pipeline.assert_converged("t").await;
}
