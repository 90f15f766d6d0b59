//! `cargo xtask mirror`: `odeon mirror` with Kafka or Odeon as the source. The scenarios are in `tests/mirror`.

use std::process::Command;

use crate::compat::{self, broker::kafka_jars};
use crate::connectors::install::{self, Server};
use crate::sh::{self, Result};
use crate::{procedures, released, remote_reads, streams};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Set ODEON_BINARY, ODEON_RELEASED_BINARY or ODEON_STREAMS_BINARY to use a built binary."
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
    if is_selected("old-mirror") {
        runner.env("ODEON_OLD_MIRROR_BINARY", released::binary(released::FIRST_WITH_MIRROR)?);
    }
    if is_selected("drill") {
        runner.env("ODEON_STREAMS_BINARY", std::path::absolute(streams::streams("dev")?)?);
    }
    sh::run(runner.args(&arguments.scenarios))
}
