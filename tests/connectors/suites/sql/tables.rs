//! Tables whose keys, constraints or column names need care.

use odeon_client::Record;
use serde_json::{Value, json};

use super::{Kind, Setup, dead_letters};
use crate::harness::merged;

on_each_database!(keys_constraints_and_names_do_not_change_the_rows);

async fn keys_constraints_and_names_do_not_change_the_rows(kind: Kind) {
    let setup = Setup::start(kind).await;
    let (padded, array) = setup.pick(("", "real[]"), ("COLLATE utf8mb4_bin", "json"));
    let tables = format!(
        "CREATE TABLE tree (id int PRIMARY KEY, n int, FOREIGN KEY (n) REFERENCES tree (id) ON DELETE CASCADE);
         INSERT INTO tree VALUES (1, NULL), (2, NULL), (3, 1), (4, 3), (9, NULL);
         CREATE TABLE wide (id int, n int, PRIMARY KEY (id, n));
         CREATE TABLE several (id int, n int, m int, PRIMARY KEY (id, n));
         INSERT INTO several VALUES (1, 1, 0), (1, 2, 0);
         CREATE TABLE base (id int PRIMARY KEY, n int); CREATE VIEW viewed AS SELECT * FROM base;
         CREATE TABLE twice (id int PRIMARY KEY, n int UNIQUE, m int);
         CREATE TABLE padded (id varchar(255) {padded} PRIMARY KEY, n int);
         CREATE TABLE toast (id int PRIMARY KEY, n int, big {array} NOT NULL, raw text)"
    );
    setup.sql(&tables).await;
    let spaces = json!([["a", {"n": 0}], ["a", {"n": 1}], ["a ", {"n": 2}]]);
    let versions = json!([[1, {"n": 1}], [1, {"n": 2}], [1, {"n": 2}]]);
    let cases = [
        ("tree", json!([[9, null], [3, {"n": 2}], [1, null], [8, null]]), "2|NULL,3|2,4|3"),
        ("wide", versions.clone(), "1|2"),
        ("several", json!([[1, {"m": 5}]]), "1|1|0,1|2|0"),
        ("viewed", versions, "1|2"),
        ("twice", json!([[1, {"n": 1}], [1, {"m": 1}], [2, {"n": 1, "m": 2}]]), "1|1|1"),
        ("created", spaces.clone(), "a|1,a |2"),
        ("padded", spaces, setup.pick("a|1,a |2", "a|1")),
        ("cased", json!([[1, {"ID": 1, "Name": 1}], [2, {"name": 2}]]), "1|1,2|2"),
        (
            "toast",
            json!([[1, {"big": [1.5], "raw": "x"}]]),
            setup.pick("1|2|{1.5}|x", "1|2|[1.5]|x"),
        ),
    ];
    for (topic, records, _) in &cases {
        let records: Vec<(Value, Value)> = serde_json::from_value(records.clone()).unwrap();
        setup.odeon.produce(topic, records).await;
    }
    let unchanged = json!({"n": 2, "big": [], "raw": "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ=="});
    let unchanged = Record::to("toast")
        .key("1")
        .value(unchanged.to_string())
        .header("__odeon.unavailable", "big");
    let missing = unchanged.clone().key("2").header("__odeon.reread", "true");
    setup.odeon.produce_records([unchanged, missing]).await;

    let parameters = setup.pick(
        "options=-c%20statement_timeout=90000&targetServerType=primary&socketTimeout=30",
        "sessionVariables=wait_timeout=900,sql_mode='ANSI_QUOTES,NO_ZERO_DATE'&serverTimezone=Asia/Seoul",
    );
    let keys = json!({
        "connection.url": format!("{}?{parameters}", setup.url(setup.port())),
        "topics": cases.each_ref().map(|case| case.0).join(","),
        "auto.create": "true", "auto.evolve": "true", "delete.enabled": "true", "date.calendar.system": "LEGACY",
        "jdbc.credentials.provider.class": "io.confluent.connect.jdbc.util.DefaultJdbcCredentialsProvider",
    });
    setup.odeon.create("sink", setup.sink(merged(dead_letters(), keys))).await;
    setup.odeon.wait_caught_up("sink").await;
    for (table, _, expected) in cases {
        let rows = setup.sql(&format!("SELECT * FROM {table} ORDER BY id")).await;
        let rows: Vec<_> = rows.iter().map(|row| row.join("|")).collect();
        assert_eq!(rows.join(","), expected, "{table}");
    }
    let dead = setup.odeon.consume_all("dead").await;
    assert_eq!(dead.len(), setup.pick(2, 3), "{dead:?}");
    for letter in dead {
        let reason = letter.headers["__connect.errors.exception.message"].to_string();
        assert!(reason.contains("unique"), "{reason}");
    }
}
