//! The problems of single tables, and the advice of errors and warnings, applied as printed.

use super::*;

const TABLE: &str =
    "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0)";

#[tokio::test]
#[ignore = "needs servers"]
async fn missed_deletes_stop_no_table_and_are_reported_until_they_are_acknowledged() {
    let mut pipeline = Pipeline::start(Flavor::MariaDb, &[]).await;
    pipeline.db.sql(TABLE).await;
    pipeline.capture(json!({"table.include.list": "test.(t|zz_marks)"})).await;
    for statements in [
        "SET binlog_format = STATEMENT; DELETE FROM t WHERE id = 1; UPDATE t SET n = 1",
        "CREATE TABLE u LIKE t; INSERT INTO u VALUES (3, 1); RENAME TABLE t TO old, u TO t",
        "DROP TABLE t; CREATE TABLE t LIKE old; INSERT INTO t VALUES (4, 1)",
    ] {
        pipeline.db.sql(statements).await;
        pipeline.wait_repaired().await;
        let row = json!({"id": pipeline.db.value("SELECT id FROM t").await.parse::<u32>().unwrap(), "n": 1});
        let rows = pipeline.rows("t").await;
        assert_eq!(rows.last(), Some(&row));
        pipeline.odeon.restart(0).await;
        pipeline.catch_up().await;
        let odeon = &pipeline.odeon;
        odeon.run_printed(&odeon.wait_reported(NAME, "test.t may lack").await).await;
        odeon.wait_unreported(NAME, "").await;
        pipeline.wait_repaired().await;
        assert_eq!(pipeline.rows("t").await[rows.len()..], [row]);
    }

    pipeline.capture(json!({})).await;
    pipeline.wait_repaired().await;
    pipeline
        .db
        .sql("CREATE TABLE v (id int PRIMARY KEY) WITH SYSTEM VERSIONING; INSERT INTO v VALUES (1)")
        .await;
    pipeline.odeon.wait_reported(NAME, "test.v").await;
    let errors = pipeline.odeon.validate(pipeline.config(json!({}))).await;
    assert!(errors.contains("exclude it"), "{errors}");
    pipeline.capture(json!({"table.exclude.list": "test.v"})).await;
    pipeline.catch_up().await;
    pipeline.odeon.wait_unreported(NAME, "").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_snapshot_that_waits_for_a_lock_names_it_and_leaves_no_session() {
    for flavor in FLAVORS {
        let pipeline = Pipeline::start(flavor, &[]).await;
        let (db, odeon) = (&pipeline.db, &pipeline.odeon);
        let mut migration = SqlSession::MySql(db.connect().await);
        migration.sql(&format!("{TABLE}; LOCK TABLES t WRITE")).await;
        odeon.create(NAME, pipeline.config(json!({}))).await;
        odeon.wait_reported(NAME, "lock on table test.t").await;
        odeon.stop_connector(NAME).await;
        let sessions =
            "SELECT count(*) FROM information_schema.PROCESSLIST WHERE STATE LIKE '%metadata lock'";
        wait_until("the session to end", async || db.value(sessions).await == "0").await;
        migration.sql("UNLOCK TABLES").await;
        odeon.resume_connector(NAME).await;
        pipeline.wait_streaming().await;
        pipeline.assert_converged("t").await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn the_advice_of_each_warning_keeps_the_value() {
    let mut pipeline = Pipeline::start(Flavor::MySql, &["--skip-log-bin"]).await;
    let errors = pipeline.odeon.validate(pipeline.config(json!({}))).await;
    assert!(errors.contains("remove skip-log-bin"), "{errors}");
    pipeline.db.process.args.retain(|argument| argument != "--skip-log-bin");
    pipeline.db.restart().await;

    let (db, odeon) = (&pipeline.db, &pipeline.odeon);
    let setup = "CREATE TABLE t (id bigint unsigned PRIMARY KEY, day date, mood enum('plain', '😀'));
        INSERT INTO t VALUES (18446744073709551615, '0001-01-01', 'plain'); CREATE USER app IDENTIFIED BY 'pw';
        GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO app";
    db.sql(setup).await;
    let mut own = json!({"database.user": "app", "database.password": "pw", "value.converter.decimal.format": "NUMERIC"});
    pipeline.capture(own.clone()).await;
    for warning in ["unsigned_values_wrapped", "years_adjusted"] {
        own = merged(own, printed_settings(&odeon.wait_logged(warning).await));
    }
    odeon.stop_connector(NAME).await;
    db.sql("UPDATE t SET mood = 2; UPDATE t SET mood = 1").await;
    odeon.create(NAME, pipeline.config(own)).await;
    odeon.resume_connector(NAME).await;
    let error = odeon.wait_state(NAME, "FAILED").await;
    assert!(error.contains("grant CREATE TEMPORARY TABLES"), "{error}");
    db.sql("GRANT CREATE TEMPORARY TABLES ON *.* TO app").await;
    pipeline.catch_up().await;
    assert_eq!(pipeline.rows("t").await[1], json!({"id": u64::MAX, "day": -719_162, "mood": "😀"}));
}

#[tokio::test]
#[ignore = "needs servers"]
async fn scenarios() {
    let database = SourceDatabase::MySql(MySql::start(Flavor::MySql).await);
    crate::scenarios::run("sources", crate::scenarios::Server::Sql(database)).await;
}
