//! `cargo xtask console`: tests the web console in headless Chromium. The tests are in `tests/console`.

use std::path::PathBuf;
use std::process::Command;

use crate::compat;
use crate::sh::{self, Result};

const PLAYWRIGHT: &str = "playwright-core@1.64.1";
const QUICK: &[&str] = &["topics", "safety", "failover", "search"];
const OTHERS: &[&str] = &["records", "editing", "groups", "connectors", "security", "keyboard"];

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The suites to run [default: all]. `quick` selects the first four
    #[arg(value_parser = [QUICK, OTHERS, &["quick"]].concat())]
    suites: Vec<String>,
    /// Reach every node through nginx, under a sub-path, with the configuration in `docs/console.md`
    #[arg(long)]
    proxy: bool,
    /// Instead of testing, write screenshots of every page to this directory
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "suites")]
    screenshots: Option<PathBuf>,
    /// Instead of testing, time every page on a cluster with this many partitions, built in release mode
    #[arg(long, value_name = "PARTITIONS", num_args = 0..=1, default_missing_value = "10000")]
    #[arg(conflicts_with_all = ["suites", "screenshots", "proxy"])]
    time: Option<u32>,
    /// Instead of testing, time a search among this many records beside `kcat | grep`, built in release mode
    #[arg(long, value_name = "RECORDS", num_args = 0..=1, default_missing_value = "5000000")]
    #[arg(conflicts_with_all = ["suites", "screenshots", "proxy", "time"])]
    search: Option<u32>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    if std::env::var_os("CHROMIUM").is_none() {
        sh::need("chromium")?;
    }
    let home = std::path::absolute(sh::target().join("console"))?;
    let mut npm = Command::new("npm");
    npm.args(["install", "--silent", "--no-audit", "--no-fund", PLAYWRIGHT]);
    sh::run(npm.arg("--prefix").arg(&home))?;

    let profile = arguments.time.or(arguments.search).map_or("dev", |_| "release");
    let script = |name: &str| sh::root().join(format!("tests/console/{name}.mjs"));
    let mut node = Command::new("node");
    node.env("ODEON_BINARY", compat::odeon(profile)?).env("NODE_PATH", home.join("node_modules"));
    if arguments.proxy {
        sh::need("nginx")?;
        node.env("ODEON_TEST_PROXY", "1");
    }
    if let Some(directory) = &arguments.screenshots {
        node.arg(script("screenshots")).arg(directory);
    } else if let Some(partitions) = arguments.time {
        node.arg(script("timing")).arg(partitions.to_string());
    } else if let Some(records) = arguments.search {
        sh::need("kcat")?;
        node.arg(script("search_timing")).arg(records.to_string());
    } else {
        let has = |name: &str| arguments.suites.iter().any(|suite| suite == name);
        let is_selected = |suite: &&&str| {
            arguments.suites.is_empty() || has(suite) || has("quick") && QUICK.contains(suite)
        };
        let suites = QUICK.iter().chain(OTHERS).filter(is_selected);
        node.args(["--test", "--test-concurrency=1", "--test-reporter=spec"])
            .args(suites.map(|suite| script(&format!("{suite}.test"))));
    }
    sh::run(&mut node)
}
