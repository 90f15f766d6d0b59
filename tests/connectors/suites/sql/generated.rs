//! Random tables and records. Any batch size must give the tables that `batch.size=1` gives, bad records included.

use futures_util::{StreamExt, stream};
use serde_json::{Value, json};

use super::{Kind, Setup};
use crate::harness::{Random, seeds, wait_for};

on_each_database!(generated_records_give_the_same_tables_with_any_batch_size);

const CONCURRENT_SEEDS: usize = 6;

// The values of keys, separated by `|`. The first four are distinct in every type; later ones may equal them.
const NUMBERS: &str = "1|2|3|4|5|6|7|8|01|2.0";
const LARGE: &str =
    "1|18446744073709551613|18446744073709551614|9007199254740993|9007199254740992|2|3";
const WORDS: &str = "a|bb|e|ss|A|a |bb |BB|é|ß|f|g";
const YEARS: &str = "2001|2002|2003|2004|1|2|5";
const TIMES: &str =
    "2024-01-01|2024-01-02|2024-01-03|2024-01-04|2024-01-01T02:00:00+02:00|2024-01-02 00:00:00";
const UUIDS: &str = "a0000000000000000000000000000000|b0000000000000000000000000000000|\
    c0000000000000000000000000000000|d0000000000000000000000000000000|A0000000000000000000000000000000|\
    b0000000-0000-0000-0000-000000000000|{C0000000-0000-0000-0000-000000000000}";

const POSTGRES_KEYS: &[(&str, &str)] = &[
    ("int", NUMBERS),
    ("bigint", NUMBERS),
    ("numeric", NUMBERS),
    ("text", WORDS),
    ("varchar(2)", WORDS),
    ("char(3)", WORDS),
    ("citext", WORDS),
    ("text COLLATE loose", WORDS),
    ("uuid", UUIDS),
    ("timestamptz", TIMES),
];
const MYSQL_KEYS: &[(&str, &str)] = &[
    ("int", NUMBERS),
    ("bigint", NUMBERS),
    ("bigint unsigned", LARGE),
    ("decimal(20)", LARGE),
    ("year", YEARS),
    ("varchar(2) COLLATE utf8mb4_unicode_ci", WORDS),
    ("varchar(255) COLLATE utf8mb4_bin", WORDS),
    ("char(3) CHARSET latin1", WORDS),
    ("varbinary(3)", WORDS),
    ("datetime", TIMES),
];

const POSTGRES_SETUP: &str = "CREATE EXTENSION citext;
    CREATE COLLATION loose (provider = icu, locale = 'und-u-ks-level1', deterministic = false);
    CREATE FUNCTION observe() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        EXECUTE format('UPDATE %1$s_other SET n = (n * 31 + (SELECT count(a) FROM %1$s)) %% 9973', TG_ARGV[0]);
        RETURN NULL;
    END $$";

/// The statements that create and fill the tables `@` and `@_other`, and the records for the first.
fn generate(setup: &Setup, random: &Random) -> (String, Vec<(Value, Value)>) {
    let (kind, keys) = random.pick(setup.pick(POSTGRES_KEYS, MYSQL_KEYS));
    let keys: Vec<_> = keys.split('|').collect();
    let (is_composite, has_rules) = (random.one_in(4), !random.one_in(3));
    let maybe = |text: &str| {
        if has_rules && random.one_in(3) { text.to_owned() } else { String::new() }
    };
    let part = if is_composite { ", part" } else { "" };
    let deferred = || maybe(setup.pick("DEFERRABLE INITIALLY DEFERRED", ""));
    let foreign_key = || {
        let action = random.pick(&["CASCADE", "CASCADE", "SET NULL", "NO ACTION"]);
        let action = if is_composite { "CASCADE" } else { action };
        format!(
            ", FOREIGN KEY (parent{part}) REFERENCES @ (id{part}) ON DELETE {action} {}",
            deferred()
        )
    };
    let partitions = "PARTITION BY HASH (id); CREATE TABLE @_0 PARTITION OF @ FOR VALUES WITH (MODULUS 1, REMAINDER 0);
        CREATE UNIQUE INDEX ON @_0 (b)";
    let storage =
        if !has_rules && random.one_in(3) { setup.pick(partitions, "ENGINE MyISAM") } else { "" };
    // An index of MyISAM has at most 1,000 bytes.
    let kind = kind.replace("255", if storage.is_empty() { "255" } else { "9" });
    let row = |n: usize| format!("('{}', 0, '{}', {n}, {n})", keys[n], keys[random.below(n + 1)]);
    let sql = format!(
        "CREATE TABLE @ (id {kind}, part int, parent {kind}, a smallint, b int, PRIMARY KEY (id{part}) {} {}) {storage};
         CREATE TABLE @_other (parent {kind}, part int, n int {});
         INSERT INTO @ VALUES {}; INSERT INTO @_other SELECT id, part, a FROM @ WHERE a > 1 {}",
        maybe(&format!(", UNIQUE (b) {}", deferred())),
        if has_rules && !random.one_in(3) { foreign_key() } else { String::new() },
        maybe(&foreign_key()),
        (0..4).map(row).collect::<Vec<_>>().join(", "),
        maybe(setup.pick(
            "; CREATE TRIGGER t AFTER INSERT OR UPDATE OR DELETE ON @ FOR EACH ROW EXECUTE FUNCTION observe('@')",
            "; CREATE TRIGGER @ AFTER DELETE ON @ FOR EACH ROW
               UPDATE @_other SET n = (n * 31 + IFNULL(OLD.a, 0)) % 9973",
        )),
    );
    let record = |n: usize| {
        let mut key = json!({"id": random.pick(&keys)});
        if is_composite {
            key["part"] = u8::from(random.one_in(5)).into();
        }
        let a = if random.one_in(25) { 40_000 } else { n };
        let value = match random.below(10) {
            0..3 => Value::Null,
            3 => json!({"a": "__debezium_unavailable_value", "b": random.below(8)}),
            4 => json!({"a": a, "b": random.below(8)}),
            _ => json!({"a": a, "parent": random.one_in(2).then(|| random.pick(&keys[..5]))}),
        };
        (key, value)
    };
    (sql, (0..8 + random.below(25)).map(record).collect())
}

/// Runs a sink until it has caught up or stopped at a bad record.
async fn drain(setup: &Setup, name: &str, keys: Value) {
    setup.odeon.create(name, setup.sink(keys)).await;
    wait_for(&format!("{name} to finish"), async || {
        let details = setup.odeon.describe(name).await;
        let task = &details["tasks"][0];
        let has_stopped = task["state"] == "FAILED" && task["retrying"] == false;
        assert!(!has_stopped || task["trace"].to_string().contains("offset "), "{name}: {task}");
        (has_stopped || details["lag"] == 0).then_some(()).ok_or_else(|| task.to_string())
    })
    .await;
    setup.odeon.delete(name).await;
}

async fn contents(setup: &Setup, table: &str) -> Vec<String> {
    let rows = setup.sql(&format!("SELECT * FROM {table}; SELECT * FROM {table}_other")).await;
    let mut rows: Vec<_> = rows.iter().map(|row| row.join("|")).collect();
    rows.sort();
    rows
}

/// Returns whether the tables are the same with both batch sizes, and prints those that differ.
async fn run_seed(setup: &Setup, seed: u64) -> bool {
    let random = Random::new(seed);
    let size = random.pick(&[3, 5, 8, 13, 3000, 3000]);
    let mode = random.pick(&["upsert", "upsert", "upsert", "upsert", "insert", "update"]);
    // Topics have no order among each other, so a sink that stops at a bad record gets only one.
    let (tolerance, count) = if random.one_in(4) { ("none", 1) } else { ("all", 3) };
    let topics: Vec<_> = (0..count).map(|n| format!("s{seed}_{n}")).collect();
    let mut cases = Vec::new();
    for topic in &topics {
        let (sql, records) = generate(setup, &random);
        setup
            .sql(&[1, size].map(|size| sql.replace('@', &format!("{topic}_{size}"))).join(";"))
            .await;
        cases.push(format!("{sql}\n{}", json!(records)));
        setup.odeon.produce(topic, records).await;
    }
    let initial = contents(setup, &format!("{}_1", topics[0])).await;
    let sink = async |size: usize| {
        let keys = json!({
            "topics": topics.join(","), "table.name.format": format!("${{topic}}_{size}"), "pk.fields": "",
            "batch.size": size.to_string(), "insert.mode": mode, "delete.enabled": "true",
            "errors.tolerance": tolerance, "odeon.validate.connection": "false",
            "allow.rounding": !seed.is_multiple_of(3),
        });
        drain(setup, &format!("s{seed}-{size}"), keys).await;
    };
    tokio::join!(sink(1), sink(size));
    let mut is_same = true;
    for (topic, case) in topics.iter().zip(cases) {
        let (one, many) = (format!("{topic}_1"), format!("{topic}_{size}"));
        let (expected, found) = (contents(setup, &one).await, contents(setup, &many).await);
        assert!(
            expected != initial || (mode, tolerance) != ("upsert", "all"),
            "nothing was written: {case}"
        );
        if expected != found {
            println!(
                "seed {seed}, {mode}, tolerance {tolerance}: {case}\n1: {expected:?}\n{size}: {found:?}"
            );
            is_same = false;
        }
        setup.sql(&format!("DROP TABLE {one}_other, {many}_other, {one}, {many}")).await;
    }
    is_same
}

async fn generated_records_give_the_same_tables_with_any_batch_size(kind: Kind) {
    let setup = &Setup::start(kind).await;
    if kind == Kind::Postgres {
        setup.sql(POSTGRES_SETUP).await;
    }
    let runs = stream::iter(seeds())
        .map(|seed| async move { (!run_seed(setup, seed).await).then_some(seed) });
    let failed: Vec<_> =
        runs.buffered(CONCURRENT_SEEDS).filter_map(std::future::ready).collect().await;
    assert!(failed.is_empty(), "the tables differ for the seeds {failed:?}");
}
