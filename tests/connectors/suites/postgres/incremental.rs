//! Incremental snapshots: signals, keys of every kind, and commits that are not visible yet.

use super::*;

async fn signal(odeon: &Odeon, data: Value) -> (u16, Value) {
    let signal = json!({"type": "execute-snapshot", "data": data});
    odeon.rest("POST", "/connectors/pg/signals", Some(signal)).await
}

async fn wait_progress(odeon: &Odeon, part: &str) {
    wait_for(part, async || {
        let progress = odeon.describe("pg").await["tasks"][0]["progress"].to_string();
        progress.contains(part).then_some(()).ok_or(progress)
    })
    .await;
}

/// The column `n` of a table's events, sorted.
async fn numbers(odeon: &Odeon, table: &str, count: usize) -> Vec<i64> {
    let events = odeon.consume(&format!("pg.public.{table}"), count).await;
    let mut numbers: Vec<_> =
        events.iter().map(|event| event.value["after"]["n"].as_i64().unwrap()).collect();
    numbers.sort_unstable();
    numbers
}

#[tokio::test]
#[ignore = "needs servers"]
async fn every_row_is_read_once_with_any_key_and_a_grant_on_the_parent() {
    let (database, odeon) = start(
        "create schema x; create extension citext schema x; create extension ltree schema x;
        create schema private; create type private.secret as (a int);
        create type size as enum ('s', 'm', 'l'); create domain shirt as size; create type pair as (a int, b text);
        create view s as select generate_series(1, 7) n;
        create role reader login replication password 'secret'; grant usage on schema x to reader;
        create table hashed (n int primary key, twice int generated always as (n * 2) stored) partition by hash (n);
        create table h0 partition of hashed for values with (modulus 2, remainder 0);
        create table h1 partition of hashed for values with (modulus 2, remainder 1);
        insert into hashed table s; create table keyless as table s; grant select on hashed, keyless to reader;
        create publication dbz_publication for all tables",
    )
    .await;
    let keys = [
        "(array['a', 'B', 'c'])[n % 3 + 1]::x.citext",
        "('a.' || n % 3)::x.ltree",
        "(enum_range(null::size))[n % 3 + 1]::shirt",
        "row(nullif(n % 3, 0), 'it''s \\')::pair",
        "row(n % 3)::private.secret",
        "(array['a', 'B', 'ä'])[n % 3 + 1]::char(3) collate \"und-x-icu\"",
        "(array['infinity', '0044-03-15 BC', '2000-01-01'])[n % 3 + 1]::date",
        "(array['NaN', '0.1', '-0'])[n % 3 + 1]::real",
        "array[n % 3, null]",
        "(n % 3)::bit(4)",
    ];
    let mut tables = vec!["hashed".to_owned(), "keyless".to_owned()];
    for (index, key) in keys.iter().enumerate() {
        let name = format!("k{index}");
        database.sql(&format!(
            "create table {name} as select {key} as k, n, 0 as hidden from s; alter table {name} add primary key (k, n);
            grant select on {name} to reader"
        )).await;
        tables.push(name);
    }
    let settings = json!({
        "database.user": "reader", "database.password": "secret", "incremental.snapshot.chunk.size": 2,
        "table.exclude.list": "public.h[01]", "column.exclude.list": ".*hidden",
    });
    odeon.create("pg", config(database.port, settings)).await;
    wait_streaming(&database, 1).await;
    assert_eq!(signal(&odeon, json!({"data-collections": ["public.h0"]})).await.0, 400);
    assert_eq!(signal(&odeon, json!({"data-collections": [".*"]})).await.0, 200);
    for table in tables {
        assert_eq!(
            numbers(&odeon, &table, 14).await,
            [1, 1, 2, 2, 3, 3, 4, 4, 5, 5, 6, 6, 7, 7],
            "{table}"
        );
    }
    let last = odeon.consume("pg.public.k0", 14).await.remove(13).value;
    assert_eq!(last["source"]["snapshot"], "incremental");
    assert_eq!(last["after"], json!({"k": "c", "n": 5}));

    database.sql("alter table k0 rename k to renamed").await;
    odeon.wait_reported("pg", "public.k0 may lack").await;
    signal(&odeon, json!({"data-collections": ["public.k0"]})).await;
    assert_eq!(odeon.consume("pg.public.k0", 21).await[20].key, json!({"renamed": "c", "n": 5}));
}

#[tokio::test]
#[ignore = "needs servers"]
async fn signals_come_by_table_and_topic_and_wait_for_invisible_commits() {
    let (database, mut odeon) = start(
        "create table t (id int primary key, n int); insert into t values (1, 1), (2, 2), (3, 3);
        create table signals (id text primary key, type text, data text)",
    )
    .await;
    let settings = json!({
        "snapshot.mode": "no_data", "table.include.list": "public.t", "signal.data.collection": "public.signals",
        "signal.enabled.channels": "source,kafka", "signal.kafka.topic": "signals",
    });
    odeon.create_topic("signals", 1).await;
    odeon.create("pg", config(database.port, settings)).await;
    wait_streaming(&database, 1).await;
    let only = |filter: &str| {
        json!({
            "data-collections": ["public.t"],
            "additional-conditions": [{"data-collection": "public.t", "filter": filter}],
        })
    };
    let (invalid, valid) = (only("missing = 1"), only("id = 1"));
    database.sql(&format!(
        "insert into signals values ('a', 'execute-snapshot', '{{'), ('b', 'execute-snapshot', '{invalid}'),
            ('c', 'execute-snapshot', '{valid}')"
    )).await;
    assert_eq!(numbers(&odeon, "t", 1).await, [1]);
    assert_contains(&odeon.log(), "the incremental snapshot was given up");
    let value = json!({"type": "execute-snapshot", "data": only("id = 2")}).to_string();
    odeon.produce_records([odeon_client::Record::to("signals").key("pg").value(value)]).await;
    assert_eq!(numbers(&odeon, "t", 2).await, [1, 2]);

    database.sql("alter system set synchronous_standby_names = absent").await;
    database.sql("update t set n = 4 where id = 3").await;
    odeon.consume("pg.public.t", 3).await;
    database.sql("select pg_reload_conf()").await;
    // The checkpointer applies the setting.
    database.sql("checkpoint").await;
    let snapshot = async {
        odeon.consume("pg.public.t", 4).await;
        signal(&odeon, only("id = 3")).await;
        wait_progress(&odeon, "synchronous standby").await;
        let waits = odeon.log().matches("snapshot is waiting").count();
        odeon.restart(0).await;
        wait_until("the new task to wait", async || {
            odeon.log().matches("snapshot is waiting").count() > waits
        })
        .await;
        database.sql("alter system reset synchronous_standby_names").await;
        database.sql("select pg_reload_conf()").await;
    };
    tokio::join!(database.sql("update t set n = 5 where id = 3"), snapshot);
    assert_eq!(
        summary(&odeon.consume("pg.public.t", 5).await)[3..],
        ["u {id:3,n:5}", "r {id:3,n:5}"]
    );

    odeon.create("pg", config(database.port, json!({"snapshot.mode": "initial_only"}))).await;
    wait_progress(&odeon, "initial_only").await;
    signal(&odeon, only("id = 1")).await;
    assert_eq!(summary(&odeon.consume("pg.public.t", 6).await)[5], "r {id:1,n:1}");
}
