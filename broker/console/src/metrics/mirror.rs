//! The metrics of `odeon mirror run`, and their HTTP server. They have no labels, so the port shows no names.

use std::future::ready;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use actix_web::web;
use odeon_kernel::locks;
use odeon_model::mirror::MirrorReport;

use super::exposition::Exposition;
use crate::{ConsoleState, PortSecurity, listen, prometheus, server};

/// Further connections wait until one closes.
const MAX_CONNECTIONS: usize = 64;

/// What a copier exports.
#[derive(Debug, Clone, Default)]
pub struct MirrorMetrics {
    /// Its current report.
    pub report: MirrorReport,
    /// The number of its topics that are stopped.
    pub stopped_topics: usize,
}

/// Serves the current `metrics` at `/metrics`, until the result is dropped.
///
/// # Errors
/// The server cannot start.
pub async fn serve_mirror_metrics(
    socket: &TcpListener,
    metrics: Arc<Mutex<MirrorMetrics>>,
) -> Result<ConsoleState, ractor::ActorProcessingErr> {
    let socket = socket.try_clone()?;
    let routes = move |config: &mut web::ServiceConfig| {
        let metrics = Arc::clone(&metrics);
        let scrape = move || ready(prometheus(locks::lock(&metrics).render()));
        config.route("/metrics", web::get().to(scrape));
    };
    let create = move || {
        listen::serve(socket, PortSecurity::Worker(None), MAX_CONNECTIONS, Arc::new(routes))
    };
    server::start_thread("odeon-metrics", drop, create).await
}

impl MirrorMetrics {
    fn render(&self) -> String {
        let (out, report) = (&mut Exposition::default(), &self.report);
        let round_age_ms =
            report.time_ms.saturating_sub(report.last_round_ms.unwrap_or(report.started_ms));
        out.gauge(
            "odeon_mirror_lag_records",
            "Offsets that the source has and the copies lack.",
            report.lag as f64,
        );
        out.gauge(
            "odeon_mirror_round_age_seconds",
            "Age of the copied positions of groups, or of the copier before its first round.",
            round_age_ms.max(0) as f64 / 1000.0,
        );
        out.gauge(
            "odeon_mirror_stopped_topics",
            "Topics that are no longer copied.",
            self.stopped_topics as f64,
        );
        out.gauge(
            "odeon_mirror_problems",
            "Problems that `odeon mirror status` names.",
            report.problem_count as f64,
        );
        out.gauge(
            "odeon_mirror_first_copy_topics",
            "Topics whose first copy is not finished.",
            report.first_copy_count as f64,
        );
        out.counter(
            "odeon_mirror_copied_bytes_total",
            "Bytes that were copied.",
            report.copied_bytes as f64,
        );
        out.counter(
            "odeon_mirror_skipped_records_total",
            "Offsets that the source deleted before they were copied.",
            report.skipped_offsets as f64,
        );
        out.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copier_without_a_round_reports_its_own_age() {
        let mut metrics = MirrorMetrics::default();
        metrics.report.started_ms = 1_000;
        metrics.report.time_ms = 91_000;
        assert!(metrics.render().contains("\nodeon_mirror_round_age_seconds 90\n"));
        metrics.report.last_round_ms = Some(88_500);
        assert!(metrics.render().contains("\nodeon_mirror_round_age_seconds 2.5\n"));
    }
}
