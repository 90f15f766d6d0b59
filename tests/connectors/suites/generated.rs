//! Change data capture of random tables under random writes and DDL: the events must replay to what `SELECT` gives,
//! and the SQL sink's copy must equal the tables.
//!
//! A seed determines the statements and the connector's settings, but not the timing. All seeds use one database
//! server. A group of seeds shares a node and goes through the [`PHASES`] together, so that one kill serves them all.

mod config;
mod copy;
pub(crate) mod exact;
mod replay;
mod script;
mod table;
mod topic;
mod trial;
mod types;

use std::ops::Range;
use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use futures_util::future::join_all;
use serde_json::json;

use self::trial::Trial;
use self::types::Dialect;
use crate::harness::{Flavor, MySql, Odeon, Postgres, SourceDatabase};
use crate::harness::{free_port, request_json, seeds, wait_for};

const GROUP_SIZE: u64 = 10;
const STOPPED: &str = "a task has stopped";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Populate,
    Snapshot,
    /// The node is killed before this phase, and started after it.
    Killed,
    ResumedSnapshot,
    Lag,
    CatchUp,
    AddNamespace,
    IncrementalSnapshot,
    /// Checks that no later event has spoiled a copy.
    Recheck,
    /// The source crashes before this phase, and its volume is copied.
    BackedUp,
    /// That copy is put back before this phase.
    Restored,
}

/// The copies are compared before the incremental snapshot too, since that would repair an earlier fault.
const PHASES: [Phase; 14] = [
    Phase::Populate,
    Phase::Snapshot,
    Phase::Killed,
    Phase::ResumedSnapshot,
    Phase::Lag,
    Phase::Killed,
    Phase::CatchUp,
    Phase::AddNamespace,
    Phase::IncrementalSnapshot,
    Phase::Killed,
    Phase::CatchUp,
    Phase::Recheck,
    Phase::BackedUp,
    Phase::Restored,
];

/// What the seeds that passed have exercised. A kill or a statement is in a snapshot if it is between two of its rows.
#[derive(Debug, Default)]
struct Coverage {
    /// The failed seeds in which a task has stopped with an error. In the others, data was silently wrong.
    stops: usize,
    statements: usize,
    events: usize,
    kills_in_initial: usize,
    ddl_in_initial: usize,
    kills_in_incremental: usize,
    ddl_in_incremental: usize,
    keyless_tables: usize,
    rebuilds: usize,
}

#[tokio::test]
#[ignore = "needs servers"]
async fn postgres_events_replay_to_the_tables() {
    check(&mut [postgres().await], seeds(), |_| None).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn mysql_events_replay_to_the_tables() {
    check(&mut [mysql().await], seeds(), |_| None).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn postgres_copies_equal_the_tables() {
    check_copies(0).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn mysql_copies_equal_the_tables() {
    check_copies(1).await;
}

/// Any twelve consecutive seeds have each of the three targets with each of the four formats.
async fn check_copies(source: usize) {
    let mariadb = async { SourceDatabase::MySql(MySql::start(Flavor::MariaDb).await) };
    let mut databases: [_; 3] = tokio::join!(postgres(), mysql(), mariadb).into();
    databases.swap(0, source);
    check(&mut databases, seeds(), |seed| Some(seed as usize % 3)).await;
}

pub(crate) async fn postgres() -> SourceDatabase {
    let settings = [
        "max_replication_slots=40",
        "max_wal_senders=40",
        "max_connections=200",
        "max_prepared_transactions=20",
        "jit=off",
        "autovacuum=off",
        "full_page_writes=off",
        "default_toast_compression=lz4",
    ];
    SourceDatabase::Postgres(Postgres::start_with(&settings, None).await)
}

pub(crate) async fn mysql() -> SourceDatabase {
    // These options only save time.
    let options = [
        "--innodb-buffer-pool-size=256M",
        "--innodb-flush-method=nosync",
        "--innodb-redo-log-capacity=128M",
        "--innodb-log-writer-threads=OFF",
        "--innodb-stats-persistent=OFF",
        "--innodb-sync-spin-loops=0",
        "--performance-schema=OFF",
    ];
    SourceDatabase::MySql(MySql::start_with(Flavor::MySql, &options, None).await)
}

/// The first database is the source. `target` gives the one to which the SQL sink copies a seed's tables. Without
/// one, the test replays the events.
pub(crate) async fn check(
    databases: &mut [SourceDatabase],
    seeds: Range<u64>,
    target: impl Fn(u64) -> Option<usize>,
) {
    let dialect = match databases[0] {
        SourceDatabase::Postgres(_) => Dialect::Postgres,
        SourceDatabase::MySql(_) => Dialect::MySql,
    };
    databases[0].sql(&dialect.fixture("sql")).await;
    let (seeds, mut failed, mut coverage) =
        (Vec::from_iter(seeds), Vec::new(), Coverage::default());
    for group in seeds.chunk_by(|a, b| a / GROUP_SIZE == b / GROUP_SIZE) {
        if dialect == Dialect::MySql {
            let metadata = ["MINIMAL", "FULL"][(group[0] / GROUP_SIZE % 2) as usize];
            databases[0].sql(&format!("SET GLOBAL binlog_row_metadata = {metadata}")).await;
        }
        failed.extend(run_group(dialect, databases, group, &target, &mut coverage).await);
        println!(
            "{dialect:?} up to seed {}: failed {failed:?}, {coverage:?}",
            group[group.len() - 1]
        );
        clean_up(dialect, &databases[0], group).await;
    }
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
    let in_snapshots = [
        coverage.kills_in_initial,
        coverage.ddl_in_initial,
        coverage.kills_in_incremental,
        coverage.ddl_in_incremental,
    ];
    let replayed = seeds.iter().filter(|seed| target(**seed).is_none()).count();
    assert!(
        in_snapshots.iter().all(|count| *count >= replayed / 3),
        "the snapshots ended too early: {coverage:?}"
    );
}

/// Returns the seeds that failed.
async fn run_group(
    dialect: Dialect,
    databases: &mut [SourceDatabase],
    seeds: &[u64],
    target: impl Fn(u64) -> Option<usize>,
    coverage: &mut Coverage,
) -> Vec<u64> {
    let (mut odeon, mut trials, mut failed) = (start_node().await, Vec::new(), Vec::new());
    for seed in seeds {
        let target = target(*seed).map(|index| &databases[index]);
        trials.push(Trial::new(*seed, dialect, &databases[0], target, &odeon).await);
    }
    for phase in PHASES {
        match phase {
            Phase::Killed => odeon.nodes[0].kill(),
            Phase::BackedUp if seeds.iter().any(|seed| target(*seed).is_none()) => break,
            Phase::BackedUp => databases[0].copy_volume("data", "backup").await,
            Phase::Restored => databases[0].copy_volume("backup", "data").await,
            _ => {}
        }
        if matches!(phase, Phase::BackedUp | Phase::Restored) {
            for trial in &mut trials {
                trial.reconnect(&databases[0], &databases[target(trial.seed).unwrap()]).await;
            }
        }
        let runs = trials
            .iter_mut()
            .map(|trial| AssertUnwindSafe(trial.run(phase, &odeon)).catch_unwind());
        let results = join_all(runs).await;
        if phase == Phase::Killed {
            odeon.restart(0).await;
        }
        for (trial, result) in std::mem::take(&mut trials).into_iter().zip(results) {
            let Err(panic) = result else {
                trials.push(trial);
                continue;
            };
            let cause = panic.downcast_ref::<String>().map_or("a panic", String::as_str);
            report(dialect, &trial, &odeon, &format!("{phase:?}: {cause}"));
            failed.push(trial.seed);
            coverage.stops += usize::from(cause.starts_with(STOPPED));
            for name in [trial.sink_name(), trial.name] {
                odeon.rest("DELETE", &format!("/connectors/{name}"), None).await;
            }
        }
    }
    for trial in trials {
        trial.add_coverage(coverage);
    }
    failed
}

/// A node whose registry accepts every migration. By default it rejects a new required field, such as a renamed one.
async fn start_node() -> Odeon {
    let address = format!("127.0.0.1:{}", free_port());
    let odeon = Odeon::start_with(1, &[&format!("odeon.registry.listener={address}")]).await;
    let (url, body) = (format!("http://{address}/config"), json!({"compatibility": "NONE"}));
    wait_for("the registry", async || {
        match request_json(&odeon.http, "PUT", &url, Some(&body)).await {
            Ok((200, _)) => Ok(()),
            other => Err(other),
        }
    })
    .await;
    odeon
}

fn report(dialect: Dialect, trial: &Trial, odeon: &Odeon, cause: &str) {
    let (seed, database) = (trial.seed, dialect.name());
    println!("=== {database} seed {seed}\n{}", trial.log.join("\n"));
    for line in odeon.log().lines() {
        if line.split(|c: char| !c.is_alphanumeric()).any(|word| word == trial.name) {
            println!("-- {line}");
        }
    }
    println!("FAILED {database} seed {seed} in {cause}");
    let test = if trial.is_copied() { "copies" } else { "events" };
    println!(
        "Repeat it with: cargo xtask connectors generated {database}_{test} --seed {seed} --seeds 1"
    );
}

/// Frees the replication slots and the disk space of a group.
async fn clean_up(dialect: Dialect, database: &SourceDatabase, seeds: &[u64]) {
    let mut session = database.session(&dialect.name()).await;
    for seed in seeds {
        let sql = match dialect {
            Dialect::Postgres => format!("DROP DATABASE s{seed} (FORCE)"),
            Dialect::MySql => format!("DROP DATABASE s{seed}; DROP DATABASE s{seed}_late"),
        };
        wait_for(&sql, async || session.try_sql(&sql).await.map_err(|failure| failure.message))
            .await;
    }
    if dialect == Dialect::MySql {
        session.sql("RESET BINARY LOGS AND GTIDS").await;
    }
}
