//! The actor's effects for records that have failed: writes dead letters, and reports retries that stop the queue.

use std::time::Duration;

use odeon_kernel::StallKind;

use super::{Message, State};
use crate::share_partition::attempts::DEAD_LETTERS;
use crate::share_partition::state::DeadLetter;

const MAX_DEAD_LETTER_BACKOFF: Duration = Duration::from_secs(5);
const REPORT_INTERVAL_MS: i64 = 5_000;

static RETRYING: StallKind = StallKind {
    symptom: "cannot deliver new records to a share group, because too many failed ones wait for a retry",
    remedy: "Repair the cause of the failures. The queue then continues by itself, or immediately after \
             `odeon group config GROUP --set odeon.share.retry.backoff.ms=0`; restore that setting afterwards.",
};

impl State {
    /// Keeps a stall for as long as retries fill the partition's limit.
    pub(super) fn report_retries(&mut self, now_ms: i64) {
        let config = &self.config;
        let Some(deliveries) =
            self.deliveries.as_mut().filter(|state| state.is_full_of_retries(config))
        else {
            self.retrying = None;
            return;
        };
        let (view, stalls) = (&self.registration.view, &self.registration.shares.node.stalls);
        let (stall, due_ms) =
            self.retrying.get_or_insert_with(|| (stalls.track(&RETRYING), now_ms));
        if now_ms < *due_ms {
            return;
        }
        *due_ms = now_ms + REPORT_INTERVAL_MS;
        // Only a call to the coordinator shows that the group was reset or deleted.
        deliveries.is_dirty |= deliveries.waiting() > 0;
        stall.fail(
            format_args!("group {:.200} in {}-{}", view.key.group, view.log.topic, view.log.partition),
            format_args!(
                "retries have reached share.partition.max.record.locks={}, with odeon.share.retry.backoff.ms={} and \
                 odeon.share.retry.backoff.max.ms={}",
                config.share_partition_max_record_locks,
                config.share_retry_backoff_ms,
                config.share_retry_backoff_max_ms
            ),
        );
    }

    pub(super) fn write_dead_letters(&mut self, mut letters: Vec<DeadLetter>) {
        if letters.is_empty() {
            return;
        }
        let (shares, view) = (self.registration.shares.clone(), self.registration.view.clone());
        let config = self.config.clone();
        self.archiving.start(&self.registration, MAX_DEAD_LETTER_BACKOFF, async move {
            let written = shares.dead_letters.write(&view, &config, &letters).await;
            Message::Archived(written.map(|count| {
                letters.truncate(count);
                letters
            }))
        });
    }

    pub(super) fn archive(&mut self, result: Result<Vec<DeadLetter>, String>) {
        match &result {
            Ok(_) => self.archiving.succeed(),
            Err(error) => self.archiving.fail(&self.registration, &DEAD_LETTERS, error),
        }
        let view = &self.registration.view;
        match (result, &mut self.deliveries) {
            (Ok(letters), Some(deliveries)) => deliveries.archive(&letters),
            // The first warning comes after about a second, and then one every five minutes.
            (Err(error), _) if self.archiving.failures % 60 == 8 => tracing::warn!(
                group = &*view.key.group,
                topic = &*view.log.topic,
                partition = view.log.partition,
                error,
                "failed to write a share group's dead letters; they count as lag until a retry succeeds"
            ),
            _ => {}
        }
    }
}
