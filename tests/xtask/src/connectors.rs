//! `cargo xtask connectors`: the connectors against real servers.
//!
//! The suites are the modules of `tests/connectors`, which start and stop the servers. This installs them, builds the
//! binary and runs the tests.

pub(crate) mod install;

use std::path::PathBuf;
use std::process::Command;

use clap::{Args, ValueEnum};

use self::install::Server;
use crate::compat;
use crate::sh::{self, Result};

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The suite to run [default: all but `chaos` and `bench`]
    suite: Option<Suite>,
    /// Run only the tests whose names, without the suite's, contain this text
    filter: Option<String>,
    /// How often `chaos` kills a process in each pipeline
    #[arg(long, default_value_t = 30)]
    kills: u32,
    /// The rows in the largest table of `chaos` when its snapshot starts
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(2_000..=100_000))]
    rows: u32,
    /// The rows in the snapshot of `bench`
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(2_000..))]
    bench_rows: u32,
    /// Whether the records of `bench` carry their JSON schemas
    #[arg(long)]
    schemas: bool,
    /// Chooses what `chaos` kills, and when
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Suite {
    /// One small pipeline from PostgreSQL through a topic to PostgreSQL
    Quick,
    /// Change data capture from PostgreSQL
    Postgres,
    /// Change data capture from MySQL and MariaDB
    Mysql,
    /// The SQL sink and the polling source
    Sql,
    /// The Elasticsearch and OpenSearch sink
    Search,
    /// The S3 sink
    S3,
    /// The MQTT source
    Mqtt,
    /// The test harness itself
    Servers,
    /// Whole pipelines under pgbench and sysbench, while workers, brokers and the database are killed
    Chaos,
    /// CPU time and memory of change data capture beside Debezium; set ODEON_BINARY to a release build
    Bench,
}

impl Suite {
    fn servers(self) -> &'static [Server] {
        use Server::{MariaDb, Minio, Mosquitto, MySql, OpenSearch, Postgres, Sysbench};
        match self {
            Self::Quick | Self::Postgres => &[Postgres],
            Self::Mysql => &[MySql, MariaDb],
            Self::Sql => &[Postgres, MySql, MariaDb],
            Self::Search => &[OpenSearch],
            Self::S3 => &[Minio, Server::Pyarrow],
            Self::Mqtt => &[Mosquitto],
            Self::Servers => &[Postgres, MySql, MariaDb, Minio, Mosquitto],
            Self::Bench => &[Postgres, MySql, Server::Debezium],
            Self::Chaos => &[Postgres, MySql, Sysbench, OpenSearch, Minio],
        }
    }

    /// What the names of the suite's tests start with.
    fn prefix(self) -> String {
        format!("{self:?}::").to_lowercase()
    }
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let all = Suite::value_variants().iter().copied();
    let suites: Vec<_> = match arguments.suite {
        Some(suite) => vec![suite],
        None => all
            .filter(|suite| !matches!(suite, Suite::Chaos | Suite::Bench))
            .collect(),
    };
    let servers = install::directory()?;
    for server in suites.iter().flat_map(|suite| suite.servers()) {
        server.install(&servers)?;
    }
    let (tests, odeon) = build(suites.contains(&Suite::S3))?;

    // The test runner's own filter matches anywhere in a name, so `sql::` would select `mysql::` too.
    let listed = sh::output(Command::new(&tests).args(["--list", "--ignored", "--format=terse"]))?;
    let listed = String::from_utf8(listed)?;
    let filter = arguments.filter.as_deref().unwrap_or_default();
    let is_selected = |name: &&str| {
        let mut rest = suites
            .iter()
            .filter_map(|suite| name.strip_prefix(&suite.prefix()));
        rest.any(|rest| rest.contains(filter))
    };
    let names = listed
        .lines()
        .filter_map(|line| line.strip_suffix(": test"));
    let names: Vec<_> = names.filter(is_selected).collect();
    if names.is_empty() {
        return Err(format!("the suite has no test whose name contains '{filter}'").into());
    }

    let mut command = Command::new(tests);
    command.args(["--ignored", "--exact"]).args(names);
    if matches!(arguments.suite, Some(Suite::Chaos | Suite::Bench)) {
        command.args(["--nocapture", "--test-threads=1"]);
    }
    command.current_dir(sh::root().join("tests/connectors"));
    command
        .env("ODEON_BINARY", odeon)
        .env("ODEON_SERVERS_DIR", servers);
    command.env("ODEON_KILLS", arguments.kills.to_string());
    command.env("ODEON_ROWS", arguments.rows.to_string());
    command.env("ODEON_BENCH_ROWS", arguments.bench_rows.to_string());
    command.env("ODEON_SCHEMAS", arguments.schemas.to_string());
    command.env("ODEON_SEED", arguments.seed.to_string());
    match command.status()?.success() {
        true => Ok(()),
        false => Err("tests failed".into()),
    }
}

/// Builds the tests, and `odeon` unless `ODEON_BINARY` names it. Returns the paths of both.
fn build(has_parquet: bool) -> Result<(PathBuf, PathBuf)> {
    let given = compat::given_odeon();
    let mut cargo = Command::new("cargo");
    // `--workspace` selects the same features as `cargo test --workspace`, so that their artefacts are shared.
    cargo.args(["build", "--quiet", "--workspace", "--test", "connectors"]);
    if given.is_none() {
        cargo.args(["--bin", "odeon"]);
        cargo.args(has_parquet.then_some("--features=odeon/parquet"));
    }
    cargo.arg("--message-format=json-render-diagnostics");
    let messages = String::from_utf8(sh::output(cargo.current_dir(sh::root()))?)?;
    let executable = |name: &str| {
        let messages = messages
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok());
        let mut built =
            messages.filter(|message: &serde_json::Value| message["target"]["name"] == name);
        let path = built.find_map(|message| message["executable"].as_str().map(PathBuf::from));
        path.ok_or(format!("cargo did not build the executable '{name}'"))
    };
    let odeon = match given {
        Some(given) => given,
        None => executable("odeon")?,
    };
    Ok((executable("connectors")?, odeon))
}
