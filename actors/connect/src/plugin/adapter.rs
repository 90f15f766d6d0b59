//! The actors that run implementations of [`Source`] and [`Sink`].

use std::marker::PhantomData;

use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};

use super::{Mailbox, parse};
use crate::task::Failure;
use crate::{Sink, SinkMessage, Source, SourceMessage, TaskContext};

pub(super) async fn source<S: Source>(
    task: TaskContext,
    parent: ActorCell,
) -> Result<Mailbox<SourceMessage>, Failure> {
    let opening = S::open(parse(&task)?, &task);
    Mailbox::spawn(SourceActor::<S>(PhantomData), opening.await?, parent).await
}

pub(super) async fn sink<S: Sink>(
    task: TaskContext,
    parent: ActorCell,
) -> Result<Mailbox<SinkMessage>, Failure> {
    let opening = S::open(parse(&task)?, &task);
    Mailbox::spawn(SinkActor::<S>(PhantomData), opening.await?, parent).await
}

struct SourceActor<S>(PhantomData<fn() -> S>);

#[ractor::async_trait]
impl<S: Source> Actor for SourceActor<S> {
    type Msg = SourceMessage;
    type State = S;
    type Arguments = S;

    async fn pre_start(&self, _: ActorRef<Self::Msg>, source: S) -> Result<S, ActorProcessingErr> {
        Ok(source)
    }

    async fn handle(
        &self,
        _: ActorRef<Self::Msg>,
        message: SourceMessage,
        source: &mut S,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            SourceMessage::Poll(reply) => reply.send(source.poll().await),
            SourceMessage::Committed(positions, reply) => {
                reply.send(source.committed(&positions).await);
            }
            SourceMessage::Close(reply) => reply.send(source.close().await),
        }
        Ok(())
    }
}

struct SinkActor<S>(PhantomData<fn() -> S>);

#[ractor::async_trait]
impl<S: Sink> Actor for SinkActor<S> {
    type Msg = SinkMessage;
    type State = S;
    type Arguments = S;

    async fn pre_start(&self, _: ActorRef<Self::Msg>, sink: S) -> Result<S, ActorProcessingErr> {
        Ok(sink)
    }

    async fn handle(
        &self,
        _: ActorRef<Self::Msg>,
        message: SinkMessage,
        sink: &mut S,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            SinkMessage::Assigned(partitions, reply) => {
                reply.send(sink.assigned(&partitions).await);
            }
            SinkMessage::Put(records, reply) => reply.send(sink.put(&records).await),
            SinkMessage::Flush(offsets, reply) => reply.send(sink.flush(offsets).await),
            SinkMessage::Revoked(partitions, reply) => reply.send(sink.revoked(&partitions).await),
            SinkMessage::Close(reply) => reply.send(sink.close().await),
        }
        Ok(())
    }
}
