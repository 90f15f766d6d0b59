//! The advice of validation and of warnings, applied as printed.

use super::*;

#[tokio::test]
#[ignore = "needs servers"]
async fn the_statements_of_validation_cover_every_table_and_break_no_write() {
    let (database, odeon) = start("create role app login password 'secret'").await;
    for number in 0..12 {
        let table = format!("s{number}.t");
        database
            .sql(&format!("create schema s{number}; create table {table} (id int primary key)"))
            .await;
    }
    database.sql("create table keyless () inherits (s0.t); insert into s11.t values (0)").await;
    for (name, mode) in
        [("a", None), ("b", Some("disabled")), ("c", Some("no_tables")), ("d", Some("all_tables"))]
    {
        let own = json!({
            "database.user": "app", "database.password": "secret", "publication.autocreate.mode": mode,
            "topic.prefix": name, "slot.name": name, "publication.name": name,
        });
        let config = config(database.port, own);
        wait_until("a valid configuration", async || {
            let errors = odeon.validate(config.clone()).await;
            if !errors.is_empty() {
                run_advice(&database, &errors).await;
            }
            errors.is_empty()
        })
        .await;
        odeon.create(name, config).await;
        let topic = format!("{name}.s11.t");
        odeon.consume(&topic, 1).await;
        if mode == Some("no_tables") {
            run_advice(&database, &odeon.wait_reported(name, r#""s11"."t" is not"#).await).await;
        }
        database.sql("delete from keyless; update s11.t set id = id + 1").await;
        let rows = table(&database, "s11.t", &["id"]).await;
        odeon.consume_until(&topic, |events| replay(events) == rows).await;
        odeon.delete(name).await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn the_advised_settings_and_resets_let_the_task_run() {
    let setup = "create table t (id int primary key) partition by list (id); create table p partition of t default;
        insert into t values (1); create publication dbz_publication for table t with (publish_via_partition_root)";
    let (mut database, odeon) = start(setup).await;
    // An option of the command line would override `ALTER SYSTEM`.
    let level = database.process.args.iter_mut().find(|argument| *argument == "wal_level=logical");
    *level.unwrap() = "max_replication_slots=0".to_owned();
    database.restart().await;
    let errors = odeon.validate(config(database.port, json!({}))).await;
    run_advice(&database, &errors).await;
    assert_contains(&errors, "raise max_replication_slots");
    database.process.add_args(["-c", "max_replication_slots=4"]);
    database.restart().await;

    database.sql("select pg_create_physical_replication_slot('debezium')").await;
    let mut own = config(
        database.port,
        json!({"table.include.list": "public.p", "post.processors": "a", "slot.drop.on.stop": true}),
    );
    let steps = [
        ("set it to false", json!({"slot.drop.on.stop": false})),
        ("remove it", json!({"post.processors": null})),
        ("choose another slot.name", json!({"slot.name": "another"})),
    ];
    for (advice, change) in steps {
        assert_contains(&odeon.validate(own.clone()).await, advice);
        own = merged(own, change);
    }
    odeon.create("pg", own.clone()).await;
    odeon.wait_reported("pg", r#"as those of "public"."t"; capture that"#).await;
    odeon.create("pg", merged(own, json!({"table.include.list": "public.t"}))).await;
    converges(&database, &odeon, "t").await;

    for offset in [json!({"lsn": "x"}), json!({"txId": 1})] {
        stop(&database, &odeon).await;
        let offsets = json!({"offsets": [{"partition": {"server": "pg"}, "offset": offset}]});
        odeon.expect("PATCH", "/connectors/pg/offsets", Some(offsets)).await;
        odeon.resume_connector("pg").await;
        assert_contains(&odeon.wait_fatal("pg").await, "stop the connector and reset its offsets");
        let before = odeon.consume_all("pg.public.t").await.len();
        stop(&database, &odeon).await;
        odeon.expect("DELETE", "/connectors/pg/offsets", None).await;
        odeon.resume_connector("pg").await;
        converges_from(before, &database, &odeon, "t").await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn the_advice_of_each_warning_keeps_the_value() {
    let setup = "create table t (id int primary key, k int, d numeric(5, 2), i interval, c circle, f float8[]);
        alter table t alter f set storage external";
    let writes =
        "insert into t values (1, 7, 'NaN', '1 mon', '<(0,0),1>', array_fill(0.5, array[900]));
        update t set k = k; delete from t";
    let (database, odeon) = start(setup).await;
    let mut own = config(database.port, json!({"message.key.columns": "public.t:k"}));
    odeon.create("pg", own.clone()).await;
    wait_streaming(&database, 1).await;
    database.sql(writes).await;
    for warning in ["decimals_dropped", "intervals_flattened", "type is not supported"] {
        own = merged(own, printed_settings(&odeon.wait_logged(warning).await));
    }
    for warning in ["unchanged_values_dropped", "incomplete_keys"] {
        assert_contains(&odeon.wait_logged(warning).await, "REPLICA IDENTITY FULL");
    }
    odeon.consume("pg.public.t", 4).await;
    odeon.create("pg", own).await;
    while_stopped(&database, &odeon, &["alter table t replica identity full", writes]).await;
    let events = odeon.consume("pg.public.t", 8).await;
    let row = json!({"id": 1, "k": 7, "d": "NAN", "i": "P0Y1M0DT0H0M0S", "c": "PCgwLDApLDE+", "f": vec![0.5; 900]});
    assert_eq!((&events[5].value["after"], &events[6].key), (&row, &json!({"k": 7})));
}

#[tokio::test]
#[ignore = "needs servers"]
async fn the_advice_on_nulls_and_truncates_makes_the_copy_right() {
    for class in [None, Some("AvroConverter")] {
        let (database, odeon) =
            start("create schema copy; create table t (id int primary key, s text default 'new')")
                .await;
        // Without its converter, this key has no effect.
        let common =
            json!({"value.converter": class, "value.converter.replace.null.with.default": false});
        let source = json!({"table.include.list": "public.t", "key.converter": null, "value.converter.schemas.enable": null});
        let source = merged(config(database.port, source), common.clone());
        let sink = json!({
            "connector.class": "DebeziumSqlSink", "topics": "pg.public.t", "connection.url": database.jdbc_url(),
            "connection.username": USER, "connection.password": PASSWORD, "collection.name.format": "copy.t",
            "insert.mode": "upsert", "primary.key.mode": "record_key", "schema.evolution": "basic",
        });
        let sink = merged(sink, common);
        let copy_has = async |row: [&str; 2]| {
            wait_until("the copy", async || {
                database.try_sql("table copy.t").await.is_ok_and(|rows| rows == [row])
            })
            .await;
        };
        odeon.create_topic("pg.public.t", 1).await;
        odeon.create("pg", source.clone()).await;
        odeon.create("copy", sink.clone()).await;
        wait_streaming(&database, 1).await;
        database.sql("insert into t values (1, null); truncate t").await;
        copy_has(["1", "new"]).await;
        let nulls = odeon.wait_logged("default for a NULL").await;
        let (json, registry) = nulls.split_once("With a schema registry").unwrap();
        let nulls = printed_settings(class.map_or(json, |_| registry));
        let truncates = printed_settings(&odeon.wait_logged("truncates_skipped").await);
        let sink = merged(sink, truncates.clone());
        odeon.create("copy", sink.clone()).await;
        odeon.create("pg", merged(merged(source, nulls), truncates)).await;
        while_stopped(&database, &odeon, &["truncate t; insert into t values (2, null)"]).await;
        if class.is_none() {
            let advice = printed_settings(&odeon.wait_logged("the sink's converter").await);
            odeon.stop_connector("copy").await;
            odeon.create("copy", merged(sink, advice)).await;
            odeon.resume_connector("copy").await;
            database.sql("update t set s = null").await;
        }
        copy_has(["2", "NULL"]).await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn scenarios() {
    let database = SourceDatabase::Postgres(
        Postgres::start_with(&["max_prepared_transactions=1", "max_replication_slots=30"], None)
            .await,
    );
    crate::scenarios::run("sources", crate::scenarios::Server::Sql(database)).await;
}
