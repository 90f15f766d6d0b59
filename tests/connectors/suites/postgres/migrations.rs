//! DDL that the log does not show: renames, swaps, partitions and inheritance.

use super::*;

fn swap(table: &str) -> String {
    format!(
        "create table fresh (like {table} including all); insert into fresh table {table};
        insert into fresh select max(id) + 1 from fresh; drop table {table}; alter table fresh rename to {table}"
    )
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_snapshot_survives_renames_and_swaps_and_ends_on_current_rows() {
    let (database, odeon) = start(
        "create table m (id int primary key, note text);
        insert into m select generate_series(1, 1000), repeat('x', 500);
        create table n (id int primary key, v int); insert into n values (1, 1);
        create table o (like n including all); insert into o table n;
        create table p (like n including all); insert into p table n",
    )
    .await;
    let proxy = Proxy::to(database.port).await;
    proxy.block_responses_after(200_000);
    odeon.create("pg", config(proxy.port, json!({}))).await;
    wait_until("the snapshot to be inside m", async || proxy.response_bytes() >= 200_000).await;
    database
        .sql(
            "update o set v = 5; alter table o add state text default 'new';
        alter table o rename v to total",
        )
        .await;
    database.sql(&format!("alter table n rename to a; {}", swap("p"))).await;
    proxy.heal();
    let current = "r {id:1,state:new,total:5}";
    assert_eq!(summary(&odeon.consume("pg.public.o", 3).await), [current, "u {id:1,v:5}", current]);
    converges(&database, &odeon, "a").await;
    converges(&database, &odeon, "p").await;
    assert_eq!(odeon.consume_all("pg.public.m").await.len(), 1000);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn partitions_children_keys_and_types_are_right_after_a_lag() {
    let (database, odeon) = start(
        "create table t_parts (id int primary key) partition by list (id);
        create table p1 partition of t_parts for values in (1); create table p2 partition of t_parts for values in (2);
        create table p3 (id int primary key); insert into p3 values (3);
        create table t_parent (id int primary key); create table child (own int, primary key (id)) inherits (t_parent);
        insert into child values (1, 1); create domain amount as int;
        create table t_keys (tenant int, id amount, primary key (tenant, id)); alter table t_keys replica identity full;
        create table later (id int primary key); insert into later values (1)",
    )
    .await;
    let including = |list| {
        config(
            database.port,
            all_tables(json!({"table.include.list": list, "skipped.operations": "none"})),
        )
    };
    odeon.create("pg", including("public.t_.*")).await;
    converges(&database, &odeon, "t_parent").await;
    stop(&database, &odeon).await;
    for step in [
        "insert into t_parts values (1); truncate p2; truncate t_parts; insert into t_parts values (2)",
        "alter table t_parts attach partition p3 for values in (3); drop table p2",
        "insert into child values (2, 2); truncate only t_parent; insert into t_keys values (1, 2)",
        "alter table t_keys rename id to number; alter table t_keys alter number type int; drop domain amount",
    ] {
        database.sql(step).await;
    }
    odeon.create("pg", including("public.t_.*,public.later")).await;
    odeon.resume_connector("pg").await;
    assert_eq!(
        summary(&odeon.consume("pg.public.t_parts", 4).await),
        ["c {id:1}", "t null", "c {id:2}", "r {id:3}"]
    );
    assert_eq!(summary(&odeon.consume_all("pg.public.t_parent").await), ["r {id:1}", "c {id:2}"]);
    assert_eq!(odeon.consume("pg.public.t_keys", 1).await[0].key, json!({"tenant": 1, "id": 2}));
    converges(&database, &odeon, "later").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_publication_follows_swaps_or_the_task_says_why_not() {
    let (database, odeon) = start(
        "create table t (id int primary key); insert into t values (1);
        create table kept (id int primary key, g int generated always as (id * 2) stored);
        create table computed (id int primary key, g int generated always as (id * 2) virtual);
        alter table kept replica identity full; alter table computed replica identity full;
        insert into kept values (1)",
    )
    .await;
    let errors = odeon.validate(config(database.port, strict(json!({})))).await;
    assert_contains(&errors, r#"on these tables: "public"."computed"."#);
    let with_mode = |mode| {
        config(
            database.port,
            json!({"table.include.list": "public.(t|kept)", "publication.autocreate.mode": mode}),
        )
    };
    odeon.create("pg", with_mode("filtered")).await;
    wait_streaming(&database, 1).await;
    database.sql(&format!("update kept set id = 2; {}", swap("t"))).await;
    converges(&database, &odeon, "kept").await;
    converges(&database, &odeon, "t").await;
    assert_contains(&odeon.log(), "tables_replaced_unpublished");
    let gap = "alter publication dbz_publication drop table t; insert into t values (9);
        alter publication dbz_publication add table t";
    database.sql(gap).await;
    converges(&database, &odeon, "t").await;

    stop(&database, &odeon).await;
    odeon.create("pg", with_mode("disabled")).await;
    database.sql(&swap("t")).await;
    odeon.resume_connector("pg").await;
    run_advice(&database, &odeon.wait_reported("pg", "is not streamed").await).await;
    converges(&database, &odeon, "t").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_prepared_row_arrives_and_keeps_its_large_value_under_a_new_key() {
    let (database, odeon) =
        tokio::join!(Postgres::start_with(&["max_prepared_transactions=1"], None), Odeon::start());
    database.sql("create table t (id int primary key, a int2[]); alter table t alter a set storage external").await;
    database
        .sql(
            "begin; insert into t values (1, array_fill(7, '{3000}')); prepare transaction 'early'",
        )
        .await;
    odeon.create("pg", config(database.port, json!({}))).await;
    let slots = "select count(*) from pg_replication_slots";
    wait_until("the slot to wait", async || database.value(slots).await == "1").await;
    database.sql("commit prepared 'early'").await;
    converges(&database, &odeon, "t").await;
    database.sql("update t set id = 2").await;
    let headers = json!(converges(&database, &odeon, "t").await[3].headers);
    assert_eq!(headers["__odeon.unavailable"], "a");
    assert!(!headers["__odeon.reread"].is_null());
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_partitioned_table_that_is_swapped_in_streams_under_its_new_name() {
    let (database, odeon) =
        start("create table t (id int primary key); insert into t values (1)").await;
    let variants = [
        ("leaf", "public.(t|mark)", false),
        ("root", "public.(t|mark)", true),
        ("every", ".*", true),
    ];
    for (name, tables, via_root) in variants {
        let settings = json!({
            "topic.prefix": name, "slot.name": name, "publication.name": name, "table.include.list": tables,
            "publish.via.partition.root": via_root,
        });
        odeon.create(name, config(database.port, all_tables(settings))).await;
    }
    wait_streaming(&database, 3).await;
    // The publications must also allow the update of a later table with a generated column.
    database.sql(
        "create table fresh (id int primary key) partition by list (id); create table part partition of fresh default;
        insert into fresh table t; create table mark (n int, g int generated always as (n) stored);
        alter table mark replica identity full; insert into mark values (1); update mark set n = 2",
    ).await;
    for (name, ..) in variants {
        odeon.consume(&format!("{name}.public.mark"), 2).await;
    }
    database
        .sql("alter table t rename to old; alter table fresh rename to t; update t set id = 2")
        .await;
    let expected = table(&database, "t", &["id"]).await;
    for (name, ..) in variants {
        odeon.consume_until(&format!("{name}.public.t"), |events| replay(events) == expected).await;
    }
}
