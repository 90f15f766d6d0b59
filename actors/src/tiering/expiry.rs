//! Applies total retention to a tiered partition. It makes no request to the store, so an outage cannot fill the disk.

use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::sim::{Bug, is_planted};
use odeon_model::{ErrorCode, Offset, Uuid};

use super::TieringError;
use super::archiver::Context;
use super::plan::{self, LocalLog};
use crate::controller::{is_in_recovery_grace, writer_of};
use crate::partition::Route;

/// How long expiry waits for the followers. One that becomes the leader takes the log start from the manifest.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: &str = "log.retention.check.interval.ms";

#[derive(Debug, Clone)]
pub(super) struct Expiry {
    pub(super) context: Arc<Context>,
    pub(super) route: Route,
    pub(super) owner: Uuid,
}

impl Expiry {
    /// Applies retention periodically, while the worker may be waiting for the store. Never returns.
    pub(super) async fn run(self) {
        let node = &self.context.node;
        loop {
            node.clock.sleep(node.duration("remote.log.manager.task.interval.ms")).await;
            if !is_planted(Bug::OutageStopsRetention)
                && let Err(error) = self.apply().await
                && !self.route.view.is_closed()
            {
                let partition = self.route.view.reader.partition();
                tracing::warn!(%partition, %error, "failed to apply the retention of a tiered partition");
            }
        }
    }

    /// Raises the log start durably. Returns the log's state with that start, or `None` if the metadata no longer has
    /// this tiered topic.
    pub(super) async fn apply(&self) -> Result<Option<LocalLog>, TieringError> {
        let (node, storage) = (&self.context.node, &self.context.storage);
        let now_ms = node.clock.now_ms();
        let Some(mut log) = self.inspect(now_ms).await? else {
            return Ok(None);
        };
        let published = storage.published(&self.route.view);
        let mut manifest = published.manifest.unwrap_or_default();
        // A segment that ends later has records of another history, whose size and age must not expire this log's.
        if manifest.tiered_end().is_some_and(|end| end > published.shared_end) {
            Arc::make_mut(&mut manifest).truncate(published.shared_end);
        }
        if writer_of(&node.image.get(), self.owner).is_none() {
            // A restored backup expires nothing before its take-over, unless its own records fill the disk.
            Arc::make_mut(&mut manifest).segments.clear();
            log.retention_ms = None;
        }
        if is_in_recovery_grace(&node.image.get(), now_ms) {
            log.retention_ms = None;
        }
        let first_check = storage.0.started_at + node.duration(CHECK_INTERVAL);
        if node.properties.contains_key(CHECK_INTERVAL) && node.clock.monotonic() < first_check {
            // As for other topics, this setting gives the operator time to raise the retention after a restore.
            (log.retention_ms, log.retention_bytes) = (None, None);
        }
        log.log_start = self.raise_log_start(plan::log_start(&manifest, &log, now_ms)).await?;
        Ok(Some(log))
    }

    /// Returns the log's state, or `None` if the metadata no longer has this tiered topic.
    async fn inspect(&self, now_ms: i64) -> Result<Option<LocalLog>, TieringError> {
        let (node, view) = (&self.context.node, &self.route.view);
        let config = node.topic_config(&view.topic);
        let Some(tiering) = config.tiering.filter(|tiering| tiering.owner == self.owner) else {
            return Ok(None);
        };
        let reader = view.reader.clone();
        let closed = node.blocking.run(move || reader.closed_segments(now_ms)).await?;
        let active = view.reader.segments().pop();
        let active_base = active.map_or(0, |active| active.base_offset);
        let deletes = config.cleanup_policy.delete;
        Ok(Some(LocalLog {
            log_start: view.log_start_offset(),
            local_start: view.reader.view().local_start(),
            last_stable_offset: view.last_stable_offset(),
            high_watermark: view.high_watermark(),
            closed,
            active_base,
            active_bytes: active.map_or(0, |active| active.size_bytes),
            retention_ms: Some(config.retention_ms).filter(|ms| deletes && *ms >= 0),
            retention_bytes: u64::try_from(config.retention_bytes).ok().filter(|_| deletes),
            tiering,
        }))
    }

    /// Raises the log start to `target`, and returns the durable log start.
    async fn raise_log_start(&self, target: Offset) -> Result<Offset, TieringError> {
        let Route { leader, view } = &self.route;
        if target > view.reader.view().durable_log_start() {
            let followers = self.context.node.clock.sleep(FOLLOWER_TIMEOUT);
            match leader.delete_records_until(target, followers).await {
                Ok(_) | Err(ErrorCode::RequestTimedOut) => {}
                Err(code) => {
                    return Err(TieringError::Other(format!(
                        "failed to raise the log start to {target}: {code:?}"
                    )));
                }
            }
        }
        Ok(view.reader.view().durable_log_start())
    }
}
