//! A producer as an actor: each record is a message, which gets a reply when it is written.
//!
//! ```text
//! mailbox --> taken in, in order, while there is memory --> batches --> brokers
//!    ^                                                                     |
//!    `-- who waits for answers -------------- written, or given up <-------'
//! ```

use std::sync::Arc;

use ractor::{ActorProcessingErr, ActorRef, RpcReplyPort};

use super::{Delivery, Producer, Record, RecordMetadata};
use crate::ClientError;

/// A producer as an actor; the counterpart of [`Client::deliver`](crate::Client::deliver).
///
/// The actor takes the next record from its mailbox when the producer has memory for it
/// ([`ProducerConfig::buffer_bytes`](crate::ProducerConfig::buffer_bytes)), and replies when the record is
/// acknowledged or has failed. Callers that wait for replies therefore get back-pressure. Records that the actor
/// has already enqueued are still written if it stops.
///
/// Start it as a [`ractor`] actor and send it [`Produce`] messages:
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// use odeon_client::{Produce, ProducerActor, Record};
/// use ractor::{Actor, call};
///
/// let producer = ProducerActor::new(client.producer(Default::default())?);
/// let (orders, _) = Actor::spawn(None, producer, ()).await?;
/// let written = call!(orders, Produce, Record::to("orders").value("paid"))??;
/// println!("offset {}", written.offset);
/// # Ok(())
/// # }
/// ```
///
/// [`Produce`] also works between nodes: in a `ractor_cluster` cluster, find the actor by its process group and
/// call it in the same way. Give such a call a timeout (`call_t!`). If the remote node fails, the reply is lost
/// and the record may or may not have been written.
///
/// With the `actix` feature this is also an actix actor. It handles [`Record`] messages and can be passed around
/// as a `Recipient<Record>`.
#[derive(Debug)]
pub struct ProducerActor {
    producer: Arc<Producer>,
}

/// A request to a [`ProducerActor`]: a record and the port for its result.
#[derive(Debug)]
pub struct Produce(
    /// The record.
    pub Record,
    /// Receives the result of [`Producer::send`].
    pub RpcReplyPort<Result<RecordMetadata, ClientError>>,
);

impl ProducerActor {
    /// Wraps a producer in an actor, which is not started yet.
    pub fn new(producer: Producer) -> Self {
        Self { producer: Arc::new(producer) }
    }
}

/// Waits for a record that was taken in, and keeps the producer for as long.
async fn outcome(
    _producer: Arc<Producer>,
    taken: Result<Delivery, ClientError>,
) -> Result<RecordMetadata, ClientError> {
    taken?.wait().await
}

#[ractor::async_trait]
impl ractor::Actor for ProducerActor {
    type Msg = Produce;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Produce>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<Produce>,
        Produce(record, written): Produce,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        let taken = self.producer.enqueue(record).await;
        let outcome = outcome(Arc::clone(&self.producer), taken);
        odeon_kernel::spawn(async move {
            // The caller may have stopped waiting.
            let _ = written.send(outcome.await);
        });
        Ok(())
    }
}

#[cfg(feature = "actix")]
mod for_actix {
    use actix::fut::wrap_future;
    use actix::{Actor, AsyncContext, Context, Handler, Message, ResponseFuture};
    use tokio::sync::oneshot;

    use super::*;

    impl Message for Record {
        type Result = Result<RecordMetadata, ClientError>;
    }

    impl Actor for ProducerActor {
        type Context = Context<Self>;
    }

    impl Handler<Record> for ProducerActor {
        type Result = ResponseFuture<Result<RecordMetadata, ClientError>>;

        fn handle(&mut self, record: Record, context: &mut Context<Self>) -> Self::Result {
            let (producer, own) = (Arc::clone(&self.producer), Arc::clone(&self.producer));
            let (taken_in, taken) = oneshot::channel();
            // The next message waits until this record is taken in.
            context.wait(wrap_future(async move {
                let _ = taken_in.send(producer.enqueue(record).await);
            }));
            Box::pin(async move {
                let taken = taken.await.unwrap_or(Err(ClientError::Closed));
                outcome(own, taken).await
            })
        }
    }
}
