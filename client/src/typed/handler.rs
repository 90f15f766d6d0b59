//! Takes one record through the user's handler, its retries and the dead letter topic. A record is never skipped.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_kernel::task::catch_panic;
use odeon_kernel::{clock, locks};

use super::dead_letters::DeadLetters;
use super::{HandlerError, Reject, TypedConsumer};
use crate::subscription::BlockedRecords;
use crate::{ClientError, ConsumedRecord};

const MAX_MESSAGE_BYTES: usize = 4096;
/// The shortest backoff of a blocked record, each attempt of which is logged.
const BLOCKED_BACKOFF: Duration = Duration::from_secs(1);

/// One call of the user's handler, which has not started yet.
pub(crate) type Call = BoxFuture<'static, Result<(), HandlerError>>;
/// Decodes a record.
pub(crate) type HandlerFn =
    Arc<dyn Fn(ConsumedRecord) -> BoxFuture<'static, Result<Call, HandlerError>> + Send + Sync>;

/// Combines a decoder and a handler, so that the code that calls them is not generic.
pub(crate) fn erase<T, D, F>(
    decoder: impl Fn(ConsumedRecord) -> D + Send + Sync + 'static,
    handler: impl Fn(T) -> F + Send + Sync + 'static,
) -> HandlerFn
where
    T: Send + 'static,
    D: Future<Output = Result<T, HandlerError>> + Send + 'static,
    F: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    let handler = Arc::new(handler);
    Arc::new(move |record| {
        let (decoding, handler) = (decoder(record), Arc::clone(&handler));
        Box::pin(async move {
            let value = decoding.await?;
            let call: Call = Box::pin(async move { handler(value).await });
            Ok(call)
        })
    })
}

/// A decoder's error for which the record is not at fault.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Outage(HandlerError);

pub(super) struct Handler {
    pub(super) config: TypedConsumer,
    pub(super) function: HandlerFn,
    pub(super) dead_letters: Option<DeadLetters>,
    pub(super) blocked: BlockedRecords,
}

impl Handler {
    /// Returns when the record may be committed. Calls `on_blocked` whenever it fails with no retries left.
    pub(super) async fn process(&self, record: &ConsumedRecord, on_blocked: impl Fn()) {
        let (config, mut failures) = (&self.config, 0_u32);
        let (partition, offset, group) = (&record.partition, record.offset, &config.group.group_id);
        // A topic pattern may match the dead letter topic, whose records must not circulate.
        let dead_letters = self
            .dead_letters
            .as_ref()
            .filter(|to| to.topic != partition.topic);
        let mut listing = None;
        while let Err(error) = self.call(record).await {
            let is_outage = error.is::<Outage>();
            failures = failures.saturating_add(u32::from(!is_outage));
            let (mut reason, mut backoff) =
                (describe(&error), config.backoff.delay(failures.max(1)));
            if failures <= config.retries && !error.is::<Reject>() && !is_outage {
                tracing::debug!(%partition, offset, group, reason, "the handler failed; retrying the record");
            } else {
                if let Some(dead_letters) = dead_letters.filter(|_| !is_outage) {
                    match Box::pin(dead_letters.write(record, &reason)).await {
                        Ok(()) => return,
                        Err(error) => {
                            reason = format!("{reason}; cannot write the dead letter: {error}")
                        }
                    }
                }
                tracing::error!(%partition, offset, group, reason, "a failing record blocks its partition; retrying");
                listing
                    .get_or_insert_with(|| Listing(&self.blocked, record))
                    .update(&reason);
                on_blocked();
                backoff = backoff.max(BLOCKED_BACKOFF);
            }
            config.client.clock().sleep(backoff).await;
        }
    }

    async fn call(&self, record: &ConsumedRecord) -> Result<(), HandlerError> {
        let call = match catch_panic(async { (self.function)(record.clone()).await }).await {
            Ok(Ok(call)) => catch_panic(call),
            Ok(Err(error)) if error.is::<Reject>() => return Err(error),
            Ok(Err(error)) => return Err(Outage(error).into()),
            Err(panic) => return Err(format!("the decoder panicked: {panic}").into()),
        };
        let limit = self.config.timeout;
        match clock::timeout(&**self.config.client.clock(), limit, call).await {
            Ok(Ok(result)) => result,
            Ok(Err(panic)) => Err(format!("the handler panicked: {panic}").into()),
            Err(_) => Err(ClientError::timeout("the handler", limit).into()),
        }
    }
}

/// A record's entry among the blocked records. Dropping it removes the entry.
struct Listing<'a>(&'a BlockedRecords, &'a ConsumedRecord);

impl Listing<'_> {
    fn update(&self, reason: &str) {
        let (partition, offset) = (self.1.partition.clone(), self.1.offset);
        let error = ClientError::Unprocessed {
            partition: partition.clone(),
            offset,
            reason: reason.into(),
        };
        locks::lock(self.0).insert((partition, offset), error);
    }
}

impl Drop for Listing<'_> {
    fn drop(&mut self) {
        locks::lock(self.0).remove(&(self.1.partition.clone(), self.1.offset));
    }
}

/// An error's message followed by its causes.
pub(crate) fn describe(error: &HandlerError) -> String {
    let (mut text, mut source) = (error.to_string(), error.source());
    while let Some(cause) = source.filter(|_| text.len() < MAX_MESSAGE_BYTES) {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text.truncate(text.floor_char_boundary(MAX_MESSAGE_BYTES));
    text
}
