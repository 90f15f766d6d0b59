//! The Archiver's work for one partition during one leader epoch.
//!
//! The order of the steps makes a crash safe at any point. A segment is uploaded, then committed, and only then
//! released to local retention. The log start is raised durably, then committed, and only then are objects deleted.
//! After a failure the worker fences again, so it never acts on a commit whose outcome is unknown.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use odeon_kernel::clock::timeout;
use odeon_kernel::supervisor::Backoff;
use odeon_kernel::task::catch_panic;
use odeon_log::ClosedSegment;
use odeon_model::{ErrorCode, Offset, Uuid};
use tokio::sync::Notify;

use super::archiver::{Context, is_current};
use super::plan::{self, LocalLog};
use super::upload::upload;
use super::{Manifest, RemotePartition, RemoteSegment, TieringError, TopicFile};
use crate::partition::Route;

/// Segments that are uploaded within this time share one commit.
const BATCH_TIME: Duration = Duration::from_secs(2);
/// How long expiry waits for the followers. One that becomes the leader takes the log start from the manifest.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest backoff while readers wait for the manifest.
const LOAD_BACKOFF_MAX: Duration = Duration::from_secs(2);
const DISCARD_ATTEMPTS: usize = 10;
const MANY_SEGMENTS: usize = 20_000;

#[derive(Debug)]
pub(super) struct Worker {
    context: Arc<Context>,
    route: Route,
    owner: Uuid,
    remote: RemotePartition,
    /// The newest manifest that was loaded or committed.
    manifest: Option<Arc<Manifest>>,
    /// Whether this worker committed that manifest, and nothing has failed since.
    has_fenced: bool,
    needs_sweep: bool,
    /// Whether the log was behind the manifest. Growing past the tiered end does not make it the same log.
    has_diverged: bool,
    /// The uploads since the last confirmed commit.
    unconfirmed: Vec<RemoteSegment>,
    topic_file: Option<TopicFile>,
}

impl Worker {
    pub(super) fn new(context: Arc<Context>, route: Route, owner: Uuid) -> Self {
        Self {
            remote: context.storage.partition(&route.view),
            context,
            route,
            owner,
            manifest: None,
            has_fenced: false,
            needs_sweep: false,
            has_diverged: false,
            unconfirmed: Vec::new(),
            topic_file: None,
        }
    }

    /// Runs rounds until the leader stops or tiering is disabled.
    pub(super) async fn run(mut self, wake: Arc<Notify>) {
        let node = self.context.node.clone();
        let setting = |name: &str| {
            Duration::from_millis(node.broker_number(name).unwrap_or(1).unsigned_abs())
        };
        let mut failures = 0_u32;
        while is_current(&self.route.view, self.owner) {
            let result = catch_panic(self.round())
                .await
                .unwrap_or_else(|panic| Err(TieringError::Other(panic)));
            self.report(result.as_ref().err());
            if let Ok(has_worked) = result {
                failures = 0;
                if !has_worked {
                    let _ = timeout(
                        &*node.clock,
                        setting("remote.log.manager.task.interval.ms"),
                        wake.notified(),
                    )
                    .await;
                }
                continue;
            }
            self.has_fenced = false;
            self.discard().await;
            let longest = match self.manifest {
                Some(_) => setting("remote.log.manager.task.retry.backoff.max.ms"),
                None => LOAD_BACKOFF_MAX,
            };
            let backoff =
                Backoff::new(setting("remote.log.manager.task.retry.backoff.ms"), longest);
            failures = failures.saturating_add(1);
            node.clock.sleep(backoff.delay(failures)).await;
        }
        for _ in 0..DISCARD_ATTEMPTS {
            if self.discard().await {
                break;
            }
            node.clock.sleep(LOAD_BACKOFF_MAX).await;
        }
    }

    fn report(&self, error: Option<&TieringError>) {
        let (storage, view) = (&self.context.storage, &self.route.view);
        let mut previous = None;
        storage.publish(view, |published| {
            previous = std::mem::replace(&mut published.error, error.cloned())
        });
        let Some(error) = error.filter(|_| is_current(view, self.owner)) else {
            return;
        };
        storage
            .counters()
            .upload_errors
            .fetch_add(1, Ordering::Relaxed);
        if previous.as_ref().map(std::mem::discriminant) != Some(std::mem::discriminant(error)) {
            tracing::warn!(
                partition = %view.reader.partition(),
                %error,
                "tiered storage failed for a partition; its segments stay on the local disk until a retry succeeds"
            );
        }
    }

    /// Expires and uploads what is due. Returns whether anything was.
    async fn round(&mut self) -> Result<bool, TieringError> {
        let context = self.context.clone();
        let permit = context.manifests.acquire().await;
        let Some(current) = self.open().await? else {
            return Ok(false);
        };
        let now_ms = context.node.clock.now_ms();
        let Some(log) = self.inspect(now_ms).await? else {
            return Ok(false);
        };
        drop(permit);
        let start = self
            .raise_log_start(plan::log_start(&current, &log, now_ms))
            .await?;
        let due = plan::uploads(&log, current.next_offset().max(start), now_ms);
        let view = &self.route.view;
        let topic_file =
            (view.partition == 0).then(|| TopicFile::describe(&context.node, view.topic_id));
        let topic_file = topic_file
            .flatten()
            .filter(|file| self.topic_file.as_ref() != Some(file));
        if start <= current.log_start && due.is_empty() && topic_file.is_none() {
            self.sweep(&current).await?;
            return Ok(false);
        }
        let mut next = Manifest::clone(&current);
        next.log_start = start.max(current.log_start);
        next.segments.retain(|one| one.end_offset > start);
        // What was uploaded or expired before a failure is still committed.
        let uploaded = self.upload_all(due, &mut next).await;
        if next == *current && topic_file.is_none() {
            self.sweep(&current).await?;
            return uploaded.map(|()| false);
        }
        let permit = context.manifests.acquire().await;
        let committed = self.commit(next).await?;
        // The commit has shown that this cluster still owns the topic.
        if let Some(file) = topic_file {
            context
                .storage
                .store()
                .put(&TopicFile::key(self.route.view.topic_id), file.encode())
                .await?;
            self.topic_file = Some(file);
        }
        drop(permit);
        self.sweep(&committed).await?;
        uploaded.map(|()| true)
    }

    /// Returns the manifest on which the next commit builds, or `None` until the store check has passed.
    async fn open(&mut self) -> Result<Option<Arc<Manifest>>, TieringError> {
        if let Some(manifest) = self.manifest.as_ref().filter(|_| self.has_fenced) {
            // A leader that restarts loses its mailbox.
            if self.route.view.reader.view().tiered_end() != Some(manifest.next_offset()) {
                self.route
                    .leader
                    .set_tiered_end(self.owner, manifest.next_offset());
            }
            return Ok(self.manifest.clone());
        }
        // Readers get the manifest even if the store rejects writes.
        match self.remote.load().await? {
            Some(manifest) => drop(self.adopt(manifest)?),
            None if self.manifest.is_some() => {
                self.route.leader.set_tiered_end(self.owner, 0);
                return Err(TieringError::Other(
                    "the partition's manifests were deleted from remote storage; put them back, or delete the records \
                     before the local start and the partition's objects, and restart the broker"
                        .to_owned(),
                ));
            }
            None => self.check_complete(0)?,
        }
        if self.context.storage.checked().is_err() {
            return Ok(None);
        }
        let fenced = self
            .remote
            .fence(self.owner, self.route.view.leader_epoch)
            .await?;
        self.confirm(fenced).map(Some)
    }

    /// Checks that a manifest belongs to this log, and publishes it to readers.
    fn adopt(&mut self, manifest: Manifest) -> Result<Arc<Manifest>, TieringError> {
        let view = &self.route.view;
        manifest.check_writer(self.owner, view.leader_epoch)?;
        let end = manifest
            .tiered_end()
            .filter(|end| *end > view.log_start_offset());
        self.has_diverged = end.is_some_and(|end| {
            self.has_diverged || !view.reader.continues(&manifest.epoch_entries(), end)
        });
        if let Some(end) = end.filter(|_| self.has_diverged) {
            return Err(TieringError::Other(format!(
                "the local log does not continue the remote segments, which end at offset {end}"
            )));
        }
        let is_large = |manifest: &Manifest| manifest.segments.len() > MANY_SEGMENTS;
        if is_large(&manifest) && !self.manifest.as_deref().is_some_and(is_large) {
            tracing::warn!(
                partition = %view.reader.partition(),
                segments = manifest.segments.len(),
                "a partition has many remote segments, and each upload rewrites their list; \
                 raise segment.bytes or odeon.remote.roll.ms"
            );
        }
        let manifest = Arc::new(manifest);
        self.manifest = Some(manifest.clone());
        self.context.storage.publish(view, |published| {
            published.uploaded_end = manifest.tiered_end().or(published.uploaded_end);
            published.manifest = Some(manifest.clone());
        });
        view.signal.notify();
        self.check_complete(manifest.next_offset())?;
        Ok(manifest)
    }

    /// Fails, and stops local retention, if the log has offsets between `tiered_end` and its local start.
    fn check_complete(&self, tiered_end: Offset) -> Result<(), TieringError> {
        let local_start = self.route.view.reader.view().local_start();
        let missing = tiered_end.max(self.route.view.log_start_offset());
        if missing >= local_start {
            return Ok(());
        }
        self.route.leader.set_tiered_end(self.owner, tiered_end);
        Err(TieringError::Missing(missing))
    }

    /// Adopts a manifest that this worker has committed, and releases its segments to local retention.
    fn confirm(&mut self, manifest: Manifest) -> Result<Arc<Manifest>, TieringError> {
        self.unconfirmed.clear();
        let manifest = self.adopt(manifest)?;
        self.route
            .leader
            .set_tiered_end(self.owner, manifest.next_offset());
        (self.has_fenced, self.needs_sweep) = (true, true);
        Ok(manifest)
    }

    /// Returns the log's state, or `None` if the metadata no longer has this tiered topic.
    async fn inspect(&self, now_ms: i64) -> Result<Option<LocalLog>, TieringError> {
        let (node, view) = (&self.context.node, &self.route.view);
        let config = node.topic_config(&view.topic);
        let Some(tiering) = config.tiering.filter(|tiering| tiering.owner == self.owner) else {
            return Ok(None);
        };
        let reader = view.reader.clone();
        let closed = node
            .blocking
            .run(move || reader.closed_segments(now_ms))
            .await?;
        let active = view.reader.segments().pop();
        let active_base = active.map_or(0, |active| active.base_offset);
        let deletes = config.cleanup_policy.delete;
        Ok(Some(LocalLog {
            log_start: view.log_start_offset(),
            last_stable_offset: view.last_stable_offset(),
            high_watermark: view.high_watermark(),
            closed,
            active_base,
            active_bytes: active.map_or(0, |active| active.size_bytes),
            retention_ms: Some(config.retention_ms).filter(|ms| deletes && *ms >= 0),
            retention_bytes: u64::try_from(config.retention_bytes)
                .ok()
                .filter(|_| deletes),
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

    /// Uploads the first of the `due` segments, and more if that is quick, and adds them to `next`.
    async fn upload_all(
        &mut self,
        due: &[ClosedSegment],
        next: &mut Manifest,
    ) -> Result<(), TieringError> {
        if due.is_empty() {
            return Ok(());
        }
        self.route
            .leader
            .sync_committed()
            .await
            .map_err(|_| TieringError::NotLeader)?;
        let (context, view) = (&self.context, &self.route.view);
        let _permit = context.uploads.permit().await;
        let deadline = context.node.clock.monotonic() + BATCH_TIME;
        for closed in due {
            let segment = RemoteSegment {
                base_offset: next.next_offset(),
                end_offset: closed.end_offset,
                leader_epoch: view.leader_epoch,
                attempt: context.storage.0.rng.next_u64(),
                newest_ms: closed.newest_ms,
                ..RemoteSegment::default()
            };
            self.unconfirmed.push(segment);
            next.segments.push(upload(context, view, segment).await?);
            if context.node.clock.monotonic() >= deadline {
                break;
            }
        }
        Ok(())
    }

    async fn commit(&mut self, mut next: Manifest) -> Result<Arc<Manifest>, TieringError> {
        let (view, end) = (&self.route.view, next.next_offset());
        let epochs = view
            .reader
            .epochs()
            .into_iter()
            .filter(|one| one.start_offset < end);
        next.epochs = epochs.map(|one| (one.epoch, one.start_offset)).collect();
        // After all reads of the log, because a follower may truncate it.
        if !is_current(view, self.owner) {
            return Err(TieringError::NotLeader);
        }
        let committed = self.remote.commit(next).await?;
        tracing::debug!(
            partition = %view.reader.partition(),
            number = committed.number,
            log_start = committed.log_start,
            tiered_end = end,
            "committed a manifest"
        );
        self.confirm(committed)
    }

    /// Deletes the objects that `manifest` does not list: expired segments and failed uploads.
    async fn sweep(&mut self, manifest: &Manifest) -> Result<(), TieringError> {
        if !std::mem::take(&mut self.needs_sweep) {
            return Ok(());
        }
        let _permit = self.context.manifests.acquire().await;
        let keys = self
            .remote
            .unlisted(&manifest.segments, manifest.leader_epoch)
            .await?;
        // Every writer commits before it uploads. If no other has, none of these objects can ever be listed.
        if !keys.is_empty() && self.remote.load().await?.as_ref() != Some(manifest) {
            return Err(TieringError::Conflict(
                self.remote.manifest_key(manifest.number),
            ));
        }
        Ok(self.remote.delete(&keys).await?)
    }

    /// Deletes this worker's unlisted uploads once it is fenced, because its successor may have swept before they
    /// arrived. Until then, the next sweep finds them. Returns false if the store failed.
    async fn discard(&mut self) -> bool {
        if self.unconfirmed.is_empty() {
            return true;
        }
        let Ok(newest) = self.remote.load().await else {
            return false;
        };
        if let Some(newest) = newest {
            if newest
                .check_writer(self.owner, self.route.view.leader_epoch)
                .is_ok()
            {
                return true;
            }
            self.unconfirmed
                .retain(|own| newest.segments.iter().all(|one| one.attempt != own.attempt));
        }
        let remote = &self.remote;
        let keys: Vec<_> = self
            .unconfirmed
            .iter()
            .flat_map(|one| [remote.log_key(one), remote.meta_key(one)])
            .collect();
        if remote.delete(&keys).await.is_ok() {
            self.unconfirmed.clear();
        }
        self.unconfirmed.is_empty()
    }
}
