//! `cargo xtask checks`: lists and runs every check that is too long for CI.

use std::fs::{self, File};
use std::process::{Command, Stdio};
use std::time::Instant;

use crate::sh::{self, Result};

/// Each check's xtask command, and the options of its short form. Those that need another build come last.
const CHECKS: &[(&str, &str)] = &[
    ("wire", ""),
    ("records", ""),
    ("acls", "--sets 1000"),
    ("avro", "--pairs 500"),
    ("connect-data", "--rounds 50"),
    ("share-sequences", "--seeds 20"),
    ("adopt", ""),
    ("mirror", ""),
    ("remote-offsets", ""),
    ("containers", ""),
    ("compat", "quick"),
    ("compat quick --nodes 3", ""),
    ("crash", "--kills 10"),
    ("chaos", "--rounds 8"),
    ("chaos --secure", "--rounds 4"),
    ("damage", "--rounds 5"),
    ("restore", "--kills 4"),
    ("bank", "--rounds 5"),
    ("singleton", "--kills 3"),
    ("queues kafka", ""),
    ("queues kills", "--jobs 50000 --kills 6"),
    ("copy", "--rounds 5"),
    ("steady --blocked-disk", "--minutes 1"),
    ("powercut", "--seeds 50"),
    ("slow-tests", ""),
    ("procedures", ""),
    ("monitoring", ""),
    ("console", ""),
    ("console --proxy", "quick"),
    ("connect failover", "--kills 3 --megabytes 10"),
    ("connect kafka", "--kills 3 --megabytes 10"),
    ("registry", ""),
    ("connect rest", ""),
    ("connect singer", ""),
    ("connect isolation", ""),
    ("connectors", ""),
    ("connectors chaos", "--kills 5"),
    ("connectors generated --seeds 20", ""),
    ("connectors search --elasticsearch 8", ""),
    ("streams wordcount", "--kills 3 --megabytes 5"),
    ("streams large-state", "--megabytes 200"),
    ("streams bank", "--faults 5"),
    ("streams actors", "--percent 10"),
    ("kerberos", ""),
    ("sim", "--seeds 10"),
    ("sim --bugs", ""),
    ("streams sim", "--seeds 5"),
    ("remote-bench", ""),
    ("counts", ""),
    ("counts --cluster", ""),
    ("fuzz", "--seconds 5"),
    ("upgrade", ""),
    ("connectors upgrade", ""),
    ("rustdoc", ""),
    ("portable", ""),
    ("package --crates", ""),
    ("release", ""),
];

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The checks to run, such as "connect rest" [default: all]
    #[arg(value_parser = CHECKS.iter().map(|(name, _)| *name).collect::<Vec<_>>(), hide_possible_values = true)]
    checks: Vec<String>,
    /// Use few rounds, kills and seeds
    #[arg(long)]
    short: bool,
    /// Print the commands instead of running them
    #[arg(long)]
    list: bool,
}

/// Runs every selected check, also after a failure.
pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let (xtask, logs) = (std::env::current_exe()?, sh::target().join("check-logs"));
    let is_selected =
        |name| arguments.checks.is_empty() || arguments.checks.iter().any(|given| given == name);
    let mut failed = Vec::new();
    for (name, short) in CHECKS.iter().filter(|(name, _)| is_selected(*name)) {
        let line = format!("{name} {}", if arguments.short { short } else { "" });
        println!("cargo xtask {}", line.trim_end());
        if arguments.list {
            continue;
        }
        fs::create_dir_all(&logs)?;
        let path = logs.join(name.replace(' ', "_")).with_extension("log");
        let (log, start) = (File::create(&path)?, Instant::now());
        let mut check = Command::new(&xtask);
        check.args(line.split_whitespace()).stdin(Stdio::null());
        if check
            .stdout(log.try_clone()?)
            .stderr(log)
            .status()?
            .success()
        {
            println!("  passed in {} s", start.elapsed().as_secs());
        } else {
            println!("  FAILED: see {}", path.display());
            failed.push(format!("'{name}'"));
        }
    }
    if failed.is_empty() {
        return Ok(());
    }
    let short = if arguments.short { " --short" } else { "" };
    Err(format!(
        "to rerun the failed checks: cargo xtask checks{short} {}",
        failed.join(" ")
    )
    .into())
}

pub(crate) fn rustdoc() -> Result<()> {
    sh::run(Command::new(sh::root().join(".ci/rust-lint")).arg("--doc"))
}

#[test]
fn every_check_is_a_valid_command() {
    for (name, short) in CHECKS {
        let line = format!("xtask {name} {short}");
        <crate::Arguments as clap::Parser>::try_parse_from(line.split_whitespace()).expect(&line);
    }
}
