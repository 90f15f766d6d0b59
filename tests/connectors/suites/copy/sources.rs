//! Unusual values, and what keeps the source from sending one table.

use super::{INCOMPLETE, ORDERS, converge, load, prepare};
use crate::generated::{mysql, postgres};
use crate::harness::{Flavor, MySql, Odeon, SourceDatabase};

/// Loads and then streams the values of `fixtures/copy/FILE`. Each line has a type and its values.
async fn check_values(odeon: &Odeon, name: &str, server: &SourceDatabase, file: &str) {
    let mut copy = prepare(odeon, name, server, server).await;
    let text = std::fs::read_to_string(format!("fixtures/copy/{file}")).unwrap();
    let types = Vec::from_iter(text.lines().map(|line| line.split_once(" ; ").unwrap()));
    let mode = copy.source.either("SELECT 1", "SET sql_mode = 'ALLOW_INVALID_DATES'");
    copy.source.sql(mode).await;
    for (at, (kind, values)) in types.iter().enumerate() {
        copy.source
            .sql(&format!("CREATE TABLE t{at} (id int PRIMARY KEY, v {kind} NOT NULL)"))
            .await;
        for (id, value) in values.split(" ; ").enumerate() {
            copy.source.sql(&format!("INSERT INTO t{at} VALUES ({id}, {value})")).await;
        }
    }
    load(&mut copy).await;
    for at in 0..types.len() {
        copy.source.sql(&format!("INSERT INTO t{at} SELECT id + 100, v FROM t{at}")).await;
    }
    copy.verify().await.expect(0);
    for at in 0..types.len() {
        let query = format!("SELECT id, concat(v) FROM t{at} ORDER BY id");
        assert_eq!(copy.target.sql(&query).await, copy.source.sql(&query).await);
    }
}

async fn mariadb() -> SourceDatabase {
    SourceDatabase::MySql(MySql::start(Flavor::MariaDb).await)
}

#[tokio::test]
#[ignore = "needs servers"]
async fn postgres_gets_unusual_values_of_postgres_exactly() {
    let (server, odeon) = tokio::join!(postgres(), Odeon::start());
    check_values(&odeon, "pg", &server, "postgres.values").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn mysql_gets_unusual_values_of_mysql_exactly() {
    let (first, second, odeon) = tokio::join!(mysql(), mariadb(), Odeon::start());
    check_values(&odeon, "my", &first, "mysql.values").await;
    check_values(&odeon, "maria", &second, "mysql.values").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_system_versioned_table_is_blocked_alone_until_it_is_an_ordinary_one() {
    let (server, odeon) = tokio::join!(mariadb(), Odeon::start());
    let mut copy = prepare(&odeon, "shop", &server, &server).await;
    copy.source.sql("CREATE TABLE prices (id int PRIMARY KEY) WITH SYSTEM VERSIONING").await;
    copy.create("").await.expect(INCOMPLETE);
    copy.source
        .sql("INSERT INTO prices VALUES (1); UPDATE prices SET id = 2; DELETE FROM orders LIMIT 1")
        .await;
    copy.wait_equal(ORDERS).await;
    assert!(copy.wait_state("prices", "blocked").await.contains("system-versioned"));
    copy.source.sql("ALTER TABLE prices DROP SYSTEM VERSIONING").await;
    converge(&mut copy, "SELECT id FROM prices").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_topic_that_rejects_a_record_blocks_only_its_table() {
    let (server, odeon) = tokio::join!(postgres(), Odeon::start());
    let mut copy = prepare(&odeon, "shop", &server, &server).await;
    copy.source.sql("CREATE TABLE notes (id int PRIMARY KEY, body text)").await;
    load(&mut copy).await;
    for topic in copy.topics().await {
        copy.ok(&format!(
            "topic alter {topic} --set max.message.bytes=100000 --set cleanup.policy=compact"
        ))
        .await;
    }
    copy.source.sql("INSERT INTO notes VALUES (1, repeat('x', 3000000))").await;
    let problem = copy.wait_state("notes", "blocked").await;
    copy.source.sql("DELETE FROM orders WHERE id = 1").await;
    copy.wait_equal(ORDERS).await;
    copy.ok(problem.split('`').nth(1).unwrap().trim_start_matches("odeon")).await;
    converge(&mut copy, "SELECT id, md5(body) FROM notes").await;
}
