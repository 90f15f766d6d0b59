//! An incremental snapshot under load, while the node and the database are killed.
//!
//! The connector takes no initial snapshot, so a row that the load never writes reaches the copy only through the
//! incremental one.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::{Duration, Instant};

use odeon_client::Consumer;
use serde_json::{Value, json};

use super::pipeline::{SOURCE, compare};
use super::workload::Workload;
use crate::harness::{Odeon, env_number, merged, now_ms, run, wait_for, wait_until};

/// The snapshot has this many chunks, so that several lie between two kills.
const CHUNKS: u64 = 50;
const MAX_KILLS: u64 = 9;
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(180);

#[tokio::test]
#[ignore = "needs servers"]
async fn postgres_under_pgbench() {
    let rows = env_number("ODEON_ROWS", 10_000);
    check(Workload::pgbench(rows, env_number("ODEON_RATE", 500)).await, rows).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn mysql_under_sysbench() {
    let rows = env_number("ODEON_ROWS", 10_000);
    check(Workload::sysbench(rows, env_number("ODEON_RATE", 500)).await, rows).await;
}

async fn check(mut workload: Workload, rows: u64) {
    workload.tables = &workload.tables[..1];
    let (table, kills) = (&workload.tables[0], env_number("ODEON_KILLS", MAX_KILLS).min(MAX_KILLS));
    let (mut odeon, topic) = (Odeon::start().await, workload.topic(table));
    odeon.create_topic(&topic, 1).await;
    let source = json!({
        "snapshot.mode": "no_data",
        "incremental.snapshot.chunk.size": rows / CHUNKS,
        "errors.retry.delay.max.ms": 1000,
    });
    odeon.create(SOURCE, merged(workload.source(workload.database.port()), source)).await;
    let sink = json!({"topics": topic, "errors.retry.delay.max.ms": 1000});
    odeon.create("sql", merged(workload.sql_sink(), sink)).await;
    wait_until("the first position", async || !odeon.offsets(SOURCE).await.is_empty()).await;

    let (mut consumer, mut seen) = (odeon.consumer(&topic).await, Seen::default());
    let (key, start_ms, mut last_kill_ms) = (table.columns[0], now_ms(), 0);
    workload.writer.spawn();
    seen.read_until(&mut consumer, key, |seen| !seen.written.is_empty()).await;
    let name = workload.database.qualified(table.name);
    run(Command::new(Odeon::binary()).args([
        "connector",
        "snapshot",
        SOURCE,
        &name,
        "--url",
        &odeon.urls[0],
    ]));
    for kill in 1..=kills {
        let is_due = |seen: &Seen| {
            seen.last_read_id >= kill * rows / (2 * kills) && seen.last_read_ms > last_kill_ms
        };
        seen.read_until(&mut consumer, key, is_due).await;
        println!("kill {kill} of {kills}, after row {}", seen.last_read_id);
        last_kill_ms = now_ms();
        match kill % 3 {
            2 => workload.restart_database().await,
            _ => odeon.restart(0).await,
        }
    }
    seen.read_until(&mut consumer, key, |seen| seen.rows.len() as u64 == rows).await;
    assert!(workload.writer.is_running(), "the load generator has exited");
    workload.writer.kill();
    assert!(seen.last_read_ms > last_kill_ms, "the snapshot ended before the last kill");

    wait_for("the copy to equal the table", async || {
        odeon.wait_caught_up("sql").await;
        let copy = workload.rows(table, &format!("copy_{}", table.name)).await?;
        compare(&workload.rows(table, table.name).await?, &copy)
    })
    .await;
    let (unwritten, seconds) =
        (rows - seen.written.len() as u64, (seen.last_read_ms - start_ms) as f64 / 1000.0);
    println!(
        "{kills} kills in a snapshot of {seconds:.0} s under {:.0} transactions a second, outages included; \
         {unwritten} of {rows} rows came only from the snapshot",
        seen.transactions.len() as f64 / seconds
    );
    assert!(unwritten > rows / 10, "the copy hardly depends on the snapshot");
}

/// What the table's topic has had so far.
#[derive(Default)]
struct Seen {
    /// The last state of each row, which is null after a delete.
    rows: BTreeMap<u64, Value>,
    read: BTreeSet<u64>,
    written: BTreeSet<u64>,
    transactions: BTreeSet<String>,
    last_read_id: u64,
    last_read_ms: u64,
}

impl Seen {
    async fn read_until(
        &mut self,
        consumer: &mut Consumer,
        key: &str,
        is_done: impl Fn(&Self) -> bool,
    ) {
        let (mut start, mut reads) = (Instant::now(), self.read.len());
        while !is_done(self) {
            if self.read.len() > reads {
                (start, reads) = (Instant::now(), self.read.len());
            }
            assert!(
                start.elapsed() < PROGRESS_TIMEOUT,
                "timed out after row {}; lower --rate if the connector lags",
                self.last_read_id
            );
            let records = consumer.poll(Duration::from_millis(200)).await.unwrap();
            for value in records.into_iter().filter_map(|record| record.value) {
                // Parsing each record's schema would take much of the machine.
                let (_, payload) =
                    str::from_utf8(&value).unwrap().rsplit_once(r#""payload":"#).unwrap();
                self.add(key, &serde_json::from_str(&payload[..payload.len() - 1]).unwrap());
            }
        }
    }

    fn add(&mut self, key: &str, event: &Value) {
        let (after, source) = (&event["after"], &event["source"]);
        let id = after[key].as_u64().or(event["before"][key].as_u64()).unwrap();
        let previous = self.rows.insert(id, after.clone());
        if event["op"] != "r" {
            self.written.insert(id);
            self.transactions.insert(format!("{} {}", source["txId"], source["gtid"]));
            return;
        }
        assert_eq!(source["snapshot"], "incremental");
        assert!(self.read.insert(id), "row {id} was read twice");
        // A later write would hide a stale read from the final comparison.
        assert_eq!(
            previous.as_ref().unwrap_or(after),
            after,
            "the snapshot contradicts the stream"
        );
        (self.last_read_id, self.last_read_ms) = (id, event["ts_ms"].as_u64().unwrap());
    }
}
