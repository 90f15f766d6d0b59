//! One seed: its script, its connector, and the proxy that makes the connector wait.

mod pipeline;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::config::{config, namespace_list};
use super::copy::Target;
use super::replay::query;
use super::script::Script;
use super::table::table_identity;
use super::topic::Topic;
use super::types::Dialect;
use super::{Coverage, Phase, STOPPED};
use crate::harness::{Odeon, Proxy, SourceDatabase, SqlSession, USER, merged, now_ms};

/// A little more than a connector reads for one batch.
const BATCH_BYTES: u64 = 1_250_000;
/// How long a connector usually takes at most to commit what it has received.
const COMMIT_TIME: Duration = Duration::from_secs(2);
/// A copy is wrong if it still differs after this long without an event, although the connector has caught up.
const REPAIR_TIME: Duration = Duration::from_secs(45);
const PHASE_TIMEOUT: Duration = Duration::from_secs(240);

pub(super) struct Trial {
    pub(super) seed: u64,
    /// The statements that have run, with the phases as comments.
    pub(super) log: Vec<String>,
    /// The name of the connector, its topic and its namespace.
    pub(super) name: String,
    script: Script,
    /// The number of statements that have run.
    executed: usize,
    /// The statement that commits a prepared transaction.
    commit: Option<String>,
    session: SqlSession,
    /// The session that holds a long lock.
    locker: SqlSession,
    proxy: Proxy,
    config: Value,
    topic: Topic,
    /// The database that the SQL sink writes to, if the seed has one. Its events then bypass `topic`.
    target: Option<Target>,
    marks: u64,
    /// How many of the script's rebuilds have had their remedy.
    repaired: usize,
    /// For each captured namespace, a step after which the connector was streaming it.
    streamed_since: BTreeMap<String, usize>,
    phase_start: Instant,
    ddl_times: Vec<u64>,
    kill_times: Vec<u64>,
}

impl Trial {
    pub(super) async fn new(
        seed: u64,
        dialect: Dialect,
        database: &SourceDatabase,
        target: Option<&SourceDatabase>,
        odeon: &Odeon,
    ) -> Self {
        let script = Script::new(dialect, seed, target.is_some());
        let proxy = Proxy::to(database.port()).await;
        let name = script.namespace.clone();
        let (database_name, settings) = match dialect {
            Dialect::Postgres => {
                let create = format!("CREATE DATABASE {name} TEMPLATE {USER} STRATEGY file_copy");
                database.session("postgres").await.sql(&create).await;
                (&*name, "SET lock_timeout = 300")
            }
            Dialect::MySql => (
                USER,
                "SET lock_wait_timeout = 1, innodb_lock_wait_timeout = 1, \
                sql_mode = 'ALLOW_INVALID_DATES'",
            ),
        };
        let mut session = database.session(database_name).await;
        session.sql(settings).await;
        let locker = database.session(database_name).await;
        let config = config(&script, seed);
        let mut log = vec![format!("-- {config}"), format!("{settings};")];
        let target = match target {
            Some(database) => Some(Target::new(seed, &script, database).await),
            None => None,
        };
        log.extend(target.iter().map(|target| format!("-- {}", target.config)));
        Self {
            seed,
            log,
            target,
            config: merged(database.source(&name, proxy.port), config),
            topic: Topic::create(odeon, &name).await,
            name,
            script,
            executed: 0,
            commit: None,
            locker,
            session,
            proxy,
            marks: 0,
            repaired: 0,
            streamed_since: BTreeMap::new(),
            phase_start: Instant::now(),
            ddl_times: Vec::new(),
            kill_times: Vec::new(),
        }
    }

    pub(super) async fn run(&mut self, phase: Phase, odeon: &Odeon) {
        self.phase_start = Instant::now();
        self.note(&format!("{phase:?}"));
        if self.is_copied() {
            return self.run_pipeline(phase, odeon).await;
        }
        match phase {
            Phase::Populate => {
                if self.script.random.one_in(6) {
                    self.commit = self.script.prepare();
                }
                self.execute(0).await;
            }
            Phase::Snapshot => {
                self.create_connector(odeon).await;
                self.hold_initial_snapshot(odeon).await;
                // Some snapshots end in their first transaction.
                if self.script.random.one_in(4) {
                    self.release_and_compare(odeon).await;
                }
            }
            Phase::Killed => {
                self.kill_times.push(now_ms());
                self.proxy.cut();
                self.execute(6).await;
                self.proxy.allow_responses(BATCH_BYTES);
            }
            Phase::ResumedSnapshot => {
                self.hold_initial_snapshot(odeon).await;
                self.release_and_compare(odeon).await;
            }
            Phase::Lag => {
                self.execute(6).await;
                self.note("the connector receives nothing more");
                self.proxy.block_responses();
                self.execute_until_locked(10).await;
                if self.script.random.one_in(2) {
                    self.release_and_compare(odeon).await;
                }
            }
            Phase::CatchUp => self.release_and_compare(odeon).await,
            Phase::AddNamespace => self.add_namespace(odeon).await,
            Phase::IncrementalSnapshot => {
                self.signal(odeon).await;
                // The second round lets a chunk through that the first round's writes have made stale.
                for _ in 0..2 {
                    let reads = self.topic.incremental_reads.len();
                    let deadline = Instant::now() + COMMIT_TIME * 2;
                    let is_enough = |topic: &Topic| {
                        topic.incremental_reads.len() > reads
                            || (reads > 0 && Instant::now() > deadline)
                    };
                    self.hold(odeon, BATCH_BYTES / 2, is_enough).await;
                }
            }
            Phase::Recheck => self.compare(odeon).await,
            Phase::BackedUp | Phase::Restored => unreachable!("only copies are restored"),
        }
    }

    pub(super) fn is_copied(&self) -> bool {
        self.script.is_copied
    }

    fn note(&mut self, text: &str) {
        self.log.push(format!("-- {}: {text}", now_ms()));
    }

    async fn create_connector(&mut self, odeon: &Odeon) {
        self.proxy.allow_responses(BATCH_BYTES);
        odeon.create(&self.name, self.config.clone()).await;
        if let Some(commit) = self.commit.take() {
            // The connector may start its snapshot first, or wait for the transaction.
            let start = Instant::now();
            while self.topic.events == 0 && start.elapsed() < COMMIT_TIME {
                self.topic.poll().await;
            }
            self.script.dml(commit);
            self.execute(0).await;
        }
    }

    async fn hold_initial_snapshot(&mut self, odeon: &Odeon) {
        let since = self.kill_times.last().copied();
        let is_enough =
            |topic: &Topic| topic.initial_reads.last().copied() > since || topic.mark.is_some();
        self.hold(odeon, BATCH_BYTES / 4, is_enough).await;
    }

    /// Lets a snapshot advance in steps of `bytes` until it has committed enough, and runs statements while it waits.
    async fn hold(&mut self, odeon: &Odeon, bytes: u64, is_enough: impl Fn(&Topic) -> bool) {
        let mut last_received = Instant::now();
        while !is_enough(&self.topic) {
            if !self.proxy.holds_responses() {
                last_received = Instant::now();
            } else if last_received.elapsed() > COMMIT_TIME / 2 {
                self.proxy.allow_responses(bytes);
                last_received = Instant::now();
            }
            self.poll(odeon).await;
        }
        self.note("the snapshot is held");
        self.execute_until_locked(7).await;
    }

    async fn release_and_compare(&mut self, odeon: &Odeon) {
        self.note("the connector runs freely");
        self.proxy.heal();
        self.execute(5).await;
        self.compare(odeon).await;
    }

    /// Adds `count` random changes to the script, and runs it to its end.
    async fn execute(&mut self, mut count: usize) {
        while !self.execute_until_locked(std::mem::take(&mut count)).await {
            let sql = &self.script.statements[self.executed].sql;
            assert!(self.phase_start.elapsed() < PHASE_TIMEOUT, "a lock still blocks {sql}");
        }
    }

    /// Like [`Self::execute`], but returns false at a statement that waits for a lock. The next call continues there.
    async fn execute_until_locked(&mut self, count: usize) -> bool {
        self.script.extend(count);
        while let Some(statement) = self.script.statements.get(self.executed) {
            if let Err(failure) = self.session.try_sql(&statement.sql).await {
                assert!(failure.is_lock_timeout, "{}\nin {}", failure.message, statement.sql);
                self.session.sql("ROLLBACK").await;
                return false;
            }
            self.log.push(format!("{};", statement.sql));
            self.ddl_times.extend(statement.is_ddl.then(now_ms));
            self.executed += 1;
        }
        true
    }

    /// Reads events, and panics if the task has failed permanently or the phase takes too long.
    async fn poll(&mut self, odeon: &Odeon) {
        let period = |start: Instant| start.elapsed().as_secs() / 3;
        let before = period(self.phase_start);
        self.topic.poll().await;
        if period(self.phase_start) != before {
            self.assert_running(odeon, &self.name).await;
        }
    }

    async fn assert_running(&self, odeon: &Odeon, connector: &str) {
        let task = odeon.describe(connector).await["tasks"][0].clone();
        let is_fatal = task["state"] == "FAILED" && task["retrying"] == false;
        assert!(!is_fatal, "{STOPPED}: {}", task["trace"]);
        assert!(self.phase_start.elapsed() < PHASE_TIMEOUT, "timed out: {task}");
    }

    /// Waits until the connector has streamed a row that is written now.
    async fn catch_up(&mut self, odeon: &Odeon) {
        self.script.caught_up_at = self.script.step;
        let first = Some(self.marks + 1);
        while self.topic.streamed_mark < first {
            self.marks += 1;
            self.script.dml(format!("INSERT INTO {}.zz_marks VALUES ({})", self.name, self.marks));
            self.execute(0).await;
            while self.topic.mark < Some(self.marks) {
                self.poll(odeon).await;
            }
        }
    }

    /// Waits until every copy equals its table. The connector may still be reading a table again.
    async fn compare(&mut self, odeon: &Odeon) {
        self.catch_up(odeon).await;
        self.streamed_since.entry(self.name.clone()).or_insert(self.script.step);
        for table in self.script.tables.clone() {
            let Some(&since) = self.streamed_since.get(&table.namespace) else {
                continue;
            };
            let selected = self.session.sql(&query(&table)).await;
            let identity = table_identity(&table.name).unwrap();
            loop {
                let replica = self.topic.replicas.entry(identity.to_owned()).or_default();
                let Err(difference) = replica.compare(&table, &selected) else {
                    replica.assert_streamed(&table, since);
                    break;
                };
                let (events, start) = (self.topic.events, Instant::now());
                while self.topic.events == events {
                    assert!(start.elapsed() < REPAIR_TIME, "{}: {difference}", table.path());
                    self.poll(odeon).await;
                }
            }
        }
    }

    /// Adds the late namespace to the connector's list, and enables signals.
    async fn add_namespace(&mut self, odeon: &Odeon) {
        let name = self.name.clone();
        let changes = json!({
            namespace_list(self.script.dialect): format!("{name},{name}_late"),
            "signal.enabled.channels": "source,kafka",
            "signal.data.collection": format!("{name}.signals"),
            "signal.kafka.topic": format!("{name}-signals"),
            "incremental.snapshot.chunk.size": self.script.random.pick(&[12, 20, 30]),
        });
        self.note(&changes.to_string());
        odeon.create_topic(&format!("{name}-signals"), 1).await;
        odeon.stop_connector(&name).await;
        odeon.create(&name, merged(self.config.clone(), changes)).await;
        odeon.resume_connector(&name).await;
        self.catch_up(odeon).await;
        self.streamed_since.insert(format!("{name}_late"), self.script.step);
        self.script.repeat_setup();
        self.execute(4).await;
    }

    /// Requests an incremental snapshot through one of the three channels.
    async fn signal(&mut self, odeon: &Odeon) {
        let data =
            json!({"type": "incremental", "data-collections": self.script.require_snapshots()});
        self.catch_up(odeon).await;
        self.topic.incremental_reads.clear();
        self.proxy.allow_responses(BATCH_BYTES);
        let (name, signal) = (self.name.clone(), json!({"type": "execute-snapshot", "data": data}));
        match self.script.random.below(3) {
            0 => {
                self.script.dml(format!(
                    "INSERT INTO {name}.signals VALUES ('1', 'execute-snapshot', '{data}')"
                ));
                self.execute(0).await;
            }
            1 => {
                self.note(&format!("by topic: {signal}"));
                let record = odeon_client::Record {
                    key: Some(name.clone().into()),
                    value: Some(signal.to_string().into()),
                    ..odeon_client::Record::to(&*format!("{name}-signals"))
                };
                odeon.produce_records([record]).await;
                self.wait_accepted(odeon).await;
            }
            _ => {
                self.note(&format!("by REST: {signal}"));
                let path = format!("/connectors/{name}/signals");
                tokio::join!(odeon.expect("POST", &path, Some(signal)), self.wait_accepted(odeon));
            }
        }
    }

    /// A signal that is not in the log has no order with DDL, so the tables keep their names until it is accepted.
    async fn wait_accepted(&mut self, odeon: &Odeon) {
        loop {
            let offsets = odeon.offsets(&self.name).await;
            if let Some(found) =
                offsets.iter().find(|offset| offset["partition"]["odeon.signals"].is_string())
            {
                return assert!(
                    found["offset"]["error"].is_null(),
                    "the signal was rejected: {found}"
                );
            }
            if self.proxy.holds_responses() {
                self.proxy.allow_responses(BATCH_BYTES / 8);
            }
            self.poll(odeon).await;
        }
    }

    pub(super) fn add_coverage(&self, coverage: &mut Coverage) {
        let inside = |times: &[u64], reads: &[u64]| {
            times
                .iter()
                .filter(|time| reads.first() < Some(*time) && Some(*time) < reads.last())
                .count()
        };
        coverage.statements += self.executed;
        coverage.events += self.topic.events;
        coverage.keyless_tables += self.script.keyless.len();
        coverage.rebuilds += self.script.rebuilt.len();
        coverage.kills_in_initial += inside(&self.kill_times, &self.topic.initial_reads);
        coverage.ddl_in_initial += inside(&self.ddl_times, &self.topic.initial_reads);
        coverage.kills_in_incremental += inside(&self.kill_times, &self.topic.incremental_reads);
        coverage.ddl_in_incremental += inside(&self.ddl_times, &self.topic.incremental_reads);
    }
}
