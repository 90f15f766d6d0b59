//! The blocking part of an active task: decodes fetched batches, runs the engine, and seals bundles.

use std::collections::VecDeque;
use std::sync::{Arc, RwLock};

use odeon_kernel::SharedClock;

use crate::Error;
use crate::engine::{Bundle, Engine, Input, Progress, Sealed};
use crate::runtime::memory::MAX_SEALED;
use crate::runtime::reader::{Fetched, Update};
use crate::runtime::state::{Committed, Layers};

/// How many records the engine processes between two readings of the wall clock.
const RECORDS_PER_ROUND: usize = 128;
/// A turn ends after this many rounds even if no time passes, as in a simulation.
const ROUNDS_PER_TURN: usize = 512;

/// What has been fetched of one source and not given to the engine yet.
#[derive(Debug, Default)]
struct Source {
    queue: VecDeque<Fetched>,
    /// The offset after what the engine has. `None` if the topic does not have the task's partition.
    position: Option<i64>,
    /// The readable offsets after the queue.
    lag: Option<u64>,
}

/// What a turn is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    Process,
    /// Process, then seal.
    Commit,
    /// Seal without processing more.
    Finish,
}

/// What the task waits for after a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    Nothing,
    Input,
    /// The calls of `map_async`, before it can seal.
    Calls,
    /// The outcome of a sealed bundle, before it can seal another.
    Commit,
}

#[derive(Debug)]
pub(super) struct Processing {
    pub(super) engine: Engine,
    /// The bundles whose outcome is not known yet, oldest first.
    pub(super) sealed: VecDeque<Arc<Bundle>>,
    sources: Vec<Source>,
    /// Set until a seal that has become necessary is done.
    must_seal: bool,
    is_clean: bool,
}

impl Processing {
    pub(super) fn new(mut engine: Engine, positions: &[Option<i64>], must_commit: bool) -> Self {
        if must_commit {
            engine.commit_positions();
        }
        for (index, position) in positions.iter().enumerate() {
            position.inspect(|position| engine.set_position(index, *position, false));
        }
        let sources =
            positions.iter().map(|position| Source { position: *position, ..Source::default() });
        Self {
            engine,
            sealed: VecDeque::new(),
            sources: sources.collect(),
            must_seal: must_commit,
            is_clean: false,
        }
    }

    pub(super) fn receive(&mut self, updates: Vec<Update>) {
        for Update { index, fetched, lag } in updates {
            self.sources[index].queue.extend(fetched);
            self.sources[index].lag = Some(lag);
        }
    }

    /// The input offsets that the engine has not been given yet.
    pub(super) fn lag(&self) -> Option<u64> {
        let lag = |source: &Source| {
            let Some(position) = source.position else {
                return Some(0);
            };
            Some(source.lag? + source.queue.back().map_or(0, |last| last.end.abs_diff(position)))
        };
        self.sources.iter().map(lag).sum()
    }

    /// Decodes a batch for each source of which the engine has no record left. Returns whether there was one.
    fn feed(&mut self) -> Result<bool, Error> {
        let mut has_fed = false;
        for (index, source) in self.sources.iter_mut().enumerate() {
            while self.engine.queued_bytes(index) == 0
                && let Some(Fetched { batches, .. }) = source.queue.front_mut()
            {
                let mut inputs = Vec::new();
                batches.read_batch(|record| {
                    inputs.push(Input {
                        offset: record.offset,
                        timestamp: record.timestamp,
                        key: record.key,
                        value: record.value,
                        headers: record.headers,
                    });
                })?;
                self.engine.push(index, inputs);
                (source.position, has_fed) = (Some(batches.position()), true);
                if batches.is_exhausted() {
                    source.queue.pop_front();
                }
            }
            if let Some(position) = source.position {
                self.engine.set_position(
                    index,
                    position,
                    source.lag == Some(0) && source.queue.is_empty(),
                );
            }
        }
        Ok(has_fed)
    }

    /// Works for a short while. Returns the bundle that it sealed, if any.
    pub(super) fn turn(
        &mut self,
        goal: Goal,
        committed: &Committed,
        global: &RwLock<Committed>,
        clock: &SharedClock,
    ) -> Result<(Wait, Option<Arc<Bundle>>), Error> {
        let mut wait = Wait::Nothing;
        self.engine.start_turn(clock);
        if !self.must_seal && goal != Goal::Finish {
            self.is_clean = false;
            self.feed()?;
            for _ in 0..ROUNDS_PER_TURN {
                let layers = Layers { sealed: &self.sealed, committed, global };
                let progress = self.engine.process(&layers, clock.now_ms(), RECORDS_PER_ROUND)?;
                self.must_seal = progress == Progress::Full;
                if !self.feed()? && progress == Progress::Idle {
                    wait = Wait::Input;
                }
                if self.must_seal || wait == Wait::Input || self.engine.is_turn_over() {
                    break;
                }
            }
        }
        let has_room = self.sealed.len() < MAX_SEALED;
        self.must_seal |= goal == Goal::Finish || goal == Goal::Commit && has_room;
        if !self.must_seal {
            return Ok((wait, None));
        }
        if !has_room {
            return Ok((Wait::Commit, None));
        }
        let layers = Layers { sealed: &self.sealed, committed, global };
        let bundle = match self.engine.seal(&layers, clock.now_ms())? {
            Sealed::Calls => return Ok((Wait::Calls, None)),
            Sealed::Empty => None,
            Sealed::Bundle(bundle) => Some(Arc::from(bundle)),
        };
        (self.must_seal, self.is_clean) = (false, true);
        self.sealed.extend(bundle.clone());
        // The engine may have work that waited for the seal.
        Ok((if bundle.is_some() { Wait::Nothing } else { wait }, bundle))
    }

    /// Whether everything that the engine has done is in a sealed bundle.
    pub(super) fn is_clean(&self) -> bool {
        self.is_clean
    }
}
