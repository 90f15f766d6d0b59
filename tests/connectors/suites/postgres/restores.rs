//! A server whose log ends before the position, or has been written a second time.

use super::*;

const TABLE: &str =
    "create table t (id int primary key); create table other (id int); insert into t values (0);
    create publication dbz_publication for table t";
const FILL: &str = "insert into other select generate_series(1, 20000)";

fn only_t(database: &Postgres) -> Value {
    config(database.port, json!({"table.include.list": "public.t"}))
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_restored_data_directory_is_a_gap_also_after_later_writes() {
    let (mut database, odeon) = start(TABLE).await;
    // What the restore undoes, what is written before the task starts, and the cause.
    let cases = [
        (
            "insert into t values (1)",
            format!("insert into t values (2); {FILL}"),
            "other transactions",
        ),
        ("delete from t", FILL.to_owned(), "other transactions"),
        (
            FILL,
            format!("begin; insert into t values (3); commit; {FILL}; {FILL}"),
            "other transactions",
        ),
        (FILL, String::new(), "log ends at"),
    ];
    for (lost, later, cause) in cases {
        odeon.create("pg", only_t(&database)).await;
        wait_streaming(&database, 1).await;
        database.process.kill();
        database.directory.copy("data", "backup");
        database.restart().await;
        database.sql(lost).await;
        let end = lsn(&database, "select pg_current_wal_flush_lsn()").await;
        wait_until("the position to follow", async || {
            offset(&odeon).await["lsn_commit"].as_u64() >= Some(end)
        })
        .await;
        stop(&database, &odeon).await;
        database.process.kill();
        database.directory.copy("backup", "data");
        database.restart().await;
        database.sql(&later).await;
        odeon.resume_connector("pg").await;
        let error = odeon.wait_fatal("pg").await;
        assert_contains(&error, cause);
        while_stopped(&database, &odeon, &[FILL, FILL]).await;
        assert_eq!(odeon.wait_fatal("pg").await, error);

        let emptied = odeon.consume_all("pg.public.t").await.len();
        odeon.create("pg", merged(only_t(&database), printed_settings(&error))).await;
        converges_from(emptied, &database, &odeon, "t").await;
        let emptied = odeon.consume_all("pg.public.t").await.len();
        odeon.run_printed(&odeon.wait_reported("pg", cause).await).await;
        converges_from(emptied, &database, &odeon, "t").await;
        odeon.wait_unreported("pg", "").await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_standby_that_is_behind_the_position_is_waited_for() {
    let (primary, odeon) = start(TABLE).await;
    let link = Proxy::to(primary.port).await;
    let mut standby = primary.start_standby(link.port, &["hot_standby_feedback=on"]).await;
    odeon.create("pg", merged(only_t(&standby), json!({"snapshot.mode": "when_needed"}))).await;
    let streams = "select count(*) from pg_stat_replication where state = 'streaming'";
    wait_until("streaming to start", async || {
        primary.sql("select pg_log_standby_snapshot()").await;
        standby.value(streams).await == "1"
    })
    .await;
    standby.directory.copy("data", "backup");
    primary.sql("insert into t values (1)").await;
    converges(&primary, &odeon, "t").await;
    link.reject();
    standby.process.kill();
    standby.directory.copy("backup", "data");
    standby.restart().await;
    let wait = "waiting for the standby";
    wait_until(wait, async || odeon.status("pg").await.to_string().contains(wait)).await;
    link.heal();
    primary.sql("insert into t values (2)").await;
    assert_eq!(
        summary(&converges(&primary, &odeon, "t").await),
        ["r {id:0}", "c {id:1}", "c {id:2}"]
    );
}
