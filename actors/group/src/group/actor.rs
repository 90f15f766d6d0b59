//! The group coordinator's I/O shell: it runs requests against the pure state, appends the records and sends replies.
//!
//! A reply waits until all records that its request wrote or saw are committed; classic heartbeats and metrics do not
//! wait. The state is ahead of the log, so a failed append ends the actor, which restarts by replaying the log.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use odeon_kernel::{Rng, SharedClock, TaskGuard, Watch};
use odeon_metadata::MetadataImage;
use odeon_model::{ErrorCode, Uuid};
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};

use super::command::{Command, Decision, GroupMessage};
use super::config::GroupConfig;
use super::context::{Effects, Now, Token};
use super::log;
use super::message::{JoinReply, JoinRequest, SyncReply, SyncRequest};
use super::state::Groups;
use crate::coordinators::journal::{Journal, Release};
use crate::coordinators::lifecycle;
use crate::coordinators::log::Entry;
use crate::coordinators::time::Alarm;
use crate::coordinators::{CoordinatorLog, CoordinatorLogError};

/// A coordinator's dependencies.
#[derive(Debug, Clone)]
pub struct GroupArguments {
    /// The partition of `__consumer_offsets`, which also names the actor in the supervision tree.
    pub partition: i32,
    /// The partition's log.
    pub log: Arc<dyn CoordinatorLog>,
    /// The cluster's metadata.
    pub image: Watch<MetadataImage>,
    /// The clock for timeouts and record timestamps.
    pub clock: SharedClock,
    /// Generates member ids.
    pub rng: Arc<Rng>,
    /// The coordinator's settings.
    pub config: GroupConfig,
}

/// The actor that coordinates the groups of one partition. See [`crate::group`].
#[derive(Debug)]
pub(super) struct GroupCoordinator;

pub(super) struct CoordinatorState {
    arguments: GroupArguments,
    /// `None` until the log has been replayed.
    groups: Option<Box<Groups>>,
    journal: Journal,
    /// Ordered, like `syncs`, so that pending requests fail in a deterministic order when the actor exits.
    joins: BTreeMap<Token, RpcReplyPort<JoinReply>>,
    syncs: BTreeMap<Token, RpcReplyPort<SyncReply>>,
    next_token: Token,
    alarm: Alarm,
    _load: TaskGuard<()>,
}

#[ractor::async_trait]
impl Actor for GroupCoordinator {
    type Msg = GroupMessage;
    type State = CoordinatorState;
    type Arguments = GroupArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<GroupMessage>,
        arguments: GroupArguments,
    ) -> Result<CoordinatorState, ActorProcessingErr> {
        let reading =
            log::load(arguments.partition, arguments.log.clone(), arguments.config.clone());
        let loaded = |loaded| GroupMessage(Command::Loaded(loaded));
        Ok(CoordinatorState {
            journal: Journal::new(arguments.log.clone()),
            arguments,
            groups: None,
            joins: BTreeMap::new(),
            syncs: BTreeMap::new(),
            next_token: 0,
            alarm: Alarm::default(),
            _load: lifecycle::load(myself, reading, loaded),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<GroupMessage>,
        GroupMessage(command): GroupMessage,
        state: &mut CoordinatorState,
    ) -> Result<(), ActorProcessingErr> {
        state.update_batch_limit();
        let done = match command {
            Command::Loaded(loaded) => state.loaded(&myself, loaded),
            Command::Flush => state.append(&myself),
            Command::Committed(appended) => {
                state.journal.committed(appended).and_then(|()| state.append(&myself))
            }
            Command::Wake => {
                state.alarm.clear();
                if state.arguments.log.accepts() {
                    state.decide(&myself, |groups, now, effects| groups.tick(now, effects));
                } else {
                    let later_ms = state.now().without_replicas_ms();
                    state.wake_at(&myself, Some(later_ms));
                }
                Ok(())
            }
            command => {
                state.serve(&myself, command);
                Ok(())
            }
        };
        done.or_else(|error| lifecycle::end(&myself, error))
    }
}

impl CoordinatorState {
    fn now(&self) -> Now {
        Now::of(&self.arguments.clock)
    }

    fn update_batch_limit(&mut self) {
        let (config, bytes) = (&mut self.arguments.config, self.arguments.log.max_batch_bytes());
        if std::mem::replace(&mut config.max_batch_bytes, bytes) != bytes
            && let Some(groups) = &mut self.groups
        {
            groups.reconfigure(config.clone());
        }
    }

    fn loaded(
        &mut self,
        myself: &ActorRef<GroupMessage>,
        loaded: Result<Box<Groups>, CoordinatorLogError>,
    ) -> Result<(), CoordinatorLogError> {
        let mut groups = loaded?;
        groups.reconfigure(self.arguments.config.clone());
        self.groups = Some(groups);
        self.decide(myself, |groups, now, effects| groups.loaded(now, effects));
        Ok(())
    }

    /// Handles a request. The reply may be sent later.
    fn serve(&mut self, myself: &ActorRef<GroupMessage>, command: Command) {
        if self.groups.is_none() {
            return self.serve_while_loading(command);
        }
        if command.must_write() && !self.arguments.log.accepts() {
            return command.refuse(ErrorCode::CoordinatorNotAvailable);
        }
        match command {
            Command::Join(request, port) => self.join(myself, *request, port),
            Command::Sync(request, port) => self.sync(myself, request, port),
            Command::Heartbeat(request, port) => {
                // The reply acknowledges no stored state, so it does not wait for a commit.
                let error = self.decide(myself, |groups, now, effects| {
                    groups.heartbeat(now, &request, effects)
                });
                let _ = port.send(error.unwrap_or(ErrorCode::CoordinatorLoadInProgress));
            }
            Command::ConsumerHeartbeat(request, port) => {
                let unique = Uuid::from_random(self.arguments.rng.bytes16());
                let decision = Decision::new(false, port, move |groups, now, effects| {
                    groups.consumer_heartbeat(now, *request, unique, effects)
                });
                self.decide_and_reply(myself, decision);
            }
            Command::Decide(decision) => self.decide_and_reply(myself, decision),
            Command::Progress(after, port) => {
                // Metrics do not wait for commits, so they work while the log has too few replicas.
                let groups = self.groups.as_ref();
                let page = groups.map(|groups| groups.progress(after.as_deref()));
                let _ = port.send(page.ok_or(ErrorCode::CoordinatorLoadInProgress));
            }
            Command::TopicsDeleted(topics) => {
                self.decide(myself, |groups, now, fx| groups.topics_deleted(now, &topics, fx));
            }
            Command::Loaded(_) | Command::Flush | Command::Committed(_) | Command::Wake => {}
        }
    }

    fn serve_while_loading(&mut self, command: Command) {
        match command {
            // Sessions restart when loading has finished.
            Command::Heartbeat(_, port) => {
                let _ = port.send(ErrorCode::None);
            }
            command => command.refuse(ErrorCode::CoordinatorLoadInProgress),
        }
    }

    fn join(
        &mut self,
        myself: &ActorRef<GroupMessage>,
        request: JoinRequest,
        port: RpcReplyPort<JoinReply>,
    ) {
        let token = self.token();
        self.joins.insert(token, port);
        let unique = Uuid::from_random(self.arguments.rng.bytes16());
        self.decide(myself, |groups, now, fx| groups.join(now, request, unique, token, fx));
    }

    fn sync(
        &mut self,
        myself: &ActorRef<GroupMessage>,
        request: SyncRequest,
        port: RpcReplyPort<SyncReply>,
    ) {
        let token = self.token();
        self.syncs.insert(token, port);
        self.decide(myself, |groups, now, fx| groups.sync(now, request, token, fx));
    }

    fn token(&mut self) -> Token {
        self.next_token += 1;
        self.next_token
    }

    fn decide_and_reply(&mut self, myself: &ActorRef<GroupMessage>, decision: Decision) {
        let mut effects = Effects::default();
        let now = self.now();
        let Some(groups) = &mut self.groups else {
            return;
        };
        groups.see(self.arguments.image.get());
        let reply = (decision.run)(Ok((&mut **groups, now, &mut effects)));
        self.perform(myself, effects, Some(reply));
    }

    /// Runs a decision that replies only to pending JoinGroup and SyncGroup requests.
    fn decide<T>(
        &mut self,
        myself: &ActorRef<GroupMessage>,
        decide: impl FnOnce(&mut Groups, Now, &mut Effects) -> T,
    ) -> Option<T> {
        let mut effects = Effects::default();
        let now = self.now();
        let groups = self.groups.as_mut()?;
        groups.see(self.arguments.image.get());
        let result = decide(groups, now, &mut effects);
        self.perform(myself, effects, None);
        Some(result)
    }

    fn perform(
        &mut self,
        myself: &ActorRef<GroupMessage>,
        effects: Effects,
        reply: Option<Release>,
    ) {
        let Effects { records, producer, marker, joins, syncs } = effects;
        let records = records.into_iter().map(|record| match producer {
            None => Entry::Record(record),
            Some(producer) => Entry::InTransaction(producer, record),
        });
        let marker = marker.map(|(producer, marker)| Entry::Marker(producer, marker));
        let entries = records.chain(marker).collect();
        let mut releases: Vec<Release> = reply.into_iter().collect();
        for (token, reply) in joins {
            if let Some(port) = self.joins.remove(&token) {
                releases.push(Box::new(move || drop(port.send(reply))));
            }
        }
        for (token, reply) in syncs {
            if let Some(port) = self.syncs.remove(&token) {
                releases.push(Box::new(move || drop(port.send(reply))));
            }
        }
        let flush = || myself.cast(GroupMessage(Command::Flush)).is_ok();
        self.journal.keep(entries, releases, flush);
        self.sleep_until_next(myself);
    }

    fn append(&mut self, myself: &ActorRef<GroupMessage>) -> Result<(), CoordinatorLogError> {
        let (wall_ms, myself) = (self.now().wall_ms, myself.clone());
        let max_batch_bytes = self.arguments.config.max_batch_bytes;
        self.journal.append(wall_ms, max_batch_bytes, move |appended| {
            let _ = myself.cast(GroupMessage(Command::Committed(appended)));
        })
    }

    /// Sets the alarm to the next deadline.
    fn sleep_until_next(&mut self, myself: &ActorRef<GroupMessage>) {
        let next_ms = self.groups.as_ref().and_then(|groups| groups.next_deadline_ms());
        self.wake_at(myself, next_ms);
    }

    fn wake_at(&mut self, myself: &ActorRef<GroupMessage>, at_ms: Option<i64>) {
        let myself = myself.clone();
        self.alarm.set(&self.arguments.clock, at_ms, move || {
            let _ = myself.cast(GroupMessage(Command::Wake));
        });
    }
}

impl fmt::Debug for CoordinatorState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CoordinatorState")
            .field("partition", &self.arguments.partition)
            .field("loaded", &self.groups.is_some())
            .field("journal", &self.journal)
            .finish_non_exhaustive()
    }
}
