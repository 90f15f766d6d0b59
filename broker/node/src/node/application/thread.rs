//! The thread of one instance of a user's actor: it starts the actor, passes requests to it, stops it, and then lets
//! its subscriptions leave their groups.
//!
//! The thread reaches the node's state only through channels of this instance, so one that was abandoned and wakes up
//! cannot disturb its successor.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use odeon_client::{Client, ClientConfig, SubscriptionScope};
use odeon_kernel::clock::timeout;
use odeon_kernel::supervisor::MessageCounter;
use odeon_kernel::task::catch_panic;
use odeon_kernel::{Blocking, Isolated, SharedClock, watch};
use ractor::{ActorCell, ActorProcessingErr};
use tokio::sync::{mpsc, oneshot};

use super::claims::{self, Holder};
use super::reference::Router;
use super::service::{Call, Response};
use super::spec::{ActorContext, Definition, Instance};

/// How often the thread shows that it is not blocked, within one stall timeout.
pub(super) const TICKS: u32 = 10;
/// How long a stopping actor gets to reply to the requests in its mailbox.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a subscription that the actor drops or leaves running waits for the records that are being processed.
const SUBSCRIPTION_DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_ERROR_CHARS: usize = 2_000;

/// How far an instance has come.
#[derive(Debug, Clone, Default)]
pub(super) struct Progress {
    pub(super) epoch: Option<u64>,
    pub(super) is_started: bool,
    /// `Ok` only after a requested stop.
    pub(super) exit: Option<Result<(), String>>,
}

/// The thread's inputs and outputs.
pub(super) struct Work {
    pub(super) definition: Definition,
    pub(super) client: ClientConfig,
    pub(super) router: Router,
    pub(super) holder: Holder,
    pub(super) host: ActorCell,
    pub(super) calls: mpsc::UnboundedReceiver<Call>,
    /// Closed when the actor must stop.
    pub(super) stop: oneshot::Receiver<()>,
    /// Closed when the actor must be cancelled.
    pub(super) instance: watch::Receiver<()>,
    pub(super) progress: watch::Sender<Progress>,
    pub(super) ticks: Arc<AtomicU64>,
}

async fn tick(clock: SharedClock, interval: Duration, ticks: Arc<AtomicU64>) {
    loop {
        ticks.fetch_add(1, Ordering::Relaxed);
        clock.sleep(interval).await;
    }
}

impl Work {
    pub(super) fn spawn(self, messages: MessageCounter) -> io::Result<Isolated> {
        Isolated::spawn("odeon-actor", Blocking::Pool, async move {
            let interval = self.definition.stall_timeout / TICKS;
            let ticking = tick(self.router.clock.clone(), interval, self.ticks.clone());
            let working = tokio::task::spawn_local(async move {
                let subscriptions = SubscriptionScope::enter(SUBSCRIPTION_DRAIN_TIMEOUT);
                let (progress, mut instance) = (self.progress.clone(), self.instance.clone());
                let run = async {
                    tokio::select! {
                        biased;
                        _ = instance.changed() => Err("the actor was cancelled".to_owned()),
                        exit = self.run() => exit.map_err(|error| error.to_string()),
                    }
                };
                let exit = catch_panic(messages.scope(run)).await.flatten();
                let exit = exit.map_err(|error| error.chars().take(MAX_ERROR_CHARS).collect());
                progress.send_modify(|progress| progress.exit = Some(exit));
                subscriptions.close().await;
            });
            tokio::select! {
                biased;
                _ = working => {}
                () = ticking => {}
            }
        })
    }

    async fn run(mut self) -> Result<(), ActorProcessingErr> {
        let starting = async {
            let mut context = ActorContext {
                client: Client::with_config(self.client.clone()).await?,
                router: self.router.clone(),
                epoch: None,
                producer: None,
            };
            if self.definition.is_singleton {
                let (name, holder) = (&self.definition.name, Some(self.holder));
                let (epoch, producer) =
                    claims::write(&context.client, &self.router.clock, name, holder).await?;
                (context.epoch, context.producer) = (Some(epoch), Some(producer));
                self.progress.send_modify(|progress| progress.epoch = Some(epoch));
            }
            (self.definition.start)(context, self.host.clone()).await
        };
        let instance = tokio::select! {
            biased;
            _ = &mut self.stop => return Ok(()),
            instance = starting => instance.map_err(|error| format!("failed to start: {error}"))?,
        };
        self.progress.send_modify(|progress| progress.is_started = true);
        self.serve(instance).await
    }

    async fn serve(mut self, mut instance: Instance) -> Result<(), ActorProcessingErr> {
        let mut replies = FuturesUnordered::new();
        loop {
            let call = tokio::select! {
                biased;
                Some(()) = replies.next() => continue,
                exit = &mut instance.exit => return Err(format!("the actor stopped: {}", exit?).into()),
                _ = &mut self.stop => break,
                Some(call) = self.calls.recv() => call,
            };
            if !call.take() {
                continue;
            }
            let kind = &call.kind;
            let reply = match self.definition.handlers.iter().find(|(other, _)| other == kind) {
                Some((_, send)) => send(&*instance.address, &call.body),
                None => Err(format!("it does not accept requests of type {kind}")),
            };
            replies.push(async move {
                call.respond(match reply {
                    Ok(reply) => reply.await.map_or_else(Response::Failed, Response::reply),
                    Err(reason) => Response::Rejected(reason),
                });
            });
            // If this request crashes the actor, the queued ones can still go to its successor.
            tokio::task::yield_now().await;
        }
        drop(self.calls);
        // The callers of the remaining requests learn that the outcome is unknown.
        let _ = timeout(&*self.router.clock, DRAIN_TIMEOUT, replies.by_ref().count()).await;
        (instance.stop)();
        instance.exit.await.map(drop)
    }
}
