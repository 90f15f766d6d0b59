//! Forms of the binlog: compression, partial updates, large transactions, and what cannot be decoded.

use super::*;

#[tokio::test]
#[ignore = "needs servers"]
async fn a_large_transaction_resumes_in_its_middle_whether_compressed_or_not() {
    const ROWS: u32 = 4_000;
    for (flavor, args) in [
        (Flavor::MySql, &["--binlog-transaction-compression=ON"][..]),
        (Flavor::MySql, &["--gtid-mode=OFF", "--binlog-checksum=NONE"]),
        (Flavor::MariaDb, &["--log-bin-compress=ON", "--log-bin-compress-min-len=10"]),
    ] {
        let mut pipeline = Pipeline::start(flavor, args).await;
        let proxy = Proxy::to(pipeline.db.port).await;
        let has_metadata = flavor == Flavor::MariaDb;
        let config =
            json!({"database.port": proxy.port, "provide.transaction.metadata": has_metadata});
        pipeline.capture(config).await;
        pipeline.db.sql("CREATE TABLE t (id int PRIMARY KEY, n int, pad text)").await;
        pipeline.catch_up().await;
        proxy.block_responses_after(proxy.response_bytes() + 500_000);
        // Hashes compress to about half their size.
        let pad = "CONCAT(SHA2(i, 512), SHA2(-i, 512), SHA2(i + 0.5, 512))";
        pipeline.db.sql(&format!("INSERT INTO t SELECT i, 0, {pad} FROM {}", numbers(ROWS))).await;
        wait_until("a position inside the transaction", async || {
            pipeline.offset().await["event"].is_u64()
        })
        .await;
        pipeline.odeon.nodes[0].kill();
        proxy.heal();
        pipeline.odeon.restart(0).await;
        pipeline.catch_up().await;
        let events = pipeline.assert_converged("t").await;
        assert_eq!(events.len() as u32, ROWS, "{args:?}");
        if has_metadata {
            let block = &events.last().unwrap().value["transaction"];
            let marks = pipeline.odeon.consume_all("cdc.transaction").await;
            let marks = marks.iter().filter(|mark| mark.value["id"] == block["id"]);
            let counts: Value = marks.map(|mark| mark.value["event_count"].clone()).collect();
            assert_eq!((&block["total_order"], counts), (&json!(ROWS), json!([null, ROWS])));
        }
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn memory_does_not_grow_with_a_transaction_or_with_rows_of_other_tables() {
    let pipeline = Pipeline::start(Flavor::MySql, &["--binlog-transaction-compression=ON"]).await;
    pipeline
        .db
        .sql("CREATE TABLE t (id int, pad longblob) ENGINE = BLACKHOLE; CREATE TABLE other LIKE t")
        .await;
    pipeline
        .capture(json!({"table.exclude.list": "test.other", "column.exclude.list": "test.t.pad"}))
        .await;
    pipeline.catch_up().await;
    let before = pipeline.odeon.nodes[0].peak_memory_kib();
    let huge_row = "INSERT INTO other VALUES (0, REPEAT('x', 40000000))";
    let script = format!(
        "BEGIN; INSERT INTO t SELECT i, REPEAT('x', 1000000) FROM {}; {huge_row}; COMMIT; \
         SET binlog_transaction_compression = OFF; {huge_row}",
        numbers(300)
    );
    pipeline.db.sql(&script).await;
    pipeline.catch_up().await;
    assert_eq!(pipeline.rows("t").await.len(), 300);
    let grown = pipeline.odeon.nodes[0].peak_memory_kib() - before;
    assert!(grown < 40 << 10, "the node grew by {grown} KiB for 380 MB of changes");

    pipeline.db.sql(&huge_row.replace("other", "t")).await;
    let trace = pipeline.odeon.wait_reported(NAME, "may lack").await;
    assert!(trace.contains("test.t") && trace.contains("32 MiB"), "{trace}");
}

#[tokio::test]
#[ignore = "needs servers"]
async fn partial_json_updates_are_applied_to_the_old_value() {
    let pipeline =
        Pipeline::start(Flavor::MySql, &["--binlog-row-value-options=PARTIAL_JSON"]).await;
    let document = r#"JSON_OBJECT('pad', REPEAT('x', 300), 'a', JSON_ARRAY(1, 2, 3), 'b c', JSON_OBJECT('d', 'long'))"#;
    let create = "CREATE TABLE t (id int PRIMARY KEY, other json, j json)";
    pipeline.db.sql(&format!("{create}; INSERT INTO t VALUES (1, '[]', {document})")).await;
    pipeline.capture(json!({})).await;
    let mut expected = Vec::new();
    for update in [
        "JSON_SET(j, '$.a[1]', 7)",
        r#"JSON_REPLACE(j, '$."b c".d', 'é', '$.a[last]', NULL)"#,
        "JSON_REMOVE(j, '$.a[0]')",
        "JSON_SET(j, '$.a[9]', 8, '$.aa', JSON_ARRAY(1.5), '$.z', TRUE)",
        r#"JSON_SET(JSON_REMOVE(j, '$."b c"'), '$.aa[0]', 'x')"#,
    ] {
        let stored =
            pipeline.db.value(&format!("UPDATE t SET j = {update}; SELECT j FROM t")).await;
        expected.push(
            json!({"id": 1, "other": "[]", "j": stored.replace(", ", ",").replace(": ", ":")}),
        );
    }
    pipeline.catch_up().await;
    assert_eq!(pipeline.rows("t").await[1..], expected);
    let file = pipeline.offset().await["file"].take();
    let events = pipeline.db.sql(&format!("SHOW BINLOG EVENTS IN {file}")).await;
    assert_eq!(
        events.iter().filter(|event| event[2] == "Update_rows_partial").count(),
        expected.len()
    );
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_session_that_logs_statements_or_partial_rows_fails_the_task_until_it_may_skip() {
    for (flavor, setting) in [
        (Flavor::MySql, "binlog_row_image = MINIMAL"),
        (Flavor::MariaDb, "binlog_format = STATEMENT"),
    ] {
        let pipeline = Pipeline::start(flavor, &[]).await;
        pipeline
            .db
            .sql("CREATE TABLE t (id int PRIMARY KEY, n int); CREATE TABLE other LIKE t")
            .await;
        let config = json!({"table.exclude.list": "test.other", "event.processing.failure.handling.mode": "fail"});
        pipeline.capture(config.clone()).await;
        pipeline
            .db
            .sql(&format!("SET {setting}; INSERT INTO other VALUES (1, 0); UPDATE other SET n = 1"))
            .await;
        pipeline
            .db
            .sql(&format!("INSERT INTO t VALUES (1, 0); SET {setting}; UPDATE t SET n = 1"))
            .await;
        let trace = pipeline.odeon.wait_fatal(NAME).await;
        assert!(
            trace.contains(setting.split(' ').next().unwrap()) && trace.contains("test.t"),
            "{trace}"
        );
        assert_eq!(pipeline.rows("t").await, [json!({"id": 1, "n": 0})]);

        let skipping = merged(config, printed_settings(&trace));
        pipeline.odeon.create(NAME, pipeline.config(skipping)).await;
        pipeline.db.sql("UPDATE t SET n = 2").await;
        pipeline.odeon.wait_reported(NAME, "test.t may lack").await;
        pipeline.wait_repaired().await;
        pipeline.assert_converged("t").await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn tagged_gtids_xa_transactions_and_savepoints_are_followed_across_a_restart() {
    for flavor in FLAVORS {
        let logs_queries = if flavor == Flavor::MySql {
            "--binlog-rows-query-log-events"
        } else {
            "--log-bin=binlog"
        };
        let pipeline = Pipeline::start(flavor, &[logs_queries]).await;
        let db = &pipeline.db;
        db.sql("CREATE TABLE t (id int PRIMARY KEY, n int); CREATE TABLE plain (id int) ENGINE = MyISAM").await;
        pipeline.capture(json!({"include.query": true})).await;
        let (named, gtid) = match flavor {
            Flavor::MySql => (
                "gtid_next = 'AUTOMATIC:batch'",
                format!("{}:batch:1", db.value("SELECT @@server_uuid").await),
            ),
            Flavor::MariaDb => ("gtid_domain_id = 7", format!("7-{}-1", db.port)),
        };
        db.sql(&format!("SET {named}; INSERT INTO t VALUES (1, 0)")).await;
        db.sql(
            "XA START 'x'; INSERT INTO t VALUES (2, 0); XA END 'x'; XA PREPARE 'x'; XA COMMIT 'x'",
        )
        .await;
        db.sql(
            "BEGIN; INSERT INTO t VALUES (3, 0); SAVEPOINT s; DELETE FROM t; ROLLBACK TO s; COMMIT",
        )
        .await;
        db.sql("INSERT INTO plain VALUES (1)").await;
        pipeline.catch_up().await;
        pipeline.odeon.stop_connector(NAME).await;
        db.sql(&format!("SET {named}; INSERT INTO t VALUES (4, 0)")).await;
        pipeline.odeon.resume_connector(NAME).await;
        pipeline.catch_up().await;
        let events = pipeline.assert_converged("t").await;
        assert_eq!((events.len(), pipeline.rows("plain").await.len()), (4, 1), "{flavor:?}");
        let source = &events[0].value["source"];
        assert_eq!(
            (&source["gtid"], &source["query"]),
            (&json!(gtid), &json!("INSERT INTO t VALUES (1, 0)"))
        );
    }
}
