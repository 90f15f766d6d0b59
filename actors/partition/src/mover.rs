//! Mover: moves replicas from one log directory of this node to another.
//!
//! - **Supervised by** `Ground`; permanent. A restart finds the unfinished moves in the log directories.
//! - **Owns** nothing: the [`LogManager`] tracks each move and its growing copy.
//! - **Receives** only its own message, which triggers the next step.
//!
//! Leaders and followers are affected only at the moment when their log switches directories.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_kernel::{Blocking, SharedClock, Stall, StallKind, Stalls, TaskGuard, Waiter};
use odeon_log::{LogManager, Move, MoveStep};
use odeon_model::TopicPartition;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::partition::{Event, Summaries};
use crate::quota::BrokerQuota;

/// The bytes that one step copies of each log.
const STEP_BYTES: usize = 256 << 10;
/// The backoff while a log's writer is busy.
const BUSY: Duration = Duration::from_millis(1);
/// The backoff after a failed step.
const RETRY: Duration = Duration::from_secs(1);

static MOVING: StallKind = StallKind {
    symptom: "cannot move a replica to another log directory",
    remedy: "Repair the target directory, or cancel the move by assigning the replica to its current directory.",
};

/// The actor. See the module.
#[derive(Debug)]
pub struct Mover;

/// The actor's arguments, which are reused for each restart.
#[derive(Debug, Clone)]
pub struct MoverArguments {
    /// The log directories.
    pub logs: Arc<LogManager>,
    /// The rate limit for copying.
    pub quota: Arc<BrokerQuota>,
    /// Where moves that keep failing are reported.
    pub stalls: Stalls,
    /// The pool for blocking I/O.
    pub blocking: Blocking,
    /// The node's clock.
    pub clock: SharedClock,
}

/// The actor's message, which it sends to itself.
#[derive(Debug)]
pub enum MoverMsg {
    /// There may be something to move.
    Step,
}

impl ractor::Message for MoverMsg {}

/// A running Mover.
#[derive(Debug)]
pub struct MoverState {
    arguments: MoverArguments,
    summaries: Summaries,
    failing: BTreeMap<TopicPartition, Stall>,
    /// The timer of the next step.
    next_step: Option<TaskGuard<()>>,
    _watching: TaskGuard<()>,
}

#[ractor::async_trait]
impl Actor for Mover {
    type Msg = MoverMsg;
    type State = MoverState;
    type Arguments = MoverArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<MoverMsg>,
        arguments: MoverArguments,
    ) -> Result<MoverState, ActorProcessingErr> {
        let logs = arguments.logs.clone();
        let watching = TaskGuard::spawn(async move {
            let mut waiter = Waiter::new();
            waiter.register(logs.moves_begin());
            while myself.cast(MoverMsg::Step).is_ok() {
                waiter.wait().await;
            }
        });
        Ok(MoverState {
            summaries: Summaries::new(arguments.clock.clone()),
            arguments,
            failing: BTreeMap::new(),
            next_step: None,
            _watching: watching,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<MoverMsg>,
        MoverMsg::Step: MoverMsg,
        state: &mut MoverState,
    ) -> Result<(), ActorProcessingErr> {
        // A new move also triggers a step, which replaces the scheduled one.
        state.next_step = None;
        if let Some(delay) = state.step().await {
            state.schedule_step(&myself, delay);
        }
        Ok(())
    }
}

impl MoverState {
    /// Advances each move. Returns the delay until the next step, or `None` if no move is left.
    async fn step(&mut self) -> Option<Duration> {
        let mut delay = None;
        let moves = self.arguments.logs.moves();
        self.failing
            .retain(|partition, _| moves.iter().any(|one| one.current.partition() == partition));
        for Move { current, .. } in moves {
            if let Some(wait) = self.arguments.quota.wait() {
                return Some(wait);
            }
            let (logs, name) = (self.arguments.logs.clone(), current.partition().clone());
            let advance = move || logs.advance_move(&name, STEP_BYTES);
            let advanced = self.arguments.blocking.run(advance).await;
            let earlier = self.failing.remove(current.partition());
            let backoff = match advanced {
                Ok(MoveStep::Copied(bytes)) => {
                    self.arguments.quota.spend(bytes);
                    Duration::ZERO
                }
                Ok(MoveStep::Waits) => BUSY,
                Ok(MoveStep::Done) => {
                    let (partition, dir) = (current.partition(), current.directory());
                    self.summaries.note(
                        Event::Info("moved replicas to another log directory"),
                        format_args!("{partition} to {}", dir.path().display()),
                    );
                    continue;
                }
                Ok(MoveStep::Gone) => continue,
                Err(error) => {
                    let partition = current.partition();
                    tracing::error!(%partition, %error, "failed to move a replica to another log directory");
                    let mut stall = earlier.unwrap_or_else(|| self.arguments.stalls.track(&MOVING));
                    stall.fail(partition, error);
                    self.failing.insert(partition.clone(), stall);
                    RETRY
                }
            };
            delay = Some(delay.map_or(backoff, |delay: Duration| delay.min(backoff)));
        }
        delay
    }

    fn schedule_step(&mut self, myself: &ActorRef<MoverMsg>, delay: Duration) {
        if delay.is_zero() {
            let _ = myself.cast(MoverMsg::Step);
            return;
        }
        let (sleep, myself) = (self.arguments.clock.sleep(delay), myself.clone());
        self.next_step = Some(TaskGuard::spawn(async move {
            sleep.await;
            let _ = myself.cast(MoverMsg::Step);
        }));
    }
}
