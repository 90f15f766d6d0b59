//! `cargo xtask monitoring`: the metrics, alert rules and dashboard against a real Prometheus.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use odeon_launcher::Process;
use serde_json::Value;

use crate::compat::{self, broker::fresh};
use crate::sh::{self, Result};

pub(crate) mod cluster;
pub(crate) mod http;
mod prometheus;
mod scale;

use cluster::Cluster;
use prometheus::Prometheus;

/// The longest wait for a condition.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The alerts for one dead node of three.
const NODE_ALERTS: [&str; 3] =
    ["OdeonBrokerFenced", "OdeonNodeDown", "OdeonUnderReplicatedPartitions"];
/// These depend on the disk of the machine that runs the test.
const MACHINE_ALERTS: [&str; 2] = ["OdeonDiskAlmostFull", "OdeonDiskFillingUp"];

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Set ODEON_BINARY to test an existing binary. Prometheus is Debian 12's package."
)]
pub(crate) struct Arguments {
    /// Instead, check that scrapes of one node with this many partitions do not stall its clients
    #[arg(long, value_name = "PARTITIONS", value_parser = clap::value_parser!(i32).range(1..=90_000))]
    scale: Option<i32>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let profile = if arguments.scale.is_some() { "release" } else { "dev" };
    let odeon = compat::odeon(profile)?;
    let home = fresh(&std::path::absolute(sh::target().join("monitoring"))?)?;
    match arguments.scale {
        Some(partitions) => scale::run(&odeon, &home, partitions),
        None => check_cluster(&odeon, &home),
    }
    .map_err(|error| format!("{error}\nthe logs are in {}", home.display()))?;
    Ok(fs::remove_dir_all(home)?)
}

fn check_cluster(odeon: &Path, home: &Path) -> Result<()> {
    let bin = prometheus::install()?;
    prometheus::check_rules(&bin)?;
    println!("promtool accepts the rules, and every alert fires on its symptom");
    let mut cluster = Cluster::start(odeon, home)?;
    let prometheus = Prometheus::start(&bin, home, &cluster.consoles())?;
    cluster.start_load()?;
    let lag = "sum(odeon_group_lag_records{group=\"audit\"}) == 90";
    let flowing = [
        "sum(rate(odeon_connector_records_total{connector=\"copy\"}[10s])) > 0",
        "sum(delta(odeon_group_committed_offsets{group=\"billing\"}[10s])) > 0",
    ];
    for query in [lag, flowing[0], flowing[1]] {
        until(query, || prometheus.has_data(query))?;
    }

    let queries = dashboard_queries()?;
    for query in &queries {
        until(query, || prometheus.has_data(query))?;
    }
    println!("all {} queries of the dashboard return data", queries.len());
    for console in cluster.consoles() {
        let text = http::get(&console, "/metrics")?;
        prometheus::check_metrics(&bin, &text, &home.join("promtool.log"))?;
    }
    println!("promtool accepts the metrics of all nodes");
    expect_alerts(&prometheus, &[], &[])?;

    let victim = cluster.controller()?;
    cluster.kill(victim);
    expect_alerts(&prometheus, &NODE_ALERTS, &NODE_ALERTS)?;
    let console = &cluster.consoles()[victim];
    let down = format!("count(ALERTS{{alertname=\"OdeonNodeDown\", instance=\"{console}\"}}) == 1");
    let tasks = "sum(odeon_connect_tasks{state=\"running\"}) == 1";
    let controllers = "sum(odeon_controller_active) == 1";
    for query in [&*down, lag, tasks, controllers, flowing[0], flowing[1]] {
        until(query, || prometheus.has_data(query))?;
    }
    println!("killing the controller's node fires exactly {NODE_ALERTS:?}");

    cluster.start_node(victim)?;
    expect_alerts(&prometheus, &[], &NODE_ALERTS)?;
    println!("all alerts clear after its restart");
    Ok(())
}

/// Waits until exactly `expected` fire and none is pending. Fails if an alert outside `allowed` has ever fired.
fn expect_alerts(prometheus: &Prometheus, expected: &[&str], allowed: &[&str]) -> Result<()> {
    let names = |query| -> Result<BTreeSet<String>> {
        let series = prometheus.query(query)?;
        let names = series.iter().filter_map(|one| one["metric"]["alertname"].as_str());
        let names = names.filter(|name| !MACHINE_ALERTS.contains(name));
        Ok(names.map(str::to_owned).collect())
    };
    let expected: BTreeSet<String> = expected.iter().map(|name| (*name).to_owned()).collect();
    let settled = until(&format!("the alerts are {expected:?}"), || {
        Ok(names("ALERTS{alertstate=\"firing\"}")? == expected && names("ALERTS")? == expected)
    });
    let mut wrong = names("last_over_time(ALERTS{alertstate=\"firing\"}[1h])")?;
    wrong.retain(|name| !allowed.contains(&name.as_str()));
    if !wrong.is_empty() {
        return Err(format!("wrong alerts have fired: {wrong:?}").into());
    }
    let active = names("ALERTS")?;
    settled.map_err(|error| format!("{error}; they are {active:?}").into())
}

/// The queries of all panels and variables, with the variables filled in.
fn dashboard_queries() -> Result<Vec<String>> {
    let dashboard: Value = serde_json::from_slice(&fs::read(shipped("dashboard.json"))?)?;
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut queries = Vec::new();
    for panel in list(&dashboard["panels"]).iter().filter(|panel| panel["type"] != "row") {
        for target in panel["targets"].as_array().ok_or("a panel has no queries")? {
            queries.push(target["expr"].as_str().ok_or("a query has no expr")?.to_owned());
        }
    }
    for variable in list(&dashboard["templating"]["list"]) {
        let query = variable["query"].as_str().unwrap_or_default();
        let arguments = query.strip_prefix("label_values(");
        queries.extend(arguments.and_then(|text| Some(text.rsplit_once(',')?.0.to_owned())));
    }
    let fill = |query: &String| {
        // This fallback would return data whatever the node exports.
        let query = query.replace(" or vector(0)", "").replace("$job", "odeon");
        query.replace("$instance", ".*").replace("$__rate_interval", "15s")
    };
    Ok(queries.iter().map(fill).collect())
}

fn shipped(file: &str) -> PathBuf {
    sh::root().join("broker/packaging/monitoring").join(file)
}

/// Polls until `condition` holds. An error counts as "not yet", because servers are starting and being killed.
fn until(what: &str, mut condition: impl FnMut() -> Result<bool>) -> Result<()> {
    let result = odeon_launcher::poll(TIMEOUT, || -> Result<()> {
        Ok(condition()?.then_some(()).ok_or("it does not hold")?)
    });
    Ok(result.map_err(|error| format!("timed out waiting for: {what}: {error}"))?)
}

/// Runs a program with this input, and returns whether it succeeded.
fn succeeds(command: &mut Command, log: &Path, input: &str) -> Result<bool> {
    let mut process = Process::start(command.stdin(Stdio::piped()), log)?;
    process.stdin.take().ok_or("no input")?.write_all(input.as_bytes())?;
    Ok(process.wait()?.success())
}
