//! The start of a copier, which waits for a cluster that is down.

use std::sync::Mutex;
use std::time::Duration;

use odeon_client::{Client, ClientConfig, ClientError};
use odeon_console::MirrorMetrics;
use odeon_kernel::clock::timeout;
use odeon_kernel::locks;
use odeon_mirror::{Mirror, Target};
use odeon_model::mirror::{MirrorProblem, MirrorReport};
use tokio::net::TcpStream;

use super::settings::Settings;
use crate::cli::Failure;

const BACKOFF: Duration = Duration::from_secs(1);
const REPORT_INTERVAL_MS: i64 = 5_000;
/// A listener that rejects a connection does so within this time.
const REJECTION_TIME: Duration = Duration::from_secs(1);
const REMEDY: &str = "start that cluster, or correct its address; the copier keeps retrying";

/// Connects to both clusters. Until they respond, the log, the metrics and the target's report name the cause.
pub(super) async fn connect(
    settings: &Settings,
    metrics: &Mutex<MirrorMetrics>,
) -> Result<Mirror, Failure> {
    let (Some(from), to) = settings.clients() else {
        return settings.mirror().await;
    };
    let started_ms = to.clock.now_ms();
    let selection = settings.config.selection();
    let mut report =
        MirrorReport { started_ms, selection, problem_count: 1, ..MirrorReport::default() };
    let mut reported_ms = None;
    loop {
        let (source, target) = (Box::pin(reach(from, "source")), Box::pin(reach(to, "target")));
        let (cause, target) = match futures_util::future::try_join(source, target).await? {
            (Ok(source), Ok(target)) => {
                let mirror = Box::pin(Mirror::new(source, target, settings.config.clone())).await?;
                if reported_ms.is_some() {
                    Box::pin(mirror.target().report_wait(&report, true)).await;
                }
                return Ok(mirror);
            }
            (_, Err(cause)) => (cause, None),
            (Err(cause), Ok(target)) => (cause, Some(target)),
        };
        if report.problems.iter().all(|last| last.cause != cause) {
            tracing::warn!(cause, remedy = REMEDY, "the mirror has a problem");
        }
        report.time_ms = to.clock.now_ms();
        report.problems = vec![MirrorProblem {
            topic: None,
            cause,
            remedy: REMEDY.to_owned(),
            since_ms: started_ms,
        }];
        locks::lock(metrics).report = report.clone();
        if let Some(target) = target
            && reported_ms.is_none_or(|ms: i64| report.time_ms - ms >= REPORT_INTERVAL_MS)
        {
            reported_ms = Some(report.time_ms);
            match Box::pin(Target::new(target)).await {
                Err(odeon_mirror::MirrorError::Client(error)) if error.is_retriable() => {}
                target => Box::pin(target?.report_wait(&report, false)).await,
            }
        }
        to.clock.sleep(BACKOFF).await;
    }
}

/// The inner error says why the cluster counts as down. The outer one is an error that no wait repairs.
async fn reach(config: &ClientConfig, side: &str) -> Result<Result<Client, String>, Failure> {
    let mut was_rejected = false;
    loop {
        let began = config.clock.monotonic();
        let error = match Box::pin(Client::with_config(config.clone())).await {
            Ok(client) => return Ok(Ok(client)),
            Err(error) => error,
        };
        if error.is_retriable() {
            let is_prompt = config.clock.monotonic() < began + REJECTION_TIME;
            if !(is_prompt && is_closed(&error) && is_listening(config).await) {
                return Ok(Err(format!("the copier waits for the {side}: {error}")));
            }
            // The cluster may have started just now.
            if !std::mem::replace(&mut was_rejected, true) {
                continue;
            }
        }
        let hint = format!(
            "Check its address. For TLS or a login, set {side}.* properties in a file or with --set."
        );
        return Err(Failure::from(error).prefix(&format!("the {side}")).hint(hint));
    }
}

fn is_closed(error: &ClientError) -> bool {
    match error {
        ClientError::NoBroker { last, .. } => is_closed(last),
        _ => matches!(error, ClientError::Connect { .. } | ClientError::Disconnected { .. }),
    }
}

/// Whether an address keeps an idle connection open. A broker that expects another `security.protocol` closes it only
/// after a request, and a proxy without a broker closes it by itself.
async fn is_listening(config: &ClientConfig) -> bool {
    for address in &config.bootstrap {
        let dial = TcpStream::connect((address.host.as_str(), address.port));
        if let Ok(Ok(stream)) = timeout(&*config.clock, REJECTION_TIME, dial).await
            && timeout(&*config.clock, REJECTION_TIME, stream.peek(&mut [0])).await.is_err()
        {
            return true;
        }
    }
    false
}
