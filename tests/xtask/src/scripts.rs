//! `cargo xtask scripts`: compares Odeon's `kafka-*` scripts with Kafka's own. The cases are in
//! `tests/differential/scripts`.

use std::process::Command;

use crate::compat::{self, broker::kafka_jars};
use crate::sh::{self, Result};

#[derive(Debug, clap::Args)]
#[command(after_help = "Set ODEON_BINARY to use a binary that is already built.")]
pub(crate) struct Arguments {
    /// Run only the cases whose command line contains one of these texts
    filters: Vec<String>,
    /// Run only the cases of these scripts, as in acls,get-offsets
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    script: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let jars = kafka_jars(&std::path::absolute(sh::target().join("compat"))?)?;
    // The ports exist only in these namespaces, and no process outlives them.
    let mut runner = Command::new("unshare");
    runner.args("--map-root-user --net --pid --mount-proc --kill-child python3 -B".split(' '));
    runner.arg(sh::root().join("tests/differential/scripts/run.py"));
    runner.arg(compat::odeon("dev")?).arg(jars).arg(arguments.script.join(","));
    sh::run(runner.args(&arguments.filters))
}
