//! The form of events.
//!
//! The `.jsonl` fixtures hold what Debezium 3.7.1 on Kafka Connect 4.3.1 wrote for `tables.sql` and `changes.sql` on
//! PostgreSQL 18, with the settings of [`modes`], reduced as [`reduce`] does.

use super::*;

const TABLES: &str = include_str!("../../fixtures/postgres/tables.sql");
const CHANGES: &str = include_str!("../../fixtures/postgres/changes.sql");

/// Each topic prefix with Debezium's events and the connector's settings.
fn modes() -> [(&'static str, &'static str, Value); 3] {
    let strings = json!({
        "decimal.handling.mode": "string",
        "time.precision.mode": "isostring",
        "binary.handling.mode": "hex",
        "interval.handling.mode": "string",
        "hstore.handling.mode": "map",
        "include.unknown.datatypes": "true",
        "skipped.operations": "none",
        "schema.name.adjustment.mode": "avro",
        "field.name.adjustment.mode": "avro",
        "provide.transaction.metadata": "true",
    });
    let connect = json!({
        "decimal.handling.mode": "double",
        "time.precision.mode": "connect",
        "binary.handling.mode": "base64",
        "heartbeat.interval.ms": "5000",
        "column.mask.with.3.chars": "public.texts.short",
        "column.truncate.to.2.chars": "public.texts.long,public.texts.raw",
    });
    [
        ("plain", include_str!("../../fixtures/postgres/plain.jsonl"), json!({})),
        ("strings", include_str!("../../fixtures/postgres/strings.jsonl"), strings),
        ("connect", include_str!("../../fixtures/postgres/connect.jsonl"), connect),
    ]
}

/// Replaces times and positions by `*`, shortens long values, and keeps the schemas only where they change. Only the
/// table `zone` keeps the schema's fields other than `after`.
fn reduce(topic: &str, event: &Event, last_schemas: &mut Value) -> Value {
    let mut reduced = json!({
        "topic": topic, "key": event.key["payload"], "value": event.value["payload"], "headers": event.headers,
    });
    let mut varying =
        vec!["/headers/__debezium.context.runId".to_owned(), "/value/transaction/id".to_owned()];
    for field in ["ts_ms", "ts_us", "ts_ns", "sequence", "txId", "lsn"] {
        varying.extend([format!("/value/{field}"), format!("/value/source/{field}")]);
    }
    if topic.ends_with(".transaction") {
        varying.extend(["/key/id".to_owned(), "/value/id".to_owned()]);
    }
    for path in varying {
        if let Some(value) = reduced.pointer_mut(&path).filter(|value| !value.is_null()) {
            *value = "*".into();
        }
    }
    shorten(&mut reduced["value"]);
    let mut schemas = json!([event.key["schema"], event.value["schema"]]);
    if reduced["value"]["op"].is_string() && !topic.ends_with(".zone") {
        schemas[1]["fields"] = json!([schemas[1]["fields"][1]]);
    }
    if !event.value.is_null() && schemas != *last_schemas {
        (reduced["schemas"], *last_schemas) = (schemas.clone(), schemas);
    }
    reduced
}

fn shorten(value: &mut Value) {
    match value {
        Value::String(text) if text.len() > 200 => {
            *value = format!("{}... {} bytes", &text[..20], text.len()).into()
        }
        Value::Array(items) if items.len() > 200 => {
            *value = format!("{} items", items.len()).into()
        }
        Value::Array(items) => items.iter_mut().for_each(shorten),
        Value::Object(fields) => fields.values_mut().for_each(shorten),
        _ => {}
    }
}

/// Removes from Debezium's events what the manual says is missing here: the stand-ins for the defaults that are
/// functions, and the generated column that only its snapshot has.
fn remove_guesses(events: &mut [Value]) {
    const FIELDS: &str = "/schemas/1/fields/0/fields";
    let is_of = |event: &Value, table| event["topic"].as_str().unwrap().ends_with(table);
    let mut required = events.iter_mut().filter(|event| is_of(event, ".required"));
    let (read, streamed) = (required.next().unwrap(), required.next().unwrap());
    read["value"]["after"].as_object_mut().unwrap().remove("twice");
    read["schemas"] = streamed.as_object_mut().unwrap().remove("schemas").unwrap();
    for event in events.iter_mut().filter(|event| is_of(event, ".defaults")) {
        let fields = event.pointer_mut(FIELDS).and_then(Value::as_array_mut);
        for field in fields.into_iter().flatten() {
            if ["stamp", "instant", "today", "uid", "shout"]
                .iter()
                .any(|name| field["field"] == *name)
            {
                *field = merged(field.take(), json!({"optional": true, "default": null}));
            }
        }
        for null in ["after/uid", "before/uid", "before/today", "before/shout"] {
            event.pointer_mut(&format!("/value/{null}")).map(Value::take);
        }
    }
}

/// Replaces Debezium's `Bits` of the `varbit` columns, which lack their length, by the digits in `tables.sql`.
fn restore_bit_strings(events: &mut [Value]) {
    let columns = [("varying", ["101", "0", ""]), ("unlimited", ["100000000", "1", ""])];
    for event in events {
        if !event["topic"].as_str().unwrap().ends_with(".numbers") {
            continue;
        }
        let row = event["value"]["after"]["id"].as_u64().unwrap() as usize % 10 - 1;
        for (name, digits) in columns {
            let value = &mut event["value"]["after"][name];
            if value.is_string() {
                *value = digits[row].into();
            }
            let fields = event.pointer_mut("/schemas/1/fields/0/fields");
            for field in fields.and_then(Value::as_array_mut).into_iter().flatten() {
                if field["field"] == name {
                    *field = json!({"type": "string", "optional": true, "field": name});
                }
            }
        }
    }
}

/// Adds a line for each place where the values differ.
fn compare(path: &str, ours: &Value, debeziums: &Value, lines: &mut Vec<String>) {
    match (ours, debeziums) {
        _ if ours == debeziums => {}
        // Both are the float32 that is nearest to zero.
        _ if *ours == -1e-45 && *debeziums == -1.4e-45 => {}
        (Value::Object(a), Value::Object(b))
            if a.len() == b.len() && a.keys().all(|key| b.contains_key(key)) =>
        {
            a.iter()
                .for_each(|(key, value)| compare(&format!("{path}/{key}"), value, &b[key], lines));
        }
        (Value::Array(a), Value::Array(b)) if a.len() == b.len() => {
            (0..a.len())
                .for_each(|index| compare(&format!("{path}/{index}"), &a[index], &b[index], lines));
        }
        _ => lines.push(format!("{path}: {ours}, not {debeziums}")),
    }
}

/// The server's and the worker's time zones and output styles are unusual here, and were not for Debezium.
#[tokio::test]
#[ignore = "needs servers"]
async fn events_equal_debeziums_in_any_time_zone() {
    let (database, mut odeon) =
        start(&format!("{TABLES}; create publication dbz_publication for all tables")).await;
    odeon.nodes[0].set_env("TZ", "America/St_Johns");
    odeon.restart(0).await;
    let styles = [
        "timezone = 'Asia/Kathmandu'",
        "datestyle = 'German, DMY'",
        "intervalstyle = sql_standard",
        "bytea_output = escape",
        "extra_float_digits = -3",
    ];
    for style in styles {
        database.sql(&format!("alter role {USER} set {style}")).await;
    }
    for (count, (prefix, _, settings)) in (1..).zip(modes()) {
        let own = json!({
            "topic.prefix": prefix, "slot.name": prefix,
            "key.converter.schemas.enable": "true", "value.converter.schemas.enable": "true",
        });
        odeon.create(prefix, config(database.port, merged(own, settings))).await;
        wait_streaming(&database, count).await;
    }
    let changes = database.directory.write("changes.sql", CHANGES);
    run(database.client("psql").args(["-Xq", "-v", "ON_ERROR_STOP=1", "-f", &changes]));

    let mut differences = Vec::new();
    for (prefix, pinned, _) in modes() {
        odeon.consume(&format!("{prefix}.public.zone"), 2).await;
        let mut pinned: Vec<Value> =
            pinned.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        remove_guesses(&mut pinned);
        restore_bit_strings(&mut pinned);
        for expected in pinned.chunk_by(|a, b| a["topic"] == b["topic"]) {
            let topic = expected[0]["topic"].as_str().unwrap();
            let (events, mut schemas) = (odeon.consume(topic, expected.len()).await, Value::Null);
            assert!(topic.contains("heartbeat") || events.len() == expected.len(), "{topic}");
            for (index, (event, expected)) in events.iter().zip(expected).enumerate() {
                compare(
                    &format!("{topic}/{index}"),
                    &reduce(topic, event, &mut schemas),
                    expected,
                    &mut differences,
                );
            }
        }
    }
    // The manual lists each of these.
    let documented = [
        "plain.public.arrays/0/schemas/1/fields/0/fields/14/items/optional: true, not false",
        r#"plain.public.texts/2/value/after/ident: "ident", not null"#,
        r#"plain.public.texts/3/value/after/ident: "", not null"#,
        "strings.public.arrays/0/schemas/1/fields/0/fields/14/items/optional: true, not false",
        "connect.public.arrays/0/schemas/1/fields/0/fields/14/items/optional: true, not false",
        r#"connect.public.large/1/value/after/raw: "__debezium_unavailable_value", not null"#,
        r#"connect.public.texts/2/value/after/ident: "ident", not null"#,
        r#"connect.public.texts/3/value/after/ident: "", not null"#,
    ];
    assert_eq!(differences, documented, "\n{}", differences.join("\n"));

    // Two rows have a NaN and an infinity. Each of them, and a replaced NULL, is counted and is logged once.
    wait_for("the counts", async || {
        let counts = odeon.describe("plain").await["tasks"][0]["counts"].clone();
        let expected = json!({
            "decimals_dropped": 4,
            "generated_columns_left_out": 2,
            "intervals_flattened": 2,
            "nulls_replaced_by_default": 1,
            "truncates_skipped": 1,
        });
        (counts == expected).then_some(()).ok_or(counts)
    })
    .await;
    assert_eq!(odeon.log().matches("set decimal.handling.mode=string").count(), 1);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn extremes_are_the_same_in_snapshot_and_stream_also_as_keys() {
    let (database, odeon) = start(
        "create table edges (small smallint, medium int, big bigint, object oid, fixed numeric(40, 2), free numeric,
            cash money, ratio float8, primary key (small, medium, big, object, fixed, free, cash, ratio));
        insert into edges values
            (-32768, -2147483648, -9223372036854775808, 0, -99999999999999999999999999999999999999.99, -1e-30,
                '-92233720368547758.08', 'NaN'),
            (32767, 2147483647, 9223372036854775807, 4294967295, 99999999999999999999999999999999999999.99, 1e30,
                '92233720368547758.07', 1.7976931348623157e308);
        alter table edges replica identity full",
    )
    .await;
    odeon.create("pg", config(database.port, json!({}))).await;
    wait_streaming(&database, 1).await;
    database.sql("update edges set small = small").await;
    let events = odeon.consume("pg.public.edges", 4).await;
    for (read, updated) in [(&events[0], &events[2]), (&events[1], &events[3])] {
        assert_eq!(updated.value["op"], "u");
        assert_eq!((&read.raw.key, &read.key), (&updated.raw.key, &updated.value["after"]));
    }
    let lowest = json!({
        "small": -32768, "medium": i32::MIN, "big": i64::MIN, "object": 0, "fixed": "4pzWDjyjW0BURgqfAAAAAAE=",
        "free": {"scale": 30, "value": "/w=="}, "cash": "gAAAAAAAAAA=", "ratio": "NaN",
    });
    let highest = json!({
        "small": 32767, "medium": i32::MAX, "big": i64::MAX, "object": u32::MAX, "fixed": "HWMp8cNcpL+rufVg//////8=",
        "free": {"scale": 0, "value": "DJ8snNBGdO3qQAAAAA=="}, "cash": "f/////////8=", "ratio": f64::MAX,
    });
    assert_eq!([&events[0].key, &events[1].key], [&lowest, &highest]);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn an_unchanged_toast_value_is_a_placeholder_unless_the_identity_is_full() {
    let (database, odeon) = start(
        "create table notes (id int primary key, n int, body text);
        alter table notes alter body set storage external;
        insert into notes values (1, 0, repeat('x', 5000))",
    )
    .await;
    odeon.create("pg", config(database.port, json!({}))).await;
    wait_streaming(&database, 1).await;
    database.sql("update notes set n = 1; alter table notes replica identity full; update notes set n = 2").await;
    let events = odeon.consume("pg.public.notes", 3).await;
    assert_eq!(summary(&events)[1], "u {body:__debezium_unavailable_value,id:1,n:1}");
    assert_eq!(events[2].value["after"]["body"], "x".repeat(5000));
}
