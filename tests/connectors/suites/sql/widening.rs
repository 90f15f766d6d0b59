//! Values that their columns cannot keep, and migrations of the source.

use serde_json::{Value, json};

use super::{Kind, Server, Setup, dead_letters, field, with_schema};
use crate::harness::{Odeon, Postgres, merged};

on_each_database!(
    a_value_widens_its_column_or_is_rejected_unless_rounding_is_allowed,
    a_created_table_follows_its_migrations,
    a_changed_column_keeps_neither_its_old_type_nor_its_default,
    a_delete_finds_a_key_of_floats_and_bits,
    the_source_counts_the_values_that_it_rounds,
);

/// A column's type, a value in JSON, and the text that the widened column has.
const POSTGRES_CASES: &[(&str, &str, &str)] = &[
    ("date", r#""2026-01-02T13:14:15""#, "2026-01-02 13:14:15"),
    ("time(0)", r#""13:14:15.5""#, "13:14:15.5"),
    ("interval day", r#""PT5H""#, "05:00:00"),
    ("real DEFAULT 1", "52.520008123", "52.520008123"),
    ("float8", "9007199254740993", "9007199254740993"),
    ("numeric(8, 2)[]", "[1, 1.234]", "{1,1.234}"),
    ("money", "1.234", "1.234"),
    ("boolean DEFAULT true", "7", "7"),
    (r#"varchar(2) COLLATE "C""#, r#""ab ""#, "ab "),
];
const MYSQL_CASES: &[(&str, &str, &str)] = &[
    ("date", r#""2026-01-02T13:14:15""#, "2026-01-02 13:14:15.000000"),
    (
        "datetime DEFAULT now() ON UPDATE now()",
        r#""2026-01-02 13:14:15.5""#,
        "2026-01-02 13:14:15.500000",
    ),
    ("time", r#""13:14:15.5""#, "13:14:15.500000"),
    ("float NOT NULL DEFAULT 1 COMMENT 'it''s'", "52.520008123", "52.520008123"),
    ("decimal(8, 2)", "1.234", "1.234000000000000000000000000000"),
    ("year", "24", "24"),
    ("binary(2)", r#""a""#, "a"),
    ("varchar(2) CHARSET latin1 UNIQUE", r#""ab ""#, "ab "),
];

async fn a_value_widens_its_column_or_is_rejected_unless_rounding_is_allowed(kind: Kind) {
    let setup = Setup::start(kind).await;
    let cases = setup.pick(POSTGRES_CASES, MYSQL_CASES);
    let columns = cases.iter().zip(0..).map(|(case, n)| format!("c{n} {}", case.0));
    let columns = Vec::from_iter(columns).join(", ");
    let value = |n: usize| json!({format!("c{n}"): cases[n].1.parse::<Value>().unwrap()});
    setup.odeon.produce("t", (0..cases.len()).map(|n| (json!(n), value(n)))).await;
    for (table, keys) in [
        ("widened", json!({"auto.evolve": "true"})),
        ("rounded", json!({"auto.evolve": "true", "allow.rounding": "true"})),
        ("strict", dead_letters()),
    ] {
        setup.sql(&format!("CREATE TABLE {table} (id int PRIMARY KEY, {columns})")).await;
        let keys = merged(keys, json!({"table.name.format": table}));
        setup.odeon.create(table, setup.sink(keys)).await;
    }
    let dead = setup.odeon.consume("dead", cases.len()).await;
    for (n, case) in cases.iter().enumerate() {
        setup.wait_rows(&format!("SELECT c{n} FROM widened WHERE id = {n}"), &[case.2]).await;
        let reason = dead[n].headers["__connect.errors.exception.message"].to_string();
        assert!(reason.contains(&format!("c{n}")) && reason.contains("allow.rounding"), "{reason}");
    }
    setup.wait_rows("SELECT count(*) FROM strict", &["0"]).await;
    setup.wait_rows("SELECT c0 FROM rounded WHERE id = 0", &["2026-01-02"]).await;
    setup.wait_rows("SELECT c3 FROM widened WHERE id = 7", &["1"]).await;
    setup.odeon.wait_caught_up("rounded").await;
    assert!(setup.odeon.log().contains("SQL sink rounded a value"));
}

async fn a_created_table_follows_its_migrations(kind: Kind) {
    let setup = Setup::start(kind).await;
    let required = |name, kind| merged(field(name, kind), json!({"optional": false}));
    let defaulted = |name, kind| merged(field(name, kind), json!({"default": 5}));
    let before = [required("gone", "string"), required("lax", "int32"), defaulted("zip", "int32")];
    let after = [field("lax", "int32"), field("zip", "string"), defaulted("added", "int32")];
    let records = [
        (json!(0), with_schema(&before, json!({"gone": "a", "lax": 1, "zip": 7}))),
        (json!(1), with_schema(&after, json!({"lax": null, "zip": "007", "added": 2}))),
    ];
    setup.odeon.produce("t", records.clone()).await;
    setup.odeon.produce("users", records).await;
    let key = setup.pick("serial", "int AUTO_INCREMENT");
    setup
        .sql(&format!("CREATE TABLE users (id {key} PRIMARY KEY, gone text, lax int NOT NULL)"))
        .await;
    let keys = json!({
        "topics": "t,users", "auto.create": "true", "auto.evolve": "true", "value.converter.schemas.enable": "true",
    });
    setup.odeon.create("sink", setup.sink(merged(dead_letters(), keys))).await;
    setup.wait_rows("SELECT * FROM t ORDER BY id", &["0|a|1|7|NULL", "1|NULL|NULL|007|2"]).await;
    // The user's own constraint stays.
    let dead = setup.odeon.consume("dead", 1).await;
    assert!(dead[0].headers["__connect.errors.exception.message"].to_string().contains("lax"));
    setup.wait_rows("SELECT id, lax FROM users", &["0|1"]).await;
}

/// The second and the third record use the same statement, before and after `zip` becomes text.
async fn a_changed_column_keeps_neither_its_old_type_nor_its_default(kind: Kind) {
    let setup = Setup::start(kind).await;
    let gone = merged(field("gone", "string"), json!({"default": "d"}));
    let rows = [
        with_schema(&[field("zip", "int32"), gone], json!({"zip": 1, "gone": "a"})),
        with_schema(&[field("zip", "int32")], json!({"zip": 7})),
        with_schema(&[field("zip", "string")], json!({"zip": "007"})),
    ];
    let records = rows.into_iter().zip(0..).map(|(row, id)| (json!(id), row));
    setup.odeon.produce("t", records).await;
    let keys = json!({"auto.create": "true", "auto.evolve": "true", "value.converter.schemas.enable": "true"});
    setup.odeon.create("sink", setup.sink(keys)).await;
    let expected = ["0|1|a", "1|7|NULL", "2|007|NULL"];
    setup.wait_rows("SELECT * FROM t ORDER BY id", &expected).await;
}

async fn a_delete_finds_a_key_of_floats_and_bits(kind: Kind) {
    let setup = Setup::start(kind).await;
    let bits = merged(field("b", "bytes data.Bits"), json!({"parameters": {"length": "7"}}));
    let fields = [field("f", "float"), bits];
    let key = |bits: &str| with_schema(&fields, json!({"f": 0.1, "b": bits}));
    let rows = [("Mg==", json!({"n": 1})), ("ZA==", json!({"n": 2})), ("Mg==", Value::Null)];
    setup.odeon.produce("t", rows.map(|(bits, value)| (key(bits), value))).await;
    let keys = json!({
        "auto.create": "true", "delete.enabled": "true", "pk.fields": "", "key.converter.schemas.enable": "true",
    });
    setup.odeon.create("sink", setup.sink(keys)).await;
    setup.wait_rows("SELECT n FROM t", &["2"]).await;
}

async fn the_source_counts_the_values_that_it_rounds(kind: Kind) {
    let setup = Setup::start(kind).await;
    let float = setup.pick("real", "float");
    let table = format!(
        "CREATE TABLE t (f {float}, at time(6)); INSERT INTO t VALUES (52.520008, '00:00:01.000001')"
    );
    setup.sql(&table).await;
    setup.odeon.create("source", setup.source(json!({"mode": "bulk"}))).await;
    let row = &setup.odeon.consume("db-t", 1).await[0].value;
    assert_eq!(row["f"].as_f64().unwrap() as f32, 52.520_008);
    assert!(setup.odeon.log().contains("SQL source rounded a value"));
}

#[tokio::test]
#[ignore = "needs servers"]
async fn hstore_and_postgis_values_reach_their_columns() {
    let (server, odeon) = tokio::join!(Postgres::start_postgis(), Odeon::start());
    let setup = Setup { server: Server::Postgres(server), odeon, kind: Kind::Postgres };
    let columns = "id int PRIMARY KEY, tags hstore, place geometry(Point, 4326), area geography, \
        shapes geometry[], u text";
    let tables = format!(
        r#"CREATE EXTENSION hstore; CREATE EXTENSION postgis; CREATE TABLE t ({columns});
        CREATE TABLE existing (LIKE t INCLUDING ALL); ALTER TABLE existing ALTER u TYPE uuid USING NULL;
        INSERT INTO t VALUES (1, '"a\"=>"=>"b\\", c=>NULL', 'SRID=4326;POINT(13.4 52.5)', 'LINESTRING(0 0, 1 1)',
            NULL, NULL), (2, '', NULL, NULL, NULL, 'no uuid')"#
    );
    setup.sql(&tables).await;
    setup.odeon.create_topic("shop.public.t", 1).await;
    let source = json!({
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "database.hostname": "127.0.0.1",
        "database.port": setup.port(), "database.user": "postgres", "database.dbname": "test", "topic.prefix": "shop",
        "table.include.list": "public.t",
    });
    setup.odeon.create("source", source).await;
    for table in ["existing", "created"] {
        let keys =
            json!({"topics": "shop.public.t", "table.name.format": table, "auto.create": "true"});
        setup.odeon.create(table, setup.config("SqlSink", keys)).await;
    }
    for (table, columns) in [("existing", "tags, place, area"), ("created", "place, area")] {
        let query = |table| format!("SELECT {columns} FROM {table} WHERE id = 1");
        let expected = setup.sql(&query("t")).await[0].join("|");
        setup.wait_rows(&query(table), &[&expected]).await;
    }
    let point = json!({"wkb": "AQEAAAAAAAAAAADwPwAAAAAAAABA", "srid": 3857});
    let row = json!({"tags": {"a": 1}, "shapes": ["POINT(1 2)", point]});
    setup.odeon.produce("t", [(json!(3), row)]).await;
    setup.odeon.create("plain", setup.sink(json!({"table.name.format": "existing"}))).await;
    let query =
        "SELECT tags, ST_AsEWKT(shapes[1]), ST_AsEWKT(shapes[2]) FROM existing WHERE id = 3";
    setup.wait_rows(query, &[r#""a"=>"1"|POINT(1 2)|SRID=3857;POINT(1 2)"#]).await;
    // PostgreSQL's own error names no column.
    let error = setup.odeon.wait_fatal("existing").await;
    assert!(error.contains(r#"in the column "u""#), "{error}");
}
