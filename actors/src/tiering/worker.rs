//! The Archiver's work for one partition during one leader epoch.
//!
//! The order of the steps makes a crash safe at any point. A segment is uploaded, then committed, and only then
//! released to local retention. The log start is raised durably, then committed, and only then are objects deleted.
//! After a failure the worker fences again, so it never acts on a commit whose outcome is unknown.
//!
//! The worker first loads the manifest, finds the log's history in it, and fences the earlier writers.
//! Readers get that history whether or not the worker may write.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use odeon_kernel::Backoff;
use odeon_kernel::clock::timeout;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_kernel::task::catch_panic;
use odeon_log::{Anchor, ClosedSegment};
use odeon_model::{Offset, Uuid};
use tokio::sync::Notify;

use super::archiver::{Context, is_current};
use super::expiry::Expiry;
use super::lineage::{Comparison, Lineage, Relation};
use super::repair::UNKNOWN_MS;
use super::upload::upload;
use super::{Manifest, RemotePartition, RemoteSegment, TieringError, TopicFile, plan};
use crate::controller::writer_of;
use crate::partition::Route;

/// Segments that are uploaded within this time share one commit.
const BATCH_TIME: Duration = Duration::from_secs(2);
/// The longest backoff while readers wait for the manifest.
const LOAD_BACKOFF_MAX: Duration = Duration::from_secs(2);
const DISCARD_ATTEMPTS: usize = 10;
const MANY_SEGMENTS: usize = 20_000;
/// The most segments whose comparison readers wait for.
const QUICK_COMPARISON: usize = 4;

#[derive(Debug)]
pub(super) struct Worker {
    context: Arc<Context>,
    route: Route,
    owner: Uuid,
    remote: RemotePartition,
    /// The newest manifest, if this worker has committed it and nothing has failed since.
    committed: Option<Arc<Manifest>>,
    /// The writer token of its commits; zero before the first.
    token: Uuid,
    needs_sweep: bool,
    /// How far the log is known to equal the store.
    compared: Option<Anchor>,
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
            committed: None,
            token: Uuid::default(),
            needs_sweep: false,
            compared: None,
            unconfirmed: Vec::new(),
            topic_file: None,
        }
    }

    /// Runs rounds until the leader stops or tiering is disabled.
    pub(super) async fn run(mut self, wake: Arc<Notify>) {
        let expiry = self.expiry();
        tokio::select! {
            biased;
            () = self.run_rounds(&wake) => {}
            () = expiry.run() => {}
        }
        for _ in 0..DISCARD_ATTEMPTS {
            if self.discard().await {
                break;
            }
            self.context.node.clock.sleep(LOAD_BACKOFF_MAX).await;
        }
    }

    fn expiry(&self) -> Expiry {
        Expiry { context: self.context.clone(), route: self.route.clone(), owner: self.owner }
    }

    async fn run_rounds(&mut self, wake: &Notify) {
        let node = self.context.node.clone();
        let mut failures = 0_u32;
        while is_current(&self.route.view, self.owner) {
            let result = catch_panic(Box::pin(self.round()))
                .await
                .unwrap_or_else(|panic| Err(TieringError::Other(panic)));
            self.report(result.as_ref().err());
            if let Ok(has_worked) = result {
                failures = 0;
                if !has_worked {
                    let interval = node.duration("remote.log.manager.task.interval.ms");
                    let _ = timeout(&*node.clock, interval, wake.notified()).await;
                }
                continue;
            }
            self.committed = None;
            self.discard().await;
            let longest = match self.context.storage.published(&self.route.view).manifest {
                Some(_) => node.duration("remote.log.manager.task.retry.backoff.max.ms"),
                None => LOAD_BACKOFF_MAX,
            };
            let backoff =
                Backoff::new(node.duration("remote.log.manager.task.retry.backoff.ms"), longest);
            failures = failures.saturating_add(1);
            node.clock.sleep(backoff.delay(failures)).await;
        }
    }

    fn report(&self, error: Option<&TieringError>) {
        let (storage, view) = (&self.context.storage, &self.route.view);
        let mut previous = None;
        let now = self.context.node.clock.monotonic();
        storage.publish(view, |published| {
            previous = std::mem::replace(&mut published.error, error.cloned());
            published.failing_since = error.and(published.failing_since.or(Some(now)));
        });
        let Some(error) = error.filter(|_| is_current(view, self.owner)) else {
            return;
        };
        storage.counters().upload_errors.fetch_add(1, Ordering::Relaxed);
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
        let opened = self.open().await;
        if is_planted(Bug::OutageStopsRetention) && opened.is_err() {
            return opened.map(|_| false);
        }
        let log = self.expiry().apply().await;
        let (Some(current), Some(log)) = (opened?, log?) else {
            return Ok(false);
        };
        let view = &self.route.view;
        // Another cluster adopts the manifest's log start, so raising it is already a deletion.
        let expires = match log.log_start > current.log_start {
            true => self.confirm_deletion().await,
            false => Ok(false),
        };
        let start = if expires == Ok(true) { log.log_start } else { current.log_start };
        let from = current.next_offset().max(start);
        // A manifest has no gaps, so the records after expired ones that it lacks wait too.
        let due = match from >= log.log_start {
            true => plan::uploads(&log, from, context.node.clock.now_ms()),
            false => &[],
        };
        let topic_file =
            (view.partition == 0).then(|| TopicFile::describe(&context.node, view.topic_id));
        let topic_file = topic_file.flatten().filter(|file| self.topic_file.as_ref() != Some(file));
        if start <= current.log_start && due.is_empty() && topic_file.is_none() {
            self.sweep(&current).await?;
            return expires.map(|_| false);
        }
        let mut next = Manifest::clone(&current);
        next.log_start = start;
        next.segments.retain(|one| one.end_offset > start);
        // What was uploaded or expired before a failure is still committed.
        let uploaded = self.upload_all(due, &mut next).await;
        if next == *current && topic_file.is_none() {
            self.sweep(&current).await?;
            return uploaded.map(|()| false);
        }
        // The uploads can have taken minutes.
        if start > current.log_start && !due.is_empty() && !self.confirm_deletion().await? {
            let cause = "records were not expired, because another cluster may use the topic";
            return Err(TieringError::Other(cause.to_owned()));
        }
        plan::assert_successor(&current, &next, &log);
        let committed = self.commit(next).await?;
        // The commit has shown that this cluster still owns the topic.
        if let Some(file) = topic_file {
            let _permit = context.manifest_permit().await;
            context
                .storage
                .store()
                .put(&TopicFile::key(self.route.view.topic_id), file.encode())
                .await?;
            self.topic_file = Some(file);
        }
        self.sweep(&committed).await?;
        uploaded.map(|()| true)
    }

    async fn confirm_deletion(&self) -> Result<bool, TieringError> {
        let _permit = self.context.manifest_permit().await;
        self.context.storage.confirm_deletion(&self.context.node, self.route.view.topic_id).await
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
        self.route.leader.sync_committed().await.map_err(|_| TieringError::NotLeader)?;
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
        let epochs = view.reader.epochs().into_iter().filter(|one| one.start_offset < end);
        next.epochs = epochs.map(|one| (one.epoch, one.start_offset)).collect();
        let permit = self.context.manifest_permit().await;
        // After all reads of the log, because a follower may truncate it.
        if !is_current(view, self.owner) {
            return Err(TieringError::NotLeader);
        }
        assert_eq!(
            next.leader_epoch, view.leader_epoch,
            "a manifest must have its writer's epoch, which fences earlier leaders"
        );
        let committed = self.remote.commit(next).await?;
        tracing::debug!(
            partition = %view.reader.partition(),
            number = committed.number,
            log_start = committed.log_start,
            tiered_end = end,
            "committed a manifest"
        );
        drop(permit);
        Ok(self.confirm(committed))
    }

    /// Deletes the objects that `manifest` does not list: expired segments and failed uploads.
    async fn sweep(&mut self, manifest: &Manifest) -> Result<(), TieringError> {
        let may_delete = self.context.storage.may_delete(self.route.view.topic_id) == Ok(true);
        if !may_delete || !std::mem::take(&mut self.needs_sweep) {
            return Ok(());
        }
        let _permit = self.context.manifest_permit().await;
        let keys = self.remote.unlisted(manifest).await?;
        // Every writer commits before it uploads. If no other has, none of these objects can ever be listed.
        if !keys.is_empty() && self.remote.load().await?.as_ref() != Some(manifest) {
            return Err(TieringError::Conflict(self.remote.manifest_key(manifest.number)));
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
            if newest.check_writer(self.token, self.route.view.leader_epoch).is_ok() {
                return true;
            }
            self.unconfirmed
                .retain(|own| newest.segments.iter().all(|one| one.attempt != own.attempt));
        }
        // A take-over may have set the commit of an upload aside.
        let Ok(branches) = self.remote.branches().await else {
            return false;
        };
        let is_listed = |own: &RemoteSegment| {
            branches.iter().flat_map(|one| &one.segments).any(|one| one.attempt == own.attempt)
        };
        self.unconfirmed.retain(|own| !is_listed(own));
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

    /// Returns the manifest on which the next commit builds, or `None` until the store check has passed.
    async fn open(&mut self) -> Result<Option<Arc<Manifest>>, TieringError> {
        if let Some(manifest) = &self.committed {
            // A leader that restarts loses its mailbox.
            if self.route.view.reader.view().tiered_end() != Some(manifest.next_offset()) {
                self.release(manifest);
            }
            return Ok(self.committed.clone());
        }
        let writer = self.writer()?;
        let newest = self.load().await?;
        let (mut own, lineage) = self.find_history(&newest, writer).await?;
        self.publish(&own, lineage.shared_end);
        let (view, offset) = (&self.route.view, lineage.shared_end);
        if view.reader.view().tiered_end() > Some(offset) {
            self.route.leader.set_tiered_end(self.owner, offset, None);
        }
        let writer = writer.ok_or(TieringError::ReadOnly)?;
        newest.check_writer(writer, view.leader_epoch)?;
        let (log_start, local_start) = (view.log_start_offset(), view.reader.view().local_start());
        if newest.is_taken_over() {
            // The operator has chosen this log, so only its own deletions apply.
            own.truncate(if own.log_start > local_start { 0 } else { offset });
            let start = own.log_start.min(local_start).max(view.reader.view().durable_log_start());
            own.segments.retain(|one| one.end_offset > start);
            own.log_start = start;
        } else if lineage.relation != Relation::Continues || own != newest {
            return Err(TieringError::Diverged(offset));
        }
        if own.segments.is_empty() {
            // Nothing shows that the deleted records were this log's, so the local ones are uploaded.
            own.log_start = own.log_start.min(local_start);
        }
        let missing = own.next_offset().max(log_start);
        if missing < local_start {
            self.route.leader.set_tiered_end(self.owner, own.next_offset(), None);
            return Err(TieringError::Missing(missing));
        }
        if self.context.storage.checked().is_err() {
            return Ok(None);
        }
        if own.segments != newest.segments {
            let log_end = view.reader.view().log_end();
            self.remote.set_aside(&newest, &own, log_end).await?;
        } else if !own.segments.is_empty() {
            // No branch keeps the earlier log start, so only a round may raise it.
            own.log_start = own.log_start.min(newest.log_start);
        }
        (own.number, own.owner, own.leader_epoch) = (newest.number, writer, view.leader_epoch);
        for segment in own.segments.iter_mut().filter(|one| one.newest_ms == UNKNOWN_MS) {
            segment.newest_ms = self.context.node.clock.now_ms();
        }
        self.commit(own).await.map(Some)
    }

    /// Returns the writer token of this leader epoch. A take-over changes both together.
    fn writer(&self) -> Result<Option<Uuid>, TieringError> {
        let (image, view) = (self.context.node.image.get(), &self.route.view);
        match image.partition_by_id(view.topic_id, view.partition) {
            Some(partition) if partition.leader_epoch == view.leader_epoch => {
                Ok(writer_of(&image, self.owner))
            }
            _ => Err(TieringError::NotLeader),
        }
    }

    async fn load(&self) -> Result<Manifest, TieringError> {
        let _permit = self.context.manifest_permit().await;
        let mut newest = self.remote.load_or_rebuild().await?;
        let view = &self.route.view;
        if newest.next_offset().max(view.log_start_offset()) < view.reader.view().local_start() {
            // Newer manifests are missing.
            self.remote.extend(&mut newest).await?;
        }
        let is_known = |one: &RemoteSegment| {
            self.compared.is_some_and(|known| known.segment_id == one.attempt)
        };
        if !self.token.is_zero() && newest.number == 0 && !newest.segments.iter().any(is_known) {
            // The topic may be deleted, and this node's metadata outdated.
            self.route.leader.set_tiered_end(self.owner, 0, None);
            return Err(TieringError::Other(
                "the partition's objects were deleted from remote storage; put them back, or delete the records before \
                 the local start and restart the broker"
                    .to_owned(),
            ));
        }
        Ok(newest)
    }

    /// Returns the newest manifest or, if that lacks the log's remote records, the branch that has the most.
    async fn find_history(
        &mut self,
        newest: &Manifest,
        writer: Option<Uuid>,
    ) -> Result<(Manifest, Lineage), TieringError> {
        let reader = &self.route.view.reader;
        let comparison = Comparison {
            remote: &self.remote,
            reader,
            blocking: self.context.node.blocking,
            known: self.compared,
        };
        let mut own = newest.clone();
        let (log_start, local_start) = (reader.view().log_start(), reader.view().local_start());
        let is_foreign = Some(newest.owner) != writer || newest.is_taken_over();
        if comparison.proven_end(newest).max(newest.log_start) < local_start
            || (is_foreign && newest.log_start > log_start)
        {
            let readable = |one: &Manifest| {
                comparison.proven_end(one).min(local_start)
                    - one.log_start.clamp(log_start, local_start.max(log_start))
            };
            let branches = self.remote.branches().await?.into_iter();
            own = branches.chain([own]).max_by_key(|one| readable(one).max(0)).unwrap_or_default();
        }
        let proven_end = comparison.proven_end(&own);
        let is_long = own.segments_from(proven_end).len() > QUICK_COMPARISON;
        let _permit = if is_long && self.compared.is_none() {
            // Neither readers nor other partitions' manifests wait for it.
            self.publish(&own, proven_end);
            self.context.uploads.permit().await
        } else {
            self.context.manifest_permit().await
        };
        let lineage = comparison.run(&own).await.inspect_err(|_| self.publish(&own, proven_end))?;
        self.compared = lineage.anchor(&own);
        Ok((own, lineage))
    }

    /// Gives readers and expiry the part of a manifest that is this log's history.
    fn publish(&self, manifest: &Manifest, shared_end: Offset) {
        let local_start = self.route.view.reader.view().local_start();
        let mut shared = manifest.clone();
        // Reads end at the local start, so a segment's later records do not matter.
        shared.segments.retain(|one| {
            one.base_offset < shared_end && one.end_offset.min(local_start) <= shared_end
        });
        // Another history's log start counts only if the store no longer has any of this log's remote offsets.
        let counts = manifest.log_start < shared_end || manifest.log_start >= local_start;
        shared.log_start = if counts { manifest.log_start.min(local_start) } else { 0 };
        self.publish_as(Arc::new(shared), shared_end);
    }

    fn publish_as(&self, manifest: Arc<Manifest>, shared_end: Offset) {
        let view = &self.route.view;
        let is_large = |manifest: &Manifest| manifest.segments.len() > MANY_SEGMENTS;
        self.context.storage.publish(view, |published| {
            if is_large(&manifest) && !published.manifest.as_deref().is_some_and(is_large) {
                tracing::warn!(
                    partition = %view.reader.partition(),
                    segments = manifest.segments.len(),
                    "a partition has many remote segments, and each upload rewrites their list"
                );
            }
            published.uploaded_end = manifest.tiered_end().or(published.uploaded_end);
            (published.manifest, published.shared_end) = (Some(manifest), shared_end);
        });
        view.signal.notify();
    }

    /// Publishes a manifest that this worker has committed, and releases its segments to local retention.
    fn confirm(&mut self, manifest: Manifest) -> Arc<Manifest> {
        let (shared_end, manifest) = (manifest.next_offset(), Arc::new(manifest));
        self.unconfirmed.clear();
        self.publish_as(manifest.clone(), shared_end);
        self.release(&manifest);
        let relation = Relation::Continues;
        self.compared = Lineage { relation, shared_end }.anchor(&manifest);
        self.committed = Some(manifest.clone());
        self.token = manifest.owner;
        self.needs_sweep = true;
        manifest
    }

    fn release(&self, manifest: &Manifest) {
        let segment_id = manifest.segments.last().map(|last| last.attempt);
        self.route.leader.set_tiered_end(self.owner, manifest.next_offset(), segment_id);
    }
}
