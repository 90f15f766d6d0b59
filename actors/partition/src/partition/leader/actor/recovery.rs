//! Handles lost and corrupt records in the leader's own log, with remote storage if the partition is tiered.
//!
//! Every step of the recovery from a manifest depends only on the log and the manifest, so it can be repeated after a
//! crash.
//!
//! A corrupt leader resigns as soon as another replica is in sync (see `replicas`). It skips corrupt records only if it
//! is the only replica, or if an operator has accepted the loss. Every loss is recorded in the log.

use odeon_log::{AbortedTxn, LogError, LogHead, LogWriter, Origin, Provenance};
use odeon_model::config::Durability;
use odeon_records::{ControlRecord, control_batch};
use ractor::{ActorProcessingErr, ActorRef};

use super::{LeaderArguments, LeaderMsg, Leading};
use crate::partition::replication::wire::TieredEnd;

/// A partition's state at its tiered end, from a manifest that no earlier leader can change any more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Archived {
    /// The head of a log that starts locally at the tiered end.
    pub head: LogHead,
    /// The aborted transactions that overlap the last tiered segment.
    pub aborted: Vec<AbortedTxn>,
    /// The id of that segment.
    pub segment_id: Option<u64>,
}

/// Makes the log continue the manifest, if the leader has one. To be called before its epoch begins.
pub(super) async fn recover(
    arguments: &LeaderArguments,
    writer: &LogWriter,
) -> Result<(), LogError> {
    let owner = arguments.config.tiering.map(|tiering| tiering.owner);
    let Some(archived) = arguments.archived.clone().filter(|one| Some(one.head.owner) == owner)
    else {
        return Ok(());
    };
    let (mut writer, now) = (writer.clone(), arguments.clock.monotonic());
    let recover = move || {
        continue_manifest(&mut writer, &archived)?;
        writer.evict_damage(now)
    };
    arguments.blocking.run(recover).await
}

fn continue_manifest(writer: &mut LogWriter, archived: &Archived) -> Result<(), LogError> {
    let head = &archived.head;
    let log = writer.log();
    let (log_end, tiered_end) = (log.view().log_end(), head.local_start);
    if !log.reader().continues(&head.epochs, tiered_end)
        || (log.damage().is_some() && log_end <= tiered_end)
    {
        tracing::warn!(
            partition = %log.partition(),
            log_end,
            tiered_end,
            "the leader's log lacks records that remote storage has; continuing at the tiered end"
        );
        if log_end == 0 {
            // The topic may be restored, with the producer ids of another cluster.
            writer
                .continue_from(Provenance { imported_to: tiered_end, ..Provenance::default() })?;
        }
        writer.install_head(&LogHead {
            log_start: head.log_start.max(log.view().log_start()),
            ..head.clone()
        })?;
    }
    writer.delete_records(head.log_start, tiered_end)?;
    log.view().set_high_watermark(tiered_end);
    log.set_tiered_end(head.owner, tiered_end, archived.segment_id);
    Ok(())
}

/// Writes the missing markers of the transactions that span the tiered end. Only records below the last stable offset
/// are uploaded, so those that the store does not list as aborted were committed.
pub(super) fn end_transactions(
    arguments: &LeaderArguments,
    writer: &mut LogWriter,
) -> Result<(), ActorProcessingErr> {
    // A copy gets the source's own markers again.
    let Some(archived) = arguments.archived.as_ref().filter(|_| !arguments.is_copy()) else {
        return Ok(());
    };
    let tiered = archived
        .head
        .producer_states()
        .ok_or("the producer snapshot in remote storage is corrupt")?;
    let current = writer.producers()?;
    let spans = |(id, entry): &(i64, &odeon_log::ProducerEntry)| {
        let first = tiered.get(*id).and_then(|then| then.current_txn_first_offset);
        first.is_some() && first == entry.current_txn_first_offset
    };
    let mut open: Vec<_> = current.iter().filter(spans).collect();
    open.sort_unstable_by_key(|(id, _)| *id);
    for (id, entry) in open {
        let coordinator_epoch = entry.coordinator_epoch;
        let is_this = |txn: &AbortedTxn| {
            txn.producer_id == id && txn.last_offset >= archived.head.local_start
        };
        let marker = match archived.aborted.iter().any(is_this) {
            true => ControlRecord::Abort { coordinator_epoch },
            false => ControlRecord::Commit { coordinator_epoch },
        };
        let batch = control_batch(marker, id, entry.epoch, arguments.clock.now_ms())?;
        writer.stage(batch, Origin::Coordinator)?;
    }
    writer.write()?;
    Ok(())
}

impl Leading {
    /// Passes a new tiered end to the followers, and applies local retention.
    pub(super) async fn set_tiered_end(
        &mut self,
        myself: &ActorRef<LeaderMsg>,
        (owner, end, segment_id): TieredEnd,
    ) -> Result<(), LogError> {
        if !self.arguments.log.set_tiered_end(owner, end, segment_id) {
            return Ok(());
        }
        self.arguments.view.publish_log_end();
        self.skip_corruption(myself).await?;
        self.maintain(myself)
    }

    /// Replaces corrupt records with a gap, if neither remote storage nor another replica can supply them.
    pub(super) async fn skip_corruption(
        &mut self,
        myself: &ActorRef<LeaderMsg>,
    ) -> Result<(), LogError> {
        let (log, is_tiered) = (&self.arguments.log, self.arguments.config.tiering.is_some());
        if is_tiered && log.damage().is_some() {
            let (mut writer, now) = (self.writer.clone(), self.arguments.clock.monotonic());
            let evict = move || odeon_log::later_if_full(writer.evict_damage(now));
            self.arguments.blocking.run(evict).await?;
        }
        let awaits_manifest = is_tiered && log.view().tiered_end().is_none();
        let is_accepted =
            self.arguments.view.loss.take_acceptance() && self.decide.isr().len() == 1;
        if self.arguments.log.damage().is_some()
            && (is_accepted || (!self.decide.replicas().is_replicated() && !awaits_manifest))
        {
            self.flush(myself).await?;
            let mut writer = self.writer.clone();
            self.arguments.blocking.run(move || writer.accept_loss()).await?;
            self.arguments.view.wake_readers();
            self.arguments.view.publish_log_end();
        }
        Ok(())
    }
}

/// Records what the election of this leader has lost. To be called before its epoch begins.
pub(super) async fn record_election(
    arguments: &LeaderArguments,
    writer: &LogWriter,
) -> Result<(), LogError> {
    let (log, mut writer, blocking) = (arguments.log.clone(), writer.clone(), arguments.blocking);
    let (lost_tail, is_corrupt, end) =
        (log.lost_tail(), log.damage().is_some(), log.view().log_end());
    if lost_tail && arguments.partition.isr.len() > 1 {
        // It has caught up, or it would not be in an ISR with other replicas.
        return blocking.run(move || log.mark_repaired()).await;
    }
    if lost_tail && !is_corrupt && !arguments.is_copy()
        || is_corrupt && !arguments.partition.is_replicated()
    {
        return blocking.run(move || writer.accept_loss()).await;
    }
    if lost_tail {
        // Only the tail is given up. Another replica may have the corrupt records. The end of a copy stays, so
        // that its mirror copies the tail again.
        return blocking
            .run(move || log.record_loss(end..end).and_then(|()| log.mark_repaired()))
            .await;
    }
    let partition = arguments.changer.partition(arguments.view.topic_id, arguments.view.partition);
    let is_unclean = partition.is_some_and(|one| one.unclean_epoch == Some(arguments.leader_epoch));
    // With `page-cache` durability, the election after every crash is unclean, even if nothing was lost.
    if is_unclean && arguments.config.durability == Durability::Fsync {
        return blocking.run(move || log.record_loss(end..end)).await;
    }
    Ok(())
}
