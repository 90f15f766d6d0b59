//! Runs a user's ractor actor below a supervised child, its host. Records the actor's exit and its children's failures.
//!
//! All of the user's code runs on the runtime that spawned the actor. Taking a snapshot never waits for that runtime.

use std::collections::VecDeque;
use std::sync::Arc;

use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SpawnErr, SupervisionEvent};

use super::activity::{Counted, MessageCounter};
use super::tree::{ActorSnapshot, ChildState};

/// The most failed children that are remembered.
const MAX_FAILURES: usize = 16;
/// The most running descendants, and levels of them, that a snapshot lists.
const MAX_LISTED: usize = 200;
const MAX_DEPTH: usize = 8;
/// The longest name or error that is kept, in characters.
const MAX_TEXT: usize = 1_000;

/// The reason with which an actor stopped, or its error or panic.
pub type HostedExit = Result<String, ActorProcessingErr>;

/// What a host records about its actor. The failures are kept across restarts.
#[derive(Debug, Default)]
pub(super) struct Hosted {
    pub(super) role: Option<&'static str>,
    pub(super) epoch: Option<u64>,
    pub(super) child_failures: u64,
    /// The exit of a child, if the actor has handled no message since. By default, ractor then stops the actor
    /// without a reason.
    pub(super) cause: Option<String>,
    actor: Option<ActorCell>,
    /// The last error by the child's name, oldest first.
    failures: VecDeque<(Arc<str>, Arc<str>)>,
}

impl Hosted {
    /// Records the exit of a child. The error is formatted outside the lock, because that runs the user's code.
    pub(super) fn observe(host: &MessageCounter, event: &SupervisionEvent) {
        match event {
            SupervisionEvent::ActorFailed(child, error) => {
                let (name, error) = (name_of(child), shortened(&error.to_string()));
                let mut hosted = host.hosted();
                hosted.cause = Some(format!("its child {name} failed: {error}"));
                hosted.child_failures += 1;
                hosted.failures.retain(|(other, _)| *other != name);
                if hosted.failures.len() == MAX_FAILURES {
                    hosted.failures.pop_front();
                }
                hosted.failures.push_back((name, error));
            }
            SupervisionEvent::ActorTerminated(child, _, reason) => {
                let reason = shortened(reason.as_deref().unwrap_or("no reason given"));
                host.hosted().cause =
                    Some(format!("its child {} stopped: {reason}", name_of(child)));
            }
            _ => {}
        }
    }

    /// Adds the actor's running and failed children to its host's snapshot.
    pub(super) fn describe(&self, host: &mut ActorSnapshot) {
        (host.role, host.epoch) = (self.role, self.epoch);
        host.child_failures = self.child_failures;
        if let Some(actor) = &self.actor {
            let mut left = MAX_LISTED;
            list_children(actor, host, &mut left, MAX_DEPTH);
        }
        for (name, error) in &self.failures {
            let last_exit = Some(Arc::clone(error));
            match host.children.iter_mut().find(|child| child.name == *name) {
                Some(successor) => successor.last_exit = last_exit,
                None => host.children.push(ActorSnapshot {
                    last_exit,
                    ..ActorSnapshot::new(Arc::clone(name), None, ChildState::Failed)
                }),
            }
        }
    }
}

fn list_children(actor: &ActorCell, parent: &mut ActorSnapshot, left: &mut usize, depth: usize) {
    let mut children = actor.get_children();
    children.sort_by_key(ActorCell::get_id);
    let listed = if depth == 0 { 0 } else { children.len().min(*left) };
    *left -= listed;
    parent.omitted = children.len() - listed;
    for child in children.iter().take(listed) {
        let mut snapshot =
            ActorSnapshot::new(name_of(child), Some(child.get_id()), ChildState::Running);
        list_children(child, &mut snapshot, left, depth - 1);
        parent.children.push(snapshot);
    }
}

fn name_of(actor: &ActorCell) -> Arc<str> {
    shortened(&actor.get_name().unwrap_or_else(|| format!("actor {}", actor.get_id())))
}

fn shortened(text: &str) -> Arc<str> {
    text.chars().take(MAX_TEXT).collect::<String>().into()
}

/// Kills a hosted actor and its children when it is dropped.
#[derive(Debug)]
pub struct HostedGuard(ActorCell);

impl Drop for HostedGuard {
    fn drop(&mut self) {
        self.0.kill();
    }
}

/// Spawns a user's actor below `host`, which must ignore supervision events. Call it in the
/// [scope](MessageCounter::scope) of the host's counter, so that the tree shows the actor's children. `messages` counts
/// the actor's messages.
///
/// # Errors
/// When the actor's `pre_start` fails.
pub async fn spawn_hosted<A: Actor>(
    actor: A,
    arguments: A::Arguments,
    host: ActorCell,
    messages: MessageCounter,
    on_exit: impl FnOnce(HostedExit) + Send + 'static,
) -> Result<(ActorRef<A::Msg>, HostedGuard), SpawnErr> {
    let counter = MessageCounter::current();
    counter.hosted().cause = None;
    let on_exit: OnExit = Box::new(on_exit);
    let (monitor, _) = Actor::spawn_linked(None, Monitor(counter.clone()), on_exit, host).await?;
    let guard = HostedGuard(monitor.get_cell());
    let host = Some(counter.clone());
    let counted = Counted { actor, messages, host };
    let (actor, _) = Actor::spawn_linked(None, counted, arguments, monitor.get_cell()).await?;
    counter.hosted().actor = Some(actor.get_cell());
    Ok((actor, guard))
}

type OnExit = Box<dyn FnOnce(HostedExit) + Send>;

/// The direct supervisor of a hosted actor. It runs on that actor's thread because ractor hands a stopped actor's
/// state to its supervisor, and dropping that state runs the user's code.
struct Monitor(MessageCounter);

#[ractor::async_trait]
impl Actor for Monitor {
    type Msg = ();
    type State = Option<OnExit>;
    type Arguments = OnExit;

    async fn pre_start(
        &self,
        _: ActorRef<()>,
        on_exit: OnExit,
    ) -> Result<Self::State, ActorProcessingErr> {
        Ok(Some(on_exit))
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<()>,
        event: SupervisionEvent,
        on_exit: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let exit = match event {
            SupervisionEvent::ActorFailed(_, error) => Err(error),
            SupervisionEvent::ActorTerminated(_, _, reason) => {
                let reason = reason.or_else(|| self.0.hosted().cause.take());
                Ok(reason.unwrap_or_else(|| "no reason given".to_owned()))
            }
            _ => return Ok(()),
        };
        if let Some(on_exit) = on_exit.take() {
            on_exit(exit);
        }
        Ok(())
    }
}
