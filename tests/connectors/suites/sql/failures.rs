//! Bad records, deadlocks, outages and kills.

use serde_json::{Value, json};

use super::{Kind, Setup, dead_letters};
use crate::harness::{Proxy, merged, wait_for, wait_until};

on_each_database!(
    a_bad_record_does_not_take_its_batch_along,
    a_deadlock_is_retried,
    an_outage_is_shown_and_both_connectors_resume,
    the_offsets_table_makes_inserts_exactly_once,
);

fn numbered(ids: std::ops::Range<i32>) -> impl Iterator<Item = (Value, Value)> {
    ids.map(|id| (json!(id), json!({"n": id})))
}

async fn a_bad_record_does_not_take_its_batch_along(kind: Kind) {
    let setup = Setup::start(kind).await;
    let columns = "(id int PRIMARY KEY, n smallint NOT NULL CHECK (n >= 0), name varchar(3))";
    setup.sql(&format!("CREATE TABLE t {columns}; CREATE TABLE strict_t {columns}")).await;
    let mut records: Vec<_> = numbered(0..300).collect();
    let bad = [
        (5, json!({"n": -1})),
        (6, json!({"n": 40_000})),
        (70, json!({"n": null})),
        (71, json!({"n": "many"})),
        (150, json!({"n": 1, "name": "too long"})),
        (200, json!({"n": 1, "unknown": 1})),
        (250, json!("text")),
        (299, Value::Null),
    ];
    for (index, value) in &bad {
        records[*index].1 = value.clone();
    }
    setup.odeon.produce("t", records).await;
    setup.odeon.create("sink", setup.sink(dead_letters())).await;
    let dead = setup.odeon.consume("dead", bad.len()).await;
    let letters =
        dead.iter().map(|event| (event.key.as_u64().unwrap() as usize, event.value.clone()));
    assert_eq!(letters.collect::<Vec<_>>(), bad);
    let reason = dead[5].headers["__connect.errors.exception.message"].to_string();
    assert!(reason.contains("auto.evolve=true"), "{reason}");
    setup.wait_rows("SELECT count(*) FROM t", &["292"]).await;

    // Without tolerance the task fails at the first, and has written nothing after it.
    setup.odeon.create("strict", setup.sink(json!({"table.name.format": "strict_t"}))).await;
    let trace = setup.odeon.wait_fatal("strict").await;
    assert!(trace.contains("offset 5 of t-0"), "{trace}");
    assert_eq!(setup.sql("SELECT count(*), max(id) FROM strict_t").await, [["5", "4"]]);
}

async fn a_deadlock_is_retried(kind: Kind) {
    let setup = Setup::start(kind).await;
    setup.sql("CREATE TABLE t (id int PRIMARY KEY, n int); CREATE TABLE weight (n int)").await;
    setup.sql("INSERT INTO t VALUES (1, 0), (2, 0)").await;
    // PostgreSQL ends the transaction that looks for a deadlock first, and MySQL the one that has written less.
    let (prepare, waiting) = setup.pick(
        ("SET deadlock_timeout = '1h'", "SELECT count(*) FROM pg_locks WHERE NOT granted"),
        (
            "INSERT INTO weight VALUES (1), (2), (3), (4), (5), (6), (7), (8), (9)",
            "SHOW GLOBAL STATUS LIKE 'Innodb_row_lock_current_waits'",
        ),
    );
    if kind == Kind::Postgres {
        setup.sql("ALTER ROLE test SET deadlock_timeout = '4s'").await;
    }
    let mut other = setup.session().await;
    other.run(&format!("BEGIN; {prepare}; UPDATE t SET n = -1 WHERE id = 2")).await;
    setup.odeon.produce("t", numbered(1..3)).await;
    setup.odeon.create("sink", setup.sink(json!({}))).await;
    wait_until("the sink to wait for row 2", async || {
        setup.sql(waiting).await[0].last().unwrap() == "1"
    })
    .await;
    other.run("UPDATE t SET n = -1 WHERE id = 1; COMMIT").await;
    setup.wait_rows("SELECT * FROM t ORDER BY id", &["1|1", "2|2"]).await;
    wait_for("the deadlock to be counted", async || {
        let task = setup.odeon.describe("sink").await["tasks"][0].take();
        (task["counts"]["deadlocks"] == 1).then_some(()).ok_or(task)
    })
    .await;
}

async fn an_outage_is_shown_and_both_connectors_resume(kind: Kind) {
    let setup = Setup::start(kind).await;
    setup.sql("CREATE TABLE t (id int PRIMARY KEY, n int)").await;
    let proxy = Proxy::to(setup.port()).await;
    let url = json!({"connection.url": setup.url(proxy.port)});
    let source = json!({"mode": "incrementing", "incrementing.column.name": "id"});
    setup.odeon.produce("t", numbered(0..3)).await;
    setup.odeon.create("sink", setup.sink(merged(dead_letters(), url.clone()))).await;
    setup.odeon.create("source", setup.source(merged(source, url))).await;
    setup.odeon.consume("db-t", 3).await;

    proxy.reject();
    setup.odeon.produce("t", numbered(3..6)).await;
    for name in ["sink", "source"] {
        wait_for("the status to name the server", async || {
            let task = setup.odeon.describe(name).await["tasks"][0].take();
            let names_server =
                task["trace"].to_string().contains(&format!("127.0.0.1:{}", proxy.port));
            (names_server && task["state"] != "RUNNING" && task["retrying"] == true)
                .then_some(())
                .ok_or(task)
        })
        .await;
    }
    proxy.heal();
    let events = setup.odeon.consume("db-t", 6).await;
    assert_eq!(
        events.iter().map(|event| &event.value["id"]).collect::<Vec<_>>(),
        [0, 1, 2, 3, 4, 5]
    );
    setup.odeon.wait_state("sink", "RUNNING").await;
    assert!(setup.odeon.consume_all("dead").await.is_empty());
}

async fn the_offsets_table_makes_inserts_exactly_once(kind: Kind) {
    let mut setup = Setup::start(kind).await;
    setup.sql("CREATE TABLE t (n int CHECK (n <> 105))").await;
    let keys = json!({
        "insert.mode": "insert",
        "pk.mode": "none",
        "pk.fields": null,
        "batch.size": "7",
        "offsets.table": "offsets",
        // After its first commit the group's offset stays behind the table.
        "odeon.flush.interval.ms": "600000",
    });
    let counts = "SELECT count(*), count(DISTINCT n) FROM t";
    setup.odeon.produce("t", numbered(0..100)).await;
    setup.odeon.create("sink", setup.sink(merged(dead_letters(), keys))).await;
    setup.odeon.wait_caught_up("sink").await;
    setup.odeon.produce("t", numbered(100..200)).await;
    setup.wait_rows(counts, &["199|199"]).await;
    setup.odeon.restart(0).await;
    setup.odeon.produce("t", numbered(200..210)).await;
    setup.wait_rows(counts, &["209|209"]).await;
    // The kill may have preceded the dead letter, so it is written again.
    let dead = setup.odeon.consume_until("dead", |letters| {
        let mut reasons =
            letters.iter().map(|letter| &letter.headers["__connect.errors.exception.message"]);
        reasons.any(|reason| reason.to_string().contains("before a restart"))
    });
    assert!(dead.await.iter().all(|letter| letter.key == 105));

    // Another task writes the next records. This one is fenced, and continues after them.
    setup.sql("INSERT INTO t VALUES (210), (211); UPDATE offsets SET next_offset = 212").await;
    setup.odeon.produce("t", numbered(210..215)).await;
    setup.wait_rows(counts, &["214|214"]).await;

    let partition = json!({"kafka_topic": "t", "kafka_partition": 0});
    let rewind = json!({"offsets": [{"partition": partition, "offset": {"kafka_offset": 205}}]});
    for (method, body, expected) in [("PATCH", Some(rewind), "10|10"), ("DELETE", None, "214|214")]
    {
        setup.odeon.stop_connector("sink").await;
        setup.sql("DELETE FROM t").await;
        setup.odeon.expect(method, "/connectors/sink/offsets", body).await;
        setup.odeon.resume_connector("sink").await;
        setup.wait_rows(counts, &[expected]).await;
    }
}
