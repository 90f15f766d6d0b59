//! `odeon copy delete`. The connectors are deleted last, so that repeating the command completes it.

use clap::Args;
use odeon_connect_copy::names;
use odeon_kernel::{Clock, SystemClock};
use serde_json::json;

use super::{EXIT_INCOMPLETE, NameArgs, POLL_INTERVAL, confirm, signal, status};
use crate::cli::connector::api::{Api, path};
use crate::cli::connector::show::{items, text};
use crate::cli::{Failure, output};

#[derive(Debug, Args)]
pub(in crate::cli) struct DeleteArgs {
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    copy: NameArgs,
}

pub(super) fn run(args: &DeleteArgs) -> Result<(), Failure> {
    let (api, name) = (args.copy.api()?, &args.copy.name);
    let [source, sink] = super::connectors(&api, name)?;
    let routes: Vec<_> =
        [&sink, &source].into_iter().filter_map(|one| one["name"].as_str()).map(path).collect();
    let last = routes.last().ok_or_else(|| status::unknown(name))?;
    confirm(
        args.yes,
        &format!("Delete the copy {name}, whose tables no other copy can continue?"),
    )?;
    let mut is_released = true;
    if let Some(connector) = sink["name"].as_str() {
        stop(&api, connector)?;
        if let Err(failure) = api.send("DELETE", &format!("{}/offsets", path(connector)), None) {
            output::note(&format!(
                "warning: the consumer group of {connector} may remain: {failure}"
            ));
        }
    }
    if let Some(connector) = source["name"].as_str() {
        let url = text(&source["config"]["connection.url"]);
        let is_mysql = url.starts_with("jdbc:mysql:") || url.starts_with("jdbc:mariadb:");
        if !is_mysql && let Err(failure) = release(&api, name) {
            is_released = false;
            output::note(&format!(
                "warning: {failure}\nA replication slot keeps the source's log until its disk is full. Run this in the \
                 source:\n  SELECT pg_drop_replication_slot('odeon_copy_{}');\n  \
                 DROP PUBLICATION IF EXISTS \"odeon_copy_{name}\";",
                text(&source["config"]["copy.id"]).replace('\'', "''")
            ));
        } else if !is_mysql {
            output::note(&format!(
                "If you created the copy's publication, it stays, and PostgreSQL rejects updates of a published table \
                 that loses its key. Run this in the source:\n  DROP PUBLICATION IF EXISTS \"odeon_copy_{name}\";"
            ));
        }
        stop(&api, connector)?;
        api.send("DELETE", &format!("{}/offsets", path(connector)), None)?;
    }
    api.send("DELETE", &format!("{last}/copy-topics"), None)?;
    for route in &routes {
        api.send("DELETE", route, None)?;
    }
    args.copy.report("deleted", &format!("deleted copy {name}; its tables stay in the target"))?;
    if is_released { Ok(()) } else { Err(Failure::silent(EXIT_INCOMPLETE)) }
}

/// Has the source's task drop its slot, for which it must run.
fn release(api: &Api, name: &str) -> Result<(), Failure> {
    let route = path(&names::source_connector(name));
    api.send("PUT", &format!("{route}/resume"), None)?;
    api.send("POST", &format!("{route}/restart?includeTasks=true&onlyFailed=true"), None)?;
    let clock = SystemClock::new();
    match signal(api, name, &json!({"type": "release"})) {
        Ok(true) => return Ok(()),
        Err(failure) if clock.monotonic() < api.timeout => return Err(failure),
        // The worker holds its response while it waits for the task.
        Ok(false) | Err(_) => {}
    }
    let status = api.get(&format!("{route}/status"))?;
    let cause = status["tasks"][0]["trace"].as_str().unwrap_or("its database may be unreachable");
    Err(Failure::new(format!(
        "the source connector did not drop its replication slot in time: {cause}"
    )))
}

fn stop(api: &Api, connector: &str) -> Result<(), Failure> {
    let (route, clock) = (path(connector), SystemClock::new());
    api.send("PUT", &format!("{route}/stop"), None)?;
    while items(&api.get(&format!("{route}/status"))?["tasks"]).next().is_some() {
        if clock.monotonic() > api.timeout {
            return Err(Failure::new(format!("connector {connector} did not stop in time"))
                .hint("Repeat the command to complete the deletion."));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
