//! `odeon mirror run`: the copier's process, with its progress and metrics.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use indicatif::{HumanBytes, HumanDuration};
use odeon_console::{ConsoleState, MirrorMetrics, serve_mirror_metrics};
use odeon_gateway::Listening;
use odeon_kernel::supervisor::RootExit;
use odeon_kernel::{Clock, SystemClock, locks};
use odeon_mirror::{Mirror, RunningMirror};
use odeon_model::mirror::MirrorReport;
use serde_json::json;

use super::RunArgs;
use super::settings::Settings;
use crate::cli::printable::printable;
use crate::cli::signal::Interrupts;
use crate::cli::start::address_with_default_port;
use crate::cli::{Failure, output};

const DEFAULT_METRICS_PORT: u16 = 9744;
const TICK: Duration = Duration::from_secs(1);
/// How many ticks pass between two printed reports.
const TICKS_PER_LINE: u64 = 5;

type SharedMetrics = Arc<Mutex<MirrorMetrics>>;

/// Copies until a signal stops it.
pub(super) async fn run(args: RunArgs) -> Result<(), Failure> {
    let mut interrupts = Interrupts::new()?;
    let metrics = SharedMetrics::default();
    let mut settings = Settings::read(&args.mirror)?;
    settings.config.take_over = args.take_over;
    let (address, _server) = match &args.metrics {
        Some(address) => Some(serve(address, &metrics).await?),
        None => None,
    }
    .unzip();
    let (running, signal) = loop {
        let (mirror, mut running) = tokio::select! {
            biased;
            _ = interrupts.next() => return Ok(()),
            started = Box::pin(start(&settings, &metrics, address, args.json)) => started?,
        };
        tokio::select! {
            biased;
            signal = interrupts.next() => break (running, signal),
            ended = watch(&mut running, &metrics, args.json) => return ended,
            () = Box::pin(mirror.target_rebuilt()) => {}
        }
        tracing::warn!("the target is a new, empty cluster, so the copier starts over");
        running.supervisor.shutdown().await;
    };
    tracing::info!(signal, "stopping the copier; a second signal aborts");
    tokio::select! {
        biased;
        _ = running.supervisor.shutdown() => Ok(()),
        _ = interrupts.next() => Err(Failure::new("aborted by a second signal")),
    }
}

async fn start(
    settings: &Settings,
    metrics: &SharedMetrics,
    address: Option<SocketAddr>,
    as_json: bool,
) -> Result<(Mirror, RunningMirror), Failure> {
    let mirror = Box::pin(super::waiting::connect(settings, metrics)).await?;
    let running = mirror.run().await?;
    let (source, target) = (mirror.source_id(), mirror.target().id());
    if as_json {
        output::json(
            &json!({"source": source, "target": target, "metrics": address, "pid": std::process::id()}),
        )?;
    } else {
        output::line(&printable(&format!(
            "Mirroring cluster {source} into cluster {target}. Ctrl-C stops it."
        )))?;
        if let Some(address) = address {
            output::line(&format!("  metrics    http://{address}/metrics"))?;
        }
    }
    Ok((mirror, running))
}

async fn serve(
    address: &str,
    metrics: &SharedMetrics,
) -> Result<(SocketAddr, ConsoleState), Failure> {
    let address = address_with_default_port(address, DEFAULT_METRICS_PORT)?;
    let failed = |error: &dyn std::fmt::Display| {
        Failure::new(format!("cannot serve metrics at {address}: {error}"))
            .hint("Use --metrics to choose another address.")
    };
    let listening =
        Listening::bind(&address.host, address.port).await.map_err(|error| failed(&error))?;
    let server = serve_mirror_metrics(&listening.socket(), Arc::clone(metrics)).await;
    Ok((listening.address(), server.map_err(|error| failed(&error))?))
}

/// Shows the progress and updates the metrics, until the copier ends by itself.
async fn watch(
    running: &mut RunningMirror,
    metrics: &SharedMetrics,
    as_json: bool,
) -> Result<(), Failure> {
    let (clock, spinner) = (SystemClock::new(), (!as_json).then(output::spinner));
    let terminal = spinner.filter(|spinner| !spinner.is_hidden());
    let mut has_caught_up = false;
    for tick in 1_u64.. {
        tokio::select! {
            biased;
            exit = running.supervisor.ended() => match exit {
                RootExit::Failed(reason) => return Err(Failure::new(format!("the copier failed: {reason}"))),
                RootExit::Stopped => break,
            },
            () = clock.sleep(TICK) => {}
        }
        let report = running.report();
        let is_first_copy = report.first_copy_count > 0 || report.last_round_ms.is_none();
        let is_due = tick.is_multiple_of(TICKS_PER_LINE);
        // A full or closed output is no reason to stop copying.
        match &terminal {
            Some(spinner) => spinner.set_message(progress(&report)),
            None if as_json && is_due => drop(output::json(&json!(report))),
            // A log gets the first copy and its end.
            None if !as_json && !has_caught_up && (is_due || !is_first_copy) => {
                drop(output::line(&progress(&report)))
            }
            None => {}
        }
        has_caught_up |= !is_first_copy;
        let stopped_topics = running.stopped_topics();
        *locks::lock(metrics) = MirrorMetrics { report, stopped_topics };
    }
    Ok(())
}

/// One line on how far a copier is.
pub(super) fn progress(report: &MirrorReport) -> String {
    let (topics, rate) =
        (output::count(report.topics, "topic"), HumanBytes(report.bytes_per_second));
    let mut line = if report.first_copy_count > 0 {
        let left = match report.remaining_bytes {
            Some(bytes) if report.bytes_per_second > 0 => {
                let time =
                    HumanDuration(Duration::from_secs(bytes.div_ceil(report.bytes_per_second)));
                format!("about {} and {time}", HumanBytes(bytes))
            }
            _ => output::count(report.lag, "record"),
        };
        let (unfinished, copied) = (report.first_copy_count, HumanBytes(report.copied_bytes));
        format!("first copy of {unfinished} of {topics}: {copied} at {rate}/s, {left} left")
    } else {
        let (groups, lag) =
            (output::count(report.groups, "group"), output::count(report.lag, "record"));
        format!("copying {topics} and {groups} at {rate}/s, {lag} behind")
    };
    if report.problem_count > 0 {
        line.push_str(&format!("; {}", output::count(report.problem_count, "problem")));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_is_shown_only_while_there_is_a_rate() {
        let mut report = MirrorReport {
            topics: 3,
            first_copy_count: 2,
            lag: 9,
            remaining_bytes: Some(600 << 20),
            ..MirrorReport::default()
        };
        assert_eq!(progress(&report), "first copy of 2 of 3 topics: 0 B at 0 B/s, 9 records left");
        report.bytes_per_second = 1 << 20;
        assert!(progress(&report).ends_with("at 1.00 MiB/s, about 600.00 MiB and 10 minutes left"));
        report.first_copy_count = 0;
        report.problem_count = 1;
        assert_eq!(
            progress(&report),
            "copying 3 topics and 0 groups at 1.00 MiB/s, 9 records behind; 1 problem"
        );
    }
}
