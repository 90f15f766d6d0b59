//! Verifications raise no false alarm while an application writes, and the node and the source are killed.

use serde_json::Value;

use super::FAILED;
use crate::chaos::workload::Workload;
use crate::generated::postgres;
use crate::harness::{DatabaseCopy, Odeon, Side, USER, env_number, wait_for, wait_until};

const TRANSACTIONS_PER_SECOND: u64 = 50;

#[tokio::test]
#[ignore = "needs servers"]
async fn twenty_verifications_pass_under_pgbench_and_kills() {
    Box::pin(check(
        Workload::pgbench(env_number("ODEON_ROWS", 10_000), TRANSACTIONS_PER_SECOND).await,
    ))
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn twenty_verifications_pass_under_sysbench_and_kills() {
    Box::pin(check(
        Workload::sysbench(env_number("ODEON_ROWS", 10_000), TRANSACTIONS_PER_SECOND).await,
    ))
    .await;
}

async fn check(mut workload: Workload) {
    let (server, mut odeon) = tokio::join!(postgres(), Odeon::start());
    let source = Side::open(&workload.database, USER).await;
    let mut copy = DatabaseCopy::new(&odeon, "busy", source, Side::open(&server, USER).await);
    workload.writer.spawn();
    let loaded = copy.create("--json").await.expect(0);
    let largest = workload.tables[0].name;
    for round in 0..20 {
        let is_killed = round % 4 == 1;
        if is_killed {
            let before = copy.status().await.table(largest);
            copy.ok("copy verify NAME --no-wait").await;
            wait_until("the pass to begin", async || copy.status().await.table(largest) != before)
                .await;
            match round % 8 {
                1 => odeon.restart(0).await,
                _ => workload.restart_database().await,
            }
        }
        let verified =
            wait_for("the source to accept a request", async || match copy.verify().await {
                exit if is_killed && exit.code == FAILED => Err(exit.text),
                exit => Ok(exit.expect(0)),
            })
            .await;
        // A false alarm in an interrupted verification would have started a repair.
        let repair = |table: &Value| table["repair"].clone();
        assert_eq!(
            Vec::from_iter(verified.tables().map(repair)),
            Vec::from_iter(loaded.tables().map(repair))
        );
        assert!(workload.writer.is_running(), "the writer has stopped");
    }
    workload.writer.kill();
    copy.verify().await.expect(0);
    copy.source = Side::open(&workload.database, USER).await;
    for table in workload.tables {
        copy.wait_equal(&format!(
            "SELECT {} FROM {} ORDER BY 1",
            table.columns.join(", "),
            table.name
        ))
        .await;
    }
}
