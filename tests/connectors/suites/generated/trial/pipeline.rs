//! The phases of a seed whose events go through a converter to the SQL sink.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::{REPAIR_TIME, Trial};
use crate::generated::Phase;
use crate::generated::copy::{Contents, topics};
use crate::generated::types::Dialect;
use crate::harness::{Odeon, SourceDatabase, merged, printed_settings};

const POLL_INTERVAL: Duration = Duration::from_millis(300);

impl Trial {
    pub(super) async fn run_pipeline(&mut self, phase: Phase, odeon: &Odeon) {
        match phase {
            Phase::Populate => return self.execute(0).await,
            Phase::Snapshot => {
                for topic in topics(&self.script) {
                    odeon.create_topic(&topic, 1).await;
                }
                odeon.create(&self.name, self.config.clone()).await;
                let sink = self.target.as_ref().unwrap().config.clone();
                odeon.create(&self.sink_name(), sink).await;
            }
            Phase::Killed => {
                self.proxy.cut();
                self.proxy.heal();
                return self.execute(2).await;
            }
            Phase::Lag => {
                self.execute(1).await;
                self.note("the connector receives nothing more");
                self.proxy.block_responses();
                return self.execute(2).await;
            }
            // After a kill the sink repeats records, and the copy may pass through its right state.
            Phase::Recheck => {
                odeon.wait_caught_up(&self.sink_name()).await;
                self.check_problems(odeon).await;
            }
            Phase::AddNamespace => self.restart_under_lock(odeon).await,
            Phase::BackedUp => return self.write_lost_changes(odeon).await,
            Phase::Restored => self.recover(odeon).await,
            _ => {
                self.compare_copies(odeon).await;
                self.execute(1).await;
            }
        }
        self.compare_copies(odeon).await;
    }

    pub(in crate::generated) fn sink_name(&self) -> String {
        format!("{}-copy", self.name)
    }

    pub(in crate::generated) async fn reconnect(
        &mut self,
        source: &SourceDatabase,
        target: &SourceDatabase,
    ) {
        self.session = source.session(&self.name).await;
        if self.script.dialect == Dialect::MySql {
            self.session.sql("SET sql_mode = 'ALLOW_INVALID_DATES'").await;
        }
        self.target.as_mut().unwrap().reconnect(target).await;
    }

    /// The task starts while one table, whose changes it has yet to read, is locked. It must stream the others.
    async fn restart_under_lock(&mut self, odeon: &Odeon) {
        odeon.stop_connector(&self.name).await;
        self.execute(1).await;
        self.script.write_to_all();
        self.execute(0).await;
        let path = self.script.random.pick(&self.script.tables).path();
        let (lock, unlock) = match self.script.dialect {
            Dialect::Postgres => (format!("BEGIN; LOCK TABLE {path}"), "COMMIT"),
            Dialect::MySql => (format!("LOCK TABLES {path} WRITE"), "UNLOCK TABLES"),
        };
        self.note(&lock);
        self.locker.sql(&lock).await;
        odeon.resume_connector(&self.name).await;
        self.copy_mark(odeon).await;
        self.locker.sql(unlock).await;
    }

    /// Streams changes that the restore undoes. Half of the tasks see the server only after further writes.
    async fn write_lost_changes(&mut self, odeon: &Odeon) {
        let tables = self.script.tables.clone();
        self.script.write_to_all();
        self.compare_copies(odeon).await;
        odeon.wait_caught_up(&self.sink_name()).await;
        self.script.tables = tables;
        if self.script.random.one_in(2) {
            self.proxy.reject();
        }
    }

    /// The task must stop after a restore, and its remedy must make the copies right.
    async fn recover(&mut self, odeon: &Odeon) {
        (0..3).for_each(|_| self.script.write_to_all());
        self.execute(0).await;
        self.proxy.heal();
        let error = odeon.wait_fatal(&self.name).await;
        assert!(error.contains("restored") && error.contains("empty the copies"), "{error}");
        for table in &self.script.tables {
            self.target.as_mut().unwrap().empty(&table.name).await;
        }
        odeon.create(&self.name, merged(self.config.clone(), printed_settings(&error))).await;
        odeon.wait_reported(&self.name, "the topics may lack").await;
    }

    /// PostgreSQL's tables without a key are reported, and no table that has had only other migrations.
    async fn check_problems(&self, odeon: &Odeon) {
        let script = &self.script;
        for table in script.keyless.iter().filter(|_| script.dialect == Dialect::Postgres) {
            odeon.wait_reported(&self.name, table).await;
        }
        for problem in odeon.task_problems(&self.name).await {
            let mut affected = script.keyless.iter().chain(&script.rebuilt);
            assert!(affected.any(|table| problem.contains(table)), "{problem}");
        }
    }

    /// Each rebuild must be reported. Applies the report's remedy.
    async fn repair_rebuilt(&mut self, odeon: &Odeon) {
        let first = std::mem::replace(&mut self.repaired, self.script.rebuilt.len());
        for table in BTreeSet::from_iter(&self.script.rebuilt[first..]) {
            // The report has its commands only once the table is streamed, which a lock may have delayed.
            let report = format!(".{table}`. To end this report");
            let problem = odeon.wait_reported(&self.name, &report).await;
            odeon.wait_caught_up(&self.sink_name()).await;
            self.target.as_mut().unwrap().empty(table).await;
            odeon.run_printed(&problem).await;
        }
    }

    /// Waits until a row that is written now is in the copy.
    async fn copy_mark(&mut self, odeon: &Odeon) {
        self.script.caught_up_at = self.script.step;
        self.marks += 1;
        self.script.dml(format!("INSERT INTO {}.zz_marks VALUES ({})", self.name, self.marks));
        self.execute(0).await;
        while !self.target.as_mut().unwrap().has_mark(self.marks).await {
            self.wait_for_sink(odeon).await;
        }
    }

    /// Waits until the source has caught up, and every copy equals its table.
    async fn compare_copies(&mut self, odeon: &Odeon) {
        self.copy_mark(odeon).await;
        self.repair_rebuilt(odeon).await;
        let start = Instant::now();
        for table in self.script.tables.clone() {
            let source = Contents::read(&mut self.session, &table.namespace, &table.name).await;
            let source = source.unwrap();
            while let Err(difference) = self.target.as_mut().unwrap().compare(&table, &source).await
            {
                assert!(start.elapsed() < REPAIR_TIME, "{}: {difference}", table.path());
                self.wait_for_sink(odeon).await;
            }
        }
    }

    async fn wait_for_sink(&self, odeon: &Odeon) {
        tokio::time::sleep(POLL_INTERVAL).await;
        self.assert_running(odeon, &self.name).await;
        self.assert_running(odeon, &self.sink_name()).await;
    }
}
