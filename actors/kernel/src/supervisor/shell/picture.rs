//! Lists a supervisor's children, and kills one on request.

use std::sync::Arc;
use std::time::Duration;

use ractor::{ActorCell, ActorRef, RpcReplyPort};

use super::super::actor::{Msg, SupervisorMsg};
use super::super::state::Key;
use super::super::stop::kill_tree;
use super::super::tree::{ActorSnapshot, ChildInfo, ChildState};
use super::Shell;
use crate::clock::{Clock, timeout};

impl Shell {
    pub(crate) fn children(&self, limit: usize) -> (Vec<ChildInfo>, usize) {
        let infos = self.machine.children().take(limit).map(|(key, _)| self.info(key));
        (infos.flatten().collect(), self.machine.len())
    }

    fn info(&self, key: Key) -> Option<ChildInfo> {
        let record = self.machine.child(key)?;
        let cell = self.entries.get(&key).and_then(|entry| entry.cell.as_ref());
        Some(ChildInfo {
            name: Arc::clone(&record.name),
            restart: record.restart,
            state: record.state(),
            actor_id: cell.map(ActorCell::get_id),
            restarts: record.restarts,
            last_exit: record.last_exit.clone(),
        })
    }

    /// Kills a child, or forwards the request to the nested supervisor that the path names.
    pub(crate) fn kill(&self, mut path: Vec<Arc<str>>, reply: RpcReplyPort<bool>) {
        let name = (!path.is_empty()).then(|| path.remove(0));
        let mut children = self.machine.children();
        let child = children.find(|(_, record)| Some(&record.name) == name.as_ref());
        let entry = child.and_then(|(key, _)| self.entries.get(&key));
        let Some(cell) = entry.and_then(|entry| entry.cell.clone()) else {
            drop(reply.send(false));
            return;
        };
        if path.is_empty() {
            tracing::warn!(
                supervisor = &*self.options.name,
                child = name.as_deref(),
                "killing an actor on request"
            );
            kill_tree(&cell);
            drop(reply.send(true));
        } else if let Some(nested) = supervisor(cell) {
            drop(nested.cast(SupervisorMsg(Msg::Kill { path, reply })));
        } else {
            drop(reply.send(false));
        }
    }

    /// Replies with a snapshot of the tree. Nested supervisors are queried in the background.
    pub(crate) fn tree(&self, limit: usize, reply: RpcReplyPort<ActorSnapshot>) {
        let (infos, all) = self.children(limit);
        let mut nodes = Vec::with_capacity(infos.len());
        for (info, (key, _)) in infos.into_iter().zip(self.machine.children()) {
            let entry = self.entries.get(&key);
            let cell = entry.and_then(|entry| entry.cell.clone());
            let mut node = ActorSnapshot::new(info.name, info.actor_id, info.state);
            (node.restarts, node.last_exit) = (info.restarts, info.last_exit);
            if let Some(entry) = entry {
                entry.counter.0.describe(&mut node);
            }
            nodes.push((node, cell.and_then(supervisor)));
        }
        // `assemble` adds the messages of the children that are listed.
        let omitted = self.machine.children().skip(nodes.len());
        let omitted = omitted.filter_map(|(key, _)| self.entries.get(&key));
        let omitted_messages: u64 = omitted.map(|entry| entry.counter.0.messages()).sum();
        let (name, id) = (Arc::clone(&self.options.name), self.myself.get_id());
        let root = ActorSnapshot {
            restarts_below: self.counter.restarts_below(),
            messages: self.counter.messages() + omitted_messages,
            omitted: all - nodes.len(),
            ..ActorSnapshot::new(name, Some(id), ChildState::Running)
        };
        let clock = Arc::clone(&self.options.clock);
        crate::spawn(async move {
            drop(reply.send(assemble(root, nodes, limit, clock.as_ref()).await));
        });
    }
}

/// The actor, if it is a supervisor.
fn supervisor(cell: ActorCell) -> Option<ActorRef<SupervisorMsg>> {
    let is_one = cell.is_message_type_of::<SupervisorMsg>() == Some(true);
    is_one.then(|| cell.into())
}

async fn assemble(
    mut root: ActorSnapshot,
    nodes: Vec<(ActorSnapshot, Option<ActorRef<SupervisorMsg>>)>,
    limit: usize,
    clock: &dyn Clock,
) -> ActorSnapshot {
    const TIMEOUT: Duration = Duration::from_secs(1);
    for (mut node, nested) in nodes {
        if let Some(nested) = nested {
            let (port, answer) = tokio::sync::oneshot::channel();
            drop(nested.cast(SupervisorMsg(Msg::Tree { limit, reply: port.into() })));
            match timeout(clock, TIMEOUT, answer).await {
                Ok(Ok(below)) => {
                    (node.children, node.omitted) = (below.children, below.omitted);
                    node.messages = below.messages;
                }
                _ => node.omitted = 1,
            }
        }
        root.messages += node.messages;
        root.children.push(node);
    }
    root
}
