//! The snapshot, and the step from it to the binlog.

use std::cell::Cell;
use std::collections::BTreeSet;

use mysql_async::prelude::Queryable;

use super::*;

const COUNTERS: u32 = 200;

async fn create_counters(db: &MySql) {
    let rows = numbers(COUNTERS);
    db.sql(&format!(
        "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT i, 0 FROM {rows}"
    ))
    .await;
}

/// Runs `work` while two sessions keep increasing counters.
async fn under_writes(db: &MySql, work: impl Future<Output = ()>) {
    let (is_done, written) = (Cell::new(false), Cell::new(0));
    let write = async || {
        let mut session = db.connect().await;
        while !is_done.get() {
            let id = written.replace(written.get() + 1) * 7 % COUNTERS;
            let sql = format!("UPDATE t SET n = n + 1 WHERE id = {id}; DO SLEEP(0.002)");
            session.query_drop(sql).await.unwrap();
        }
    };
    tokio::join!(write(), write(), async {
        wait_until("the first writes", async || written.get() > 20).await;
        work.await;
        let before = written.get();
        wait_until("more writes", async || written.get() > before + 50).await;
        is_done.set(true);
    });
}

/// For each step between two events of one counter, by how much it grew.
fn steps(events: &[Event]) -> BTreeSet<i64> {
    let mut last = BTreeMap::new();
    let step = |event: &Event| {
        let n = event.value["after"]["n"].as_i64().unwrap();
        last.insert(event.key.to_string(), n).map(|before| n - before)
    };
    events.iter().filter_map(step).collect()
}

#[tokio::test]
#[ignore = "needs servers"]
async fn under_constant_writes_snapshot_and_stream_have_no_gap_and_no_duplicate() {
    for flavor in FLAVORS {
        let pipeline = Pipeline::start(flavor, &[]).await;
        create_counters(&pipeline.db).await;
        under_writes(&pipeline.db, pipeline.capture(json!({}))).await;
        pipeline.catch_up().await;
        let events = pipeline.assert_converged("t").await;
        assert_eq!(pipeline.count("snapshots_without_lock").await, Value::Null);
        assert_eq!(steps(&events), BTreeSet::from([1]), "{flavor:?}");
        assert!(
            events.iter().any(|event| event.value["op"] == "r" && event.value["after"]["n"] != 0)
        );
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_killed_snapshot_shows_its_progress_and_resumes_after_its_last_key() {
    const ROWS: u32 = 4_000;
    for flavor in FLAVORS {
        let mut pipeline = Pipeline::start(flavor, &[]).await;
        // The key sorts differently from its bytes, its labels and its value as a signed number.
        let create = format!(
            "CREATE TABLE t (e enum('z', 'a'), s varchar(9) CHARSET latin1, u bigint unsigned, id int, n int, \
             pad text, PRIMARY KEY (e, s, u)); INSERT INTO t SELECT 1 + i % 2, ELT(1 + i % 3, 'é', 'F', 'a''\\\\'), \
             18446744073709551615 - i, i, 0, REPEAT('x', 500) FROM {}",
            numbers(ROWS)
        );
        pipeline.db.sql(&create).await;
        let proxy = Proxy::to(pipeline.db.port).await;
        proxy.block_responses_after(1_200_000);
        pipeline.odeon.create(NAME, pipeline.config(json!({"database.port": proxy.port}))).await;
        wait_until("a stored key", async || pipeline.offset().await["snapshot_key"].is_string())
            .await;
        wait_for("the progress", async || {
            let status = pipeline.running_status().await;
            status.contains("snapshot of test.t (table 1 of 2)").then_some(()).ok_or(status)
        })
        .await;
        let start = pipeline.offset().await;
        pipeline.odeon.nodes[0].kill();
        // Odd ids sort into the second half of the table, most of which the proxy has held back.
        pipeline
            .db
            .sql("UPDATE t SET n = 1 WHERE id % 50 = 1; DELETE FROM t WHERE id % 101 = 0")
            .await;
        proxy.heal();
        pipeline.odeon.restart(0).await;
        pipeline.catch_up().await;

        let events = pipeline.assert_converged("t").await;
        let read: Vec<_> = events.iter().filter(|event| event.value["op"] == "r").collect();
        let keys: BTreeSet<_> = read.iter().map(|event| event.key.to_string()).collect();
        assert_eq!(keys.len(), read.len(), "a row was read twice");
        assert!(read.iter().all(|event| event.value["source"]["pos"] == start["pos"]));
        assert!(
            read.iter().any(|event| event.value["after"]["n"] == 1),
            "the snapshot had ended before the kill"
        );
        assert_eq!(
            events.iter().filter(|event| event.value["op"] == "u").count() as u32,
            ROWS / 50
        );
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_snapshot_converges_without_the_privilege_to_lock() {
    for args in [&[][..], &["--gtid-mode=OFF"]] {
        let pipeline = Pipeline::start(Flavor::MySql, args).await;
        create_counters(&pipeline.db).await;
        let account = "CREATE USER reader; GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO reader";
        pipeline.db.sql(account).await;
        under_writes(
            &pipeline.db,
            pipeline.capture(json!({"database.user": "reader", "database.password": ""})),
        )
        .await;
        pipeline.catch_up().await;
        let events = pipeline.assert_converged("t").await;
        assert!(steps(&events).iter().all(|step| *step <= 1), "a change is missing");
        pipeline.wait_count("snapshots_without_lock", 1).await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_snapshot_waits_only_briefly_for_its_lock_and_leaves_writers_unblocked() {
    let pipeline = Pipeline::start(Flavor::MySql, &[]).await;
    create_counters(&pipeline.db).await;
    pipeline.db.sql("CREATE DATABASE other; CREATE TABLE other.held (id int)").await;
    let mut holder = pipeline.db.connect().await;
    holder.query_drop("LOCK TABLES other.held WRITE").await.unwrap();
    pipeline.capture(json!({})).await;
    pipeline.catch_up().await;
    pipeline.wait_count("snapshots_without_lock", 1).await;
    holder.query_drop("UNLOCK TABLES").await.unwrap();

    // A flush would block this table's writers until the statement ends.
    let report = holder.query_drop("SELECT SLEEP(600) FROM t WHERE id = 0");
    let second_snapshot = async {
        let running = "SELECT id FROM information_schema.PROCESSLIST WHERE INFO LIKE 'SELECT SLEEP%' AND TIME > 1";
        wait_until("a long statement", async || !pipeline.db.sql(running).await.is_empty()).await;
        pipeline.odeon.create(NAME, pipeline.config(json!({"snapshot.mode": "always"}))).await;
        pipeline.odeon.consume("cdc.test.t", 2 * COUNTERS as usize).await;
        pipeline.db.sql("SET lock_wait_timeout = 5; UPDATE t SET n = 1 WHERE id = 1").await;
    };
    tokio::select! {
        biased;
        ended = report => panic!("the statement has ended: {ended:?}"),
        () = second_snapshot => {}
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn snapshot_modes_decide_what_is_read() {
    let pipeline = Pipeline::start(Flavor::MariaDb, &[]).await;
    pipeline.db.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await;
    let once =
        json!({"snapshot.mode": "initial_only", "topic.prefix": "once", "database.server.id": 2});
    pipeline.odeon.create("once", pipeline.config(once)).await;
    pipeline.odeon.consume("once.test.t", 1).await;
    pipeline.capture(json!({"snapshot.mode": "no_data", "heartbeat.interval.ms": 100})).await;
    pipeline.db.sql("INSERT INTO t VALUES (2)").await;
    pipeline.catch_up().await;
    assert_eq!(pipeline.rows("t").await, [json!({"id": 2})]);
    let [only] = &pipeline.odeon.consume_all("once.test.t").await[..] else {
        panic!("initial_only streams")
    };
    assert_eq!(only.value["source"]["snapshot"], "last");
    assert_eq!(
        pipeline.odeon.consume("__debezium-heartbeat.cdc", 3).await[2].key,
        json!({"serverName": NAME})
    );
}
