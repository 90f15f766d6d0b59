//! The user's actors in a node: supervision, requests, singletons, and clusters of embedding processes.

// These tests use real processes, threads and time.
#![allow(clippy::disallowed_methods)]

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use odeon_client::{ClientError, Record, TransactionalProducer};
use odeon_kernel::supervisor::{ActorSnapshot, ChildState};
use odeon_node::{ActorContext, ActorSpec, AskError, Node};
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use serde::{Deserialize, Serialize};

mod cleanup;
mod processes;
mod requests;
mod singletons;
mod supervision;

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Command {
    Identify,
    Panic,
    /// These two last until the [`Log`] is dropped.
    Block,
    Spin,
    /// Keeps the reply port without replying.
    Hold,
    /// Makes a linked child panic.
    CrashChild,
    /// Commits a record with the singleton's producer.
    Write(String),
    /// Leaves a record in an open transaction.
    Begin(String),
}

/// The node and the epoch of the instance that replied.
type Identity = (i32, Option<u64>);
/// The starts and stops of a test's instances.
type Log = Arc<Mutex<Vec<String>>>;

struct Message(Command, RpcReplyPort<Identity>);

impl ractor::Message for Message {}

struct Probe(Weak<Mutex<Vec<String>>>);

struct State {
    context: ActorContext,
    producer: Option<TransactionalProducer>,
    held: Vec<RpcReplyPort<Identity>>,
    has_written: bool,
}

impl State {
    async fn write(&mut self, value: String, commits: bool) -> Result<(), ClientError> {
        self.has_written = true;
        let transaction = self.producer.as_mut().unwrap().begin().await?;
        transaction.send(Record::to("journal").value(value)).await?;
        if commits {
            transaction.commit().await?;
        }
        Ok(())
    }
}

impl Probe {
    fn log(&self, event: String) {
        eprintln!("{event}");
        if let Some(log) = self.0.upgrade() {
            log.lock().unwrap().push(event);
        }
    }
}

/// Panics without printing a backtrace, which can take seconds.
fn crash(reason: &'static str) -> ! {
    std::panic::resume_unwind(Box::new(reason))
}

#[ractor::async_trait]
impl Actor for Probe {
    type Msg = Message;
    type State = State;
    type Arguments = ActorContext;

    async fn pre_start(
        &self,
        _: ActorRef<Message>,
        mut context: ActorContext,
    ) -> Result<State, ActorProcessingErr> {
        self.log("started".to_owned());
        let (producer, held) = (context.take_producer(), Vec::new());
        Ok(State { context, producer, held, has_written: false })
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        Message(command, reply): Message,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match command {
            Command::Identify => {}
            Command::Panic => crash("out of ink"),
            Command::Block | Command::Spin => {
                while self.0.strong_count() > 0 {
                    if matches!(command, Command::Block) {
                        std::thread::sleep(Duration::from_millis(100));
                    }
                }
            }
            Command::Hold => {
                state.held.push(reply);
                self.log("held".to_owned());
                return Ok(());
            }
            Command::CrashChild => crash_child(myself.get_cell()).await?,
            Command::Write(value) => state.write(value, true).await?,
            Command::Begin(value) => state.write(value, false).await?,
        }
        let _ = reply.send((state.context.node_id(), state.context.epoch()));
        Ok(())
    }

    /// A singleton that has written writes again, with one retry, whether or not it was replaced.
    async fn post_stop(
        &self,
        _: ActorRef<Message>,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let mut outcome = None;
        for _ in 0..2 {
            if state.has_written && !matches!(outcome, Some(Ok(()))) {
                outcome = Some(state.write("last".to_owned(), true).await);
            }
        }
        self.log(format!("stopped: {outcome:?}"));
        Ok(())
    }
}

struct Child;

#[ractor::async_trait]
impl Actor for Child {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(&self, _: ActorRef<()>, (): (), (): &mut ()) -> Result<(), ActorProcessingErr> {
        crash("out of paper")
    }
}

async fn crash_child(parent: ractor::ActorCell) -> Result<(), ActorProcessingErr> {
    let (child, _) = Actor::spawn_linked(None, Child, (), parent).await?;
    Ok(child.cast(())?)
}

fn probe(name: &str, log: &Log) -> ActorSpec<ActorRef<Message>> {
    let log = Arc::downgrade(log);
    ActorSpec::ractor(name, move |context| (Probe(log.clone()), context)).accepts(Message)
}

async fn ask(node: &Node, name: &str, command: Command) -> Result<Identity, AskError> {
    node.actor(name).ask(&command, TIMEOUT).await
}

/// Waits until the actor at a path below `Edge` meets a condition.
async fn until_actor(
    node: &Node,
    path: &str,
    condition: impl Fn(&ActorSnapshot) -> bool,
) -> ActorSnapshot {
    odeon_tests::poll(path, TIMEOUT, async || {
        let root = node.supervisor().snapshot(100, TIMEOUT).await.unwrap();
        let mut names = std::iter::once("Edge").chain(path.split('/'));
        let found = names
            .try_fold(root, |at, name| at.children.into_iter().find(|child| *child.name == *name));
        match found {
            Some(actor) if condition(&actor) => Ok(actor),
            other => Err(format!("{other:?}")),
        }
    })
    .await
}

fn failed_with(text: &str) -> impl Fn(&ActorSnapshot) -> bool {
    move |actor| actor.last_exit.as_ref().is_some_and(|exit| exit.contains(text))
}
