//! Removes records from a follower's log: a divergent tail, a corrupt part, or the whole log.
//!
//! Committed records that the leader lacks are removed only after an unclean election or with an operator's consent,
//! and the loss is recorded first.
//!
//! The log is rebuilt when the leader has removed tombstones or transaction markers that it lacks. Such a follower
//! appends nothing, and it keeps its log for as long as it is in the ISR.

use std::ops::Range;
use std::sync::Arc;

use odeon_kernel::sim::{Bug, is_planted};
use odeon_log::{LogError, LogHead, later_if_full};
use odeon_metadata::PartitionImage;
use ractor::ActorRef;

use super::{FollowerMsg, Following};
use crate::partition::follower::state::lost_by_truncation;
use crate::partition::replication::wire::Part;
use crate::partition::summaries::Event;

impl Following {
    fn metadata(&self) -> Option<Arc<PartitionImage>> {
        let (topic_id, partition) = self.arguments.key;
        self.arguments.image.get().partition_by_id(topic_id, partition).cloned()
    }

    fn note_at(&self, message: &'static str, offset: i64) {
        let partition = self.arguments.log.partition();
        let example = format_args!("{partition} at offset {offset}");
        self.arguments.summaries.note(Event::Info(message), example);
    }

    /// Truncates the log where it diverges from the leader's, or keeps it and raises an alarm.
    pub(super) async fn diverged(
        &mut self,
        myself: &ActorRef<FollowerMsg>,
        part: &Part,
        offset: i64,
    ) -> Result<(), LogError> {
        let log = self.arguments.log.clone();
        let pending = &self.arguments.view.loss;
        let lost = self.lost_at(part, offset);
        let mut recorded_end = None;
        if !lost.is_empty() && !is_planted(Bug::UncomparedLogs) {
            // An unclean election explains only the loss of records that were written before it.
            let unclean_epoch = self.metadata().and_then(|partition| partition.unclean_epoch);
            // The snapshots of older releases lack that epoch, so the topic's setting counts too.
            let is_permitted = unclean_epoch > log.reader().epoch_at(lost.end - 1)
                || self.arguments.config.unclean_leader_election_enable;
            if !is_permitted && !pending.take_acceptance() {
                if pending.conflict().is_none() {
                    tracing::error!(
                        partition = %log.partition(),
                        offsets = ?lost,
                        "the leader lacks committed records; this follower keeps them and stops replicating. Restart \
                         the in-sync brokers together to elect it, or run `odeon partition accept-loss`"
                    );
                }
                pending.set_conflict(Some(lost.clone()));
                self.save_conflict(Some(lost)).await?;
                self.retry_later(myself);
                return Ok(());
            }
            recorded_end = Some(lost.end);
            self.arguments.blocking.run(move || log.record_loss(lost)).await?;
        }
        pending.set_conflict(None);
        self.save_conflict(None).await?;
        let lost = self.lost_at(part, offset);
        assert!(
            lost.is_empty() || Some(lost.end) <= recorded_end || is_planted(Bug::UncomparedLogs),
            "a truncation of {} would lose the committed offsets {lost:?} without a report",
            self.arguments.log.partition()
        );
        self.truncate(offset).await
    }

    /// The committed records that a truncation at `offset` would lose now.
    fn lost_at(&self, part: &Part, offset: i64) -> Range<i64> {
        let view = self.arguments.log.view();
        // Retention raises the log start first, so in this order its deletions never count as lost.
        let high_watermark = view.high_watermark();
        let is_compacted = self.arguments.config.cleanup_policy.compact;
        lost_by_truncation(part, offset, view.log_start()..high_watermark, is_compacted)
    }

    /// Asserts that the log has no record from `start` on, so that it may be replaced by one that begins there.
    fn assert_ends_before(&self, start: i64) {
        let log = &self.arguments.log;
        assert!(
            log.view().log_end() <= start || log.reader().size_bytes() == 0,
            "restarting {} at offset {start} would discard later records",
            log.partition()
        );
    }

    /// Stores a conflict, so that the records are kept if the replica is moved while this broker is down.
    pub(super) async fn save_conflict(
        &mut self,
        offsets: Option<Range<i64>>,
    ) -> Result<(), LogError> {
        if self.arguments.log.conflict() == offsets {
            return Ok(());
        }
        let log = self.arguments.log.clone();
        let save = move || log.set_conflict(offsets);
        self.arguments.blocking.run(save).await
    }

    /// Marks a log that lost its tail as whole once it has all committed records again.
    pub(super) async fn finish_repair(&mut self, part: &Part) -> Result<(), LogError> {
        let (log, own) = (&self.arguments.log, self.arguments.node_id);
        // A leader's high watermark can be out of date while its ISR is small, so an ELR member cannot rely on it.
        let is_repaired = log.lost_tail()
            && log.view().log_end() >= part.high_watermark
            && self.metadata().is_some_and(|partition| !partition.elr.contains(&own));
        if is_repaired {
            let log = log.clone();
            self.arguments.blocking.run(move || log.mark_repaired()).await?;
        }
        Ok(())
    }

    async fn truncate(&mut self, offset: i64) -> Result<(), LogError> {
        let high_watermark = self.arguments.log.view().high_watermark();
        tracing::debug!(
            partition = %self.arguments.log.partition(),
            log_end = self.arguments.log.view().log_end(),
            offset,
            high_watermark,
            "follower's log diverges from the leader's; truncating it"
        );
        self.note_at("followers are truncating logs that diverge from their leaders'", offset);
        let mut writer = self.writer.clone();
        let truncation = move || writer.truncate_to(offset);
        self.arguments.blocking.run(truncation).await?;
        self.truncated();
        self.report_position();
        Ok(())
    }

    /// Truncates the log at its corruption, to fetch the rest again. It waits until the replica is no longer eligible.
    pub(super) async fn repair(
        &mut self,
        myself: &ActorRef<FollowerMsg>,
        from: i64,
    ) -> Result<(), LogError> {
        let own = self.arguments.node_id;
        // The controller may elect an eligible replica as complete, and the intact records after the corruption may be
        // the only copy.
        if self.metadata().is_none_or(|partition| partition.is_eligible(own)) {
            self.retry_later(myself);
            return Ok(());
        }
        let log = &self.arguments.log;
        tracing::warn!(partition = %log.partition(), from, "follower is repairing its corrupt log from the leader");
        let segments = log.reader().segments();
        let base = segments.iter().rev().find(|segment| segment.base_offset <= from);
        let base = base.map_or(0, |segment| segment.base_offset);
        let mut writer = self.writer.clone();
        let truncation = move || {
            match writer.truncate_to(from) {
                // The position of that offset cannot be found, so the whole segment is removed.
                // An offset before its base avoids another search in it.
                Err(LogError::Corrupt { .. }) => writer.truncate_to(base.saturating_sub(1)),
                other => other,
            }
        };
        self.arguments.blocking.run(truncation).await?;
        self.truncated();
        self.report_position();
        Ok(())
    }

    /// A truncation ends any sync in flight, and may leave consumers beyond the log's end.
    fn truncated(&mut self) {
        // That sync's result still arrives. `complete_sync` ignores it, so it marks no new record as durable.
        self.is_syncing = false;
        self.arguments.view.signal.notify();
    }

    /// Replaces the log with the head of a tiered one, once this node has the topic's current settings.
    pub(super) async fn install(
        &mut self,
        myself: &ActorRef<FollowerMsg>,
        head: LogHead,
    ) -> Result<(), LogError> {
        if self.arguments.config.tiering.map(|tiering| tiering.owner) != Some(head.owner) {
            self.retry_later(myself);
            return Ok(());
        }
        tracing::debug!(
            partition = %self.arguments.log.partition(),
            offset = head.local_start,
            "follower is restarting its log at the given offset; remote storage has the earlier records"
        );
        let message = "followers are restarting their logs; remote storage has the earlier records";
        self.assert_ends_before(head.local_start);
        self.note_at(message, head.local_start);
        let mut writer = self.writer.clone();
        self.arguments.blocking.run(move || writer.install_head(&head)).await?;
        self.truncated();
        self.report_position();
        Ok(())
    }

    /// Restarts a log that has no record from `offset` on.
    pub(super) async fn start_at(&mut self, offset: i64) -> Result<(), LogError> {
        self.assert_ends_before(offset);
        self.discard_and_start_at(offset).await
    }

    async fn discard_and_start_at(&mut self, offset: i64) -> Result<(), LogError> {
        tracing::debug!(
            partition = %self.arguments.log.partition(),
            offset,
            "follower is discarding its log and restarting it at the given offset"
        );
        self.note_at("followers are discarding their logs and restarting them", offset);
        let mut writer = self.writer.clone();
        let begin = move || writer.truncate_fully_and_start_at(offset);
        self.arguments.blocking.run(begin).await?;
        self.truncated();
        Ok(())
    }

    /// Prepares the log for the records of `part`. Returns `false` if they must be dropped and requested again.
    pub(super) async fn continue_from(
        &mut self,
        myself: &ActorRef<FollowerMsg>,
        part: &Part,
    ) -> Result<bool, LogError> {
        let (log, source) = (&self.arguments.log, part.provenance);
        if part.after.0 > log.view().log_end() {
            // The response is for the log before a truncation, and would leave a gap.
            self.report_position();
            return Ok(false);
        }
        log.set_copied_to(part.copied_to);
        match log.provenance_after(source) {
            Some(next) if next == log.reader().provenance() => Ok(true),
            Some(_) => {
                let mut writer = self.writer.clone();
                let save = move || writer.continue_from(source);
                let is_saved = later_if_full(self.arguments.blocking.run(save).await)?;
                if !is_saved {
                    self.retry_later(myself);
                }
                Ok(is_saved)
            }
            None => self.rebuild(myself, part).await.map(|()| false),
        }
    }

    async fn rebuild(
        &mut self,
        myself: &ActorRef<FollowerMsg>,
        part: &Part,
    ) -> Result<(), LogError> {
        let image = self.arguments.image.get();
        let partition = image.partition_by_id(part.key.0, part.key.1);
        if partition.is_none_or(|partition| partition.isr.contains(&self.arguments.node_id)) {
            self.retry_later(myself);
            return Ok(());
        }
        tracing::debug!(
            partition = %self.arguments.log.partition(),
            log_end = self.arguments.log.view().log_end(),
            removed_to = part.provenance.removed_to,
            "the leader has removed tombstones or markers that this follower lacks; copying the whole log again"
        );
        self.arguments.summaries.note(
            Event::Warn("leaders have removed tombstones or markers that followers lack; copying the whole logs again"),
            self.arguments.log.partition(),
        );
        self.state = Default::default();
        self.discard_and_start_at(part.log_start).await?;
        self.save_start(myself);
        self.report_position();
        Ok(())
    }
}
