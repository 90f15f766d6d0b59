//! Connectors that are actix actors.

use std::sync::Arc;

use actix::{Actor, AsyncContext, Context, Handler, Message};
use odeon_connect_data::Config;
use odeon_kernel::task::catch_panic;
use odeon_kernel::watch;

use super::{Mailbox, Plugin, Role, Start, parse};
use crate::api::{Result, SinkMessage, SourceMessage, TaskContext};
use crate::failure::Failure;

impl Plugin {
    /// A source that is an actix actor, which `create` builds at each start of a task. Needs the feature `actix`.
    ///
    /// The actor runs on the task's thread, which has a tokio `LocalSet` and no actix `System`. The task restarts if
    /// the actor panics or stops.
    pub fn actix_source<A, C>(class: &str, create: fn(C, TaskContext) -> Result<A>) -> Self
    where
        A: Actor<Context = Context<A>> + Handler<SourceMessage>,
        C: Config + 'static,
    {
        Self::connector::<C>(class, Role::Source(start(create)))
    }

    /// A sink that is an actix actor: see [`Plugin::actix_source`].
    pub fn actix_sink<A, C>(class: &str, create: fn(C, TaskContext) -> Result<A>) -> Self
    where
        A: Actor<Context = Context<A>> + Handler<SinkMessage>,
        C: Config + 'static,
    {
        Self::connector::<C>(class, Role::Sink(start(create)))
    }
}

fn start<A, C, M>(create: fn(C, TaskContext) -> Result<A>) -> Start<M>
where
    A: Actor<Context = Context<A>> + Handler<M>,
    C: Config + 'static,
    M: Message<Result = ()> + Send + 'static,
{
    let spawn = move |task: TaskContext| {
        let actor = create(parse(&task)?, task)?;
        let context = Context::new();
        let address = context.address();
        let exit = watch::Sender::new(None);
        let mailbox = Mailbox::new(move |message| address.do_send(message), &exit);
        tokio::task::spawn_local(async move {
            let reason = match catch_panic(context.into_future(actor)).await {
                Ok(()) => "the connector's actor stopped".to_owned(),
                Err(panic) => format!("the connector panicked: {panic}"),
            };
            exit.send_replace(Some(Failure::crash(reason)));
        });
        Ok(mailbox)
    };
    Arc::new(move |task, _| Box::pin(std::future::ready(spawn(task))))
}
