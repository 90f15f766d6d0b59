//! A database copy, driven through `odeon copy`.

use std::process::Command;

use serde_json::Value;

use super::{Odeon, PASSWORD, Rows, SourceDatabase, SqlSession, USER, wait_for};

/// The source or the target of a copy, with a superuser's session.
pub(crate) struct Side {
    pub(crate) session: SqlSession,
    /// What the URL has before its `@`.
    pub(crate) login: String,
    pub(crate) database: String,
    port: u16,
}

impl Side {
    /// A new database. PostgreSQL makes it from `test`, which must have no sessions.
    pub(crate) async fn create(server: &SourceDatabase, database: &str) -> Self {
        let (first, options) = match server {
            SourceDatabase::Postgres(_) => ("postgres", "TEMPLATE test STRATEGY file_copy"),
            SourceDatabase::MySql(_) => (USER, ""),
        };
        Self::open(server, first).await.sql(&format!("CREATE DATABASE {database} {options}")).await;
        Self::open(server, database).await
    }

    pub(crate) async fn open(server: &SourceDatabase, database: &str) -> Self {
        let session = Box::pin(server.session(database)).await;
        Self {
            session,
            login: format!("{USER}:{PASSWORD}"),
            database: database.to_owned(),
            port: server.port(),
        }
    }

    /// The first text for PostgreSQL, and the second for MySQL.
    pub(crate) fn either<'a>(&self, postgres: &'a str, mysql: &'a str) -> &'a str {
        if self.is_postgres() { postgres } else { mysql }
    }

    pub(crate) fn is_postgres(&self) -> bool {
        matches!(self.session, SqlSession::Postgres(_))
    }

    pub(crate) async fn sql(&mut self, statements: &str) -> Rows {
        Box::pin(self.session.sql(statements)).await
    }

    pub(crate) async fn count(&mut self, from: &str) -> u64 {
        self.sql(&format!("SELECT count(*) FROM {from}")).await[0][0].parse().unwrap()
    }

    fn url(&self) -> String {
        let Self { login, port, database, .. } = self;
        format!("{}://{login}@127.0.0.1:{port}/{database}", self.either("postgres", "mysql"))
    }
}

/// How a command has ended.
pub(crate) struct Exit {
    pub(crate) code: i32,
    /// The standard output and the standard error.
    pub(crate) text: String,
    /// The standard output, or null if it is not JSON.
    pub(crate) json: Value,
}

impl Exit {
    fn of(mut command: Command) -> Self {
        let output = command.output().unwrap();
        Self {
            code: output.status.code().unwrap_or(-1),
            json: serde_json::from_slice(&output.stdout).unwrap_or_default(),
            text: String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        }
    }

    #[track_caller]
    pub(crate) fn expect(self, code: i32) -> Self {
        assert_eq!(self.code, code, "{}", self.text);
        self
    }

    /// The tables of a copy's status.
    pub(crate) fn tables(&self) -> impl Iterator<Item = &Value> {
        self.json["tables"].as_array().into_iter().flatten()
    }

    pub(crate) fn table(&self, name: &str) -> Value {
        let is_named =
            |table: &&Value| table["table"].as_str().unwrap().ends_with(&format!(".{name}"));
        self.tables().find(is_named).cloned().unwrap_or_default()
    }
}

/// Prints its status and the node's warnings if the test fails.
pub(crate) struct DatabaseCopy {
    pub(crate) name: String,
    pub(crate) source: Side,
    pub(crate) target: Side,
    /// A command that takes longer ends with the code 124.
    pub(crate) timeout_seconds: u32,
    env: [(&'static str, String); 2],
    log_file: String,
}

impl DatabaseCopy {
    pub(crate) fn new(odeon: &Odeon, name: &str, source: Side, target: Side) -> Self {
        let env = [
            ("ODEON_CONNECT_URL", odeon.urls[0].clone()),
            ("ODEON_BOOTSTRAP", odeon.bootstrap.clone()),
        ];
        Self {
            name: name.to_owned(),
            source,
            target,
            timeout_seconds: 180,
            env,
            log_file: odeon.nodes[0].log_file(),
        }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new("timeout");
        command.args([self.timeout_seconds.to_string(), Odeon::binary()]);
        command.args(line.replace("NAME", &self.name).split_whitespace()).envs(self.env.clone());
        command
    }

    /// Runs `odeon` with the words of `line`, in which `NAME` is the copy's name. It must print no password.
    pub(crate) async fn run(&self, line: &str) -> Exit {
        let command = self.command(line);
        let exit = tokio::task::spawn_blocking(move || Exit::of(command)).await.unwrap();
        assert!(!exit.text.contains(PASSWORD), "`{line}` printed the password: {}", exit.text);
        exit
    }

    /// Runs a command that must succeed.
    pub(crate) async fn ok(&self, line: &str) -> Exit {
        self.run(line).await.expect(0)
    }

    pub(crate) async fn create(&self, options: &str) -> Exit {
        self.run(&format!("copy create NAME {} {} {options}", self.source.url(), self.target.url()))
            .await
    }

    pub(crate) async fn status(&self) -> Exit {
        self.run("copy status NAME --json").await
    }

    pub(crate) async fn verify(&self) -> Exit {
        self.run("copy verify NAME --json").await
    }

    /// Waits until a table is in `state`, and returns its problem, if any.
    pub(crate) async fn wait_state(&self, table: &str, state: &str) -> String {
        wait_for(&format!("{table} of {} to be {state}", self.name), async || {
            let found = self.status().await.table(table);
            let problem = found["problem"].as_str().unwrap_or_default().to_owned();
            (found["state"] == state).then_some(problem).ok_or_else(|| found.to_string())
        })
        .await
    }

    /// Waits until `query` has the same rows in both databases.
    pub(crate) async fn wait_equal(&mut self, query: &str) {
        let expected = self.source.sql(query).await;
        wait_for(&format!("equal results of `{query}` in {}", self.name), async || {
            let found = Box::pin(self.target.session.try_sql(query))
                .await
                .map_err(|failure| failure.message)?;
            let first = found.iter().zip(&expected).find(|(found, expected)| found != expected);
            let difference = format!(
                "{} of {} rows; found and expected: {first:?}",
                found.len(),
                expected.len()
            );
            (found == expected).then_some(()).ok_or(difference)
        })
        .await;
    }

    /// Waits until the status calls the copy equal, and has no problem.
    pub(crate) async fn wait_healthy(&self) {
        wait_for(&format!("{} to be equal without a problem", self.name), async || {
            let status = self.status().await.json;
            let is_healthy = status["outcome"] == "equal" && status["problems"][0].is_null();
            is_healthy.then_some(()).ok_or_else(|| status.to_string())
        })
        .await;
    }

    pub(crate) async fn topics(&self) -> Vec<String> {
        let (listed, prefix) = (self.ok("topic list").await.text, format!("copy.{}.", self.name));
        listed
            .split_whitespace()
            .filter(|word| word.starts_with(&prefix))
            .map(str::to_owned)
            .collect()
    }

    pub(crate) fn report(&self) {
        let Exit { json, text, .. } = Exit::of(self.command("copy status NAME --json"));
        eprintln!(
            "--- status of {} ---\n{}",
            self.name,
            if json.is_null() { text } else { json.to_string() }
        );
        let log = std::fs::read_to_string(&self.log_file).unwrap_or_default();
        let is_relevant =
            |line: &&str| !line.contains("copy-") || line.contains(&format!("copy-{}-", self.name));
        let warnings = log.lines().filter(|line| line.contains("WARN") || line.contains("ERROR"));
        let warnings = Vec::from_iter(warnings.filter(is_relevant));
        eprintln!(
            "--- last warnings ---\n{}",
            warnings[warnings.len().saturating_sub(30)..].join("\n")
        );
    }
}

impl Drop for DatabaseCopy {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.report();
        }
    }
}
