//! Values and changes that the stream lacks are read again or reported.

use super::*;

const TABLES: &str =
    "create table t (id int primary key, n int, note text); insert into t values (1, 1, 'a');
    create table u (id serial primary key); insert into u default values";

async fn capture(setup: &str, changes: Value) -> (Postgres, Odeon) {
    let (database, odeon) = start(&format!("{TABLES}; {setup}")).await;
    odeon.create("pg", config(database.port, changes)).await;
    wait_streaming(&database, 1).await;
    converges(&database, &odeon, "u").await;
    (database, odeon)
}

#[tokio::test]
#[ignore = "needs servers"]
async fn older_rows_get_included_added_renamed_and_converted_columns() {
    let (database, odeon) = capture("", json!({"column.exclude.list": "public.t.note"})).await;
    odeon.create("pg", config(database.port, json!({}))).await;
    converges(&database, &odeon, "t").await;
    for statement in [
        "create type mood as enum ('fine'); alter table t add m mood not null default 'fine'",
        "alter table t add s serial",
        "alter table t rename n to total",
        "alter table t alter total type int using total * 100",
        "alter type mood rename value 'fine' to 'good'",
    ] {
        database.sql(statement).await;
        converges(&database, &odeon, "t").await;
    }
    odeon.wait_unreported("pg", "").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_column_that_is_null_in_all_rows_causes_no_snapshot() {
    let (database, odeon) = capture("", json!({})).await;
    for statement in [
        "alter table t add a int, add b varchar(9) default null; alter table u add a int default 1",
        "alter table t alter a set default 1, alter b type text; alter table u add b int default 1",
    ] {
        database.sql(statement).await;
        converges(&database, &odeon, "u").await;
    }
    assert_eq!(odeon.consume_all("pg.public.t").await.len(), 1);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_restart_with_a_new_snapshot_is_reported_only_if_it_skips_changes() {
    let changes = json!({"snapshot.mode": "always", "table.include.list": "public.u"});
    let (database, odeon) =
        capture("create publication dbz_publication for all tables", changes).await;
    database.sql("insert into u default values").await;
    converges(&database, &odeon, "u").await;
    for (statement, events) in
        [("select", 4), ("delete from t", 6), ("delete from u where id = 1", 7)]
    {
        while_stopped(&database, &odeon, &[statement]).await;
        odeon.consume("pg.public.u", events).await;
        assert_eq!(odeon.has_stored_report("pg").await, events == 7, "{statement}");
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn omitted_deletes_and_discarded_positions_are_reported() {
    let setup =
        "create publication dbz_publication for table t, u with (publish = 'insert, update')";
    let (database, odeon) = capture(setup, json!({"snapshot.mode": "always"})).await;
    let repair = async |cause: &str| {
        odeon.run_printed(&odeon.wait_reported("pg", cause).await).await;
        odeon.wait_unreported("pg", "").await;
    };
    run_advice(&database, &odeon.wait_reported("pg", "operations: delete.").await).await;
    odeon.wait_unreported("pg", "does not send").await;
    repair("has left out some operations").await;
    database.sql("delete from t; insert into t values (2)").await;
    converges(&database, &odeon, "t").await;

    while_stopped(&database, &odeon, &["delete from t"]).await;
    repair("snapshot.mode is always").await;

    stop(&database, &odeon).await;
    odeon.expect("DELETE", "/connectors/pg/offsets", None).await;
    odeon.resume_connector("pg").await;
    repair("offsets were reset").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_truncate_that_a_compacted_topic_rejects_stops_no_table() {
    let changes = json!({
        "skipped.operations": "none", "topic.creation.default.cleanup.policy": "compact",
        "topic.creation.default.partitions": 1, "topic.creation.default.replication.factor": 1,
    });
    let (database, mut odeon) = capture("", changes).await;
    database.sql("truncate t; insert into u default values").await;
    converges(&database, &odeon, "u").await;
    odeon.restart(0).await;
    assert_contains(&odeon.wait_reported("pg", "public.t may lack").await, "compacted");
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_byte_that_is_not_utf8_stops_no_table_and_its_row_arrives_once_corrected() {
    let (database, odeon) =
        start("create database raw encoding 'SQL_ASCII' locale 'C' template template0").await;
    let raw = database.connect("raw").await;
    let insert = |id: u32| {
        format!(r"insert into t values ({id}, 0, E'caf\351'); insert into u default values")
    };
    raw.batch_execute(&format!("{TABLES}; {}", insert(2))).await.unwrap();
    let tolerant = config(database.port, json!({"database.dbname": "raw"}));
    odeon.create("pg", merged(tolerant.clone(), json!({"errors.tolerance": "none"}))).await;
    assert_contains(&odeon.wait_fatal("pg").await, "public.t.note is not UTF-8");
    odeon.create("pg", tolerant).await;
    odeon.consume("pg.public.u", 2).await;
    raw.batch_execute(&insert(3)).await.unwrap();
    odeon.consume("pg.public.u", 3).await;
    odeon.wait_reported("pg", "public.t.note is not UTF-8").await;
    raw.batch_execute("update t set note = 'café'").await.unwrap();
    let events = odeon.consume_until("pg.public.t", |events| replay(events).len() == 3).await;
    assert!(replay(&events).values().all(|row| row["note"] == "café"));
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_rejected_login_is_retried_and_rds_gets_its_own_advice() {
    let setup = "create role app superuser login password 'secret'; create role rds_replication";
    let account = json!({"database.user": "app", "database.password": "secret"});
    let (database, odeon) = capture(setup, account.clone()).await;
    while_stopped(&database, &odeon, &["alter role app nologin; update t set n = 2"]).await;
    assert_contains(&odeon.wait_state("pg", "FAILED").await, "28000");
    database.sql("alter role app login").await;
    converges(&database, &odeon, "t").await;

    database.sql("alter role app nosuperuser").await;
    assert_contains(&odeon.validate(config(database.port, account)).await, "GRANT rds_replication");
}
