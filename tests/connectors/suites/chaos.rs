//! Whole pipelines under another project's write load, while nodes and the database are killed.
//!
//! A source captures the tables, and three sinks read its topics. In the end, the SQL sink's copy and the search index
//! must equal each table, and the S3 objects must hold each record of the topics exactly once.

mod incremental;
mod pipeline;
pub(crate) mod workload;

use std::time::{Duration, Instant};

use serde_json::json;

use self::pipeline::{Pipeline, SOURCE};
use self::workload::Workload;
use crate::harness::{Odeon, Proxy, Random, env_number, now_ms, wait_for};

/// Low enough for debug builds on two cores. Each transaction changes three or four rows.
const TRANSACTIONS_PER_SECOND: u64 = 10;
/// The first kills interrupt the snapshot. Before each, a proxy lets one more part of the snapshot through.
const SNAPSHOT_KILLS: u64 = 4;
const SNAPSHOT_PARTS: u64 = 6;
/// How long a source may take to commit the rows that it has received.
const COMMIT_TIME: Duration = Duration::from_secs(5);

#[tokio::test]
#[ignore = "needs servers"]
async fn postgres_under_pgbench() {
    run(Workload::pgbench(env_number("ODEON_ROWS", 10_000), TRANSACTIONS_PER_SECOND).await).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn mysql_under_sysbench() {
    run(Workload::sysbench(env_number("ODEON_ROWS", 10_000), TRANSACTIONS_PER_SECOND).await).await;
}

#[derive(Debug, Clone, Copy)]
enum Victim {
    Database,
    /// The node whose worker runs the first task of this connector.
    WorkerOf(&'static str),
    /// A node that does not run the source, which then loses only a broker.
    OtherBroker,
}

/// Every victim is killed once in each cycle.
const VICTIMS: [Victim; 6] = [
    Victim::WorkerOf(SOURCE),
    Victim::Database,
    Victim::OtherBroker,
    Victim::WorkerOf("s3"),
    Victim::WorkerOf("sql"),
    Victim::WorkerOf("search"),
];

async fn run(mut workload: Workload) {
    let (kills, random) = (env_number("ODEON_KILLS", 30), Random::new(env_number("ODEON_SEED", 1)));
    let proxy = Proxy::to(workload.database.port()).await;
    let part_bytes = workload.snapshot_bytes / SNAPSHOT_PARTS;
    proxy.block_responses_after(part_bytes);
    let mut pipeline = Pipeline::start(&mut workload, proxy.port).await;
    let (mut kill_times, mut victims) = (Vec::new(), VICTIMS);
    for kill in 0..kills {
        let before = pipeline.odeon.offsets(SOURCE).await;
        let limit = (kill < SNAPSHOT_KILLS).then_some((kill + 1) * part_bytes);
        limit.map_or_else(|| proxy.heal(), |limit| proxy.block_responses_after(limit));
        let mut stalled_at = None;
        wait_for("the source to make progress", async || {
            assert!(workload.writer.is_running(), "the load generator has exited");
            if limit.is_some_and(|limit| proxy.response_bytes() >= limit) {
                stalled_at.get_or_insert_with(Instant::now);
            }
            let is_stalled = stalled_at.is_some_and(|since| since.elapsed() > COMMIT_TIME);
            match is_stalled || pipeline.odeon.offsets(SOURCE).await != before {
                true => Ok(()),
                false => Err(pipeline.odeon.describe(SOURCE).await["tasks"].to_string()),
            }
        })
        .await;
        // The delay varies what the kill interrupts.
        tokio::time::sleep(Duration::from_millis(random.below(1500) as u64)).await;

        let turn = kill as usize % victims.len();
        if kill >= SNAPSHOT_KILLS {
            victims.swap(turn, turn + random.below(VICTIMS.len() - turn));
        }
        println!("kill {} of {kills}: {:?}", kill + 1, victims[turn]);
        kill_times.push(now_ms() as i64);
        let node = match victims[turn] {
            Victim::Database => None,
            Victim::WorkerOf(connector) => Some(node_of(&pipeline.odeon, connector).await),
            Victim::OtherBroker => {
                Some((node_of(&pipeline.odeon, SOURCE).await + 1 + random.below(2)) % 3)
            }
        };
        match node {
            Some(node) => pipeline.odeon.restart(node).await,
            None => workload.restart_database().await,
        }
    }
    proxy.heal();
    workload.writer.kill();

    let events = pipeline.verify(&workload).await;
    let reads = events.iter().filter(|event| event.value["payload"]["op"] == "r");
    let (read_count, snapshot_end) =
        (reads.clone().count(), reads.map(|event| event.raw.timestamp_ms).max());
    let in_snapshot = kill_times.iter().filter(|time| Some(**time) < snapshot_end).count() as u64;
    println!(
        "{kills} kills, {in_snapshot} of them during the snapshot; {read_count} snapshot and {} other records",
        events.len() - read_count
    );
    assert!(in_snapshot >= kills.min(SNAPSHOT_KILLS), "the snapshot ended too early");
    assert!(events.len() > read_count, "no change was streamed");
}

/// The index of the node that runs a connector's first task.
async fn node_of(odeon: &Odeon, connector: &str) -> usize {
    wait_for(&format!("a worker for {connector}"), async || {
        let (_, workers) = odeon.rest("GET", "/odeon/workers", None).await;
        let task = json!(format!("{connector}-0"));
        let mut live = workers.as_array().into_iter().flatten();
        let worker = live.find(|worker| worker["tasks"].as_array().unwrap().contains(&task));
        let node = worker.and_then(|worker| worker["node_id"].as_u64());
        node.map(|node| node as usize - 1).ok_or_else(|| workers.to_string())
    })
    .await
}
