//! A request between its way out and its answer.

use std::any::Any;
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use odeon_protocol::{Message, Request, decode_response};
use tokio::sync::oneshot;

use super::Connection;
use crate::ClientError;
use crate::response::throttle_time;

/// Brings an answer.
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
        Self {
            answer,
            version,
            connection,
            request: PhantomData,
        }
    }

    /// Waits for the answer.
    ///
    /// Cancel safe: the answer is ignored then.
    ///
    /// # Errors
    /// No answer in time, which ends the connection; a connection that ended; an answer that does
    /// not parse.
    ///
    /// # Panics
    /// A [`Session`](crate::Session) answers with something else than the API's response.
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
