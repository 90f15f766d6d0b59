//! Takes one record through the user's handler, its retries and the dead letter topic. A record is never skipped.

use super::dead_letters::DeadLetters;
use super::function::{Cause, Failure, Function};
use super::{BLOCKED_BACKOFF, TypedConsumer};
use crate::ConsumedRecord;
use crate::subscription::{BlockedRecords, Listing};

pub(super) struct Handler {
    pub(super) config: TypedConsumer,
    pub(super) function: Function,
    pub(super) dead_letters: Option<DeadLetters>,
    pub(super) blocked: BlockedRecords,
}

impl Handler {
    /// Returns when the record may be committed. Calls `on_backoff` after each failure, and `may_retry` before each
    /// retry, with whether the record is blocked. Never returns after `may_retry` has refused.
    pub(super) async fn process(
        &self,
        record: &ConsumedRecord,
        on_backoff: impl Fn(),
        may_retry: impl Fn(bool) -> bool,
    ) {
        let (config, mut failures) = (&self.config, 0_u32);
        let (partition, offset, group) = (&record.partition, record.offset, &config.group.group_id);
        let clock = &**config.client.clock();
        // A topic pattern may match the dead letter topic, whose records must not circulate.
        let dead_letters = self.dead_letters.as_ref().filter(|to| to.topic != partition.topic);
        let mut listing = None;
        while let Err(Failure { cause, mut reason, delay }) =
            self.function.call(record, group, clock, config.timeout).await
        {
            failures = failures.saturating_add(u32::from(cause != Cause::Outage));
            let mut backoff = delay.unwrap_or_else(|| config.backoff.delay(failures.max(1)));
            if cause == Cause::Error && failures <= config.retries {
                tracing::debug!(%partition, offset, group, reason, "the handler failed; retrying the record");
            } else {
                if let Some(dead_letters) = dead_letters.filter(|_| cause != Cause::Outage) {
                    match Box::pin(dead_letters.write(record, &reason)).await {
                        Ok(()) => return,
                        Err(error) => {
                            reason = format!("{reason}; cannot write the dead letter: {error}")
                        }
                    }
                }
                tracing::error!(%partition, offset, group, reason, "a failing record blocks its partition; retrying");
                listing.get_or_insert_with(|| Listing::new(&self.blocked, record)).update(&reason);
                backoff = backoff.max(BLOCKED_BACKOFF);
            }
            on_backoff();
            clock.sleep(backoff).await;
            if !may_retry(listing.is_some()) {
                return std::future::pending().await;
            }
        }
    }
}
