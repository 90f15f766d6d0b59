//! One small pipeline, which CI runs: from PostgreSQL through a topic to PostgreSQL.

use serde_json::json;

use crate::harness::{Odeon, PASSWORD, Postgres, USER, wait_for};

#[tokio::test]
#[ignore = "needs servers"]
async fn a_copy_follows_its_table_through_a_kill_of_the_node() {
    let (database, mut odeon) = tokio::join!(Postgres::start(), Odeon::start());
    let setup = "CREATE TABLE orders (id int PRIMARY KEY, item text, price numeric(8, 2), placed timestamp);
        INSERT INTO orders SELECT n, 'item ' || n, n / 4.0, '2026-01-31 09:30:00.123456' FROM generate_series(1, 100) n";
    database.sql(setup).await;
    let source = json!({
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "database.hostname": "127.0.0.1",
        "database.port": database.port.to_string(),
        "database.user": USER,
        "database.password": PASSWORD,
        "database.dbname": USER,
        "plugin.name": "pgoutput",
        "topic.prefix": "shop",
        "table.include.list": "public.orders",
    });
    let sink = json!({
        "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector",
        "connection.url": database.jdbc_url(),
        "connection.username": USER,
        "connection.password": PASSWORD,
        "topics": "shop.public.orders",
        "insert.mode": "upsert",
        "primary.key.mode": "record_key",
        "delete.enabled": "true",
        "schema.evolution": "basic",
    });
    odeon.create_topic("shop.public.orders", 1).await;
    odeon.create("source", source).await;
    odeon.create("sink", sink).await;
    let wait_equal = async |rows: usize| {
        let query = |table| format!("SELECT id, item, price, placed FROM {table} ORDER BY id");
        let expected = database.sql(&query("orders")).await;
        assert_eq!(expected.len(), rows);
        wait_for("the copy to equal the table", async || {
            match database.try_sql(&query("shop_public_orders")).await {
                Ok(copy) if copy == expected => Ok(()),
                other => Err(other.map(|mut copy| (copy.len(), copy.pop()))),
            }
        })
        .await;
    };
    wait_equal(100).await;

    database
        .sql("UPDATE orders SET price = NULL WHERE id <= 10; DELETE FROM orders WHERE id > 90")
        .await;
    odeon.nodes[0].kill();
    database.sql("INSERT INTO orders VALUES (200, 'it''s new', -0.01, NULL); UPDATE orders SET id = 300 WHERE id = 1").await;
    odeon.restart(0).await;
    wait_equal(91).await;
}
