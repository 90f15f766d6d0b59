//! The controller's I/O shell: it follows the quorum's leadership, writes metadata records and sends replies.
//!
//! ```text
//! RoleChanged(ready) -> Activating: propose an empty entry and queue commands
//! CaughtUp           -> Active: start from the committed image and stage the activation records
//! Decide             -> decide on the proposed image, stage the records, queue a Flush
//! Flush              -> propose all staged records as one change, after the earlier ones
//! Written            -> send the replies, or become a standby if the write failed
//! RoleChanged(other) -> Standby: pending replies report an unknown outcome
//! ```
//!
//! No command is decided until all entries of earlier controllers are applied. A decision is returned to the caller
//! only after its own records and all earlier ones are committed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::sim::{Bug, is_planted};
use odeon_kernel::{Rng, SharedClock, TaskGuard, Watch, spawn};
use odeon_mesh::Mesh;
use odeon_metadata::{MetadataImage, entry};
use odeon_model::ErrorCode;
use odeon_model::config::BrokerConfig;
use odeon_quorum::{ProposeError, Proposed, Proposer, Quorum, QuorumRole};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::command::{Command, ControllerMsg, Message, Now, Reply};
use super::dispatch::{
    PendingReply, decide, defer_reply, not_controller, overloaded, refuse, unknown_outcome,
};
use super::handle::ControllerHandle;
use super::message::Refusal;
use super::process_exits;
use super::state::{ControllerSettings, Decisions, Draft};
use super::voters::{self, Voters};
use crate::shell::{Shell, Ticket};

/// The interval between checks of broker sessions, leader balance and token expiry.
const TICK: Duration = Duration::from_millis(100);
/// A longer gap between two ticks means that the controller itself was stalled.
const STALL: Duration = Duration::from_millis(150);
/// The backoff before the controller reactivates after a failed write.
const RETRY: Duration = Duration::from_millis(100);
/// The limit on commands that wait for activation, and on replies that wait for a commit.
const MAX_WAITING: usize = 10_000;

/// The actor that decides metadata changes. See [`super`].
#[derive(Debug)]
pub struct ClusterController;

/// A controller's dependencies, reused for each restart.
#[derive(Debug, Clone)]
pub struct ControllerArguments {
    /// The quorum that replicates the metadata log.
    pub quorum: Quorum,
    /// The transport to other nodes.
    pub mesh: Arc<dyn Mesh>,
    /// A handle to the active controller, which may run on another node.
    pub controller: ControllerHandle,
    /// The committed metadata, from [`ImageStateMachine::new`](super::ImageStateMachine::new).
    pub image: Watch<MetadataImage>,
    /// The node's settings.
    pub config: Arc<BrokerConfig>,
    /// The clock for broker sessions, timers and token expiry.
    pub clock: SharedClock,
    /// The source of randomness for topic ids, replica placement and the range of producer ids.
    pub rng: Arc<Rng>,
    /// The SCRAM credentials that a new cluster starts with.
    pub first_users: Vec<odeon_schema::metadata::UserScramCredentialRecord>,
}

/// The state of a running [`ClusterController`].
#[derive(Debug)]
pub struct ControllerState {
    arguments: ControllerArguments,
    settings: ControllerSettings,
    role: QuorumRole,
    phase: Phase,
    /// Monotonic time, used to detect stalls.
    last_tick: Duration,
    /// Identifies the current activation, so that write results from earlier ones are ignored.
    activation: u64,
    _watching: TaskGuard<()>,
    _ticking: TaskGuard<()>,
    _exit_reporter: TaskGuard<()>,
    _registering: Option<TaskGuard<()>>,
}

#[derive(Debug)]
enum Phase {
    Standby,
    Activating { proposer: Proposer, waiting: VecDeque<(Command, Reply)> },
    Active(Box<Active>),
}

#[derive(Debug)]
struct Active {
    proposer: Proposer,
    decisions: Decisions,
    shell: Shell<MetadataImage, PendingReply>,
    flush_queued: bool,
}

#[ractor::async_trait]
impl Actor for ClusterController {
    type Msg = ControllerMsg;
    type State = ControllerState;
    type Arguments = ControllerArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<ControllerMsg>,
        arguments: ControllerArguments,
    ) -> Result<ControllerState, ActorProcessingErr> {
        let mut role = arguments.quorum.role();
        let to = myself.clone();
        let watching = TaskGuard::spawn(async move {
            loop {
                let now = *role.borrow_and_update();
                if to.cast(ControllerMsg(Message::RoleChanged(now))).is_err()
                    || role.changed().await.is_err()
                {
                    return;
                }
            }
        });
        let exit_reporter = process_exits::report(&arguments);
        let clock = arguments.clock.clone();
        let last_tick = clock.monotonic();
        let ticking = TaskGuard::spawn(async move {
            loop {
                clock.sleep(TICK).await;
                if myself.cast(ControllerMsg(Message::Tick)).is_err() {
                    return;
                }
            }
        });
        let mut settings = ControllerSettings::new(arguments.config.properties.clone());
        settings.first_users.clone_from(&arguments.first_users);
        Ok(ControllerState {
            settings: settings.with_own_features(),
            _registering: voters::register(&arguments),
            arguments,
            role: QuorumRole::default(),
            phase: Phase::Standby,
            last_tick,
            activation: 0,
            _watching: watching,
            _ticking: ticking,
            _exit_reporter: exit_reporter,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<ControllerMsg>,
        ControllerMsg(message): ControllerMsg,
        state: &mut ControllerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Decide(command, reply) => state.handle_command(&myself, command, reply),
            Message::RoleChanged(role) => state.follow_role(&myself, role),
            Message::CaughtUp { activation, outcome } if activation == state.activation => {
                state.activate(&myself, outcome);
            }
            Message::Flush => state.flush(&myself),
            Message::Written { activation, ticket, outcome } if activation == state.activation => {
                state.written(&myself, ticket, outcome);
            }
            Message::Tick => state.tick(&myself),
            Message::Reactivate => state.follow_role(&myself, state.role),
            // That activation has ended, and its callers have already received an error.
            Message::CaughtUp { .. } | Message::Written { .. } => {}
        }
        Ok(())
    }
}

impl ControllerState {
    fn now(&self) -> Now {
        Now {
            monotonic: self.arguments.clock.monotonic(),
            committed_index: self.arguments.image.get().position().index,
        }
    }

    fn follow_role(&mut self, myself: &ActorRef<ControllerMsg>, role: QuorumRole) {
        self.role = role;
        let serving = match &self.phase {
            Phase::Standby => None,
            Phase::Activating { proposer, .. } => Some(proposer.term()),
            Phase::Active(active) => Some(active.proposer.term()),
        };
        let wanted = role.ready.then_some(role.term);
        if serving == wanted {
            return;
        }
        if serving.is_some() {
            self.stand_by(unknown_outcome());
        }
        if wanted.is_some() {
            self.begin_activation(myself);
        }
    }

    fn begin_activation(&mut self, myself: &ActorRef<ControllerMsg>) {
        self.activation += 1;
        let (activation, to) = (self.activation, myself.clone());
        let proposer = self.arguments.quorum.proposer(self.role.term);
        self.phase = Phase::Activating { proposer: proposer.clone(), waiting: VecDeque::new() };
        if is_planted(Bug::EagerLeader) {
            return self.activate(myself, Ok(0));
        }
        // Entries of an earlier activation may still be in flight. Once this one is applied, the image is complete.
        proposer.propose(Bytes::new(), move |outcome| {
            let _ = to.cast(ControllerMsg(Message::CaughtUp { activation, outcome }));
        });
    }

    fn activate(&mut self, myself: &ActorRef<ControllerMsg>, outcome: Proposed) {
        if let Err(error) = outcome {
            return self.fail(myself, &error);
        }
        let Phase::Activating { proposer, waiting } =
            std::mem::replace(&mut self.phase, Phase::Standby)
        else {
            return;
        };
        let image = MetadataImage::clone(&self.arguments.image.get());
        let version = image.metadata_version();
        let (oldest, newest) =
            (odeon_metadata::MIN_METADATA_VERSION, odeon_metadata::LATEST_METADATA_VERSION);
        if version != 0 && !(oldest..=newest).contains(&version) {
            // The state machine stops at an unknown record, but an unsupported version need not contain one. Stay on
            // standby rather than write records that other nodes cannot read.
            tracing::error!(
                version,
                oldest,
                newest,
                "the cluster's metadata.version is not supported by this release"
            );
            return;
        }
        let mut records = Decisions::activate(&self.settings, &image);
        let rng = Rng::from_seed(self.arguments.rng.next_u64());
        let mut decisions = Decisions::new(self.settings.clone(), &image, rng, self.now());
        if let Some((predecessor, heard)) = self.arguments.quorum.leader_last_heard() {
            decisions.backdate_session(predecessor, heard, self.now());
        }
        records.extend(decisions.claim_producer_ids(&image));
        let shell = Shell::new(image);
        let active = Active { proposer, decisions, shell, flush_queued: false };
        tracing::info!(term = self.role.term, "this node is the active controller");
        self.phase = Phase::Active(Box::new(active));
        self.stage(myself, records, Box::new(|_| {}));
        for (command, reply) in waiting {
            self.handle_command(myself, command, reply);
        }
    }

    /// Discards the proposed image. Decided commands fail with `refusal`, and queued ones with `NOT_CONTROLLER`.
    fn stand_by(&mut self, refusal: Refusal) {
        match std::mem::replace(&mut self.phase, Phase::Standby) {
            Phase::Standby => {}
            Phase::Activating { waiting, .. } => {
                waiting.into_iter().for_each(|(_, reply)| refuse(reply, not_controller()));
            }
            Phase::Active(active) => {
                tracing::info!("this node is no longer the active controller");
                for pending in active.shell.into_replies() {
                    pending(Err(refusal.clone()));
                }
            }
        }
    }

    fn fail(&mut self, myself: &ActorRef<ControllerMsg>, error: &ProposeError) {
        tracing::warn!(%error, "the controller failed to write to the metadata log and is going on standby");
        self.stand_by(match error {
            ProposeError::Unknown => unknown_outcome(),
            // Nothing was written, so the caller can safely retry.
            _ => not_controller(),
        });
        self.activation += 1;
        let (clock, to) = (self.arguments.clock.clone(), myself.clone());
        spawn(async move {
            clock.sleep(RETRY).await;
            let _ = to.cast(ControllerMsg(Message::Reactivate));
        });
    }

    fn handle_command(&mut self, myself: &ActorRef<ControllerMsg>, command: Command, reply: Reply) {
        let now = self.now();
        match &mut self.phase {
            Phase::Standby => refuse(reply, not_controller()),
            Phase::Activating { waiting, .. } if waiting.len() < MAX_WAITING => {
                waiting.push_back((command, reply));
            }
            Phase::Activating { .. } => refuse(reply, overloaded()),
            Phase::Active(active) if active.shell.ledger().waiting() >= MAX_WAITING => {
                refuse(reply, overloaded());
            }
            Phase::Active(active) => {
                let mut draft = Draft::new(active.shell.state());
                let voters = Voters(&self.arguments);
                let decided = decide(&mut active.decisions, &mut draft, now, command, voters);
                self.stage(myself, draft.records, defer_reply(reply, decided));
            }
        }
    }

    fn stage(
        &mut self,
        myself: &ActorRef<ControllerMsg>,
        records: Vec<odeon_metadata::MetadataRecord>,
        pending: PendingReply,
    ) {
        let committed_index = self.arguments.image.get().position().index;
        let Phase::Active(active) = &mut self.phase else {
            return;
        };
        let elections = self.arguments.controller.elections();
        elections.count(&records, active.shell.state());
        if let Some(pending) = active.shell.stage(records, pending) {
            pending(Ok(committed_index));
        }
        // Flush is queued after the commands already in the mailbox, so their records join this batch.
        if active.shell.ledger().has_staged() && !active.flush_queued {
            active.flush_queued = myself.cast(ControllerMsg(Message::Flush)).is_ok();
        }
    }

    fn flush(&mut self, myself: &ActorRef<ControllerMsg>) {
        let Phase::Active(active) = &mut self.phase else {
            return;
        };
        active.flush_queued = false;
        let Some(batch) = active.shell.take_batch() else {
            return;
        };
        let mut entries = match entry::encode(&batch.records) {
            Ok(entries) => entries,
            Err(error) => {
                // Every command limits the size of its records, so this is a bug. The proposed image now includes
                // records that cannot be written, so restart from the committed image.
                tracing::error!(
                    %error,
                    "the controller failed to encode metadata records and is going on standby; this is a bug"
                );
                let bug = Refusal::new(ErrorCode::UnknownServerError, error.to_string());
                self.stand_by(bug);
                return self.fail(myself, &ProposeError::TermChanged);
            }
        };
        let last = entries.pop();
        for entry in entries {
            // After a failure the proposer rejects all later entries, so the last entry's outcome covers this one.
            active.proposer.propose(entry, |_| {});
        }
        let (activation, ticket, to) = (self.activation, batch.ticket, myself.clone());
        active.proposer.propose(last.unwrap_or_default(), move |outcome| {
            let _ = to.cast(ControllerMsg(Message::Written { activation, ticket, outcome }));
        });
    }

    fn written(&mut self, myself: &ActorRef<ControllerMsg>, ticket: Ticket, outcome: Proposed) {
        let index = match outcome {
            Ok(index) => index,
            Err(error) => return self.fail(myself, &error),
        };
        let Phase::Active(active) = &mut self.phase else {
            return;
        };
        active.shell.appended(ticket, index);
        for pending in active.shell.committed(index).replies {
            pending(Ok(index));
        }
    }

    fn tick(&mut self, myself: &ActorRef<ControllerMsg>) {
        let now = self.now();
        let since = now.monotonic.saturating_sub(self.last_tick);
        self.last_tick = now.monotonic;
        let Phase::Active(active) = &mut self.phase else {
            return;
        };
        if since > STALL {
            active.decisions.note_stall(since - TICK, now);
        }
        let mut draft = Draft::new(active.shell.state());
        let fenced = active.decisions.fence_expired_brokers(&mut draft, now);
        if !fenced.is_empty() {
            tracing::warn!(brokers = ?fenced, "fenced brokers that sent no heartbeat within broker.session.timeout.ms");
        }
        active.decisions.review_disks(&mut draft, now);
        Decisions::unregister_former_voters(&mut draft, || Voters(&self.arguments).all());
        let now_ms = self.arguments.clock.now_ms();
        active.decisions.remove_expired_tokens(&mut draft, now, now_ms);
        draft.expire_reserved_names(now_ms);
        if !draft.records.is_empty() {
            self.stage(myself, draft.records, Box::new(|_| {}));
        }
    }
}
