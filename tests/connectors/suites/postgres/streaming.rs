//! Streaming through schema changes, partitions, outages and large transactions.

use super::*;

#[tokio::test]
#[ignore = "needs servers"]
async fn changes_keep_their_columns_when_the_table_was_altered_meanwhile() {
    let (database, odeon) = start("create table t (id int primary key, a int, b text)").await;
    odeon.create("pg", config(database.port, all_tables(json!({})))).await;
    wait_streaming(&database, 1).await;
    stop(&database, &odeon).await;
    let steps = [
        "insert into t values (1, 10, null)",
        "alter table t drop a, add c int; insert into t values (2, 'two', 20)",
        "update t set b = 'one' where id = 1; alter table t alter b set not null",
        "alter table t rename c to d; alter table t alter d type text; insert into t values (3, 'three', 'x')",
        "alter table t drop constraint t_pkey, add primary key (b); delete from t where id = 2",
        "create type mood as enum ('fine'); create table gone (id int primary key, m mood)",
        "insert into gone values (1, 'fine'); drop table gone; drop type mood",
    ];
    for step in steps {
        database.sql(step).await;
    }
    odeon.resume_connector("pg").await;
    let expected = [
        "c {a:10,b:null,id:1}",
        "c {b:two,c:20,id:2}",
        "u {b:one,c:null,id:1}",
        "c {b:three,d:x,id:3}",
        "d {b:two}",
        "tombstone",
    ];
    let events = odeon.consume("pg.public.t", 6).await;
    assert_eq!(summary(&events), expected);
    assert_eq!(events[0].key, json!({"id": 1}));
    assert_eq!(summary(&odeon.consume("pg.public.gone", 1).await), ["c {id:1,m:fine}"]);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_partitioned_table_is_captured_with_later_partitions() {
    let (database, odeon) = start(
        "create table orders (id int primary key, n int) partition by range (id);
        create table orders_low partition of orders for values from (0) to (10);
        insert into orders values (1, 1)",
    )
    .await;
    let parent =
        json!({"table.include.list": "public.orders", "publication.autocreate.mode": "filtered"});
    let variants = [
        ("parent", parent),
        ("root", json!({"publish.via.partition.root": true})),
        ("leaves", json!({})),
    ];
    for (name, settings) in variants {
        let own = json!({"topic.prefix": name, "slot.name": name, "publication.name": name});
        odeon.create(name, config(database.port, merged(own, settings))).await;
    }
    wait_streaming(&database, 3).await;
    let later = "create table orders_high (n int, id int not null);
        alter table orders attach partition orders_high for values from (10) to (20);
        insert into orders values (11, 2), (2, 3)";
    // A commit that waits for a standby is in the log, and not yet in the catalog.
    database.sql("alter system set synchronous_standby_names = absent").await;
    database.sql("select pg_reload_conf()").await;
    let release = async {
        let waiting =
            "select count(*) from pg_stat_activity where query like 'SELECT 1 FROM pg_locks%'";
        wait_until("the connectors wait", async || database.value(waiting).await == "3").await;
        database.sql("alter system reset synchronous_standby_names").await;
        database.sql("select pg_reload_conf()").await;
    };
    tokio::join!(database.sql(later), release);
    let [first, high, low] = ["r {id:1,n:1}", "c {id:11,n:2}", "c {id:2,n:3}"];
    // An incremental snapshot of the attached partition follows these events.
    for topic in ["parent.public.orders", "root.public.orders"] {
        assert_eq!(summary(&odeon.consume(topic, 3).await[..3]), [first, high, low]);
    }
    assert_eq!(summary(&odeon.consume("leaves.public.orders_low", 2).await), [first, low]);
    assert_eq!(summary(&odeon.consume("leaves.public.orders_high", 1).await[..1]), [high]);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn an_outage_is_shown_and_retried() {
    let mut database = Postgres::start_with(&["wal_sender_timeout=5s"], None).await;
    let (odeon, proxy) = (Odeon::start().await, Proxy::to(database.port).await);
    database.sql("create table t (id int primary key)").await;
    odeon.create("pg", config(proxy.port, json!({}))).await;
    wait_streaming(&database, 1).await;

    // A clean shutdown waits until the connector has confirmed the whole log.
    database.sql("insert into t values (1)").await;
    database.process.stop().await;
    wait_for("the status to name the server", async || {
        let trace = odeon.wait_state("pg", "FAILED").await;
        trace.contains("failed to connect to PostgreSQL at 127.0.0.1").then_some(()).ok_or(trace)
    })
    .await;
    database.restart().await;
    database.sql("insert into t values (2)").await;
    odeon.consume("pg.public.t", 2).await;

    // After a crash, the slot is back at its last checkpoint.
    database.restart().await;
    database.sql("insert into t values (3)").await;
    odeon.consume("pg.public.t", 3).await;
    odeon.wait_state("pg", "RUNNING").await;

    proxy.block();
    database.sql("insert into t values (4)").await;
    assert_contains(&odeon.wait_state("pg", "FAILED").await, "within");
    proxy.heal();
    assert_eq!(
        summary(&odeon.consume("pg.public.t", 4).await),
        ["c {id:1}", "c {id:2}", "c {id:3}", "c {id:4}"]
    );
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_large_transaction_is_committed_in_parts_and_resumed_exactly() {
    let (database, mut odeon) =
        start("create table t (id int primary key, note text default repeat('x', 200))").await;
    let proxy = Proxy::to(database.port).await;
    odeon.create("pg", config(proxy.port, json!({"provide.transaction.metadata": true}))).await;
    wait_streaming(&database, 1).await;
    // The connector looks the table up now, while the proxy lets it.
    database.sql("insert into t values (0)").await;
    odeon.consume("pg.transaction", 2).await;
    proxy.block_responses_after(proxy.response_bytes() + 400_000);
    database.sql("copy t (id) from program 'seq 1 4000'").await;
    wait_until("a part to be committed", async || {
        // The limit also holds back the periodic catalog queries.
        if proxy.holds_responses() {
            proxy.allow_responses(1_000);
        }
        offset(&odeon).await["lsn_events_processed"].is_u64()
    })
    .await;
    odeon.nodes[0].kill();
    proxy.cut();
    proxy.heal();
    odeon.restart(0).await;

    let markers = odeon.consume("pg.transaction", 4).await;
    assert_eq!(
        (&markers[3].value["status"], &markers[3].value["event_count"]),
        (&json!("END"), &json!(4000))
    );
    let events = odeon.consume("pg.public.t", 4001).await;
    for (number, event) in (1..).zip(&events[1..]) {
        assert_eq!([&event.key["id"], &event.value["transaction"]["total_order"]], [number; 2]);
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_row_over_the_limit_is_a_bad_record_only_in_a_captured_table() {
    let (database, odeon) = start(
        "create table t (id int primary key, note text); create table other (like t including all)",
    )
    .await;
    let only_t = json!({"table.include.list": "public.t", "errors.tolerance": "none"});
    odeon.create("pg", config(database.port, only_t.clone())).await;
    wait_streaming(&database, 1).await;
    let inserts = "insert into other values (1, repeat('x', 34000000)); insert into t values (1);
        insert into t select 2, note from other; insert into t values (3)";
    database.sql(inserts).await;
    assert_contains(&odeon.wait_fatal("pg").await, "the limit is 33554432");
    odeon
        .create("pg", config(database.port, merged(only_t, json!({"errors.tolerance": "all"}))))
        .await;
    assert_eq!(
        summary(&odeon.consume("pg.public.t", 2).await),
        ["c {id:1,note:null}", "c {id:3,note:null}"]
    );
    odeon.wait_reported("pg", "first for topic pg.public.t").await;

    stop(&database, &odeon).await;
    odeon.create("pg", config(database.port, json!({"table.include.list": "public.t"}))).await;
    odeon.resume_connector("pg").await;
    database.sql("insert into t select 4, note from other; insert into t values (5)").await;
    odeon.wait_reported("pg", "the limit is 33554432").await;
    assert_eq!(summary(&odeon.consume("pg.public.t", 3).await)[2], "c {id:5,note:null}");
}

#[tokio::test]
#[ignore = "needs servers"]
async fn odd_names_stay_names_and_the_heartbeat_query_runs() {
    let (database, odeon) = start(
        r#"create schema "a'b";
        create table "a'b"."t""; --" ("k\""" text primary key);
        insert into "a'b"."t""; --" values ('1');
        create table beats (at timestamptz)"#,
    )
    .await;
    let settings = json!({
        "schema.include.list": "a.b", "publication.autocreate.mode": "filtered", "publication.name": "P'u\"b, x",
        "heartbeat.interval.ms": 500, "heartbeat.action.query": "insert into beats values (now())",
    });
    odeon.create("pg", config(database.port, settings)).await;
    wait_streaming(&database, 1).await;
    database.sql(r#"insert into "a'b"."t""; --" values ('2')"#).await;
    assert_eq!(odeon.consume("pg.a_b.t___--", 2).await[1].key, json!({"k\\\"": "2"}));
    wait_until("two heartbeats", async || {
        database.value("select count(*) > 1 from beats").await == "t"
    })
    .await;
}
