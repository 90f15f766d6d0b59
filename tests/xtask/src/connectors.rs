//! `cargo xtask connectors`: the connectors against real servers.
//!
//! The suites are the modules of `tests/connectors`, which start and stop the servers. This installs them, builds the
//! binary and runs the tests.

pub(crate) mod install;

use std::process::Command;

use clap::{Args, ValueEnum};

use self::install::Server;
use crate::sh::{self, Result};
use crate::{cargo, compat, connect, released};

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The suite to run [default: all but `upgrade`, `chaos` and `bench`]
    suite: Option<Suite>,
    /// Run only the tests whose names, without the suite's, contain this text
    filter: Option<String>,
    /// How often `chaos` kills a process in each pipeline
    #[arg(long, default_value_t = 30)]
    kills: u32,
    /// The rows in the largest table of `chaos` when its snapshot starts
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(2_000..=100_000))]
    rows: u32,
    /// The rows in the snapshot of `bench`, and in the table of `copy bench`
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(2_000..))]
    bench_rows: u32,
    /// Whether the records of `bench` carry their JSON schemas
    #[arg(long)]
    schemas: bool,
    /// The transactions a second under which `chaos` takes incremental snapshots
    #[arg(long, default_value_t = 500)]
    rate: u32,
    /// Run `search` against this major version of Elasticsearch instead of OpenSearch
    #[arg(long, value_parser = clap::value_parser!(u8).range(7..=9))]
    elasticsearch: Option<u8>,
    /// The number of seeds that `generated` and `copy` run
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The first seed of `generated` and `copy`. It also chooses what `chaos` kills, and when
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Suite {
    /// What CI runs: a few seeds of `generated`, and small pipelines for `odeon copy`, SQL, MQTT, S3 and HTTP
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
    /// Parquet objects of the S3 sink; needs a build with the feature `parquet`
    Parquet,
    /// Pipelines in Avro, read by Python, with the node's registry and another one
    Avro,
    /// The MQTT source and sink
    Mqtt,
    /// Random tables, writes and DDL through change data capture, the converters and the SQL sink
    Generated,
    /// `odeon copy`: repairs, guards, setup and random tables. The filter `bench` measures it instead
    Copy,
    /// Connectors that a release has stored: ODEON_RELEASED_BINARY, or else 0.1.0, which it builds
    Upgrade,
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
            Self::Quick => &[Postgres, MySql, Minio, Mosquitto],
            Self::Postgres => &[Postgres],
            Self::Mysql => &[MySql, MariaDb],
            Self::Sql => &[Postgres, Server::PostGis, MySql, MariaDb],
            Self::Generated => &[Postgres, MySql, MariaDb],
            Self::Copy => &[Postgres, MySql, MariaDb, Sysbench],
            Self::Search => &[OpenSearch],
            Self::S3 => &[Minio],
            Self::Parquet => &[Minio, Server::Pyarrow],
            Self::Avro => &[Postgres, Minio, Server::PythonAvro],
            Self::Mqtt => &[Mosquitto],
            Self::Servers | Self::Upgrade => &[Postgres, MySql, MariaDb, Minio, Mosquitto],
            Self::Bench => &[Postgres, MySql, Server::Debezium],
            Self::Chaos => &[Postgres, MySql, Sysbench, OpenSearch, Minio],
        }
    }

    /// Whether the suite has the test `name`, and the name contains `filter`. The runner's own filter would match
    /// `mysql::` for `sql::`. Generated tests and upgrade tests may be in any module.
    fn selects(self, name: &str, filter: &str) -> bool {
        let rest = match self {
            _ if name.contains("upgrade") => (self == Self::Upgrade).then_some(name),
            _ if name.starts_with("s3::parquet::") => (self == Self::Parquet).then_some(name),
            Self::Copy if name.starts_with("copy::bench::") && filter != "bench" => None,
            Self::Copy if filter == "bench" => name.starts_with("copy::bench::").then_some(name),
            Self::Generated => name.contains("generated").then_some(name),
            _ => name.strip_prefix(&format!("{self:?}::").to_lowercase()),
        };
        rest.is_some_and(|rest| rest.contains(filter))
    }
}

/// Whether a suite of this command or of `cargo xtask connect` runs the test.
fn is_in_a_suite(name: &str) -> bool {
    let selects = |suite: &Suite| suite.selects(name, "") || suite.selects(name, "bench");
    Suite::value_variants().iter().any(selects)
        || connect::Suite::value_variants().iter().any(|suite| name.starts_with(suite.prefix()))
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let all = Suite::value_variants().iter().copied();
    let suites: Vec<_> = match arguments.suite {
        Some(suite) => vec![suite],
        None => all
            .filter(|suite| !matches!(suite, Suite::Upgrade | Suite::Chaos | Suite::Bench))
            .collect(),
    };
    let servers = install::directory()?;
    for server in suites.iter().flat_map(|suite| suite.servers()) {
        match (server, arguments.elasticsearch) {
            (Server::OpenSearch, Some(major)) => Server::Elasticsearch(major).install(&servers)?,
            _ => server.install(&servers)?,
        };
    }
    let tests = cargo::build(
        "--workspace --test connectors --features odeon-connector-tests/servers",
        "connectors",
    )?;
    let odeon = if suites.contains(&Suite::Parquet) {
        let unit_tests =
            "test --quiet --package odeon-connect-s3 --features parquet --lib -- format::parquet";
        sh::run_tests(&mut cargo::command(unit_tests))?;
        let build = || cargo::build("--workspace --bin odeon --features odeon/parquet", "odeon");
        compat::given_odeon().map_or_else(build, Ok)?
    } else {
        compat::odeon("dev")?
    };

    let listed = sh::output(Command::new(&tests).args(["--list", "--format=terse"]))?;
    let listed = String::from_utf8(listed)?;
    let filter = arguments.filter.as_deref().unwrap_or_default();
    let is_selected = |name: &&str| suites.iter().any(|suite| suite.selects(name, filter));
    let names = listed.lines().filter_map(|line| line.strip_suffix(": test"));
    if let Some(name) = names.clone().find(|name| !is_in_a_suite(name)) {
        return Err(format!("no suite runs the test {name}: add a suite for its module").into());
    }
    let names: Vec<_> = names.filter(is_selected).collect();
    if names.is_empty() {
        return Err(format!("the suite has no test whose name contains '{filter}'").into());
    }

    let is_single = names.len() == 1;
    let mut command = Command::new(tests);
    command.args(["--include-ignored", "--exact"]).args(names);
    if is_single || matches!(arguments.suite, Some(Suite::Generated | Suite::Chaos | Suite::Bench))
    {
        command.args(["--nocapture", "--test-threads=1"]);
    }
    command.current_dir(sh::root().join("tests/connectors"));
    command.env("ODEON_BINARY", odeon).env("ODEON_SERVERS_DIR", servers);
    command.env("ODEON_KILLS", arguments.kills.to_string());
    command.env("ODEON_ROWS", arguments.rows.to_string());
    command.env("ODEON_BENCH_ROWS", arguments.bench_rows.to_string());
    command.env("ODEON_SCHEMAS", arguments.schemas.to_string());
    command.env("ODEON_SEED", arguments.seed.to_string());
    command.env("ODEON_SEEDS", arguments.seeds.to_string());
    command.env("ODEON_RATE", arguments.rate.to_string());
    if let Some(major) = arguments.elasticsearch {
        command.env("ODEON_ELASTICSEARCH", major.to_string());
    }
    if suites.contains(&Suite::Upgrade) {
        command.env("ODEON_RELEASED_BINARY", released::binary(released::FIRST_WITH_CONNECT)?);
    }
    match command.status()?.success() {
        true => Ok(()),
        false => Err("tests failed".into()),
    }
}

#[test]
fn a_test_in_a_new_module_is_in_no_suite() {
    for name in ["sql::a", "copy::bench::a", "s3::parquet::a", "connect::rest::a"] {
        assert!(is_in_a_suite(name), "{name}");
    }
    for name in ["redis::a", "connect::plugins::a", "connect::failover::of_tasks"] {
        assert!(!is_in_a_suite(name), "{name}");
    }
}
