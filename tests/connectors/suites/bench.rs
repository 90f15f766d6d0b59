//! CPU time and memory of change data capture, beside Debezium on the same database and broker.
//!
//! Each run has a worker process of its own. `ODEON_BENCH_ROWS` is the size of the snapshot, and `ODEON_SCHEMAS` sets
//! `schemas.enable` on both sides. CPU time is the worker's, from the creation of the connector on.

mod database;

use std::time::{Duration, Instant};

use serde_json::json;

use crate::harness::*;
use database::Database;

const RUN_TIMEOUT: Duration = Duration::from_secs(1_800);
const ROWS_PER_TRANSACTION: u64 = 100;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Worker {
    Odeon,
    /// Odeon with `AvroConverter`, and the broker's registry.
    OdeonAvro,
    Debezium,
}

struct Bench {
    database: Database,
    broker: Odeon,
    registry_port: u16,
}

#[tokio::test]
#[ignore = "needs servers"]
async fn odeon_alone() {
    for database in [Database::postgres().await, Database::mysql().await] {
        Bench::start(database).await.run(Worker::Odeon, rows()).await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn postgres_beside_debezium() {
    Bench::start(Database::postgres().await).await.compare().await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn mysql_beside_debezium() {
    Bench::start(Database::mysql().await).await.compare().await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn avro_beside_json() {
    let bench = Bench::start(Database::postgres().await).await;
    bench.run(Worker::Odeon, rows()).await;
    bench.run(Worker::OdeonAvro, rows()).await;
}

fn rows() -> u64 {
    std::env::var("ODEON_BENCH_ROWS").map_or(1_000_000, |rows| rows.parse().unwrap())
}

impl Bench {
    async fn start(database: Database) -> Self {
        let (broker, registry_port) = crate::avro::start_node().await;
        println!(
            "\n| Worker | Phase | Rows | Seconds | CPU seconds | Rows per CPU-second | Peak memory so far, MB |"
        );
        Self { database, broker, registry_port }
    }

    async fn compare(&self) {
        self.run(Worker::Odeon, rows() / 10).await;
        self.run(Worker::Odeon, rows()).await;
        self.run(Worker::Debezium, rows()).await;
    }

    fn converters(&self, kind: Worker) -> serde_json::Value {
        let schemas = std::env::var("ODEON_SCHEMAS").unwrap_or_else(|_| "false".to_owned());
        let url = format!("http://127.0.0.1:{}", self.registry_port);
        match kind {
            Worker::OdeonAvro => crate::avro::converters(&[("schema.registry.url", &url)]),
            _ => {
                json!({"key.converter.schemas.enable": schemas, "value.converter.schemas.enable": schemas})
            }
        }
    }

    async fn run(&self, kind: Worker, rows: u64) {
        let name = format!("{kind:?}_{rows}").to_lowercase();
        let (table, database) = (format!("{name}.items"), &self.database);
        // The one row of `marker` is read after those of `items`.
        database.create(&name, rows).await;
        let jars = (kind == Worker::Debezium).then(|| installed("debezium"));
        let bootstrap = &self.broker.bootstrap;
        let workers = Odeon::start_workers(1, bootstrap, &name, jars.as_deref(), "").await;
        let (worker, url) = (&workers.nodes[0], &workers.urls[0]);
        let own = self.converters(kind);
        let config = merged(database.config(&name, &self.broker.bootstrap), own);
        let (prefix, http) = (config["topic.prefix"].as_str().unwrap(), http_client(None));

        let (mut markers, mut total) = (0, 0);
        let mut measure = async |phase: &str, rows: u64, writes: Option<String>| {
            let (start, cpu) = (Instant::now(), worker.cpu_seconds());
            if let Some(writes) = writes {
                database.sql(&writes).await;
                database.sql(&format!("insert into {name}.marker values (default)")).await;
            } else {
                let path = format!("{url}/connectors/{name}/config");
                let (status, body) =
                    request_json(&http, "PUT", &path, Some(&config)).await.unwrap();
                assert_eq!(status, 201, "{body}");
            }
            (markers, total) = (markers + 1, total + rows);
            self.wait_for_records(&format!("{prefix}.{table}"), total).await;
            self.broker.consume(&format!("{prefix}.{name}.marker"), markers).await;
            let (seconds, cpu) = (start.elapsed().as_secs_f64(), worker.cpu_seconds() - cpu);
            let (rate, memory) = (rows as f64 / cpu, worker.peak_memory_kib() * 1024 / 1_000_000);
            println!(
                "| {kind:?} | {phase} | {rows} | {seconds:.1} | {cpu:.2} | {rate:.0} | {memory} |"
            );
        };
        measure("snapshot", rows, None).await;
        let streamed = rows / 2 / ROWS_PER_TRANSACTION * ROWS_PER_TRANSACTION;
        let small = database.small_transactions(&table, rows, streamed);
        measure("streaming", streamed, Some(small)).await;
        if kind != Worker::Debezium {
            let large = database.insert(&table, &format!("-{rows}"), rows);
            measure("one transaction", rows, Some(large)).await;
        }
        drop(workers);
        database.remove(&name).await;
    }

    /// Waits until a topic has about this many records. Its offsets also count the markers of transactions.
    async fn wait_for_records(&self, topic: &str, count: u64) {
        let consumer = self.broker.consumer(topic).await;
        wait_within(RUN_TIMEOUT, topic, async || {
            let ends = consumer.end_offsets().await.unwrap();
            let end: i64 = ends.values().sum();
            (end as u64 >= count).then_some(()).ok_or(end)
        })
        .await;
    }
}
