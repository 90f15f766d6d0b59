//! Handles lost and corrupt records in the leader's own log.
//!
//! A corrupt leader resigns as soon as another replica is in sync (see `replicas`). It skips corrupt records only if it
//! is the only replica, or if an operator has accepted the loss. Every loss is recorded in the log.

use odeon_log::{LogError, LogWriter};
use odeon_model::config::Durability;
use ractor::ActorRef;

use super::{LeaderArguments, LeaderMsg, Leading};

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

impl Leading {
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
