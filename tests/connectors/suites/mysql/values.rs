//! Column types and the envelope. The expected values are those of Debezium 3.7.1, except where the manual differs.

use super::*;

/// A column's type, a value as SQL, the schema's type and name, and the value in an event.
type Case = (&'static str, &'static str, &'static str, Value);

fn numeric_cases() -> Vec<Case> {
    const DECIMAL: &str = "bytes org.apache.kafka.connect.data.Decimal";
    vec![
        ("tinyint", "-128", "int8", json!(-128)),
        ("tinyint", "127", "int8", json!(127)),
        ("tinyint unsigned", "255", "int16", json!(255)),
        ("smallint", "-32768", "int16", json!(-32768)),
        ("smallint", "32767", "int16", json!(32767)),
        ("smallint unsigned", "65535", "int32", json!(65535)),
        ("mediumint", "-8388608", "int32", json!(-8_388_608)),
        ("mediumint", "8388607", "int32", json!(8_388_607)),
        ("mediumint unsigned", "16777215", "int32", json!(16_777_215)),
        ("int", "-2147483648", "int32", json!(i32::MIN)),
        ("int", "2147483647", "int32", json!(i32::MAX)),
        ("int unsigned", "4294967295", "int64", json!(u32::MAX)),
        ("bigint", "-9223372036854775808", "int64", json!(i64::MIN)),
        ("bigint", "9223372036854775807", "int64", json!(i64::MAX)),
        ("bigint unsigned", "18446744073709551615", "int64", json!(-1)),
        ("int(5) zerofill", "42", "int64", json!(42)),
        ("decimal(12, 3)", "-1234.5", DECIMAL, json!("7Sm8")),
        ("decimal(4, 4)", "-0.0001", DECIMAL, json!("/w==")),
        ("decimal(6, 1) zerofill", "0", DECIMAL, json!("AA==")),
        (
            "decimal(65, 0)",
            "REPEAT('9', 65)",
            DECIMAL,
            json!("APMWJxx/w5CKi+9GTjlF73olNgn//////////w=="),
        ),
        (
            "decimal(65, 30)",
            "CONCAT('-', REPEAT('9', 35), '.', REPEAT('9', 30))",
            DECIMAL,
            json!("/wzp2OOAPG91dBC5sca6EIXayfYAAAAAAAAAAQ=="),
        ),
        ("float", "1.2345678", "float", json!(1.234_567_8)),
        ("float(7, 2)", "1.25", "double", json!(1.25)),
        ("double", "-1.7976931348623157e308", "double", json!(f64::MIN)),
        ("bit(1)", "1", "boolean", json!(true)),
        ("bit(10)", "b'1000000011'", "bytes io.debezium.data.Bits", json!("AwI=")),
        ("bit(64)", "18446744073709551615", "bytes io.debezium.data.Bits", json!("//////////8=")),
    ]
}

fn temporal_cases() -> Vec<Case> {
    const DATE: &str = "int32 io.debezium.time.Date";
    const TIME: &str = "int64 io.debezium.time.MicroTime";
    const MILLIS: &str = "int64 io.debezium.time.Timestamp";
    const MICROS: &str = "int64 io.debezium.time.MicroTimestamp";
    const ZONED: &str = "string io.debezium.time.ZonedTimestamp";
    vec![
        ("date", "'2024-02-29'", DATE, json!(19782)),
        ("date", "'0069-01-01'", DATE, json!(36160)),
        ("date", "'0000-00-00'", DATE, Value::Null),
        ("date", "'2024-00-05'", DATE, Value::Null),
        ("date NOT NULL", "'0000-00-00'", DATE, json!(0)),
        ("time", "'838:59:59'", TIME, json!(3_020_399_000_000_i64)),
        ("time(1)", "'-00:00:00.1'", TIME, json!(-100_000)),
        ("time(3)", "'-00:00:01.5'", TIME, json!(-1_500_000)),
        ("time(6)", "'-838:59:58.999999'", TIME, json!(-3_020_398_999_999_i64)),
        ("datetime", "'0100-01-01'", MILLIS, json!(-59_011_459_200_000_i64)),
        ("datetime(3)", "'1969-12-31 23:59:59.999'", MILLIS, json!(-1)),
        ("datetime(6)", "'9999-12-31 23:59:59.999999'", MICROS, json!(253_402_300_799_999_999_i64)),
        ("datetime", "'0000-00-00'", MILLIS, Value::Null),
        ("datetime NOT NULL", "'0000-00-00'", MILLIS, json!(0)),
        (
            "datetime NOT NULL DEFAULT '2000-01-01'",
            "'0000-00-00'",
            MILLIS,
            json!(946_684_800_000_i64),
        ),
        ("timestamp NULL", "'2024-02-29 01:02:03'", ZONED, json!("2024-02-28T23:02:03Z")),
        ("timestamp(3) NULL", "'2024-02-29 01:02:03.4'", ZONED, json!("2024-02-28T23:02:03.400Z")),
        ("timestamp NULL", "'0000-00-00'", ZONED, Value::Null),
        ("timestamp(2) NOT NULL", "'0000-00-00'", ZONED, json!("1970-01-01T00:00:00Z")),
        ("year", "2155", "int32 io.debezium.time.Year", json!(2155)),
        ("year", "0", "int32 io.debezium.time.Year", json!(0)),
    ]
}

fn other_cases(flavor: Flavor) -> Vec<Case> {
    const JSON: &str = "string io.debezium.data.Json";
    let point = json!({"x": 1.0, "y": 2.0, "wkb": "AQEAAAAAAAAAAADwPwAAAAAAAABA", "srid": null});
    let shape = json!({"wkb": point["wkb"], "srid": null, "extensions": null});
    let mut cases = vec![
        ("char(4)", "'ab '", "string", json!("ab")),
        ("char(100)", "'é😀'", "string", json!("é😀")),
        ("varchar(300) CHARSET latin1", "'é€'", "string", json!("é€")),
        ("char(3) CHARSET utf16", "'a😀'", "string", json!("a😀")),
        ("tinytext CHARSET gbk", "'中文'", "string", json!("中文")),
        ("longtext CHARSET utf32", "'a\\nb'", "string", json!("a\nb")),
        ("varchar(9) DEFAULT 'unset'", "NULL", "string", json!("unset")),
        ("binary(4)", "x'01'", "bytes", json!("AQAAAA==")),
        ("varbinary(4)", "''", "bytes", json!("")),
        ("mediumblob", "x'00ff'", "bytes", json!("AP8=")),
        ("enum('a,b', 'it''s')", "'it''s'", "string io.debezium.data.Enum", json!("it's")),
        ("enum('a')", "'other'", "string io.debezium.data.Enum", json!("")),
        ("set('a', 'b', 'c')", "'c,a'", "string io.debezium.data.EnumSet", json!("a,c")),
        ("point", "POINT(1, 2)", "struct io.debezium.data.geometry.Point", point),
        ("geometry", "POINT(1, 2)", "struct io.debezium.data.geometry.Geometry", shape),
        ("int AS (id * 0 + 7) VIRTUAL", "DEFAULT", "int32", json!(7)),
    ];
    let uuid = "123e4567-e89b-12d3-a456-426655440000";
    cases.extend(match flavor {
        Flavor::MySql => vec![
            ("json", r#"'{"b": 1, "a": [2.50, null, "x \\" y"]}'"#, JSON, json!(r#"{"a":[2.5,null,"x \" y"],"b":1}"#)),
            (
                "json",
                "JSON_ARRAY(-1, 70000, 18446744073709551615, 1e10, 1e-7, 1e15, 1e-16, 1.5e300, 2.50, TRUE)",
                JSON,
                json!("[-1,70000,18446744073709551615,10000000000.0,0.0000001,1e15,1e-16,1.5e300,2.50,true]"),
            ),
            (
                "json",
                "JSON_ARRAY(DATE '2020-01-02', TIME '-11:02:03', TIMESTAMP '2020-01-02 03:04:05.6', x'0102')",
                JSON,
                json!(r#"["2020-01-02","-11:02:03.000000","2020-01-02 03:04:05.600000","base64:type15:AQI="]"#),
            ),
            ("json", "JSON_OBJECT('k', REPEAT('x', 70000), 'n', -70000)", JSON, {
                json!(format!(r#"{{"k":"{}","n":-70000}}"#, "x".repeat(70_000)))
            }),
        ],
        Flavor::MariaDb => vec![
            ("json", r#"'{"b": 1}'"#, "string", json!(r#"{"b": 1}"#)),
            ("uuid", "'123e4567-e89b-12d3-a456-426655440000'", "string io.debezium.data.Uuid", json!(uuid)),
            ("inet4", "'10.1.0.0'", "string", json!("10.1.0.0")),
            ("inet6", "'2001:db8::'", "string", json!("2001:db8::")),
            ("inet6", "'1:0:2:3:4:5:6:7'", "string", json!("1::2:3:4:5:6:7")),
            ("text UNIQUE", "NULL", "string", Value::Null),
        ],
    });
    cases
}

/// Checks each case in a snapshot, in the binlog, and in a table that is created while the connector streams.
async fn assert_cases(pipeline: &Pipeline, cases: &[Case], config: Value) {
    let columns = cases.iter().enumerate().map(|(index, case)| format!("c{index} {}", case.0));
    let columns = columns.collect::<Vec<_>>().join(", ");
    let values = cases.iter().map(|case| case.1).collect::<Vec<_>>().join(", ");
    let session = "SET sql_mode = '', time_zone = '+02:00'";
    let create = |table| format!("{session}; CREATE TABLE {table} (id int PRIMARY KEY, {columns})");
    let insert = |table, id| format!("{session}; INSERT INTO {table} VALUES ({id}, {values})");
    pipeline.db.sql(&format!("{}; {}", create("t"), insert("t", 1))).await;
    pipeline.capture(merged(config, json!({"value.converter.schemas.enable": true}))).await;
    pipeline
        .db
        .sql(&format!("{}; {}; {}", insert("t", 2), create("later"), insert("later", 3)))
        .await;
    pipeline.catch_up().await;
    let events = [pipeline.events("t").await, pipeline.events("later").await].concat();
    let mut wrong = Vec::new();
    for event in &events {
        let (row, fields) =
            (&event.value["payload"]["after"], &event.value["schema"]["fields"][1]["fields"]);
        for (index, (column, _, schema, value)) in cases.iter().enumerate() {
            let [kind, name] =
                ["type", "name"].map(|key| fields[index + 1][key].as_str().unwrap_or_default());
            let found = (format!("{kind} {name}"), &row[format!("c{index}")]);
            if (found.0.trim(), found.1) != (schema, value) {
                wrong.push(format!(
                    "row {}, {column}: {} {:.200}",
                    row["id"],
                    found.0,
                    found.1.to_string()
                ));
            }
        }
    }
    assert_eq!((events.len(), wrong), (3, Vec::new()), "{:?}", pipeline.db.flavor);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn every_type_is_the_same_in_snapshot_and_stream_in_any_time_zone() {
    for (flavor, metadata) in
        FLAVORS.into_iter().flat_map(|flavor| [(flavor, "MINIMAL"), (flavor, "FULL")])
    {
        let args = [&format!("--binlog-row-metadata={metadata}"), "--default-time-zone=-07:00"];
        let mut pipeline = Pipeline::start(flavor, &args).await;
        pipeline.odeon.nodes[0].set_env("TZ", "Asia/Tokyo");
        pipeline.odeon.restart(0).await;
        assert_cases(
            &pipeline,
            &[numeric_cases(), temporal_cases(), other_cases(flavor)].concat(),
            json!({}),
        )
        .await;
        pipeline.wait_count("unsigned_values_wrapped", 3).await;
        pipeline.wait_count("years_adjusted", 3).await;
        assert_eq!(pipeline.count("definitions_read_again").await, Value::Null);
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn the_extremes_of_numbers_are_the_same_as_keys_in_snapshot_and_stream() {
    for flavor in FLAVORS {
        let (pipeline, cases) = (Pipeline::start(flavor, &[]).await, numeric_cases());
        for (index, (column, value, ..)) in cases.iter().enumerate() {
            let create = format!("CREATE TABLE k{index} (k {column} PRIMARY KEY)");
            pipeline.db.sql(&format!("{create}; INSERT INTO k{index} VALUES ({value})")).await;
        }
        pipeline.capture(json!({})).await;
        pipeline
            .db
            .sql(
                &(0..cases.len()).map(|index| format!("DELETE FROM k{index};")).collect::<String>(),
            )
            .await;
        pipeline.catch_up().await;
        for (index, (column, _, _, value)) in cases.iter().enumerate() {
            let events = pipeline.events(&format!("k{index}")).await;
            let keys: Vec<_> = events.iter().map(|event| &event.key["k"]).collect();
            assert_eq!(keys, [value; 3], "{flavor:?} {column}");
        }
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn handling_modes_keep_what_the_defaults_change() {
    let cases = [
        (
            "bigint unsigned",
            "18446744073709551615",
            "bytes org.apache.kafka.connect.data.Decimal",
            json!("AP//////////"),
        ),
        ("decimal(12, 3) zerofill", "0.5", "string", json!("0.500")),
        ("decimal(12, 0)", "-100", "string", json!("-100")),
        ("date", "'0001-01-01'", "int32 org.apache.kafka.connect.data.Date", json!(-719_162)),
        ("binary(2)", "x'ab'", "string", json!("ab00")),
        ("int DEFAULT 7", "NULL", "int32", Value::Null),
    ];
    let config = json!({
        "bigint.unsigned.handling.mode": "precise", "decimal.handling.mode": "string", "enable.time.adjuster": false,
        "time.precision.mode": "connect", "binary.handling.mode": "hex",
        "value.converter.replace.null.with.default": false,
    });
    assert_cases(&Pipeline::start(Flavor::MariaDb, &[]).await, &cases, config).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn changes_have_debeziums_envelope() {
    let pipeline = Pipeline::start(Flavor::MySql, &[]).await;
    let db = &pipeline.db;
    db.sql("CREATE TABLE `t` (`i``d` int NOT NULL UNIQUE, n int); INSERT INTO t VALUES (1, 0)")
        .await;
    pipeline.capture(json!({"skipped.operations": "none"})).await;
    let thread = db.value("UPDATE t SET n = 1; SELECT CONNECTION_ID()").await;
    let executed = db.value("SELECT @@gtid_executed").await;
    db.sql("UPDATE t SET `i``d` = 2; DELETE FROM t; TRUNCATE t").await;
    pipeline.catch_up().await;
    let events = pipeline.events("t").await;
    let brief = |event: &Event| {
        json!([
            event.key["i`d"],
            event.value["op"],
            event.value["before"]["n"],
            event.value["after"]["n"]
        ])
    };
    let expected = json!([
        [1, "r", null, 0],
        [1, "u", 0, 1],
        [1, "d", 1, null],
        [1, null, null, null],
        [2, "c", null, 1],
        [2, "d", 1, null],
        [2, null, null, null],
        [null, "t", null, null],
    ]);
    assert_eq!(events.iter().map(brief).collect::<Value>(), expected);
    assert_eq!(events[2].headers["__debezium.newkey"], json!({"i`d": 2}));

    let (source, file) = (&events[1].value["source"], pipeline.offset().await["file"].take());
    let logged = db.sql(&format!("SHOW BINLOG EVENTS IN {file}")).await;
    let number = |text: &str| text.parse::<i64>().unwrap();
    let micros = source["ts_us"].as_i64().unwrap();
    let expected = json!({
        "version": "3.7.1.Final", "connector": "mysql", "name": NAME, "snapshot": "false", "db": "test", "table": "t",
        "ts_ms": micros / 1_000, "ts_us": micros, "ts_ns": micros * 1_000, "sequence": null, "server_id": db.port,
        "gtid": executed.replace(":1-", ":"), "file": file, "row": 0, "thread": number(&thread), "query": null,
        "pos": number(&logged.iter().find(|event| event[2] == "Update_rows").unwrap()[1]),
    });
    assert_eq!(*source, expected);
    assert!((0..180_000).contains(&(events[1].value["ts_ms"].as_i64().unwrap() - micros / 1_000)));
}
