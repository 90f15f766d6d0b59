//! The generated tables and migrations through `odeon copy`. No difference is accepted, even in a damaged target.

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use futures_util::future::join_all;

use super::copy::Contents;
use super::script::Script;
use super::table::{IDS, Table};
use super::types::Dialect;
use super::{GROUP_SIZE, clean_up, mysql, postgres};
use crate::copy::{DIFFERENT, INCOMPLETE};
use crate::harness::{
    DatabaseCopy, Flavor, MySql, Odeon, Side, SourceDatabase, USER, seeds, wait_for,
};

const DIALECTS: [Dialect; 2] = [Dialect::Postgres, Dialect::MySql];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Load,
    /// The node is killed before this phase, and started after it.
    Killed,
    Repair,
}

/// Any six consecutive seeds have both sources with each of the three targets.
pub(crate) async fn check() {
    let mariadb = async { SourceDatabase::MySql(MySql::start(Flavor::MariaDb).await) };
    let servers: [_; 3] = tokio::join!(postgres(), mysql(), mariadb).into();
    for (server, dialect) in servers.iter().zip(DIALECTS) {
        server.sql(&dialect.fixture("sql")).await;
    }
    let mut failed = Vec::new();
    for group in Vec::from_iter(seeds()).chunks(GROUP_SIZE as usize) {
        failed.extend(Box::pin(run_group(&servers, group)).await);
        println!("up to seed {}: failed {failed:?}", group[group.len() - 1]);
        for (index, dialect) in DIALECTS.into_iter().enumerate() {
            let own =
                Vec::from_iter(group.iter().copied().filter(|seed| *seed as usize % 2 == index));
            clean_up(dialect, &servers[index], &own).await;
        }
    }
    assert!(
        failed.is_empty(),
        "repeat each of {failed:?} with: cargo xtask connectors copy random --seeds 1 --seed N"
    );
}

/// Returns the seeds that failed.
async fn run_group(servers: &[SourceDatabase], seeds: &[u64]) -> Vec<u64> {
    let (mut odeon, mut trials, mut failed) = (Odeon::start().await, Vec::new(), Vec::new());
    for seed in seeds {
        trials.push(Trial::new(*seed, servers, &odeon).await);
    }
    for phase in [Phase::Load, Phase::Killed, Phase::Repair] {
        if phase == Phase::Killed {
            odeon.nodes[0].kill();
        }
        let results = join_all(
            trials.iter_mut().map(|trial| AssertUnwindSafe(trial.run(phase)).catch_unwind()),
        )
        .await;
        if phase == Phase::Killed {
            odeon.restart(0).await;
        }
        for (trial, result) in std::mem::take(&mut trials).into_iter().zip(results) {
            if result.is_ok() {
                trials.push(trial);
                continue;
            }
            eprintln!("=== seed {} FAILED in {phase:?}", trial.seed);
            for statement in &trial.script.statements[..trial.executed] {
                eprintln!("{};", statement.sql);
            }
            trial.copy.report();
            failed.push(trial.seed);
        }
    }
    failed
}

struct Trial {
    seed: u64,
    script: Script,
    /// The number of statements that have run.
    executed: usize,
    copy: DatabaseCopy,
}

impl Trial {
    async fn new(seed: u64, servers: &[SourceDatabase], odeon: &Odeon) -> Self {
        let (from, to) = (seed as usize % 2, seed as usize % 3);
        let script = Script::new(DIALECTS[from], seed, true);
        let source = if script.dialect == Dialect::Postgres {
            Side::create(&servers[from], &script.namespace).await
        } else {
            // The script creates the database.
            let mut source = Side::open(&servers[from], USER).await;
            source.sql("SET sql_mode = 'ALLOW_INVALID_DATES'").await;
            source.database.clone_from(&script.namespace);
            source
        };
        let target = Side::create(&servers[to], &format!("copy{seed}")).await;
        Self {
            seed,
            copy: DatabaseCopy::new(odeon, &script.namespace, source, target),
            script,
            executed: 0,
        }
    }

    async fn run(&mut self, phase: Phase) {
        match phase {
            Phase::Load => {
                self.execute(0).await;
                self.copy.create("--no-wait").await.expect(0);
                self.execute(2).await;
                self.compare().await;
                self.execute(4).await;
            }
            Phase::Killed => self.execute(4).await,
            Phase::Repair => {
                self.execute(3).await;
                self.compare().await;
                self.damage_target().await;
                // The repair after a migration may come first, so any result is right.
                self.verify().await;
                self.script.write_to_all();
                self.execute(0).await;
                self.compare().await;
                wait_for(&format!("a complete verification of seed {}", self.seed), async || {
                    let code = self.verify().await;
                    assert_ne!(code, DIFFERENT, "seed {}: a false alarm", self.seed);
                    (code == 0).then_some(()).ok_or(code)
                })
                .await;
            }
        }
    }

    /// Adds `count` migrations to the script, and runs it to its end.
    async fn execute(&mut self, count: usize) {
        self.script.extend(count);
        for statement in &self.script.statements[self.executed..] {
            self.executed += 1;
            self.copy.source.sql(&statement.sql).await;
        }
    }

    /// Leaves out the keyless and temporary tables of migrations. Returns the exit code.
    async fn verify(&self) -> i32 {
        let tables = Vec::from_iter(self.script.tables.iter().map(Table::path)).join(",");
        let exit = self.copy.run(&format!("copy verify NAME --tables {tables}")).await;
        assert!([0, DIFFERENT, INCOMPLETE].contains(&exit.code), "{}", exit.text);
        exit.code
    }

    /// The namespace and the name of a table's copy.
    fn location(&self, table: &Table) -> (String, String) {
        let (target, name) = (&self.copy.target, table.name.clone());
        match (self.script.dialect, target.is_postgres()) {
            (Dialect::Postgres, true) => (table.namespace.clone(), name),
            (Dialect::Postgres, false) => {
                (target.database.clone(), format!("{}_{name}", table.namespace))
            }
            // PostgreSQL's default schema is the one with the user's name.
            (Dialect::MySql, _) => (target.either(USER, &target.database).to_owned(), name),
        }
    }

    /// In each table's copy, changes a row, deletes one, and adds one that the source has deleted.
    async fn damage_target(&mut self) {
        let mut damage = Vec::new();
        for (index, table) in self.script.tables.clone().iter().enumerate() {
            let (namespace, name) = self.location(table);
            let (path, mut ids) = (format!("{namespace}.{name}"), table.ids.iter().copied());
            let [stale, wrong, missing] = [(); 3].map(|()| ids.next().unwrap_or(IDS));
            let save = format!(
                "CREATE TEMPORARY TABLE saved{index} AS SELECT * FROM {path} WHERE id = {stale}"
            );
            self.copy.target.sql(&save).await;
            self.script.tables[index].ids.remove(&stale);
            self.script.dml(format!("DELETE FROM {} WHERE id = {stale}", table.path()));
            damage.push(format!(
                "INSERT INTO {path} SELECT * FROM saved{index}; UPDATE {path} SET step = -1 WHERE id = {wrong};
                 DELETE FROM {path} WHERE id = {missing}"
            ));
        }
        self.execute(0).await;
        self.compare().await;
        self.copy.target.sql(&damage.join("; ")).await;
    }

    /// Waits until every copy equals its table.
    async fn compare(&mut self) {
        for table in self.script.tables.clone() {
            let source = Box::pin(Contents::read(
                &mut self.copy.source.session,
                &table.namespace,
                &table.name,
            ))
            .await;
            let (source, (namespace, name), mut attempts) =
                (source.unwrap(), self.location(&table), 0_u32);
            wait_for(&format!("an equal copy of {}", table.path()), async || {
                attempts += 1;
                if attempts.is_multiple_of(10) {
                    self.approve_large_deletion(&table).await;
                }
                source.compare(
                    &Box::pin(Contents::read(&mut self.copy.target.session, &namespace, &name))
                        .await?,
                )
            })
            .await;
        }
    }

    /// Rebuilds and dropped partitions can remove much of a small table. Nothing else may need an operator.
    async fn approve_large_deletion(&self, table: &Table) {
        let status = self.copy.status().await.table(&table.name);
        if status["problem"].as_str().is_some_and(|problem| problem.contains("a quarter")) {
            self.copy.run(&format!("copy approve NAME --yes --tables {}", table.path())).await;
        }
    }
}
