//! A consumer as a stream of records. Records that were polled but not yielded are never committed.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::Stream;
use futures_util::future::BoxFuture;
use tokio::sync::Mutex;

use super::{ConsumedRecord, Consumer, Start};
use crate::ClientError;

/// An endless [`Stream`] of a consumer's records: see [`Consumer::stream`]. It yields the errors of
/// [`Consumer::poll`], and can be polled again after one. Waiting for the next item is cancel safe.
///
/// Automatic commits treat a record as processed once the next one is requested. With combinators that read ahead,
/// such as `buffered`, a crash can therefore lose records; use a [`TypedConsumer`](crate::TypedConsumer) instead.
pub struct RecordStream {
    /// Shared only with `next`.
    reader: Arc<Mutex<Reader>>,
    next: Option<BoxFuture<'static, Result<ConsumedRecord, ClientError>>>,
}

struct Reader {
    consumer: Consumer,
    /// The rest of the last poll, all from one partition.
    records: std::vec::IntoIter<ConsumedRecord>,
}

impl Consumer {
    /// Turns the consumer into a stream of its records. Subscribe or assign partitions first.
    pub fn stream(self) -> RecordStream {
        let reader = Reader { consumer: self, records: Default::default() };
        RecordStream { reader: Arc::new(Mutex::new(reader)), next: None }
    }
}

impl RecordStream {
    /// Commits the offsets of the records that were yielded.
    ///
    /// # Errors
    /// As [`Consumer::commit`].
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        self.next = None;
        let mut reader = self.reader.lock().await;
        let mut offsets = reader.consumer.positions();
        if let Some(first) = reader.records.as_slice().first() {
            offsets.insert(first.partition.clone(), first.offset);
        }
        reader.consumer.commit_at(offsets).await
    }

    /// Returns the consumer, positioned after the last record that was yielded, to seek or to close it.
    pub fn into_inner(self) -> Consumer {
        drop(self.next);
        let reader = Arc::into_inner(self.reader).expect("the only other owner was dropped");
        let mut reader = reader.into_inner();
        reader.rewind();
        reader.consumer
    }
}

impl Reader {
    async fn next(&mut self) -> Result<ConsumedRecord, ClientError> {
        self.consumer.reset_poll_deadline();
        if self.consumer.must_rebalance() {
            self.rewind();
        }
        loop {
            if let Some(record) = self.records.next() {
                return Ok(record);
            }
            let poll = self.consumer.poll(Duration::from_secs(1));
            self.records = poll.await?.into_iter();
        }
    }

    fn rewind(&mut self) {
        if let Some(first) = std::mem::take(&mut self.records).next() {
            self.consumer.seek(&first.partition, Start::At(first.offset));
        }
    }
}

impl Stream for RecordStream {
    type Item = Result<ConsumedRecord, ClientError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { reader, next } = self.get_mut();
        let pending = next.get_or_insert_with(|| {
            let reader = Arc::clone(reader);
            Box::pin(async move { reader.lock().await.next().await })
        });
        let item = ready!(pending.as_mut().poll(context));
        *next = None;
        Poll::Ready(Some(item))
    }
}

impl fmt::Debug for RecordStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordStream").finish_non_exhaustive()
    }
}
