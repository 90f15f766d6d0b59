//! The worker's first step: loads the manifest, finds the log's history in it, and fences the earlier writers.
//!
//! Readers get that history whether or not the worker may write.

use std::sync::Arc;

use odeon_model::{Offset, Uuid};

use super::Worker;
use crate::controller::writer_of;
use crate::tiering::lineage::{Comparison, Lineage, Relation};
use crate::tiering::repair::UNKNOWN_MS;
use crate::tiering::{Manifest, RemoteSegment, TieringError};

const MANY_SEGMENTS: usize = 20_000;
/// The most segments whose comparison readers wait for.
const QUICK_COMPARISON: usize = 4;

impl Worker {
    /// Returns the manifest on which the next commit builds, or `None` until the store check has passed.
    pub(super) async fn open(&mut self) -> Result<Option<Arc<Manifest>>, TieringError> {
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
    pub(super) fn confirm(&mut self, manifest: Manifest) -> Arc<Manifest> {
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
