//! Changes whose parent, name or key the log does not show.

use super::*;

const EVENTS: &str = "create table events (id int primary key, n int) partition by range (id);
    create table p0 partition of events for values from (0) to (10); insert into events values (1, 1);
    create table premade (like events including all)";
const CREATE: &str = "create table p1 (n int, id int primary key)";
const ATTACH: &str = "alter table events attach partition p1 for values from (10) to (20)";
const INSERT: &str = "insert into events values (11, 1)";
const DETACH: &str = "alter table events detach partition p1";
const REMEDY: &str = "event.processing.failure.handling.mode=warn";

/// A strict connector with these settings that streams the table `events`.
async fn capture_events(setup: &str, settings: &Value) -> (Postgres, Odeon) {
    let (database, odeon) = start(setup).await;
    odeon.create("pg", config(database.port, strict(settings.clone()))).await;
    wait_streaming(&database, 1).await;
    converges(&database, &odeon, "events").await;
    (database, odeon)
}

fn only_events() -> Value {
    json!({"table.include.list": "public.events"})
}

/// Expects the task to stop with `problem`, and to continue with the setting that its error names.
async fn stops_until_tolerated(
    database: &Postgres,
    odeon: &Odeon,
    settings: Value,
    problem: &str,
    counter: &str,
) {
    let trace = odeon.wait_fatal("pg").await;
    assert_contains(&trace, problem);
    assert_contains(&trace, REMEDY);
    let (key, value) = REMEDY.split_once('=').unwrap();
    odeon.create("pg", config(database.port, merged(settings, json!({key: value})))).await;
    wait_until(counter, async || odeon.log().contains(counter)).await;
    odeon.wait_reported("pg", "may lack changes").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn the_default_publication_delivers_partitions_that_came_and_went() {
    let (database, odeon) = capture_events(EVENTS, &only_events()).await;
    let premade = "alter table events attach partition premade for values from (20) to (30);
        insert into events values (21, 1); alter table events detach partition premade";
    let standalone = "insert into p1 values (1, 12)";
    let steps =
        [CREATE, ATTACH, INSERT, DETACH, standalone, premade, "insert into events values (2, 1)"];
    while_stopped(&database, &odeon, &steps).await;
    assert_eq!(
        summary(&odeon.consume("pg.public.events", 4).await)[1..4],
        ["c {id:11,n:1}", "c {id:21,n:1}", "c {id:2,n:1}"]
    );
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_partition_whose_parent_is_unknown_stops_the_task() {
    let cases = [
        (all_tables(only_events()), DETACH),
        (all_tables(only_events()), "drop table p1"),
        (only_events(), "drop table p1; alter table events add note text"),
    ];
    for (settings, removal) in cases {
        let (database, odeon) = capture_events(EVENTS, &settings).await;
        while_stopped(&database, &odeon, &[CREATE, ATTACH, INSERT, removal]).await;
        let problem = r#"table "public"."p1" was dropped or detached"#;
        stops_until_tolerated(&database, &odeon, settings, problem, "dropped_tables_unidentified")
            .await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_partition_that_left_a_parent_without_a_key_unpublished_stops_the_task() {
    let setup = "create table events (id int not null, n int) partition by range (id);
        create table p0 partition of events (primary key (id)) for values from (0) to (10);
        insert into events values (1, 1)";
    let (database, odeon) = capture_events(setup, &only_events()).await;
    while_stopped(&database, &odeon, &[CREATE, ATTACH, INSERT, DETACH]).await;
    assert_contains(&odeon.wait_fatal("pg").await, "was dropped or detached");
    odeon
        .create("pg", config(database.port, json!({"table.include.list": "public.(events|p1)"})))
        .await;
    converges(&database, &odeon, "p1").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn ordinary_migrations_during_a_stop_keep_streaming() {
    let setup = format!(
        "{EVENTS}; create table other (like events including all) partition by range (id);
        create table o0 partition of other default; alter table p0 replica identity full"
    );
    for settings in [only_events(), all_tables(only_events())] {
        let (database, odeon) = capture_events(&setup, &settings).await;
        let steps = [
            "insert into events values (2, 1); insert into other values (1, 1); insert into premade values (1, 1)",
            "create table staging (like events including all); insert into staging values (3, 1)",
            "create table scratch (x int); insert into scratch values (1); drop table scratch",
            "alter table events rename id to number; alter table events rename number to id",
            "alter table events detach partition p0; drop table o0",
            "create table p1 partition of events for values from (10) to (20)",
            INSERT,
        ];
        while_stopped(&database, &odeon, &steps).await;
        let has =
            |id: u32| move |events: &[Event]| events.iter().any(|event| event.key["id"] == id);
        let events = odeon.consume_until("pg.public.events", has(11)).await;
        assert_eq!(summary(&events)[1..3], ["c {id:2,n:1}", "c {id:11,n:1}"]);
        database.sql("delete from p0; drop table p0; insert into events values (12, 1)").await;
        odeon.consume_until("pg.public.events", has(12)).await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_delete_under_an_unknown_name_stops_the_task_and_inserts_do_not() {
    for via_root in [true, false] {
        let settings = json!({"table.include.list": "public.(events|b|c|d)", "publish.via.partition.root": via_root});
        let (database, odeon) = capture_events(EVENTS, &settings).await;
        let steps = ["insert into events values (2, 1)", "alter table events rename to b"];
        while_stopped(&database, &odeon, &steps).await;
        converges(&database, &odeon, "b").await;
        let steps = [
            "insert into b values (3, 1)",
            "alter table b rename to c",
            "delete from c",
            "alter table c rename to d",
        ];
        while_stopped(&database, &odeon, &steps).await;
        stops_until_tolerated(
            &database,
            &odeon,
            settings,
            r#""public"."b" was renamed"#,
            "renames_not_in_log",
        )
        .await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_change_with_an_unknown_key_stops_the_task_and_a_renamed_key_does_not() {
    let setup = "create table events (id int primary key, a int not null, b int not null);
        alter table events replica identity full; insert into events values (1, 1, 1)";
    let (database, odeon) = capture_events(setup, &json!({})).await;
    let steps = [
        "insert into events values (2, 2, 2)",
        "alter table events rename id to number",
        "alter table events alter number type bigint",
    ];
    while_stopped(&database, &odeon, &steps).await;
    assert_eq!(odeon.consume("pg.public.events", 2).await[1].key, json!({"id": 2}));
    let steps = [
        "alter table events drop constraint events_pkey, add primary key (a)",
        "insert into events values (2, 3, 3)",
        "alter table events drop constraint events_pkey, add primary key (b)",
    ];
    while_stopped(&database, &odeon, &steps).await;
    stops_until_tolerated(
        &database,
        &odeon,
        json!({}),
        r#"the key of table "public"."events""#,
        "keys_not_in_log",
    )
    .await;
    let has_new_key = |events: &[Event]| events.iter().any(|event| event.key == json!({"b": 3}));
    odeon.consume_until("pg.public.events", has_new_key).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_delete_after_a_swap_stops_the_task_unless_the_new_table_was_published() {
    let setup = "create table events (id int primary key); insert into events values (1), (2), (3);
        create table first (like events including all); insert into first table events;
        create table second (like events including all); insert into second values (2), (3)";
    let (database, odeon) = capture_events(setup, &only_events()).await;
    let steps = [
        "alter publication dbz_publication add table first",
        "drop table events; alter table first rename to events",
        "delete from events where id = 1; insert into events values (4)",
    ];
    while_stopped(&database, &odeon, &steps).await;
    converges(&database, &odeon, "events").await;
    // The snapshot of the new table shows that the swap has been reviewed.
    let is_read = |event: &Event| event.key["id"] == 4 && event.value["op"] == "r";
    odeon.consume_until("pg.public.events", |events| events.iter().any(is_read)).await;
    let steps = [
        "drop table events; alter table second rename to events",
        "delete from events where id = 2",
    ];
    while_stopped(&database, &odeon, &steps).await;
    let problem = r#"table "public"."events" was replaced before"#;
    stops_until_tolerated(&database, &odeon, only_events(), problem, "tables_replaced_unpublished")
        .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn two_tables_with_one_topic_stop_the_task_also_after_a_restart() {
    let (database, odeon) =
        start("create table 订单 (id int primary key); insert into 订单 values (1)").await;
    odeon.create("pg", config(database.port, strict(json!({})))).await;
    odeon.consume("pg.public.__", 1).await;
    while_stopped(
        &database,
        &odeon,
        &["create table 客户 (id int primary key); insert into 客户 values (1)"],
    )
    .await;
    let trace = odeon.wait_fatal("pg").await;
    assert_contains(&trace, "would share the topic pg.public.__");
    let strategy = trace.split_once("topic.naming.strategy=").unwrap().1.trim();
    odeon.create("pg", config(database.port, json!({"topic.naming.strategy": strategy}))).await;
    odeon.consume("pg.public._u5ba2_u6237", 1).await;
    assert_eq!(odeon.consume_all("pg.public.__").await.len(), 1);
}
