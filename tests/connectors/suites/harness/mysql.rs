//! MySQL with GTIDs, or MariaDB. Both write a row-based binlog.

use std::fs;
use std::process::Command;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, OptsBuilder, Row, Value};

use super::{Certificates, PASSWORD, Process, Rows, Scratch, USER, free_port, installed, run};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flavor {
    MySql,
    MariaDb,
}

/// The helpers log in as `root`, without a password. Each server has its port as its `server_id`.
pub(crate) struct MySql {
    pub(crate) process: Process,
    pub(crate) port: u16,
    pub(crate) flavor: Flavor,
    /// Holds the data directory, `data`.
    pub(crate) directory: Scratch,
}

impl MySql {
    pub(crate) async fn start(flavor: Flavor) -> Self {
        Self::start_with(flavor, &[], None).await
    }

    /// `args` are of the form `--binlog-format=MIXED`, and override the defaults. Without `tls`, MySQL has a
    /// self-signed certificate, and MariaDB has no TLS.
    pub(crate) async fn start_with(
        flavor: Flavor,
        args: &[&str],
        tls: Option<&Certificates>,
    ) -> Self {
        let directory = match flavor {
            Flavor::MySql => Scratch::from_template("mysql", initialise_mysql),
            Flavor::MariaDb => Scratch::from_template("mariadb", initialise_mariadb),
        };
        let (mut process, port) = (server_process(flavor, &directory), free_port());
        process.add_args([format!("--port={port}"), format!("--server-id={port}")]);
        process.add_args(["--bind-address=127.0.0.1", "--socket=socket", "--log-bin=binlog"]);
        process.add_args(["--innodb-flush-log-at-trx-commit=2", "--sync-binlog=0"]);
        process.add_args(match flavor {
            Flavor::MySql => {
                &["--mysqlx=OFF", "--gtid-mode=ON", "--enforce-gtid-consistency=ON"][..]
            }
            Flavor::MariaDb => &["--binlog-format=ROW"],
        });
        if let Some(tls) = tls {
            process.add_args([
                format!("--ssl-ca={}", tls.ca),
                format!("--ssl-cert={}", tls.server_certificate),
                format!("--ssl-key={}", tls.server_key),
            ]);
        }
        process.add_args(args);
        let mut server = Self { process, port, flavor, directory };
        server.restart().await;
        server
    }

    /// Kills the server if it runs, starts it, and waits until it accepts queries.
    pub(crate) async fn restart(&mut self) {
        self.process.spawn();
        let port = self.port;
        self.process.wait_ready(async || connect(port).await?.disconnect().await).await;
    }

    pub(crate) fn jdbc_url(&self) -> String {
        let scheme = format!("{:?}", self.flavor).to_lowercase();
        format!("jdbc:{scheme}://127.0.0.1:{}/{USER}", self.port)
    }

    /// A session of `root` in the database `test`, for transactions that stay open.
    pub(crate) async fn connect(&self) -> Conn {
        connect(self.port).await.unwrap()
    }

    /// Runs statements in a new session of the database `test`, and returns all their rows.
    pub(crate) async fn sql(&self, statements: &str) -> Rows {
        let rows = self.try_sql(statements).await;
        rows.unwrap_or_else(|error| panic!("{statements}: {error}"))
    }

    pub(crate) async fn try_sql(&self, statements: &str) -> Result<Rows, Error> {
        let mut session = connect(self.port).await?;
        let rows = query(&mut session, statements).await?;
        session.disconnect().await?;
        Ok(rows)
    }

    /// The first column of the first row.
    pub(crate) async fn value(&self, query: &str) -> String {
        self.sql(query).await.swap_remove(0).swap_remove(0)
    }

    /// The command-line client in the database `test`, for [`run`] with a script on its standard input.
    pub(crate) fn client(&self) -> Command {
        let mut command = match self.flavor {
            Flavor::MySql => Command::new(installed("mysql/bin/mysql")),
            Flavor::MariaDb => Command::new(installed("mariadb/usr/bin/mariadb")),
        };
        if self.flavor == Flavor::MariaDb {
            command.env("LD_LIBRARY_PATH", debian_libraries("mariadb"));
        }
        command.args(["--no-defaults", "--default-character-set=utf8mb4", "-h", "127.0.0.1"]);
        command.args(["-P", &self.port.to_string(), "-u", "root", USER]);
        command
    }
}

pub(super) async fn query(session: &mut Conn, statements: &str) -> Result<Rows, Error> {
    let text = |value| match value {
        Value::Bytes(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        _ => "NULL".to_owned(),
    };
    let mut rows = Rows::new();
    let mut results = session.query_iter(statements).await?;
    while !results.is_empty() {
        let result: Vec<Row> = results.collect().await?;
        rows.extend(result.into_iter().map(|row| row.unwrap().into_iter().map(text).collect()));
    }
    results.drop_result().await?;
    Ok(rows)
}

async fn connect(port: u16) -> Result<Conn, Error> {
    let options = OptsBuilder::default().ip_or_hostname("127.0.0.1").tcp_port(port);
    let options = options.user(Some("root")).db_name(Some(USER)).prefer_socket(false);
    Conn::new(options).await
}

/// The directory of the shared libraries among the Debian packages that were unpacked into `prefix`.
pub(crate) fn debian_libraries(prefix: &str) -> String {
    installed(&format!("{prefix}/usr/lib/{}-linux-gnu", std::env::consts::ARCH))
}

/// The server with the arguments that its initialisation needs too.
fn server_process(flavor: Flavor, directory: &Scratch) -> Process {
    let mut process = match flavor {
        Flavor::MySql => Process::server(&installed("mysql/bin/mysqld"), directory),
        Flavor::MariaDb => Process::server(&installed("mariadb/usr/sbin/mariadbd"), directory),
    };
    add_common_args(&mut process, flavor, directory);
    process
}

fn add_common_args(process: &mut Process, flavor: Flavor, directory: &Scratch) {
    process.add_args([
        "--no-defaults",
        "--character-set-server=utf8mb4",
        "--default-time-zone=+00:00",
    ]);
    process.add_args(["--innodb-buffer-pool-size=32M", "--innodb-use-native-aio=OFF"]);
    process.add_args([format!("--datadir={}", directory.file("data"))]);
    process.add_args([format!("--tmpdir={}", directory.file(""))]);
    if flavor == Flavor::MySql {
        process.add_args(["--innodb-redo-log-capacity=16M", "--innodb-doublewrite=OFF"]);
    } else {
        process.add_args([format!("--basedir={}", installed("mariadb/usr"))]);
        process.add_args(["--innodb-log-file-size=16M"]);
        process.set_env("LD_LIBRARY_PATH", &debian_libraries("mariadb"));
    }
}

fn setup_script(directory: &Scratch, first: &str) -> String {
    let script = format!(
        "{first}CREATE DATABASE {USER} CHARACTER SET utf8mb4;\nCREATE USER {USER} IDENTIFIED BY '{PASSWORD}';\n\
         GRANT ALL ON *.* TO {USER} WITH GRANT OPTION;\n"
    );
    directory.write("setup.sql", script)
}

fn initialise_mysql(directory: &Scratch) {
    let mut process = server_process(Flavor::MySql, directory);
    process.add_args([format!("--init-file={}", setup_script(directory, ""))]);
    run(&mut process.add_args(["--initialize-insecure"]).command());
    // Without this file, each copy generates a server UUID of its own.
    fs::remove_file(directory.file("data/auto.cnf")).unwrap();
}

fn initialise_mariadb(directory: &Scratch) {
    let mut install = Process::server(&installed("mariadb/usr/bin/mariadb-install-db"), directory);
    add_common_args(&mut install, Flavor::MariaDb, directory);
    install.add_args(["--auth-root-authentication-method=normal", "--skip-test-db", "--force"]);
    run(&mut install.command());
    // A bootstrapping server has not loaded the privilege tables.
    let script = fs::File::open(setup_script(directory, "FLUSH PRIVILEGES;\n")).unwrap();
    let mut bootstrap = server_process(Flavor::MariaDb, directory);
    run(bootstrap.add_args(["--bootstrap"]).command().stdin(script));
}
