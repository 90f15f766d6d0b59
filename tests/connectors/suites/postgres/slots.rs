//! The replication slot and the stored position.

use super::*;

const TABLE: &str = "create table t (id int primary key, note text); insert into t values (1)";
const CONFIRMED: &str = "select confirmed_flush_lsn from pg_replication_slots";
const LOG_END: &str = "select pg_current_wal_insert_lsn()";

#[tokio::test]
#[ignore = "needs servers"]
async fn the_slot_advances_with_other_writes_but_never_past_uncommitted_records() {
    let (database, odeon) =
        start(&format!("{TABLE}; create table other (id int primary key)")).await;
    let only_t = json!({"table.include.list": "public.t", "errors.tolerance": "none"});
    odeon.create("pg", config(database.port, only_t.clone())).await;
    wait_streaming(&database, 1).await;
    for (name, write) in
        [("test", "insert into other values (1)"), ("postgres", "create table elsewhere ()")]
    {
        let before = lsn(&database, LOG_END).await;
        database.connect(name).await.batch_execute(write).await.unwrap();
        wait_until("the slot to advance", async || lsn(&database, CONFIRMED).await > before).await;
        let confirmed = lsn(&database, CONFIRMED).await;
        assert!(offset(&odeon).await["lsn_commit"].as_u64() >= Some(confirmed));
    }

    // Kafka rejects this record after the connector has read it and what follows.
    let inside = "insert into t values (2, repeat('x', 2000000)); select pg_current_wal_insert_lsn() - '0/0'";
    let inside: u64 = database.value(inside).await.parse().unwrap();
    database.sql("insert into other values (2)").await;
    assert_contains(&odeon.wait_fatal("pg").await, "max.request.size");
    assert!(lsn(&database, CONFIRMED).await <= inside);
    let shortened = merged(only_t, json!({"column.truncate.to.1.chars": "public.t.note"}));
    odeon.create("pg", config(database.port, shortened)).await;
    assert_eq!(summary(&odeon.consume("pg.public.t", 2).await)[1], "c {id:2,note:x}");
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_dropped_or_recreated_slot_is_fatal() {
    let (database, odeon) = start(TABLE).await;
    odeon.create("pg", config(database.port, json!({}))).await;
    wait_streaming(&database, 1).await;
    let fails_with = async |statement: &str, cause: &str| {
        stop(&database, &odeon).await;
        database.sql(statement).await;
        odeon.resume_connector("pg").await;
        let trace = odeon.wait_fatal("pg").await;
        assert_contains(&trace, cause);
        assert_contains(&trace, "snapshot.mode=when_needed");
    };
    fails_with(
        "drop publication dbz_publication",
        r#"publication "dbz_publication" does not exist"#,
    )
    .await;
    fails_with("select pg_drop_replication_slot('debezium')", "slot debezium does not exist").await;
    database
        .sql("insert into t values (2); create publication dbz_publication for all tables")
        .await;
    fails_with(
        "select pg_create_logical_replication_slot('debezium', 'pgoutput')",
        "it was recreated",
    )
    .await;
    assert_eq!(odeon.consume_all("pg.public.t").await.len(), 1);

    database.sql("insert into t values (3)").await;
    odeon
        .create("pg", config(database.port, json!({"offset.mismatch.strategy": "trust_slot"})))
        .await;
    assert_eq!(summary(&odeon.consume("pg.public.t", 2).await)[1], "c {id:3,note:null}");
}

#[tokio::test]
#[ignore = "needs servers"]
async fn an_invalidated_slot_is_fatal_or_gives_a_new_snapshot_when_needed() {
    let database = Postgres::start_with(&["max_slot_wal_keep_size=1MB"], None).await;
    let odeon = Odeon::start().await;
    database.sql(TABLE).await;
    odeon.create("pg", config(database.port, json!({}))).await;
    wait_streaming(&database, 1).await;
    stop(&database, &odeon).await;
    for id in 2..=3 {
        database.sql(&format!("insert into t values ({id}); select pg_switch_wal()")).await;
    }
    database.sql("checkpoint").await;
    odeon.resume_connector("pg").await;
    assert_contains(
        &odeon.wait_fatal("pg").await,
        "invalidated replication slot debezium (wal_removed)",
    );

    odeon.create("pg", config(database.port, json!({"snapshot.mode": "when_needed"}))).await;
    wait_streaming(&database, 1).await;
    database.sql("insert into t values (4)").await;
    assert_eq!(
        replay(&odeon.consume("pg.public.t", 5).await),
        table(&database, "t", &["id"]).await
    );
}

#[tokio::test]
#[ignore = "needs servers"]
async fn changes_made_without_the_publication_are_not_skipped_silently() {
    let (database, odeon) = start(TABLE).await;
    odeon.create("pg", config(database.port, json!({}))).await;
    wait_streaming(&database, 1).await;
    database.sql("drop publication dbz_publication").await;
    database.sql("insert into t values (2)").await;
    assert_contains(&odeon.wait_fatal("pg").await, "did not exist when they were made");
    stop(&database, &odeon).await;
    odeon.expect("DELETE", "/connectors/pg/offsets", None).await;
    odeon.resume_connector("pg").await;
    converges_from(1, &database, &odeon, "t").await;
    database.sql("insert into t values (3)").await;
    converges_from(1, &database, &odeon, "t").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_task_ends_its_predecessors_backend_and_no_other() {
    let (database, odeon) = start(TABLE).await;
    let holder = async || database.value("select active_pid from pg_replication_slots").await;
    let proxy = Proxy::to(database.port).await;
    odeon.create("pg", config(proxy.port, json!({}))).await;
    wait_streaming(&database, 1).await;
    let predecessor = holder().await;
    // The server does not learn that the first task has gone.
    proxy.block();
    odeon.create("pg", config(database.port, json!({}))).await;
    database.sql("insert into t values (2)").await;
    odeon.consume("pg.public.t", 2).await;
    assert_contains(
        &database.process.log(),
        &format!("[{predecessor}] FATAL:  terminating connection due to admin"),
    );

    // Another connector with the same slot, user and database is another application.
    let successor = holder().await;
    odeon.create("second", config(database.port, json!({"topic.prefix": "second"}))).await;
    let trace = odeon.wait_state("second", "FAILED").await;
    assert_contains(&trace, &format!("slot debezium is in use by process {successor}"));
    assert_eq!(holder().await, successor);
    odeon
        .create(
            "second",
            config(database.port, json!({"topic.prefix": "second", "slot.name": "second"})),
        )
        .await;
    odeon.consume("second.public.t", 2).await;
}

/// The offset has the form that Debezium 3.7.1 stores after the second of three rows of a `COPY`.
#[tokio::test]
#[ignore = "needs servers"]
async fn debeziums_position_is_resumed_without_a_snapshot() {
    let (database, odeon) =
        start(&format!("{TABLE}; create publication dbz_publication for all tables")).await;
    database.sql("select pg_create_logical_replication_slot('debezium', 'pgoutput')").await;
    database.sql("insert into t values (2)").await;
    database.sql(r"copy t (id) from program 'seq 3 5'").await;
    let messages = "select lsn - '0/0', xid from pg_logical_slot_peek_binary_changes('debezium', null, null,
        'proto_version', '1', 'publication_names', 'dbz_publication') where chr(get_byte(data, 0)) in ('I', 'C')";
    let messages = database.sql(messages).await;
    let number = |message: usize, column: usize| messages[message][column].parse::<u64>().unwrap();
    assert_eq!(number(2, 0), number(4, 0), "the copied rows share an LSN");
    let stored = json!({
        "lsn": number(3, 0), "lsn_proc": number(3, 0), "lsn_commit": number(1, 0), "lsn_events_processed": 2,
        "messageType": "INSERT", "txId": number(3, 1), "ts_usec": 1,
    });

    // A configuration from before Debezium 2.0.
    let old = json!({
        "topic.prefix": null, "database.server.name": "pg", "table.whitelist": "public.t", "plugin.name": null,
    });
    let connector =
        json!({"name": "pg", "config": config(database.port, old), "initial_state": "STOPPED"});
    odeon.expect("POST", "/connectors", Some(connector)).await;
    let offsets = json!({"offsets": [{"partition": {"server": "pg"}, "offset": stored}]});
    odeon.expect("PATCH", "/connectors/pg/offsets", Some(offsets)).await;
    odeon.resume_connector("pg").await;
    database.sql("insert into t values (6)").await;
    assert_eq!(
        summary(&odeon.consume("pg.public.t", 2).await),
        ["c {id:5,note:null}", "c {id:6,note:null}"]
    );
}
