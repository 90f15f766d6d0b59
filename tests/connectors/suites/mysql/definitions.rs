//! The stream must agree with the server on definitions, labels and character sets.

use super::*;

/// What follows `CREATE TABLE t`. A script that a server rejects has the other server's syntax.
const SCRIPTS: &[&str] = &[
    "(a int KEY, b int); ALTER TABLE t MODIFY b int NOT NULL PARTITION BY KEY (a) PARTITIONS 2",
    "(a int, b varchar(20000)) CHARSET utf8mb3; ALTER TABLE t CONVERT TO CHARACTER SET utf8mb4",
    "(a varchar(70000), b varbinary(70000), c text(9), d long character varying) CHARSET latin1",
    "(a char(9) NOT NULL, b int NOT NULL, UNIQUE (a(2)), UNIQUE (b))",
    "(a char(9) NOT NULL, b int NOT NULL, UNIQUE (a(9)), UNIQUE (b))",
    "(a int UNIQUE, b int NOT NULL UNIQUE); ALTER TABLE t MODIFY a int NOT NULL",
    "(a int NOT NULL, KEY (a), UNIQUE (a)); DROP INDEX a ON t",
    "(a int NOT NULL, KEY (a), UNIQUE (a)); DROP INDEX a_2 ON t",
    "(a int UNIQUE PRIMARY KEY); ALTER TABLE t DROP PRIMARY KEY",
    "(a int NOT NULL, UNIQUE u (a)); ALTER TABLE t RENAME KEY u TO v; ALTER TABLE t DROP CONSTRAINT v",
    "(a int, b int, PRIMARY KEY (a, b)); ALTER TABLE t DROP a, ADD a bigint",
    "(a int KEY, b int); ALTER TABLE t DROP a, CHANGE b a int",
    "(a int KEY, b int); ALTER TABLE t DROP PRIMARY KEY, MODIFY a int, ADD UNIQUE (a)",
    "(a text NOT NULL UNIQUE, b int NOT NULL UNIQUE, c varchar(2000) UNIQUE)",
    "(a int NOT NULL, b int NOT NULL, UNIQUE USING HASH (a), UNIQUE (b)); ALTER TABLE t ADD c int",
    "(a int NOT NULL, b int NOT NULL, UNIQUE (a) USING HASH, UNIQUE (b)) ENGINE MEMORY",
    "(a int NOT NULL, b int NOT NULL, UNIQUE u (a)); CREATE OR REPLACE UNIQUE INDEX u ON t (b)",
    "(a int KEY, b int NOT NULL); ALTER TABLE t ADD PRIMARY KEY IF NOT EXISTS (b)",
    "(a int, b int INVISIBLE, KEY ((a + 1))); ALTER TABLE t ADD c int unsigned",
    "(a bool DEFAULT 2, b int NOT NULL NULL UNIQUE, c year, d int unsigned, e float(30), f real, g nchar(2))",
    "(a int DEFAULT 1.5, b char(3) DEFAULT 'a ', c enum('x') DEFAULT 'X', d set('x', 'y') DEFAULT 'y,x')",
    "(a decimal(4, 1) DEFAULT 1.25, b decimal(4, 2) DEFAULT 1, c bit(3) DEFAULT 5, d datetime DEFAULT 0)",
    "(a enum('👍', '👎') NOT NULL, b set('?', '👎') DEFAULT '👎', c char(1) DEFAULT '👍')",
    "(a text) CHARSET latin1; ALTER TABLE t ADD b char(1) CHARSET cp850 DEFAULT 'é', CONVERT TO CHARSET utf8mb4",
    "(a char(1) DEFAULT 'é', charset int); ALTER TABLE t ADD b char(1) DEFAULT 'é', ORDER BY a, charset",
    "(a int); SET sql_mode = ORACLE; ALTER TABLE t ADD (b date, c number(3), d varchar2(3), e mariadb_schema.date)",
    "(a int); DROP TABLE t; SET sql_generate_invisible_primary_key = ON; CREATE TABLE t (a int)",
];

#[tokio::test]
#[ignore = "needs servers"]
async fn a_lagging_stream_derives_the_keys_and_schemas_that_a_snapshot_reads() {
    let mut wrong = Vec::new();
    for flavor in FLAVORS {
        let pipeline = Pipeline::start(flavor, &["--sql-mode="]).await;
        let (db, odeon) = (&pipeline.db, &pipeline.odeon);
        let config = json!({"value.converter.schemas.enable": true});
        pipeline.capture(config.clone()).await;
        odeon.stop_connector(NAME).await;
        let mut tables = Vec::new();
        for (index, script) in SCRIPTS.iter().enumerate() {
            let sql =
                format!("CREATE TABLE t {script}; INSERT INTO t VALUES ()").replace(" t;", " t ;");
            let accepted = db.try_sql(&sql.replace(" t ", &format!(" t{index} "))).await;
            tables.extend(accepted.map(|_| (format!("t{index}"), script)));
        }
        assert!(tables.len() >= SCRIPTS.len() - 5, "{tables:?}");
        // A stream in an older file does not confirm its definitions with the server.
        db.sql("FLUSH BINARY LOGS").await;
        odeon.resume_connector(NAME).await;
        pipeline.catch_up().await;
        let read_again = pipeline.count("definitions_read_again").await;
        wrong.extend(
            read_again.as_u64().map(|count| format!("{flavor:?}: {count} definitions did not fit")),
        );
        odeon
            .create(
                "snapshot",
                pipeline.config(merged(config, json!({"snapshot.mode": "initial_only"}))),
            )
            .await;
        for (table, script) in tables {
            let events = odeon.consume(&format!("cdc.test.{table}"), 2).await;
            let [streamed, read] = [&events[0], &events[1]].map(|event| {
                json!([
                    event.key,
                    event.value["payload"]["after"],
                    event.value["schema"]["fields"][1]["fields"]
                ])
            });
            wrong.extend(
                (streamed != read).then(|| format!("{flavor:?} {script}\n{streamed}\n{read}")),
            );
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
#[ignore = "needs servers"]
async fn every_character_set_and_label_gives_the_text_of_select_to_an_account_that_only_reads() {
    for flavor in FLAVORS {
        let pipeline = Pipeline::start(flavor, &["--sql-mode="]).await;
        let db = &pipeline.db;
        let charsets = db.sql("SHOW CHARACTER SET WHERE Charset <> 'binary'").await;
        let list = |pattern: &str| {
            charsets.iter().map(|row| pattern.replace('#', &row[0])).collect::<Vec<_>>().join(", ")
        };
        let text: String = ('\u{1}'..='\u{ffff}')
            .filter(|one| *one < '\u{3400}' || *one >= '\u{f900}' || u32::from(*one) % 3 == 0)
            .chain(['😀'])
            .filter(|one| !"'\\".contains(*one))
            .collect();
        let values = list("REPLACE(CONVERT(@text USING #), '??', '')");
        db.sql(&format!(
            "CREATE USER reader; GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO reader; \
             SET @text = '{text}'; CREATE TABLE t ({}); INSERT INTO t VALUES ({values}); \
             CREATE TABLE votes (e enum('👍', '👎', '?')); INSERT INTO votes VALUES (1)",
            list("`#` mediumtext CHARSET #")
        )).await;
        let config = json!({
                    "database.user": "reader", "database.password": "",

        });
        pipeline.capture(config).await;
        db.sql("INSERT INTO t SELECT * FROM t; INSERT INTO votes VALUES (2), (3)").await;
        pipeline.catch_up().await;
        assert_eq!(
            pipeline.rows("votes").await,
            ["👍", "👎", "?"].map(|label| json!({"e": label}))
        );
        let (rows, selected) =
            (pipeline.rows("t").await, db.sql("SELECT * FROM t LIMIT 1").await.swap_remove(0));
        for (charset, text) in charsets.iter().map(|row| &row[0]).zip(selected) {
            assert!(rows[0][charset] == text && rows[1][charset] == text, "{flavor:?} {charset}");
        }
    }
}
