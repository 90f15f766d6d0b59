//! The actors that run implementations of [`Source`] and [`Sink`].
//!
//! Connectors are boxed, so that ractor's runtime is compiled once for sources and once for sinks.

use std::marker::PhantomData;

use futures_util::future::BoxFuture;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, Message};

use super::{Mailbox, parse};
use crate::api::{Sink, SinkMessage, Source, SourceMessage, TaskContext};
use crate::failure::Failure;

type Started<M> = Result<Mailbox<M>, Failure>;

pub(super) async fn source<S: Source>(
    task: TaskContext,
    parent: ActorCell,
) -> Started<SourceMessage> {
    let opening = S::open(parse(&task)?, &task);
    spawn_source(Box::new(opening.await?), parent).await
}

pub(super) async fn sink<S: Sink>(task: TaskContext, parent: ActorCell) -> Started<SinkMessage> {
    let opening = S::open(parse(&task)?, &task);
    spawn_sink(Box::new(opening.await?), parent).await
}

// These two are neither generic nor async, which keeps their code out of the connectors' crates.
fn spawn_source(
    source: Box<dyn Handler<SourceMessage>>,
    parent: ActorCell,
) -> BoxFuture<'static, Started<SourceMessage>> {
    Box::pin(Mailbox::spawn(Adapter::<SourceMessage>(PhantomData), Boxed(source), parent))
}

fn spawn_sink(
    sink: Box<dyn Handler<SinkMessage>>,
    parent: ActorCell,
) -> BoxFuture<'static, Started<SinkMessage>> {
    Box::pin(Mailbox::spawn(Adapter::<SinkMessage>(PhantomData), Boxed(sink), parent))
}

/// Turns a message into a call of the connector.
trait Handler<M>: Send {
    fn handle(&mut self, message: M) -> BoxFuture<'_, ()>;
}

impl<S: Source> Handler<SourceMessage> for S {
    fn handle(&mut self, message: SourceMessage) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            match message {
                SourceMessage::Poll(reply) => reply.send(self.poll().await),
                SourceMessage::Committed(positions, reply) => {
                    reply.send(self.committed(&positions).await);
                }
                SourceMessage::Close(reply) => reply.send(self.close().await),
            }
        })
    }
}

impl<S: Sink> Handler<SinkMessage> for S {
    fn handle(&mut self, message: SinkMessage) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            match message {
                SinkMessage::Assigned(partitions, reply) => {
                    reply.send(self.assigned(&partitions).await);
                }
                SinkMessage::Put(records, reply) => reply.send(self.put(&records).await),
                SinkMessage::Flush(offsets, reply) => reply.send(self.flush(offsets).await),
                SinkMessage::Revoked(partitions, reply) => {
                    reply.send(self.revoked(&partitions).await);
                }
                SinkMessage::Close(reply) => reply.send(self.close().await),
            }
        })
    }
}

struct Adapter<M>(PhantomData<fn(M)>);

struct Boxed<M>(Box<dyn Handler<M>>);

#[ractor::async_trait]
impl<M: Message> Actor for Adapter<M> {
    type Msg = M;
    type State = Boxed<M>;
    type Arguments = Boxed<M>;

    async fn pre_start(
        &self,
        _: ActorRef<M>,
        connector: Boxed<M>,
    ) -> Result<Boxed<M>, ActorProcessingErr> {
        Ok(connector)
    }

    async fn handle(
        &self,
        _: ActorRef<M>,
        message: M,
        connector: &mut Boxed<M>,
    ) -> Result<(), ActorProcessingErr> {
        connector.0.handle(message).await;
        Ok(())
    }
}
