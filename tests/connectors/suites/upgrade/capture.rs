//! Three capture connectors are upgraded: between two transactions, inside one, and inside a snapshot.

use std::ops::Range;
use std::process::Command;

use serde_json::json;

use crate::harness::{
    Event, Flavor, MySql, Odeon, PASSWORD, Postgres, Proxy, SourceDatabase, USER, merged, run,
    wait_until,
};

/// The rows of the snapshot and of the large transaction, which fill six batches.
const ROWS: u64 = 200;
const TWO_BATCHES: u64 = 2_500_000;
/// Each is the name of a connector and of its table.
const NAMES: [&str; 3] = ["in_transaction", "idle", "in_snapshot"];

#[tokio::test]
#[ignore = "needs servers"]
async fn postgres_delivers_each_change_once() {
    check(SourceDatabase::Postgres(Postgres::start().await)).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn mysql_delivers_each_change_once() {
    check(SourceDatabase::MySql(MySql::start(Flavor::MySql).await)).await;
}

fn insert(table: &str, ids: Range<u64>) -> String {
    let rows = Vec::from_iter(
        ids.map(|id| format!("('é''{}', '2024-02-29', {id}, repeat('x', 32000))", id / 50)),
    );
    format!("INSERT INTO {table} (code, day, id, pad) VALUES {}", rows.join(", "))
}

async fn check(database: SourceDatabase) {
    let (mut odeon, mut proxies) = (Odeon::start_released().await, Vec::new());
    let topic = |name: &str| format!("{name}.{}", database.qualified(name));
    let snapshot_rows = |name: &str| if name == "in_snapshot" { ROWS } else { 1 };
    for name in NAMES {
        let columns = "code varchar(9), day date, id int, pad text, PRIMARY KEY (code, day, id)";
        database
            .sql(&format!(
                "CREATE TABLE {name} ({columns}); {}",
                insert(name, 0..snapshot_rows(name))
            ))
            .await;
    }
    for name in NAMES {
        let proxy = Proxy::to(database.port()).await;
        if name != "idle" {
            proxy.allow_responses(TWO_BATCHES);
        }
        let config = json!({"table.include.list": database.qualified(name)});
        odeon.create(name, merged(database.source(name, proxy.port), config)).await;
        odeon.consume(&topic(name), 1).await;
        proxies.push(proxy);
    }
    // The first change needs a catalog query, which the proxy would hold back with the large transaction.
    database.sql(&insert("in_transaction", 1..2)).await;
    odeon.consume(&topic("in_transaction"), 2).await;
    database.sql(&insert("in_transaction", 2..ROWS)).await;
    odeon.consume(&topic("in_transaction"), 3).await;
    database
        .sql(&format!("ALTER TABLE idle ADD first_name int DEFAULT 7; {}", insert("idle", 1..2)))
        .await;
    for name in NAMES {
        odeon.consume(&topic(name), 2).await;
        assert!(
            odeon.consume_all(&topic(name)).await.len() < ROWS as usize,
            "{name} was not interrupted"
        );
    }

    odeon.nodes[0].kill();
    for proxy in &proxies {
        proxy.cut();
        proxy.heal();
    }
    // Only the stored definition of the table has the name that the column has in these rows.
    database.sql(&insert("idle", 2..ROWS)).await;
    database.sql("ALTER TABLE idle RENAME COLUMN first_name TO second_name").await;
    for name in NAMES {
        database.sql(&format!("UPDATE {name} SET pad = 'y' WHERE id = 0")).await;
    }
    odeon.upgrade().await;
    for name in NAMES {
        odeon.consume(&topic(name), ROWS as usize + 1).await;
    }
    // The second start reads the positions that the current binary has made of the released ones.
    odeon.restart(0).await;
    for name in NAMES {
        database.sql(&insert(name, ROWS..ROWS + 1)).await;
        let rows =
            (0..ROWS).map(|id| json!([if id < snapshot_rows(name) { "r" } else { "c" }, id]));
        let expected = Vec::from_iter(rows.chain([json!(["u", 0]), json!(["c", ROWS])]));
        // The renamed column may cause a snapshot.
        let is_counted = |event: &Event| {
            name != "idle" || event.value["payload"]["source"]["snapshot"] != "incremental"
        };
        let has_all = |events: &[Event]| {
            events.iter().filter(|event| is_counted(event)).count() >= expected.len()
        };
        let mut events = odeon.consume_until(&topic(name), has_all).await;
        events.retain(is_counted);
        let changes = Vec::from_iter(events.iter().map(|event| &event.value["payload"]));
        let found = Vec::from_iter(
            changes.iter().map(|change| json!([change["op"], change["after"]["id"]])),
        );
        assert_eq!(found, expected, "{name}");
        assert_eq!(
            events[0].raw.key, events[ROWS as usize].raw.key,
            "{name}: the bytes of a key have changed"
        );
        if name == "idle" {
            assert_eq!(changes[2]["after"]["first_name"], 7);
            assert_eq!(changes[ROWS as usize]["after"]["second_name"], 7);
        } else {
            assert_no_problem(&odeon, name).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn postgres_keeps_its_publication_topics_and_schemas() {
    let (server, mut odeon) = tokio::join!(Postgres::start(), Odeon::start_released());
    let database = SourceDatabase::Postgres(server);
    database
        .sql(
            "CREATE TABLE 订单 (id serial PRIMARY KEY, created timestamptz NOT NULL DEFAULT now(), n int,
                total int GENERATED ALWAYS AS (n * 10) STORED); INSERT INTO 订单 (n) VALUES (1)",
        )
        .await;
    odeon.create("pg", database.source("pg", database.port())).await;
    odeon.consume("pg.public.__", 1).await;
    let publications = "SELECT p, obj_description(oid, 'pg_publication') FROM pg_publication p";
    let released = database.sql(publications).await;

    odeon.nodes[0].kill();
    database.sql("UPDATE 订单 SET n = 5; CREATE TABLE later (id int PRIMARY KEY); INSERT INTO later VALUES (1)").await;
    odeon.upgrade().await;
    let events = odeon.consume("pg.public.__", 2).await;
    assert_eq!(events[0].raw.key, events[1].raw.key);
    assert_eq!(events[0].value["schema"], events[1].value["schema"]);
    assert_eq!(events[1].value["payload"]["after"]["total"], 50);
    // If the release has published a list of tables, a snapshot reads the new one.
    let is_listed = database.sql("SELECT puballtables FROM pg_publication").await == [["f"]];
    let later = odeon.consume("pg.public.later", 1).await;
    assert_eq!(later[0].value["payload"]["op"], if is_listed { "r" } else { "c" });
    assert_eq!(database.sql(publications).await, released);
    let offsets = odeon.offsets("pg").await;
    assert!(offsets.iter().any(|stored| stored["offset"]["timeline"] == 1), "{offsets:?}");
}

#[tokio::test]
#[ignore = "needs servers"]
async fn pipelines_resume_without_a_gap_or_a_problem() {
    let (postgres, mysql) = tokio::join!(Postgres::start(), MySql::start(Flavor::MySql));
    Box::pin(check_pipeline(postgres.jdbc_url(), SourceDatabase::Postgres(postgres))).await;
    Box::pin(check_pipeline(mysql.jdbc_url(), SourceDatabase::MySql(mysql))).await;
}

/// The snapshot has expired after the sink has read it, as in any pipeline that is older than its retention.
async fn check_pipeline(url: String, database: SourceDatabase) {
    let (mut odeon, table) = (Odeon::start_released().await, database.qualified("orders"));
    let topic = format!("source.{table}");
    database.sql("CREATE TABLE orders (id int PRIMARY KEY, n int DEFAULT 7); INSERT INTO orders VALUES (0, 0)").await;
    let source =
        merged(database.source("source", database.port()), json!({"table.include.list": table}));
    odeon.create("source", source).await;
    odeon.consume(&topic, 1).await;
    let sink = json!({
        "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector",
        "topics": topic,
        "connection.url": url,
        "connection.username": USER,
        "connection.password": PASSWORD,
        "collection.name.format": "copied",
        "insert.mode": "upsert",
        "primary.key.mode": "record_key",
        "schema.evolution": "basic",
    });
    odeon.create("sink", sink).await;
    let mut session = database.session(USER).await;
    // The third start reads what the current binary has stored.
    for start in 1..=3 {
        session.sql(&format!("INSERT INTO orders VALUES ({start}, 0)")).await;
        if start > 1 {
            odeon.upgrade().await;
        }
        let expected = session.sql("SELECT id, n FROM orders ORDER BY id").await;
        wait_until("an equal copy", async || {
            session
                .try_sql("SELECT id, n FROM copied ORDER BY id")
                .await
                .is_ok_and(|rows| rows == expected)
        })
        .await;
        odeon.wait_caught_up("sink").await;
        assert_no_problem(&odeon, "source").await;
        assert_no_problem(&odeon, "sink").await;
        let expire = [
            "topic",
            "delete-records",
            &topic,
            "--before",
            "1",
            "--execute",
            "-b",
            &odeon.bootstrap,
        ];
        run(Command::new(Odeon::binary()).args(expire));
        odeon.nodes[0].kill();
    }
}

async fn assert_no_problem(odeon: &Odeon, name: &str) {
    odeon.wait_state(name, "RUNNING").await;
    let problems = odeon.task_problems(name).await;
    assert!(problems.is_empty(), "{name}: {problems:?}");
}
