//! Change data capture from MySQL and MariaDB.

mod binlog;
mod completeness;
mod definitions;
mod incremental;
mod positions;
mod remedies;
mod schema;
mod setup;
mod snapshot;
mod values;

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::harness::*;

const FLAVORS: [Flavor; 2] = [Flavor::MySql, Flavor::MariaDb];
/// The connector's name, which is also its `topic.prefix`.
const NAME: &str = "cdc";

/// A database and a node. The table `zz_marks` shows how far the connector has come.
struct Pipeline {
    db: MySql,
    odeon: Odeon,
}

impl Pipeline {
    async fn start(flavor: Flavor, args: &[&str]) -> Self {
        Self::on(MySql::start_with(flavor, args, None).await).await
    }

    async fn on(db: MySql) -> Self {
        db.sql("ALTER DATABASE test CHARSET utf8mb4").await;
        db.sql("CREATE TABLE zz_marks (id int AUTO_INCREMENT PRIMARY KEY)").await;
        Self { db, odeon: Odeon::start().await }
    }

    fn config(&self, changes: Value) -> Value {
        config(&self.db, changes)
    }

    /// Creates the connector, and waits until it streams.
    async fn capture(&self, changes: Value) {
        self.odeon.create(NAME, self.config(changes)).await;
        self.wait_streaming().await;
    }

    async fn wait_streaming(&self) {
        wait_for("the end of the snapshot", async || {
            let offset = self.offset().await;
            match offset.is_object() && offset["snapshot"].is_null() {
                true => Ok(()),
                false => Err(self.running_status().await),
            }
        })
        .await;
    }

    /// The status of the task, which must not have failed permanently.
    async fn running_status(&self) -> String {
        let task = self.odeon.describe(NAME).await["tasks"][0].take();
        assert!(task["state"] != "FAILED" || task["retrying"] != false, "{task}");
        task.to_string()
    }

    /// The committed binlog position, or null.
    async fn offset(&self) -> Value {
        let mut offsets = self.odeon.offsets(NAME).await.into_iter();
        let own = offsets.find(|one| one["partition"] == json!({"server": NAME}));
        own.map_or(Value::Null, |mut one| one["offset"].take())
    }

    /// Waits until all changes so far are in the topics.
    async fn catch_up(&self) {
        let mark = self.db.value("INSERT INTO zz_marks VALUES (); SELECT LAST_INSERT_ID()").await;
        let (client, topic) = (self.odeon.client().await, format!("{NAME}.test.zz_marks"));
        wait_for("the connector to catch up", async || {
            let events = match client.topic(&topic, false).await {
                Ok(_) => self.odeon.consume_all(&topic).await,
                Err(_) => Vec::new(),
            };
            match events
                .iter()
                .any(|event| payload(&event.key)["id"] == json!(mark.parse::<i64>().unwrap()))
            {
                true => Ok(()),
                false => Err(self.running_status().await),
            }
        })
        .await;
    }

    /// Waits until the changes so far, and the incremental snapshots that they cause, are in the topics.
    async fn wait_repaired(&self) {
        self.wait_streaming().await;
        self.catch_up().await;
        wait_until("the incremental snapshots", async || {
            self.offset().await["incremental_snapshots"].is_null()
        })
        .await;
    }

    async fn events(&self, table: &str) -> Vec<Event> {
        self.odeon.consume_all(&format!("{NAME}.test.{table}")).await
    }

    /// The value of `after` in each event of a table.
    async fn rows(&self, table: &str) -> Vec<Value> {
        self.events(table)
            .await
            .iter()
            .map(|event| payload(&event.value)["after"].clone())
            .collect()
    }

    /// Asserts that the last event of each key gives the table, which has the integer columns `id` and `n`.
    async fn assert_converged(&self, table: &str) -> Vec<Event> {
        let events = self.events(table).await;
        let last: BTreeMap<_, _> =
            events.iter().map(|event| (event.key.to_string(), &event.value["after"])).collect();
        let rows = last.values().filter(|row| !row.is_null());
        let mut copy: Vec<_> =
            rows.map(|row| vec![row["id"].to_string(), row["n"].to_string()]).collect();
        let mut source = self.db.sql(&format!("SELECT id, n FROM {table}")).await;
        copy.sort();
        source.sort();
        let difference = copy.iter().zip(&source).find(|(a, b)| a != b);
        assert_eq!((copy.len(), difference), (source.len(), None), "{:?}", self.db.flavor);
        events
    }

    /// Counters reach the status only periodically.
    async fn wait_count(&self, counter: &str, expected: u64) {
        wait_until(counter, async || self.count(counter).await == expected).await;
    }

    async fn count(&self, counter: &str) -> Value {
        self.odeon.describe(NAME).await["tasks"][0]["counts"][counter].take()
    }
}

/// A connector's configuration with `changes`. It captures the database `test`, and writes JSON without schemas.
pub(crate) fn config(db: &MySql, changes: Value) -> Value {
    let class = match db.flavor {
        Flavor::MySql => "io.debezium.connector.mysql.MySqlConnector",
        Flavor::MariaDb => "io.debezium.connector.mariadb.MariaDbConnector",
    };
    let base = json!({
        "connector.class": class, "topic.prefix": NAME, "database.include.list": "test",
        "database.hostname": "127.0.0.1", "database.port": db.port,
        "database.user": USER, "database.password": PASSWORD, "database.server.id": 1,
        "schema.history.internal.kafka.topic": "unused",
        "key.converter": "JsonConverter", "key.converter.schemas.enable": false,
        "value.converter": "JsonConverter", "value.converter.schemas.enable": false,
    });
    merged(base, changes)
}

fn payload(value: &Value) -> &Value {
    value.get("payload").unwrap_or(value)
}

/// A derived table whose column `i` has the numbers from 0 to below `count`, which is at most 100,000.
fn numbers(count: u32) -> String {
    let digits: Vec<_> = (0..10).map(|digit| format!("SELECT {digit} d")).collect();
    let tables: Vec<_> =
        (0..5).map(|place| format!("({}) t{place}", digits.join(" UNION "))).collect();
    format!(
        "(SELECT t0.d + 10 * t1.d + 100 * t2.d + 1000 * t3.d + 10000 * t4.d i FROM {} HAVING i < {count}) numbers",
        tables.join(", ")
    )
}
