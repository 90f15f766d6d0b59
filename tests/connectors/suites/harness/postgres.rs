//! PostgreSQL, with `wal_level=logical`.

use std::fs::File;
use std::process::Command;

use tokio_postgres::{Client, Error, NoTls, SimpleQueryMessage};

use super::{Certificates, PASSWORD, Process, Rows, Scratch, USER, free_port, installed, run};

/// The helpers log in as `postgres`, without a password. Every other user needs SCRAM.
const ACCESS_RULES: &str = "\
host all,replication postgres 127.0.0.1/32 trust
host all,replication all 127.0.0.1/32 scram-sha-256
";

pub(crate) struct Postgres {
    pub(crate) process: Process,
    pub(crate) port: u16,
    /// Holds the data directory, `data`.
    pub(crate) directory: Scratch,
}

impl Postgres {
    pub(crate) async fn start() -> Self {
        Self::start_with(&[], None).await
    }

    /// `settings` are of the form `wal_level=replica`, and override the defaults.
    pub(crate) async fn start_with(settings: &[&str], tls: Option<&Certificates>) -> Self {
        Self::start_installed("postgresql", settings, tls).await
    }

    /// A server that has the extension `postgis`.
    pub(crate) async fn start_postgis() -> Self {
        Self::start_installed("postgis", &[], None).await
    }

    async fn start_installed(
        installation: &str,
        settings: &[&str],
        tls: Option<&Certificates>,
    ) -> Self {
        let directory = Scratch::from_template("postgresql", initialise);
        Self::start_in(installation, directory, settings, tls).await
    }

    /// Starts a standby that follows this server through `port`, with the physical slot `standby`.
    pub(crate) async fn start_standby(&self, port: u16, settings: &[&str]) -> Self {
        let directory = Scratch::new();
        directory.give_to_server();
        let source = |port| format!("host=127.0.0.1 port={port} user=postgres dbname=postgres");
        let mut backup = Process::server(&installed("postgresql/bin/pg_basebackup"), &directory);
        backup.add_args(["-D", "data", "-d", &source(self.port), "--checkpoint=fast", "--no-sync"]);
        backup.add_args(["--write-recovery-conf", "--create-slot", "--slot=standby"]);
        run(&mut backup.command());
        let primary = format!("primary_conninfo={}", source(port));
        Self::start_in("postgresql", directory, &[settings, &[&primary]].concat(), None).await
    }

    async fn start_in(
        installation: &str,
        directory: Scratch,
        settings: &[&str],
        tls: Option<&Certificates>,
    ) -> Self {
        let port = free_port();
        let mut process =
            Process::server(&installed(&format!("{installation}/bin/postgres")), &directory);
        // A fast shutdown does not wait for clients, and an immediate one still releases shared memory.
        (process.stop_signal, process.drop_signal) = ("INT", "QUIT");
        process.add_args(["-D", "data", "-h", "127.0.0.1", "-k", "", "-p", &port.to_string()]);
        let mut all =
            ["wal_level=logical", "fsync=off", "shared_buffers=32MB"].map(String::from).to_vec();
        if let Some(tls) = tls {
            all.push("ssl=on".to_owned());
            all.push(format!("ssl_cert_file={}", tls.server_certificate));
            all.push(format!("ssl_key_file={}", tls.server_key));
            all.push(format!("ssl_ca_file={}", tls.ca));
        }
        for setting in all.iter().map(String::as_str).chain(settings.iter().copied()) {
            process.add_args(["-c", setting]);
        }
        let mut server = Self { process, port, directory };
        server.restart().await;
        server
    }

    /// Kills the server if it runs, starts it, and waits until it accepts queries.
    pub(crate) async fn restart(&mut self) {
        self.process.spawn();
        let port = self.port;
        self.process.wait_ready(async || connect(port, "postgres").await).await;
    }

    pub(crate) fn jdbc_url(&self) -> String {
        format!("jdbc:postgresql://127.0.0.1:{}/{USER}", self.port)
    }

    /// A superuser's session, for transactions that stay open.
    pub(crate) async fn connect(&self, database: &str) -> Client {
        connect(self.port, database).await.unwrap()
    }

    /// Runs statements in a new session of the database `test`, as one transaction, and returns all their rows.
    pub(crate) async fn sql(&self, statements: &str) -> Rows {
        let rows = self.try_sql(statements).await;
        rows.unwrap_or_else(|error| panic!("{statements}: {error:?}"))
    }

    pub(crate) async fn try_sql(&self, statements: &str) -> Result<Rows, Error> {
        query(&connect(self.port, USER).await?, statements).await
    }

    /// The first column of the first row.
    pub(crate) async fn value(&self, query: &str) -> String {
        self.sql(query).await.swap_remove(0).swap_remove(0)
    }

    /// The environment that points a client program at the database `test`.
    pub(crate) fn client_env(&self) -> Vec<(String, String)> {
        let port = self.port.to_string();
        let env = [
            ("PGHOST", "127.0.0.1"),
            ("PGPORT", &port),
            ("PGUSER", "postgres"),
            ("PGDATABASE", USER),
        ];
        env.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec()
    }

    /// A client program, such as `psql` or `pgbench`, for [`run`].
    pub(crate) fn client(&self, program: &str) -> Command {
        let mut command = Command::new(installed(&format!("postgresql/bin/{program}")));
        command.envs(self.client_env());
        command
    }
}

pub(super) async fn query(client: &Client, statements: &str) -> Result<Rows, Error> {
    let messages = client.simple_query(statements).await?;
    let rows = messages.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => {
            let text = |column| row.get(column).unwrap_or("NULL").to_owned();
            Some((0..row.len()).map(text).collect())
        }
        _ => None,
    });
    Ok(rows.collect())
}

async fn connect(port: u16, database: &str) -> Result<Client, Error> {
    let mut config = tokio_postgres::Config::new();
    config.host("127.0.0.1").port(port).user("postgres").dbname(database);
    let (client, connection) = config.connect(NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

fn initialise(directory: &Scratch) {
    let mut initdb = Process::server(&installed("postgresql/bin/initdb"), directory);
    initdb.add_args(["-D", "data", "-U", "postgres", "-A", "trust", "-E", "UTF8"]);
    run(&mut initdb.add_args(["--no-locale", "--no-sync", "-c", "timezone=UTC"]).command());
    directory.write("data/pg_hba.conf", ACCESS_RULES);
    let setup = format!(
        "CREATE ROLE {USER} SUPERUSER LOGIN REPLICATION PASSWORD '{PASSWORD}'\nCREATE DATABASE {USER} OWNER {USER}\n"
    );
    let setup = File::open(directory.write("setup.sql", setup)).unwrap();
    let mut single = Process::server(&installed("postgresql/bin/postgres"), directory);
    single.add_args(["--single", "-F", "-D", "data", "-c", "exit_on_error=on", "postgres"]);
    run(single.command().stdin(setup));
}
