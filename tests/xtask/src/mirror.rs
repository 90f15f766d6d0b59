//! `cargo xtask mirror`: `odeon mirror` with Apache Kafka as the source. The scenarios are in `tests/mirror`.

use std::process::Command;

use crate::compat::{self, broker::kafka_jars};
use crate::connectors::install::{self, Server};
use crate::sh::{self, Result};
use crate::{procedures, released, remote_reads};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Set ODEON_BINARY or ODEON_RELEASED_BINARY to use a binary that is already built."
)]
pub(crate) struct Arguments {
    /// The scenarios to run, as tests/mirror/run.py lists them [default: all but `cost`]
    scenarios: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let is_named = |name: &str| arguments.scenarios.iter().any(|given| given == name);
    let is_selected = |name: &str| arguments.scenarios.is_empty() || is_named(name);
    let odeon = compat::odeon(if is_named("cost") { "release" } else { "dev" })?;
    let home = std::path::absolute(sh::target().join("mirror"))?;
    let mut runner = procedures::runner("mirror/run.py", &odeon, &home)?;
    runner.env("PYTHONPATH", sh::root().join("tests/procedures"));
    runner.env("KAFKA_JARS", kafka_jars(&home.with_file_name("compat"))?);
    runner.env("TIERED_JARS", remote_reads::local_tiered_storage(&home)?);
    for (scenario, version) in [("from-3.0", "3.0.2"), ("from-tiered-3.7", "3.7.2")] {
        if is_selected(scenario) {
            let mut maven = Command::new("mvn");
            maven.args(["-q", "-B", "dependency:copy-dependencies", "-f"]);
            maven.arg(sh::root().join("tests/mirror/old-kafka-pom.xml"));
            maven.arg(format!("-DoutputDirectory={}/jars-{version}", home.display()));
            sh::run(maven.arg(format!("-Dkv={version}")))?;
        }
    }
    if is_selected("capture") {
        let servers = install::directory()?;
        Server::Postgres.install(&servers)?;
        runner.env("POSTGRES_BIN", servers.join("postgresql/bin"));
    }
    if is_selected("old-node") {
        runner.env("ODEON_RELEASED_BINARY", released::binary(released::LAST_WITHOUT_MIRROR)?);
    }
    sh::run(runner.args(&arguments.scenarios))
}
