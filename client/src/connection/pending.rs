//! Waits for the response to a queued request, until it times out or its broker leaves the cluster.

use std::any::Any;
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use odeon_protocol::{ApiKey, Message, Request, decode_response};
use tokio::sync::oneshot;

use super::Connection;
use crate::ClientError;
use crate::client::is_lookup;
use crate::response::throttle_time;

/// Receives a response: as a frame from a socket, or as a value from an in-process session.
#[derive(Debug)]
pub(super) enum Answer {
    Frame(oneshot::Receiver<Bytes>),
    Value(oneshot::Receiver<Box<dyn Any + Send>>),
}

/// A request that was queued.
#[derive(Debug)]
pub(crate) struct Pending<R> {
    answer: Answer,
    version: i16,
    connection: Connection,
    request: PhantomData<fn() -> R>,
}

impl<R: Request> Pending<R> {
    pub(super) fn new(answer: Answer, version: i16, connection: Connection) -> Self {
        Self { answer, version, connection, request: PhantomData }
    }

    /// Waits for the response.
    ///
    /// Cancel safe: the response is then ignored.
    ///
    /// # Errors
    /// The request times out, the connection closes, or the response cannot be decoded.
    ///
    /// # Panics
    /// A [`Session`](crate::Session) responds with the wrong type.
    pub(crate) async fn wait(self, timeout: Duration) -> Result<R::Response, ClientError> {
        let connection = &self.connection;
        let frame = match self.answer {
            Answer::Frame(answer) => connection.wait_for(R::KEY, answer, timeout).await?,
            Answer::Value(answer) => {
                let answer = connection.wait_for(R::KEY, answer, timeout).await?;
                let answer = answer.downcast::<R::Response>();
                let response = *answer.expect("the response of the API");
                connection.throttle(throttle_time(&response));
                return Ok(response);
            }
        };
        match decode_response::<R>(frame, self.version) {
            Ok((_, response)) => {
                connection.throttle(throttle_time(&response));
                Ok(response)
            }
            Err(error) => {
                let link = &connection.inner.link;
                link.fail(format!("cannot decode {}", R::Response::NAME));
                Err(ClientError::malformed(&link.address, &error))
            }
        }
    }
}

impl Connection {
    /// Waits for a response. A failure closes the connection, except the first time that a lookup is abandoned.
    pub(super) async fn wait_for<T>(
        &self,
        api: ApiKey,
        answer: oneshot::Receiver<T>,
        timeout: Duration,
    ) -> Result<T, ClientError> {
        let (options, link) = (&self.inner.options, &self.inner.link);
        let waiting = self.timeout_unthrottled(timeout, answer);
        let waited = options.departures.guard(&*options.clock, &link.address, api, waiting).await;
        let closed = |reason| {
            link.fail(reason);
            link.failure()
        };
        if let Err(reason) = waited
            && is_lookup(api)
            && !self.is_stale()
        {
            // The broker may only be slow, so the other requests in flight continue.
            self.set_stale(true);
            return Err(ClientError::Disconnected {
                address: link.address.clone(),
                reason: reason.into(),
            });
        }
        match waited.map_err(closed)? {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(_)) => Err(closed("closed by the broker")),
            Err(_) => {
                let what = format!("the response to {api:?} from {}", self.address());
                link.fail(format!("the {api:?} request timed out"));
                Err(ClientError::Timeout { what, timeout_ms: timeout.as_millis() })
            }
        }
    }
}
