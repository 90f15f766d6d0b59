//! Rebuilds a follower's log when the leader has removed tombstones or transaction markers that it lacks.
//!
//! Such a follower appends nothing, and it keeps its log for as long as it is in the ISR.

use odeon_log::{LogError, later_if_full};
use ractor::ActorRef;

use super::{FollowerMsg, Following};
use crate::partition::replication::wire::Part;
use crate::partition::summaries::Event;

impl Following {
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
        self.start_at(part.log_start).await?;
        self.save_start(myself);
        self.report_position();
        Ok(())
    }
}
