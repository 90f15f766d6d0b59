//! The user's decoder and handler, as typed consumers and worker pools call them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use odeon_kernel::task::catch_panic;
use odeon_kernel::{Clock, clock};

use super::errors::{Marker, sources};
use super::{FromRecord, HandlerError, RetryHint};
use crate::{ClientError, ConsumedRecord, trace};

const MAX_MESSAGE_BYTES: usize = 4096;

/// One call of the user's handler, which has not started yet.
type Call = BoxFuture<'static, Result<(), HandlerError>>;
type Decoding = BoxFuture<'static, Result<Call, HandlerError>>;

/// Why an attempt failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// An error, a panic or a timeout. It uses up a retry.
    Error,
    /// The handler returned a [`Reject`](super::Reject).
    Rejected,
    /// The record is not valid for this release of the application.
    Undecodable,
    /// The decoder's service failed, so the record is not at fault.
    Outage,
}

/// A failed attempt.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) cause: Cause,
    pub(crate) reason: String,
    /// The delay of a [`RetryAfter`](super::RetryAfter), which replaces the backoff.
    pub(crate) delay: Option<Duration>,
}

impl Failure {
    /// The reason is the error's message followed by its sources.
    pub(crate) fn new(cause: Cause, error: impl Into<HandlerError>) -> Self {
        let error: HandlerError = error.into();
        let mut reason = error.to_string();
        for source in sources(&*error) {
            if reason.len() < MAX_MESSAGE_BYTES && !source.is::<Marker>() {
                reason = format!("{reason}: {source}");
            }
        }
        reason.truncate(reason.floor_char_boundary(MAX_MESSAGE_BYTES));
        let delay = match RetryHint::of(&*error) {
            Some(RetryHint::After(delay)) => Some(delay),
            _ => None,
        };
        Self { cause, reason, delay }
    }

    pub(crate) fn timeout(limit: Duration) -> Self {
        Self::new(Cause::Error, ClientError::timeout("the handler", limit))
    }

    fn of_handler(error: HandlerError) -> Self {
        let cause = match Marker::find(&*error) {
            Some(marker) if marker.is_undecodable => Cause::Undecodable,
            Some(marker) if marker.hint == RetryHint::Never => Cause::Rejected,
            _ => Cause::Error,
        };
        Self::new(cause, error)
    }
}

/// A decoder and a handler without their types, so that the code that calls them is not generic.
#[derive(Clone)]
pub(crate) struct Function(Arc<dyn Fn(ConsumedRecord) -> Decoding + Send + Sync>);

impl Function {
    pub(crate) fn new<T, D, F>(
        decoder: impl Fn(ConsumedRecord) -> D + Send + Sync + 'static,
        handler: impl Fn(T) -> F + Send + Sync + 'static,
    ) -> Self
    where
        T: Send + 'static,
        D: Future<Output = Result<T, HandlerError>> + Send + 'static,
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        let handler = Arc::new(handler);
        Self(Arc::new(move |record| {
            let (decoding, handler) = (decoder(record), Arc::clone(&handler));
            Box::pin(async move {
                let value = decoding.await?;
                let call: Call = Box::pin(async move { handler(value).await });
                Ok(call)
            })
        }))
    }

    /// Calls a clone of `handler` each time. Stable Rust cannot require that the future of a borrowed async closure
    /// is `Send`.
    pub(crate) fn cloning<T, E, F>(
        handler: impl FnOnce(T) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        T: FromRecord,
        E: Into<HandlerError>,
        F: Future<Output = Result<(), E>> + Send + 'static,
    {
        Self::new(
            |record| std::future::ready(T::from_record(record).map_err(HandlerError::from)),
            move |value| {
                let call = handler.clone()(value);
                async move { call.await.map_err(Into::<HandlerError>::into) }
            },
        )
    }

    /// Makes one attempt. `limit` does not apply to the decoder.
    pub(crate) async fn call(
        &self,
        record: &ConsumedRecord,
        group: &str,
        clock: &dyn Clock,
        limit: Duration,
    ) -> Result<(), Failure> {
        let panicked =
            |who, panic| Failure::new(Cause::Error, format!("the {who} panicked: {panic}"));
        let attempt = async {
            let call = match catch_panic(async { (self.0)(record.clone()).await }).await {
                Ok(Ok(call)) => catch_panic(call),
                Ok(Err(error)) if RetryHint::of(&*error) == Some(RetryHint::Never) => {
                    return Err(Failure::new(Cause::Undecodable, error));
                }
                Ok(Err(error)) => return Err(Failure::new(Cause::Outage, error)),
                Err(panic) => return Err(panicked("decoder", panic)),
            };
            match clock::timeout(clock, limit, call).await {
                Ok(Ok(result)) => result.map_err(Failure::of_handler),
                Ok(Err(panic)) => Err(panicked("handler", panic)),
                Err(_) => Err(Failure::timeout(limit)),
            }
        };
        trace::in_span(record, group, attempt).await
    }
}
