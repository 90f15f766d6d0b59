//! Schema changes.

use super::*;

/// Both changes keep the number and the types of the columns, so only the statements show where values belong.
const TWO_ALTERS: &str = "INSERT INTO t VALUES (1, 10, 20); ALTER TABLE t MODIFY b int AFTER id; \
    INSERT INTO t (id, a, b) VALUES (2, 10, 20); ALTER TABLE t DROP a, ADD c int FIRST; \
    INSERT INTO t (id, b, c) VALUES (3, 20, 30)";

fn rows_of_two_alters() -> [Value; 3] {
    [
        json!({"id": 1, "a": 10, "b": 20}),
        json!({"id": 2, "a": 10, "b": 20}),
        json!({"id": 3, "b": 20, "c": 30}),
    ]
}

#[tokio::test]
#[ignore = "needs servers"]
async fn values_land_in_the_right_columns_after_alters_and_an_online_schema_change() {
    for flavor in FLAVORS {
        let pipeline = Pipeline::start(flavor, &[]).await;
        let (db, odeon) = (&pipeline.db, &pipeline.odeon);
        let create = "CREATE TABLE t (id int PRIMARY KEY, a int, b int)";
        db.sql(create).await;
        pipeline
            .capture(json!({"database.include.list": "test,new", "table.include.list": "test.t,test.zz_marks,new.t"}))
            .await;
        odeon.stop_connector(NAME).await;
        db.sql(&format!("{TWO_ALTERS}; CREATE DATABASE new; USE new; {create}; {TWO_ALTERS}"))
            .await;
        db.sql(
            "CREATE TABLE odd (id int, t text CHARSET dec8) PARTITION BY HASH (id) PARTITIONS 3; \
             INSERT INTO odd VALUES (1, 'x'); ALTER TABLE odd COALESCE PARTITION 1",
        )
        .await;
        db.sql(
            "CREATE VIEW v AS SELECT 1; RENAME TABLE v TO w; CREATE USER u; CREATE DATABASE other; \
             CREATE TABLE other.t (x text); CREATE PROCEDURE p() DROP TABLE t; OPTIMIZE TABLE t; \
             CREATE TRIGGER g BEFORE INSERT ON odd FOR EACH ROW DELETE FROM t; \
             CREATE TABLE _t_gho LIKE t; ALTER TABLE _t_gho CHANGE c d int AFTER b",
        )
        .await;
        odeon.resume_connector(NAME).await;
        pipeline.catch_up().await;
        odeon.stop_connector(NAME).await;
        db.sql(
            "INSERT INTO _t_gho SELECT id, b, c FROM t; RENAME TABLE t TO _t_del, _t_gho TO t; DROP TABLE _t_del; \
             INSERT INTO t VALUES (4, 20, 40); DROP TABLE t; \
             CREATE TABLE t (PRIMARY KEY (id)) SELECT 5 id, 'new' e; ALTER TABLE t DROP e",
        )
        .await;
        odeon.resume_connector(NAME).await;
        pipeline.catch_up().await;
        let later = [json!({"id": 4, "b": 20, "d": 40}), json!({"id": 5, "e": "new"})];
        assert_eq!(
            pipeline.rows("t").await,
            [&rows_of_two_alters()[..], &later].concat(),
            "{flavor:?}"
        );
        let events = odeon.consume_all("cdc.new.t").await;
        assert!(events.iter().map(|event| &event.value["after"]).eq(&rows_of_two_alters()));
        assert_eq!(pipeline.count("definitions_read_again").await, Value::Null);
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn unknown_columns_come_from_full_row_metadata_or_else_fail_the_task() {
    for flavor in FLAVORS {
        let pipeline = Pipeline::start(flavor, &["--binlog-row-metadata=FULL"]).await;
        let (db, odeon) = (&pipeline.db, &pipeline.odeon);
        // The connector does not follow the other database, so it does not know a table that comes from there.
        let arrive =
            "CREATE TABLE other.t (id int PRIMARY KEY, a int, b int); RENAME TABLE other.t TO t";
        // Without snapshots, it cannot read such a table later either.
        pipeline
            .capture(
                json!({"snapshot.mode": "no_data", "inconsistent.schema.handling.mode": "fail"}),
            )
            .await;
        odeon.stop_connector(NAME).await;
        db.sql(&format!("CREATE DATABASE other; {arrive}; {TWO_ALTERS}; DROP TABLE t")).await;
        db.sql(
            "CREATE TABLE other.m (y year, u tinyint unsigned PRIMARY KEY, g point, l char(2) CHARSET latin1, \
             b binary(2), e enum('é', 'f') CHARSET latin1, s set('x', 'y'), t text, i tinyint); \
             RENAME TABLE other.m TO m; \
             INSERT INTO m VALUES (2001, 255, NULL, 'é', 'a', 'é', 'y', 'ü', -1); DROP TABLE m",
        )
        .await;
        odeon.resume_connector(NAME).await;
        pipeline.catch_up().await;
        assert_eq!(pipeline.rows("t").await, rows_of_two_alters(), "{flavor:?}");
        let described = pipeline.events("m").await.swap_remove(0);
        let row = json!({
            "y": 2001, "u": 255, "g": null, "l": "é", "b": "YQA=", "e": "é", "s": "y", "t": "ü", "i": -1,
        });
        assert_eq!(
            (&described.key, &described.value["after"]),
            (&json!({"u": 255}), &row),
            "{flavor:?}"
        );

        odeon.stop_connector(NAME).await;
        db.sql("SET GLOBAL binlog_row_metadata = MINIMAL").await;
        db.sql(&format!("{arrive}; INSERT INTO t VALUES (9, 0, 0); ALTER TABLE t DROP a")).await;
        odeon.resume_connector(NAME).await;
        let trace = odeon.wait_fatal(NAME).await;
        assert!(
            trace.contains("test.t") && trace.contains("inconsistent.schema.handling.mode=warn"),
            "{trace}"
        );
        odeon
            .create(
                NAME,
                pipeline.config(json!({"snapshot.mode": "no_data", "inconsistent.schema.handling.mode": "warn"})),
            )
            .await;
        db.sql("INSERT INTO t VALUES (10, 20)").await;
        odeon.consume("cdc.test.t", 4).await;
        assert_eq!(pipeline.rows("t").await[3..], [json!({"id": 10, "b": 20})]);
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn the_schema_change_topic_has_debeziums_records() {
    let pipeline = Pipeline::start(Flavor::MySql, &[]).await;
    pipeline.capture(json!({})).await;
    let create =
        "create table t (id int unsigned auto_increment primary key, e enum('a') default 'a')";
    pipeline.db.sql(&format!("{create}; truncate t; rename table t to u; drop table u")).await;
    pipeline.catch_up().await;
    let events = pipeline.odeon.consume_all(NAME).await;
    let first_line =
        |event: &Event| event.value["ddl"].as_str().unwrap().lines().next().unwrap().to_owned();
    let expected = [
        "SET character_set_server=utf8mb4, collation_server=utf8mb4_0900_ai_ci",
        "DROP TABLE IF EXISTS `test`.`zz_marks`",
        "DROP DATABASE IF EXISTS `test`",
        "CREATE DATABASE `test` CHARSET utf8mb4 COLLATE utf8mb4_0900_ai_ci",
        "USE `test`",
        "CREATE TABLE `zz_marks` (",
        create,
        "RENAME TABLE `test`.`t` TO `test`.`u`",
        "DROP TABLE `test`.`u`",
    ];
    assert_eq!(events.iter().map(first_line).collect::<Vec<_>>(), expected);
    let columns = json!([
        {"name": "id", "jdbcType": 4, "nativeType": null, "typeName": "INT UNSIGNED", "typeExpression": "INT UNSIGNED",
         "charsetName": null, "length": null, "scale": null, "position": 1, "optional": false, "autoIncremented": true,
         "generated": true, "comment": null, "defaultValueExpression": null, "enumValues": null},
        {"name": "e", "jdbcType": 1, "nativeType": null, "typeName": "ENUM", "typeExpression": "ENUM",
         "charsetName": "utf8mb4", "length": 1, "scale": null, "position": 2, "optional": true,
         "autoIncremented": false, "generated": false, "comment": null, "defaultValueExpression": "a",
         "enumValues": ["'a'"]},
    ]);
    let table = json!({
        "defaultCharsetName": "utf8mb4", "primaryKeyColumnNames": ["id"], "columns": columns, "comment": null,
    });
    assert_eq!(events[6].key, json!({"databaseName": "test"}));
    assert_eq!(
        events[6].value["tableChanges"],
        json!([{"type": "CREATE", "id": "\"test\".\"t\"", "table": table}])
    );
    assert_eq!(
        events[8].value["tableChanges"],
        json!([{"type": "DROP", "id": "\"test\".\"u\"", "table": null}])
    );
}

#[tokio::test]
#[ignore = "needs servers"]
async fn generated_columns_are_streamed_and_no_default_or_topic_is_guessed() {
    for flavor in FLAVORS {
        let pipeline = Pipeline::start(flavor, &[]).await;
        let (db, odeon) = (&pipeline.db, &pipeline.odeon);
        db.sql(
            "CREATE TABLE `a b` (id int PRIMARY KEY, n int, kept int AS (n * 10) STORED, computed int AS (n * 100),
                created datetime NOT NULL DEFAULT now()); INSERT INTO `a b` (id, n) VALUES (1, 1)",
        )
        .await;
        pipeline.capture(json!({"value.converter.schemas.enable": true})).await;
        db.sql("UPDATE `a b` SET n = 5").await;
        for (event, n) in odeon.consume("cdc.test.a_b", 2).await.iter().zip([1, 5]) {
            let row = &payload(&event.value)["after"];
            assert_eq!([&row["kept"], &row["computed"]], [n * 10, n * 100], "{flavor:?}");
            let created = &event.value["schema"]["fields"][1]["fields"][4];
            assert!(created["optional"] == true && created["default"].is_null(), "{created}");
        }
        odeon.stop_connector(NAME).await;
        db.sql("CREATE TABLE `a$b` (id int PRIMARY KEY); INSERT INTO `a$b` VALUES (1)").await;
        odeon.resume_connector(NAME).await;
        pipeline.catch_up().await;
        let trace = odeon.wait_reported(NAME, "may lack").await;
        assert!(trace.contains("would share the topic cdc.test.a_b"), "{trace}");
    }
}
