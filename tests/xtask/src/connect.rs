//! `cargo xtask connect`: Connect's suites that need real processes, Apache Kafka or a Singer tap.
//!
//! The suites are in `tests/connectors/suites/connect`. This builds the binaries and provides what they need.

use std::fs;

use clap::{Args, ValueEnum};

use crate::cargo;
use crate::compat::broker::{Broker, kafka_jars};
use crate::compat::given_odeon;
use crate::connectors::install::{self, Server};
use crate::sh::{self, Result};

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The suite to run
    suite: Suite,
    /// How often `failover` and `kafka` kill a process
    #[arg(long, default_value_t = 30)]
    kills: u32,
    /// How much text `failover`, `kafka` and `bench` copy, at least
    #[arg(long, default_value_t = 200)]
    megabytes: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Suite {
    /// Copy rotating files through three nodes, and kill nodes that run tasks
    Failover,
    /// The same with three workers and Apache Kafka as the broker
    Kafka,
    /// Compare the status codes and JSON shapes of the REST API with Kafka Connect's
    Rest,
    /// Run a Singer tap from PyPI, and kill its node
    Singer,
    /// Measure a healthy connector and a producer beside connectors that panic, block, spin and hang
    Isolation,
    /// Measure CPU time and memory beside Kafka Connect, and the time of a failover
    Bench,
}

impl Suite {
    /// The start of the names of the suite's tests.
    pub(crate) fn prefix(self) -> &'static str {
        match self {
            Self::Failover => "connect::failover::of_nodes",
            Self::Kafka => "connect::failover::of_workers",
            Self::Rest => "connect::rest::",
            Self::Singer => "connect::singer::",
            Self::Isolation => "connect::isolation::",
            Self::Bench => "connect::bench::",
        }
    }
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let (home, compat) = (sh::target().join("connect"), sh::target().join("compat"));
    fs::create_dir_all(&home)?;
    fs::create_dir_all(&compat)?;
    let odeon = match given_odeon() {
        Some(given) => given,
        None => {
            let packages = cargo::select("release", "--package odeon --package odeon-unruly");
            cargo::build(&(packages + " --bin odeon --bin odeon-unruly"), "odeon")?
        }
    };
    let download = match arguments.suite {
        Suite::Failover | Suite::Kafka | Suite::Bench => Some(Server::ManualPages),
        Suite::Singer => Some(Server::SingerTap),
        Suite::Rest | Suite::Isolation => None,
    };
    let (servers, compat) = (install::directory()?, compat.canonicalize()?);
    download.map_or(Ok(()), |download| download.install(&servers))?;
    let targets = "--test connectors --features odeon-connector-tests/servers";
    let mut test = cargo::test(targets, &format!("--include-ignored {}", arguments.suite.prefix()));
    let odeon = odeon.canonicalize()?;
    // The suites write gigabytes, and the usual temporary directory may be in memory.
    test.env("TMPDIR", home.canonicalize()?)
        .env("ODEON_BINARY", &odeon)
        .env("ODEON_SERVERS_DIR", servers)
        .env("ODEON_KILLS", arguments.kills.to_string())
        .env("ODEON_MEGABYTES", arguments.megabytes.to_string());
    let kafka;
    sh::run_tests(match arguments.suite {
        Suite::Kafka => {
            kafka = Broker::kafka(&compat)?;
            test.env("ODEON_KAFKA_BOOTSTRAP", &kafka.bootstrap)
        }
        Suite::Rest | Suite::Bench => test.env("ODEON_KAFKA_JARS", kafka_jars(&compat)?),
        Suite::Isolation => test.env("ODEON_BINARY", odeon.with_file_name("odeon-unruly")),
        Suite::Failover | Suite::Singer => &mut test,
    })
}
