//! The problem of one table is reported, stops no other table, and ends with its remedy.

use super::*;

/// The user `app` owns the table `t`, and stands for a cloud provider's administrator.
const SETUP: &str = "create role neon_superuser; create role app login replication password 'secret';
    grant neon_superuser to app; grant create on database test to app;
    create table t (id serial primary key); alter table t owner to app; insert into t default values";

async fn capture(changes: Value) -> (Postgres, Odeon) {
    let (database, odeon) = start(SETUP).await;
    odeon.create("pg", config(database.port, changes)).await;
    wait_streaming(&database, 1).await;
    (database, odeon)
}

async fn assert_streams(database: &Postgres, odeon: &Odeon) {
    database.sql("insert into t default values").await;
    converges(database, odeon, "t").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_table_that_cannot_be_published_joins_after_its_remedy() {
    let (database, odeon) =
        capture(json!({"database.user": "app", "database.password": "secret"})).await;
    let cases = [
        ("keyless", "create table keyless (id int unique); alter table keyless owner to app"),
        ("fast", "create unlogged table fast (id int primary key); alter table fast owner to app"),
        ("theirs", "create table theirs (id int primary key)"),
        (
            "computed",
            "create table computed (id int primary key, g int generated always as (id) virtual);
            alter table computed replica identity full, owner to app",
        ),
    ];
    for (name, create) in cases {
        database.sql(&format!("{create}; insert into {name} values (1), (2)")).await;
        let problem = odeon.wait_reported("pg", name).await;
        database.sql(&format!("delete from {name} where id = 1")).await;
        assert_streams(&database, &odeon).await;
        run_advice(&database, &problem).await;
        let topic = format!("pg.public.{name}");
        odeon.consume(&topic, 1).await;
        database.sql(&format!("delete from {name}")).await;
        assert_eq!(summary(&odeon.consume(&topic, 3).await), ["r {id:2}", "d {id:2}", "tombstone"]);
        odeon.wait_unreported("pg", "").await;
    }
    assert_eq!(odeon.describe("pg").await["tasks"][0]["restarts"], 0);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_connector_starts_beside_a_table_without_a_key_and_health_names_it() {
    let (database, odeon) = start(&format!("{SETUP}; create table saved as table t")).await;
    odeon.create("pg", config(database.port, json!({}))).await;
    assert_streams(&database, &odeon).await;
    database.sql("delete from saved").await;
    let health = || {
        let mut command = std::process::Command::new(Odeon::binary());
        let output = command.args(["cluster", "health", "-b", &odeon.bootstrap]).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    wait_until("health to name the table", async || health().contains("saved")).await;
    odeon.create("pg", config(database.port, json!({"table.exclude.list": "public.saved"}))).await;
    assert_streams(&database, &odeon).await;
    odeon.wait_unreported("pg", "").await;
    wait_until("health to recover", async || !health().contains("saved")).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn the_report_of_missed_deletes_outlasts_the_snapshot_and_a_restart() {
    let (database, mut odeon) = capture(json!({})).await;
    database
        .sql("create table u (id int primary key); insert into u select generate_series(1, 5)")
        .await;
    converges(&database, &odeon, "u").await;
    let cases = [
        [
            "create table v (like u including all); insert into v table u offset 1",
            "drop table u; alter table v rename to u",
        ],
        ["drop table u", "create table u (id int primary key); insert into u values (7), (8)"],
        [
            "alter table u drop constraint u_pkey",
            "delete from u where id = 7; alter table u add primary key (id)",
        ],
    ];
    for [first, second] in cases {
        let before = odeon.consume_all("pg.public.u").await.len();
        database.sql(first).await;
        assert_streams(&database, &odeon).await;
        // The server rejects the delete until the connector has taken the table out of its publication.
        wait_for(second, async || database.try_sql(second).await).await;
        converges_from(before, &database, &odeon, "u").await;
        odeon.restart(0).await;
        assert_streams(&database, &odeon).await;
        let problem = odeon.wait_reported("pg", "public.u may lack").await;
        let emptied = odeon.consume_all("pg.public.u").await.len();
        odeon.run_printed(&problem).await;
        converges_from(emptied, &database, &odeon, "u").await;
        odeon.wait_unreported("pg", "").await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_table_whose_events_cannot_be_built_waits_for_its_remedy() {
    let avro = all_tables(json!({"field.name.adjustment.mode": "avro"}));
    let (database, odeon) = capture(avro.clone()).await;
    database.sql(r#"create table u (id int primary key, "a b" int, a_b int); insert into u values (1, 2, 3)"#).await;
    let problem = odeon.wait_reported("pg", "is waiting: two columns").await;
    assert_streams(&database, &odeon).await;
    odeon.create("pg", config(database.port, merged(avro, printed_settings(&problem)))).await;
    converges(&database, &odeon, "u").await;

    database.sql("create table keyless as select 1 id").await;
    run_advice(&database, &odeon.wait_reported("pg", "rejects UPDATE").await).await;
    database.sql("update keyless set id = 2").await;
    assert_eq!(summary(&odeon.consume("pg.public.keyless", 2).await), ["c {id:1}", "u {id:2}"]);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn locked_tables_are_named_and_delay_no_other() {
    let (database, odeon) = capture(json!({})).await;
    database.sql("create table u (id serial primary key); insert into u default values").await;
    converges(&database, &odeon, "u").await;
    stop(&database, &odeon).await;
    let writes = "insert into u default values; create table v (id int primary key); insert into v values (1);
        create table w (id int primary key); insert into w values (1)";
    database.sql(writes).await;
    let migration = database.connect(USER).await;
    migration.batch_execute("begin; lock u, v").await.unwrap();
    odeon.resume_connector("pg").await;
    assert_streams(&database, &odeon).await;
    converges(&database, &odeon, "w").await;
    odeon.run_printed("`odeon connector snapshot pg public.u`").await;
    for name in ["u", "v"] {
        odeon.wait_reported("pg", &format!("holds a lock on table {name}")).await;
    }
    migration.batch_execute("commit").await.unwrap();
    converges(&database, &odeon, "v").await;
    odeon.wait_unreported("pg", "").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_task_that_waits_for_a_lock_names_it_and_leaves_no_session() {
    let (database, odeon) = start(SETUP).await;
    let migration = database.connect(USER).await;
    let sessions = "select count(*) from pg_stat_activity where application_name like 'odeon%'";
    // The first holds up the publication, and the second the slot.
    for (statement, lock) in
        [("lock t", "table t"), ("insert into t default values", "transaction")]
    {
        migration.batch_execute(&format!("begin; {statement}")).await.unwrap();
        odeon.create("pg", config(database.port, json!({}))).await;
        odeon.resume_connector("pg").await;
        let wait = format!("waiting for a lock on {lock}");
        wait_until(&wait, async || odeon.status("pg").await.to_string().contains(&wait)).await;
        odeon.stop_connector("pg").await;
        wait_until("the sessions to end", async || database.value(sessions).await == "0").await;
        migration.batch_execute("commit").await.unwrap();
    }
    odeon.resume_connector("pg").await;
    assert_streams(&database, &odeon).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn rows_that_pass_a_deferrable_key_on_stay_in_the_topic() {
    let (database, odeon) = capture(json!({})).await;
    let setup = "create table u (id int primary key deferrable, n int); insert into u values (1, 1), (2, 2), (3, 3)";
    database.sql(setup).await;
    run_advice(&database, &odeon.wait_reported("pg", "its key is not").await).await;
    converges(&database, &odeon, "u").await;
    for writes in [
        "update u set id = id + 1",
        "set constraints all deferred; insert into u values (2, 9); delete from u where n = 1",
    ] {
        database.sql(writes).await;
        assert_streams(&database, &odeon).await;
        converges(&database, &odeon, "u").await;
    }
}
