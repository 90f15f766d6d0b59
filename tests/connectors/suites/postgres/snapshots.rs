//! Snapshots: their consistency, their resumption and their modes.

use std::cell::Cell;

use super::*;

/// Every write increments a row's version, so a gap or a duplicate shows in the versions of its key.
#[tokio::test]
#[ignore = "needs servers"]
async fn snapshot_and_stream_have_no_gap_and_no_duplicate_under_constant_writes() {
    let (database, odeon) = start(
        "create table counters (id int primary key, version int);
        insert into counters select generate_series(1, 3000), 0;
        -- An existing slot needs another way to take the snapshot than a new one.
        create publication dbz_publication for all tables",
    )
    .await;
    database.sql("select pg_create_logical_replication_slot('existing', 'pgoutput')").await;
    let is_done = Cell::new(false);
    let write = async |first: u32| {
        let session = database.connect("test").await;
        for step in (0u32..).take_while(|_| !is_done.get()) {
            let id = first + step * 397 % 1500;
            let update = format!(
                "update counters set version = version + 1 where id = {id}; select pg_sleep(0.005)"
            );
            session.batch_execute(&update).await.unwrap();
        }
    };
    let capture = async {
        for name in ["new", "existing"] {
            odeon
                .create(
                    name,
                    config(database.port, json!({"topic.prefix": name, "slot.name": name})),
                )
                .await;
            odeon.consume(&format!("{name}.public.counters"), 3100).await;
        }
        is_done.set(true);
    };
    tokio::join!(write(1), write(1501), capture);
    database.sql("insert into counters values (0, 0)").await;
    let expected = table(&database, "counters", &["id"]).await;
    for topic in ["new.public.counters", "existing.public.counters"] {
        let is_complete = |events: &[Event]| events.last().is_some_and(|last| last.key["id"] == 0);
        let (events, mut versions) =
            (odeon.consume_until(topic, is_complete).await, BTreeMap::new());
        for event in &events {
            let version = event.value["after"]["version"].as_i64().unwrap();
            let previous = versions.insert(event.key.to_string(), version);
            assert_eq!(
                previous,
                (event.value["op"] == "u").then_some(version - 1),
                "{}",
                event.value
            );
        }
        assert_eq!(replay(&events), expected);
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_killed_snapshot_shows_its_progress_and_resumes_after_its_last_key() {
    let (database, mut odeon) = start(
        r"create table early (id int primary key);
        insert into early values (1);
        create table items (shop text, id int, note text, primary key (shop, id));
        insert into items select 'it''s \ ' || n % 2, n, repeat('x', 200) from generate_series(1, 4000) n;
        analyze",
    )
    .await;
    let proxy = Proxy::to(database.port).await;
    proxy.block_responses_after(600_000);
    odeon.create("pg", config(proxy.port, json!({}))).await;
    wait_for("rows to be committed and shown", async || {
        let progress = odeon.describe("pg").await["tasks"][0]["progress"].to_string();
        let is_shown =
            progress.contains("public.items (table 2 of 2)") && progress.contains("of about 4001");
        (is_shown && offset(&odeon).await["snapshot_rows"].as_u64() > Some(1))
            .then_some(())
            .ok_or(progress)
    })
    .await;
    odeon.nodes[0].kill();
    proxy.cut();
    proxy.heal();
    // The first row has been written, and the last has not.
    let changes = "update items set note = 'new' where id in (2, 3999); delete from items where id in (4, 3997);
        insert into items values ('a', 0, 'before the key')";
    database.sql(changes).await;
    odeon.restart(0).await;

    let is_complete = |events: &[Event]| events.last().is_some_and(|last| last.key["id"] == 0);
    let events = odeon.consume_until("pg.public.items", is_complete).await;
    assert_eq!(replay(&events), table(&database, "items", &["shop", "id"]).await);
    let reads: Vec<_> = events.iter().filter(|event| event.value["op"] == "r").collect();
    assert_eq!(reads.len(), 3999, "every row but 3997 is read once");
    assert_eq!(reads[3998].value["source"]["snapshot"], "last");
    assert_eq!(reads[3998].value["after"]["note"], "new");
    assert_eq!(odeon.consume_all("pg.public.early").await.len(), 1);
}

/// A table that is rewritten after a transaction has begun appears empty to it.
#[tokio::test]
#[ignore = "needs servers"]
async fn a_table_that_is_rewritten_during_the_snapshot_is_not_lost() {
    let (database, odeon) = start(
        "create table a (id int primary key, note text);
        insert into a select generate_series(1, 1000), repeat('x', 500);
        create table b (id int primary key);
        insert into b values (1)",
    )
    .await;
    let proxy = Proxy::to(database.port).await;
    proxy.block_responses_after(200_000);
    odeon.create("pg", config(proxy.port, json!({}))).await;
    wait_until("the snapshot to be inside a", async || proxy.response_bytes() >= 200_000).await;
    database.sql("alter table b alter id type bigint").await;
    proxy.heal();
    assert_eq!(summary(&odeon.consume("pg.public.b", 1).await), ["r {id:1}"]);
    assert_eq!(odeon.consume_all("pg.public.a").await.len(), 1000);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn each_snapshot_mode_reads_what_it_should() {
    let (database, odeon) =
        start("create table t (id int primary key); insert into t values (1)").await;
    let create = async |mode: &str| {
        let own = json!({"snapshot.mode": mode, "topic.prefix": mode, "slot.name": mode});
        odeon.create(mode, config(database.port, own)).await;
    };
    create("no_data").await;
    wait_streaming(&database, 1).await;
    create("always").await;
    create("initial_only").await;
    wait_streaming(&database, 2).await;
    odeon.consume("initial_only.public.t", 1).await;
    database.sql("insert into t values (2)").await;
    odeon.consume("always.public.t", 2).await;
    for mode in ["no_data", "initial_only", "always"] {
        odeon.stop_connector(mode).await;
        odeon.resume_connector(mode).await;
        odeon.wait_state(mode, "RUNNING").await;
    }
    let always = ["r {id:1}", "c {id:2}", "r {id:1}", "r {id:2}"];
    assert_eq!(summary(&odeon.consume("always.public.t", 4).await), always);
    assert_eq!(summary(&odeon.consume("no_data.public.t", 1).await), ["c {id:2}"]);
    assert_eq!(summary(&odeon.consume_all("initial_only.public.t").await), ["r {id:1}"]);
    let slots = database.sql("select slot_name from pg_replication_slots order by 1").await;
    assert_eq!(slots, [["always"], ["no_data"]]);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_snapshot_honours_the_publications_columns_and_row_filter() {
    let (database, odeon) = start(
        "create table t (id int primary key, shown int, hidden int);
        insert into t values (1, 1, 1), (20, 2, 2);
        create publication dbz_publication for table t (id, shown) where (id > 10)",
    )
    .await;
    odeon.create("pg", config(database.port, json!({}))).await;
    wait_streaming(&database, 1).await;
    database.sql("insert into t values (2, 3, 3), (21, 4, 4)").await;
    assert_eq!(
        summary(&odeon.consume("pg.public.t", 2).await),
        ["r {id:20,shown:2}", "c {id:21,shown:4}"]
    );
}

#[tokio::test]
#[ignore = "needs servers"]
async fn no_row_is_marked_as_the_first_if_the_first_table_is_empty() {
    let setup = "create table a (id int primary key); create table b (like a including all);
        create table c (like a including all); insert into b values (1), (2)";
    let (database, odeon) = start(setup).await;
    odeon.create("pg", config(database.port, json!({}))).await;
    let events = odeon.consume("pg.public.b", 2).await;
    let marks = [0, 1].map(|index| &events[index].value["source"]["snapshot"]);
    assert_eq!(marks, ["first_in_data_collection", "last"]);
}
