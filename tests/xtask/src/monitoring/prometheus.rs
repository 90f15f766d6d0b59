//! Prometheus and promtool.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::{Process, http, shipped, succeeds, until};
use crate::compat::broker::free_ports;
use crate::connectors::install::{self, Server};
use crate::sh::{self, Result};

/// In the test, each minute in the rules lasts this many seconds.
const SECONDS_PER_MINUTE: u32 = 6;

/// Returns the directory of the two programs.
pub(super) fn install() -> Result<PathBuf> {
    let servers = install::directory()?;
    Server::Prometheus.install(&servers)?;
    Ok(servers.join("prometheus/usr/bin"))
}

pub(super) fn check_rules(bin: &Path) -> Result<()> {
    let promtool = || Command::new(bin.join("promtool"));
    sh::run(promtool().args(["check", "config"]).arg(shipped("prometheus.yml")))?;
    let tests = sh::root().join("tests/monitoring/alerts-test.yml");
    sh::run(promtool().args(["test", "rules"]).arg(&tests))?;
    let (tests, manual) =
        (fs::read_to_string(tests)?, fs::read_to_string(sh::root().join("docs/alerts.md"))?);
    let rules = fs::read_to_string(shipped("alerts.yml"))?;
    for alert in rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        if !tests.contains(&format!("\"{alert}\"")) || !manual.contains(&format!("# {alert}\n")) {
            return Err(format!("{alert} needs a test and a section in docs/alerts.md").into());
        }
    }
    Ok(())
}

/// Has promtool parse and lint a node's metrics.
pub(super) fn check_metrics(bin: &Path, text: &str, log: &Path) -> Result<()> {
    let mut promtool = Command::new(bin.join("promtool"));
    match succeeds(promtool.args(["check", "metrics"]), log, text)? {
        true => Ok(()),
        false => Err(format!("promtool rejects the metrics: {}", fs::read_to_string(log)?).into()),
    }
}

#[derive(Debug)]
pub(super) struct Prometheus {
    address: String,
    _process: Process,
}

impl Prometheus {
    /// Starts it with the shipped configuration and rules, ten times faster.
    pub(super) fn start(bin: &Path, home: &Path, targets: &[String]) -> Result<Self> {
        let rules = fs::read_to_string(shipped("alerts.yml"))?;
        fs::write(home.join("alerts.yml"), accelerated(&rules))?;
        let config = fs::read_to_string(shipped("prometheus.yml"))?;
        let (config, targets) = (config.replace("15s", "1500ms"), targets.join(", "));
        let (before, after) = config.split_once("127.0.0.1:9644").ok_or("no target")?;
        fs::write(home.join("prometheus.yml"), format!("{before}{targets}{after}"))?;
        let address = format!("127.0.0.1:{}", free_ports(1)[0][0]);
        let mut command = Command::new(bin.join("prometheus"));
        command.current_dir(home).args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=prometheus",
            &format!("--web.listen-address={address}"),
        ]);
        let _process = Process::start(&mut command, &home.join("prometheus.log"))?;
        let prometheus = Self { address, _process };
        until("Prometheus scrapes", || prometheus.has_data("min(up) == 1"))?;
        Ok(prometheus)
    }

    /// The series of an instant query.
    pub(super) fn query(&self, query: &str) -> Result<Vec<Value>> {
        let path = format!("/api/v1/query?query={}", http::percent_encoded(query));
        let mut response: Value = serde_json::from_str(&http::get(&self.address, &path)?)?;
        Ok(serde_json::from_value(response["data"]["result"].take())?)
    }

    /// Whether a query returns a finite number.
    pub(super) fn has_data(&self, query: &str) -> Result<bool> {
        let value = |series: &Value| series["value"][1].as_str()?.parse::<f64>().ok();
        Ok(self.query(query)?.iter().filter_map(value).any(f64::is_finite))
    }
}

/// Shortens every duration in minutes, such as `5m`.
fn accelerated(rules: &str) -> String {
    let shortened = |piece: &str| {
        let word = piece.trim_end_matches(|c: char| !c.is_alphanumeric());
        match word.strip_suffix('m').and_then(|minutes| minutes.parse::<u32>().ok()) {
            Some(minutes) => format!("{}s{}", minutes * SECONDS_PER_MINUTE, &piece[word.len()..]),
            None => piece.to_owned(),
        }
    };
    let pieces = rules.split_inclusive(|c: char| !c.is_alphanumeric());
    pieces.map(shortened).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_durations_are_shortened() {
        let rules = "sum(rate(a[5m] offset 10m)) > 5\nfor: 1m\n";
        let expected = "sum(rate(a[30s] offset 60s)) > 5\nfor: 6s\n";
        assert_eq!(super::accelerated(rules), expected);
    }
}
