//! What the sink writes.

use serde_json::{Value, json};

use super::{Kind, Setup, dead_letters, event, field, with_schema};
use crate::harness::merged;

on_each_database!(
    upsert_delete_upsert_in_one_batch_leaves_the_last_value,
    a_null_survives_converter_transform_and_sink,
    an_unavailable_value_leaves_its_column_alone,
    debeziums_time_types_reach_their_columns,
    debeziums_sink_creates_and_extends_tables_from_change_events,
    names_and_values_stay_data,
    tasks_that_extend_one_table_together_reject_nothing,
);

fn schemas() -> Value {
    json!({"value.converter.schemas.enable": "true"})
}

async fn upsert_delete_upsert_in_one_batch_leaves_the_last_value(kind: Kind) {
    let setup = Setup::start(kind).await;
    // A second unique index forbids reordering: here key 2 takes the name that key 1 has given up.
    setup.sql("CREATE TABLE t (id int PRIMARY KEY, name varchar(9))").await;
    setup.sql("CREATE TABLE u (id int PRIMARY KEY, name varchar(9) UNIQUE)").await;
    let script =
        [(1, "a"), (3, "x"), (1, ""), (1, "b"), (3, "y"), (2, "a"), (1, "c"), (3, ""), (4, "")];
    let record = |(id, name): (i32, &str)| {
        (json!(id), json!((!name.is_empty()).then(|| json!({"name": name}))))
    };
    setup.odeon.produce("t", script.map(record)).await;
    setup.odeon.produce("u", script.map(record)).await;
    setup
        .odeon
        .create("sink", setup.sink(json!({"topics": "t,u", "delete.enabled": "true"})))
        .await;
    setup.odeon.wait_caught_up("sink").await;
    setup.wait_rows("SELECT * FROM t ORDER BY id", &["1|c", "2|a"]).await;
    setup.wait_rows("SELECT * FROM u ORDER BY id", &["1|c", "2|a"]).await;

    let update = json!({"insert.mode": "update", "pk.mode": "record_value", "topics": "v", "table.name.format": "t"});
    let rows = [json!({"id": 9, "name": "absent"}), json!({"id": 2, "name": "new"})];
    setup.odeon.produce("v", rows.map(|row| (Value::Null, row))).await;
    setup.odeon.create("update", setup.sink(update)).await;
    setup.wait_rows("SELECT * FROM t ORDER BY id", &["1|c", "2|new"]).await;
}

async fn a_null_survives_converter_transform_and_sink(kind: Kind) {
    let setup = Setup::start(kind).await;
    let fields = [merged(field("note", "string"), json!({"default": "unset"}))];
    setup.odeon.produce("t", [(json!(1), event(&fields, "c", json!({"note": null})))]).await;
    for (table, replaces, expected) in
        [("kept", "false", "1|NULL|false"), ("replaced", "true", "1|unset|false")]
    {
        let keys = json!({
            "table.name.format": table,
            "auto.create": "true",
            "transforms": "unwrap",
            "transforms.unwrap.type": "io.debezium.transforms.ExtractNewRecordState",
            "transforms.unwrap.delete.tombstone.handling.mode": "rewrite",
            "transforms.unwrap.replace.null.with.default": "false",
            "value.converter.replace.null.with.default": "false",
            "replace.null.with.default": replaces,
        });
        setup.odeon.create(table, setup.sink(merged(schemas(), keys))).await;
        setup.wait_rows(&format!("SELECT * FROM {table}"), &[expected]).await;
    }
}

async fn an_unavailable_value_leaves_its_column_alone(kind: Kind) {
    const PLACEHOLDER: &str = "__debezium_unavailable_value";
    let setup = Setup::start(kind).await;
    let bytes = setup.pick("bytea", "blob");
    setup
        .sql(&format!(
            "CREATE TABLE t (id int PRIMARY KEY, n int, big text NOT NULL, doc json, raw {bytes})"
        ))
        .await;
    let fields = [
        field("n", "int32"),
        field("big", "string"),
        field("doc", "string data.Json"),
        field("raw", "bytes"),
    ];
    let raw = "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==";
    let unchanged = |n| {
        event(&fields, "u", json!({"n": n, "big": PLACEHOLDER, "doc": PLACEHOLDER, "raw": raw}))
    };
    let created = event(&fields, "c", json!({"n": 0, "big": "text", "doc": "[1]", "raw": "YWI="}));
    let records = [created, unchanged(1), unchanged(1), unchanged(2)];
    setup.odeon.produce("t", records.map(|value| (json!(1), value))).await;
    setup.odeon.create("sink", setup.sink(schemas())).await;
    setup.wait_rows("SELECT id, n, big, doc, length(raw) FROM t", &["1|2|text|[1]|2"]).await;
}

async fn debeziums_time_types_reach_their_columns(kind: Kind) {
    let setup = Setup::start(kind).await;
    let (local, zoned) =
        setup.pick(("timestamp", "timestamptz"), ("datetime(6)", "timestamp(6) NULL"));
    let columns = format!(
        "ms {local}, us {local}, ns {zoned}, z {zoned}, zl {local}, d date, zd date, t time(6)"
    );
    setup.sql(&format!("CREATE TABLE t (id int PRIMARY KEY, {columns})")).await;
    let fields = [
        field("ms", "int64 time.Timestamp"),
        field("us", "int64 time.MicroTimestamp"),
        field("ns", "int64 time.NanoTimestamp"),
        field("z", "string time.ZonedTimestamp"),
        field("zl", "string time.ZonedTimestamp"),
        field("d", "int32 time.Date"),
        field("zd", "string time.ZonedTimestamp"),
        field("t", "int64 time.MicroTime"),
    ];
    let at = "2024-02-29T23:02:03.456789Z";
    let row = json!({
        "ms": 253_402_300_799_999i64, "us": -1, "ns": 1_709_168_523_456_789_000i64, "z": at, "zl": at, "d": 19_782,
        "zd": at, "t": 3_723_456_789i64,
    });
    setup.odeon.produce("t", [(json!(1), with_schema(&fields, row))]).await;
    setup
        .odeon
        .create(
            "sink",
            setup.sink(merged(
                schemas(),
                json!({"db.timezone": "Europe/Berlin", "allow.rounding": "true"}),
            )),
        )
        .await;
    let (utc, digits, suffix) =
        setup.pick(("SET timezone = 'UTC'", "", "+00"), ("SET time_zone = '+00:00'", "000", ""));
    // MySQL reads a time without a zone in the session's zone.
    let hour = setup.pick("2024-02-29 00", "2024-02-28 20");
    let expected = format!(
        "9999-12-31 23:59:59.999{digits}|1969-12-31 23:59:59.999999|{hour}:02:03.456789{suffix}|\
         2024-02-29 23:02:03.456789{suffix}|2024-03-01 00:02:03.456789|2024-02-29|2024-03-01|01:02:03.456789"
    );
    setup
        .wait_rows(&format!("{utc}; SELECT ms, us, ns, z, zl, d, zd, t FROM t"), &[&expected])
        .await;
}

async fn debeziums_sink_creates_and_extends_tables_from_change_events(kind: Kind) {
    let setup = Setup::start(kind).await;
    let decimal =
        json!({"name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}});
    let point =
        json!({"fields": [field("x", "double"), field("y", "double"), field("wkb", "bytes")]});
    let mut fields = vec![
        field("Code", "string"),
        field("line", "int16"),
        merged(field("price", "bytes"), decimal),
        field("paid", "boolean"),
        field("ratio", "float"),
        field("uid", "string data.Uuid"),
        merged(field("tags", "array"), json!({"items": {"type": "string", "optional": true}})),
        merged(field("bits", "bytes data.Bits"), json!({"parameters": {"length": "10"}})),
        merged(field("place", "struct data.geometry.Point"), point),
    ];
    let key = |code: &str| {
        with_schema(
            &[field("Code", "string"), field("line", "int16")],
            json!({"Code": code, "line": 1}),
        )
    };
    let uid = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
    let row = json!({
        "price": "z8c=", "paid": true, "ratio": 1.1, "uid": uid, "tags": ["a,\"b", null], "bits": "AwI=",
        "place": {"x": 1.0, "y": 2.0, "wkb": "AQEAAAAAAAAAAADwPwAAAAAAAABA"},
    });
    let mut records = vec![
        (key("old"), event(&fields, "r", json!({}))),
        (Value::Null, event(&fields, "t", Value::Null)),
        (key("a"), event(&fields, "c", row)),
        (key("A"), event(&fields, "c", json!({}))),
        (key("b"), event(&fields, "c", json!({}))),
        (key("b"), event(&fields, "d", json!({}))),
        (key("b"), Value::Null),
    ];
    fields.push(merged(
        field("state", "string"),
        json!({"optional": false, "default": "it's \\new"}),
    ));
    records.push((key("c"), event(&fields, "u", json!({"state": "done"}))));
    setup.odeon.produce("shop.orders", records).await;
    let keys = json!({
        "topics": "shop.orders",
        "insert.mode": "upsert",
        "primary.key.mode": "record_key",
        "delete.enabled": "true",
        "truncate.enabled": "true",
        "schema.evolution": "basic",
    });
    setup
        .odeon
        .create("sink", setup.config("io.debezium.connector.jdbc.JdbcSinkConnector", keys))
        .await;
    let expected = ["A|NULL", "a|NULL", "c|done"];
    setup.wait_rows("SELECT code, state FROM shop_orders ORDER BY code", &expected).await;
    let (columns, values) = setup.pick(
        ("paid, tags[1], bits, place", "t|a,\"b|1000000011|(1,2)"),
        (
            "paid, json_unquote(json_extract(tags, '$[0]')), bin(bits), st_astext(place)",
            "1|a,\"b|1000000011|POINT(1 2)",
        ),
    );
    let query = format!("SELECT price, ratio, uid, {columns} FROM shop_orders WHERE code = 'a'");
    setup.wait_rows(&query, &[&format!("-123.45|1.1|{uid}|{values}")]).await;

    // A table that is dropped is created again.
    setup.sql("DROP TABLE shop_orders").await;
    setup
        .odeon
        .produce("shop.orders", [(key("d"), event(&fields, "c", json!({"state": "again"})))])
        .await;
    setup.wait_rows("SELECT code, state FROM shop_orders", &["d|again"]).await;
}

async fn names_and_values_stay_data(kind: Kind) {
    let setup = Setup::start(kind).await;
    setup.sql("CREATE TABLE kept (id int); INSERT INTO kept VALUES (1)").await;
    let (table, column) = ("x\"`; DROP TABLE kept; -- ?", "a\"`'\\) :b ? $1 /*");
    let value = "'); DROP TABLE kept; -- \\' é😀";
    let records = [
        (json!("k' OR '1'='1"), json!({column: value})),
        (json!("k"), json!({column: "", "select": 1})),
        (json!("long"), json!({"n".repeat(65): 1})),
        (json!("nul"), json!({"a\0b": 1})),
        // As a number, MySQL would find it equal to every key.
        (json!(0), Value::Null),
        (json!("' OR ''='"), Value::Null),
    ];
    setup.odeon.produce("t", records).await;
    let keys = json!({
        "table.name.format": table, "auto.create": "true", "auto.evolve": "true", "delete.enabled": "true",
    });
    setup.odeon.create("sink", setup.sink(merged(dead_letters(), keys))).await;
    let dead = setup.odeon.consume("dead", 2).await;
    assert_eq!(dead.iter().map(|event| &event.key).collect::<Vec<_>>(), ["long", "nul"]);
    setup.odeon.wait_caught_up("sink").await;
    let quote = |name: &str| format!("\"{}\"", name.replace('"', "\"\""));
    let query =
        format!("SELECT id, {}, \"select\" FROM {} ORDER BY id", quote(column), quote(table));
    setup.wait_rows(&query, &["k||1", &format!("k' OR '1'='1|{value}|NULL")]).await;

    // The source reads the same table, under a topic that has only valid characters.
    setup
        .odeon
        .create("source", setup.source(json!({"mode": "bulk", "table.blacklist": "kept"})))
        .await;
    let events = setup.odeon.consume("db-x____DROP_TABLE_kept__--__", 2).await;
    assert!(events.iter().any(|event| event.value[column] == value), "{events:?}");
    assert_eq!(setup.sql("SELECT * FROM kept").await, [["1"]]);
}

async fn tasks_that_extend_one_table_together_reject_nothing(kind: Kind) {
    let setup = Setup::start(kind).await;
    // Both add the column `shared_N` at about the same time, each with another one of its own.
    for topic in ["a", "b"] {
        let row = |n| (Value::Null, json!({format!("shared_{n}"): 1, format!("{topic}_{n}"): 1}));
        setup.odeon.produce(topic, (0..15).map(row)).await;
    }
    let keys = json!({
        "table.name.format": "t", "pk.mode": "kafka", "pk.fields": "",
        "auto.create": "true", "auto.evolve": "true",
    });
    let sink = |topic| {
        setup.odeon.create(topic, setup.sink(merged(keys.clone(), json!({"topics": topic}))))
    };
    tokio::join!(sink("a"), sink("b"));
    let query = "SELECT count(*), sum(shared_14), sum(b_14), max(__connect_offset) FROM t";
    setup.wait_rows(query, &["30|2|1|14"]).await;
}
