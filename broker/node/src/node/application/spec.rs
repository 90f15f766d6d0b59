//! The description of a user's actor. The adapters here erase its types, so that the rest is the same for ractor and
//! actix. They run on the actor's thread.

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use actix::{ActorFutureExt, Addr, AsyncContext};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use odeon_client::{Client, ClientConfig, ClientError, ReloadingStores, TransactionalProducer};
use odeon_kernel::supervisor::{HostedExit, MessageCounter, spawn_hosted};
use odeon_kernel::task::catch_panic;
use odeon_model::config::ConfigMap;
use ractor::{ActorCell, ActorProcessingErr, ActorRef, RpcReplyPort, SpawnErr};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::codec::Body;
use super::reference::{NamedRef, Router};
use super::service::{NO_REPLY, kind_of};

/// What an actor gets at each start.
#[derive(Debug)]
pub struct ActorContext {
    pub(super) client: Client,
    pub(super) router: Router,
    pub(super) epoch: Option<u64>,
    pub(super) producer: Option<TransactionalProducer>,
}

impl ActorContext {
    /// Returns a client like [`Node::client`](crate::Node::client), which works until this instance of the actor ends.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the id of the actor's node.
    pub fn node_id(&self) -> i32 {
        self.router.node_id
    }

    /// Returns a singleton's epoch, which is higher than that of every earlier instance. `None` for other actors.
    pub fn epoch(&self) -> Option<u64> {
        self.epoch
    }

    /// Takes a singleton's producer, which is fenced before the next instance starts. `None` for other actors, and
    /// after the first call.
    pub fn take_producer(&mut self) -> Option<TransactionalProducer> {
        self.producer.take()
    }

    /// Returns a reference to another actor, like [`Node::actor`](crate::Node::actor).
    pub fn actor<Q, R>(&self, name: &str) -> NamedRef<Q, R> {
        self.router.reference(name)
    }
}

/// A running actor. Dropping it cancels the actor.
pub(super) struct Instance {
    /// The `Address` of its [`ActorSpec`].
    pub(super) address: Box<dyn Any>,
    pub(super) stop: Box<dyn FnOnce()>,
    pub(super) exit: LocalBoxFuture<'static, HostedExit>,
}

type Starting = LocalBoxFuture<'static, Result<Instance, ActorProcessingErr>>;
type Start = Arc<dyn Fn(ActorContext, ActorCell) -> Starting + Send + Sync>;
/// An encoded reply, or why there is none.
pub(super) type Reply = LocalBoxFuture<'static, Result<Body, String>>;
/// Decodes a request and sends it to an [`Instance::address`].
type Handler = Arc<dyn Fn(&dyn Any, &Body) -> Result<Reply, String> + Send + Sync>;

/// An [`ActorSpec`] without its type.
#[derive(Clone)]
pub(in crate::node) struct Definition {
    pub(super) name: String,
    pub(super) is_singleton: bool,
    pub(super) stall_timeout: Duration,
    pub(super) credentials: Option<(ClientConfig, ReloadingStores)>,
    pub(super) start: Start,
    pub(super) handlers: Vec<(String, Handler)>,
}

impl fmt::Debug for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Definition").field("name", &self.name).finish_non_exhaustive()
    }
}

/// An actor for [`NodeBuilder::actor`](crate::NodeBuilder::actor). It runs on a thread of its own, and is restarted
/// with backoff whenever it ends. `Address` is ractor's `ActorRef` or actix's `Addr`.
///
/// `docs/node-actors.md` has an example and the guarantees.
///
/// The node must be a broker, and can have 256 actors. A name has 1 to 100 ASCII letters, digits, `.`, `_` and `-`. A
/// start counts as failed if the actor ends before it has replied to a request or run for 5 s. If a singleton can start
/// on no node, the nodes keep trying in turn.
///
/// When the actor ends, each of its subscriptions waits up to 3 s for the records in progress, commits and leaves its
/// group. The node waits up to 10 s for that. The groups of a blocked thread wait for their session timeout.
#[derive(Debug)]
#[must_use = "pass it to NodeBuilder::actor"]
pub struct ActorSpec<Address> {
    pub(in crate::node) definition: Definition,
    address: PhantomData<fn(Address)>,
}

impl<Address: 'static> ActorSpec<Address> {
    fn new(name: &str, start: Start) -> Self {
        let definition = Definition {
            name: name.to_owned(),
            is_singleton: false,
            stall_timeout: Duration::from_secs(30),
            credentials: None,
            start,
            handlers: Vec::new(),
        };
        Self { definition, address: PhantomData }
    }

    /// Runs the actor on only one of the nodes that add it, and moves it when that node fails. A paused instance can
    /// overlap with its successor: see [`ActorContext::take_producer`] and [`ActorContext::epoch`]. Default: the actor
    /// runs on every node that adds it.
    pub fn singleton(mut self) -> Self {
        self.definition.is_singleton = true;
        self
    }

    /// Sets how long the actor may block its thread before it is restarted on another. Default: 30 s.
    pub fn stall_timeout(mut self, timeout: Duration) -> Self {
        self.definition.stall_timeout = timeout;
        self
    }

    /// Sets a Kafka client's `security.protocol`, `ssl.*` and `sasl.*` properties for the actor's connections to the
    /// first client listener of other nodes. Stores are reloaded when their files change. Default:
    /// plaintext without a login. Timeouts and `client.id` apply too, but the node replaces `bootstrap.servers`.
    ///
    /// # Errors
    /// A property is invalid or cannot be honoured, or a store cannot be read.
    pub fn credentials(mut self, properties: &ConfigMap) -> Result<Self, ClientError> {
        let (config, ignored) = ClientConfig::from_properties(properties)?;
        if let Some(key) = ignored.first() {
            return Err(ClientError::InvalidConfig(format!(
                "{key} cannot be honoured in an actor's credentials"
            )));
        }
        self.definition.credentials = Some((config, ReloadingStores::new(properties)));
        Ok(self)
    }

    fn handler<Q: DeserializeOwned, R: Serialize + 'static>(
        mut self,
        send: impl Fn(&Address, Q) -> LocalBoxFuture<'static, Option<R>> + Send + Sync + 'static,
    ) -> Self {
        let handler: Handler = Arc::new(move |address, body| {
            let address = address.downcast_ref().ok_or("the actor has another type")?;
            let request = body.decode().map_err(|error| error.to_string())?;
            let form = body.form;
            let reply = send(address, request).map(move |reply| {
                let encoded = Body::encode(&reply.ok_or(NO_REPLY)?, form);
                encoded.map_err(|error| format!("the reply cannot be sent: {error}"))
            });
            Ok(reply.boxed_local())
        });
        self.definition.handlers.push((kind_of::<Q>(), handler));
        self
    }
}

impl<M: ractor::Message> ActorSpec<ActorRef<M>> {
    /// A ractor actor. `create` returns the actor and its arguments at each start.
    pub fn ractor<A: ractor::Actor<Msg = M>>(
        name: &str,
        create: impl Fn(ActorContext) -> (A, A::Arguments) + Send + Sync + 'static,
    ) -> Self {
        Self::new(
            name,
            Arc::new(move |context, host| start_ractor(create(context), host).boxed_local()),
        )
    }

    /// Accepts requests of type `Q` from a [`NamedRef`]. `message` builds the actor's message, and is usually a variant
    /// of its enum.
    pub fn accepts<Q: DeserializeOwned, R: Serialize + 'static>(
        self,
        message: impl Fn(Q, RpcReplyPort<R>) -> M + Send + Sync + 'static,
    ) -> Self {
        self.handler(move |actor, request: Q| {
            let (port, reply) = oneshot::channel::<R>();
            // If the actor has ended, the port is dropped with the message.
            drop(actor.cast(message(request, port.into())));
            reply.map(Result::ok).boxed_local()
        })
    }
}

async fn start_ractor<A: ractor::Actor>(
    (actor, arguments): (A, A::Arguments),
    host: ActorCell,
) -> Result<Instance, ActorProcessingErr> {
    let (exited, exit) = oneshot::channel();
    let on_exit = move |exit: HostedExit| drop(exited.send(exit));
    let (actor, guard) =
        match spawn_hosted(actor, arguments, host, MessageCounter::current(), on_exit).await {
            Err(SpawnErr::StartupFailed(error)) => return Err(error),
            spawned => spawned?,
        };
    Ok(Instance {
        address: Box::new(actor.clone()),
        stop: Box::new(move || actor.stop(None)),
        exit: Box::pin(async move {
            let _guard = guard;
            exit.await.unwrap_or_else(|_| Ok("killed".to_owned()))
        }),
    })
}

impl<A: actix::Actor<Context = actix::Context<A>>> ActorSpec<Addr<A>> {
    /// An actix actor, which `create` builds at each start. Its thread has a Tokio `LocalSet` and no actix `System`.
    pub fn actix(
        name: &str,
        create: impl Fn(ActorContext) -> Result<A, ActorProcessingErr> + Send + Sync + 'static,
    ) -> Self {
        Self::new(
            name,
            Arc::new(move |context, _| {
                std::future::ready(create(context).map(start_actix)).boxed_local()
            }),
        )
    }

    /// Accepts the message `Q` from a [`NamedRef`].
    pub fn accepts<Q>(self) -> Self
    where
        A: actix::Handler<Q>,
        Q: actix::Message<Result: Serialize + Send> + DeserializeOwned + Send + 'static,
    {
        self.handler(|actor, request: Q| {
            MessageCounter::current().add(1);
            actor.send(request).map(Result::ok).boxed_local()
        })
    }
}

fn start_actix<A: actix::Actor<Context = actix::Context<A>>>(actor: A) -> Instance {
    let mut context = actix::Context::<A>::new();
    let (stop, stopping) = oneshot::channel::<()>();
    let stopping = actix::fut::wrap_future::<_, A>(stopping);
    context
        .spawn(ActorFutureExt::map(stopping, |_, _, context| actix::ActorContext::stop(context)));
    let address = Box::new(context.address());
    let mut running = JoinSet::new();
    running.spawn_local(catch_panic(context.into_future(actor)));
    Instance {
        address,
        stop: Box::new(move || drop(stop)),
        exit: Box::pin(async move {
            while let Some(exit) = running.join_next().await {
                exit??;
            }
            Ok("no reason given".to_owned())
        }),
    }
}
