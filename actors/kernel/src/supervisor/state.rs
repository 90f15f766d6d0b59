//! A supervisor's pure state machine. The caller supplies the time.
//!
//! Events are method calls, and the resulting actions are queued as [`Effect`]s. For the group strategies (one for all,
//! rest for one), the machine converges step by step. `dirty` is the first child that must stop, together with all
//! after it. While it is set, the machine stops the last running child of that range, one at a time. It then starts the
//! first stopped child, one at a time.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::options::{Intensity, Strategy};
use super::tree::ChildState;
use super::{Backoff, Restart};

#[cfg(test)]
mod tests;

/// A child's sequence number in start order.
pub(crate) type Key = u64;

/// Something the shell must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Begin a start; `started` or `start_failed` follows.
    Start(Key),
    /// Stop it, or abort its start; `stopped` follows.
    Stop(Key),
    /// Call `delay_over` with the same token after the backoff's first delay.
    Delay(Key, u64, Backoff),
    /// Discard the child's runtime state, because it was removed.
    Forget(Key),
    /// The supervisor fails.
    Escalate(String),
}

/// How a child ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Exit {
    Normal(Option<String>),
    Failure(String),
    /// A failure that no restart would repair.
    Fatal(String),
}

/// A supervisor's state machine.
#[derive(Debug)]
pub(crate) struct Machine {
    strategy: Strategy,
    intensity: Intensity,
    /// Boxed, because ascending keys leave the nodes of the map half empty.
    children: BTreeMap<Key, Box<ChildRecord>>,
    names: HashMap<Arc<str>, Key>,
    next_key: Key,
    /// Times of the restarts within the window.
    restarts: VecDeque<Duration>,
    /// This child and all after it must stop before any child is started.
    dirty: Option<Key>,
    escalated: bool,
    effects: Vec<Effect>,
}

impl Machine {
    pub(crate) fn new(strategy: Strategy, intensity: Intensity) -> Self {
        Self {
            strategy,
            intensity,
            children: BTreeMap::new(),
            names: HashMap::new(),
            next_key: 0,
            restarts: VecDeque::new(),
            dirty: None,
            escalated: false,
            effects: Vec::new(),
        }
    }

    pub(crate) fn effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    pub(crate) fn len(&self) -> usize {
        self.children.len()
    }

    pub(crate) fn key_of(&self, name: &str) -> Option<Key> {
        self.names.get(name).copied()
    }

    pub(crate) fn child(&self, key: Key) -> Option<&ChildRecord> {
        self.children.get(&key).map(|child| &**child)
    }

    /// All children in start order.
    pub(crate) fn children(&self) -> impl DoubleEndedIterator<Item = (Key, &ChildRecord)> {
        self.children.iter().map(|(key, child)| (*key, &**child))
    }

    /// Adds a child that is down; `None` when the name is taken.
    pub(crate) fn add(
        &mut self,
        name: &Arc<str>,
        restart: Restart,
        backoff: Option<Backoff>,
        dynamic: bool,
    ) -> Option<Key> {
        if self.names.contains_key(name) {
            return None;
        }
        let key = self.next_key;
        self.next_key += 1;
        self.names.insert(Arc::clone(name), key);
        let child = ChildRecord {
            name: Arc::clone(name),
            restart,
            restarts: 0,
            last_exit: None,
            backoff,
            dynamic,
            status: Status::Down,
            was_up: false,
            up_since: Duration::ZERO,
            restarts_in_row: 0,
            delay_token: 0,
        };
        self.children.insert(key, Box::new(child));
        Some(key)
    }

    /// Starts a stopped child: immediately or, with a group strategy, after the children before it.
    pub(crate) fn bring_up(&mut self, key: Key) {
        match self.strategy {
            Strategy::OneForOne => self.launch(key),
            Strategy::OneForAll | Strategy::RestForOne => self.step(),
        }
    }

    fn launch(&mut self, key: Key) {
        if self.escalated {
            return;
        }
        if let Some(child) = self.children.get_mut(&key)
            && child.status == Status::Down
        {
            child.status = Status::Starting;
            self.effects.push(Effect::Start(key));
        }
    }

    pub(crate) fn started(&mut self, key: Key, now: Duration) {
        self.started_quietly(key, now);
        self.step_group();
    }

    /// Like `started`, but leaves the next start to the caller.
    pub(crate) fn started_quietly(&mut self, key: Key, now: Duration) {
        if let Some(child) = self.children.get_mut(&key)
            && child.status == Status::Starting
        {
            child.status = Status::Up;
            child.was_up = true;
            child.up_since = now;
        }
    }

    pub(crate) fn start_failed(&mut self, key: Key, why: &str, now: Duration) {
        let Some(child) = self.children.get_mut(&key) else {
            return;
        };
        if child.status != Status::Starting {
            return;
        }
        child.note_exit(why);
        child.up_since = now;
        let never_up = child.dynamic && !child.was_up && child.backoff.is_none();
        if child.restart == Restart::Temporary || never_up {
            self.forget(key);
            self.step_group();
        } else {
            // The children before it are running and those after it are stopped, so no other child needs a restart.
            self.restart(key, why, now, false);
        }
    }

    pub(crate) fn exited(&mut self, key: Key, exit: &Exit, now: Duration) {
        let Some(child) = self.children.get_mut(&key) else {
            return;
        };
        let why = match exit {
            Exit::Normal(reason) => reason.as_deref().unwrap_or("ended"),
            Exit::Failure(reason) | Exit::Fatal(reason) => reason,
        };
        child.note_exit(why);
        if child.status != Status::Up {
            return;
        }
        match (child.restart, exit) {
            (Restart::Temporary, _) => self.forget(key),
            (Restart::Transient, Exit::Normal(_)) if child.dynamic => self.forget(key),
            (Restart::Transient, Exit::Normal(_)) => child.status = Status::Done,
            (_, Exit::Fatal(_)) => child.status = Status::Failed,
            _ => self.restart(key, why, now, true),
        }
    }

    fn restart(&mut self, key: Key, why: &str, now: Duration, group: bool) {
        let Some(child) = self.children.get_mut(&key) else {
            return;
        };
        child.restarts += 1;
        if let Some(backoff) = child.backoff {
            if now.saturating_sub(child.up_since) >= backoff.reset_after {
                child.restarts_in_row = 0;
            }
            child.restarts_in_row = child.restarts_in_row.saturating_add(1);
            child.status = Status::Pausing;
            child.delay_token += 1;
            let delay = backoff.starting_at(child.restarts_in_row);
            self.effects.push(Effect::Delay(key, child.delay_token, delay));
        } else {
            child.status = Status::Down;
            if self.too_many_restarts(now) {
                self.escalate(key, why);
                return;
            }
        }
        match self.strategy {
            Strategy::OneForOne => self.launch(key),
            Strategy::OneForAll if group => self.mark_dirty(0),
            Strategy::RestForOne if group => self.mark_dirty(key),
            Strategy::OneForAll | Strategy::RestForOne => self.step(),
        }
    }

    fn too_many_restarts(&mut self, now: Duration) -> bool {
        let Intensity { max_restarts, window } = self.intensity;
        self.restarts.push_back(now);
        while self.restarts.front().is_some_and(|at| now.saturating_sub(*at) > window) {
            self.restarts.pop_front();
        }
        self.restarts.len() > max_restarts as usize
    }

    fn escalate(&mut self, key: Key, why: &str) {
        if self.escalated {
            return;
        }
        self.escalated = true;
        let name = self.children.get(&key).map_or("a child", |child| &child.name);
        let Intensity { max_restarts, window } = self.intensity;
        self.effects.push(Effect::Escalate(format!(
            "more than {max_restarts} restarts in {window:?}; the last was of '{name}': {why}"
        )));
    }

    fn mark_dirty(&mut self, from: Key) {
        self.dirty = Some(self.dirty.map_or(from, |dirty| dirty.min(from)));
        self.step();
    }

    fn step_group(&mut self) {
        if self.strategy != Strategy::OneForOne {
            self.step();
        }
    }

    /// Takes the next step of a group strategy, unless a pending start, stop or backoff must finish first.
    fn step(&mut self) {
        if self.escalated {
            return;
        }
        if let Some(from) = self.dirty {
            let mut range = self.children.range_mut(from..);
            if range.any(|(_, child)| matches!(child.status, Status::Stopping(_))) {
                return;
            }
            let mut range = self.children.range_mut(from..).rev();
            let up = range.find(|(_, child)| matches!(child.status, Status::Up | Status::Starting));
            if let Some((key, child)) = up {
                child.status = Status::Stopping(Then::Wait);
                self.effects.push(Effect::Stop(*key));
                return;
            }
            for (_, child) in self.children.range_mut(from..) {
                if child.status == Status::Done {
                    child.status = Status::Down;
                }
            }
            self.dirty = None;
        }
        for (key, child) in &mut self.children {
            match child.status {
                Status::Up | Status::Done | Status::Failed => {}
                Status::Starting | Status::Stopping(_) | Status::Pausing => return,
                Status::Down => {
                    child.status = Status::Starting;
                    self.effects.push(Effect::Start(*key));
                    return;
                }
            }
        }
    }

    pub(crate) fn stopped(&mut self, key: Key) {
        let Some(child) = self.children.get_mut(&key) else {
            return;
        };
        let Status::Stopping(then) = child.status else {
            return;
        };
        let gone = child.restart == Restart::Temporary && then == Then::Wait;
        child.status = Status::Down;
        if gone || then == Then::Remove {
            self.forget(key);
        } else if then == Then::Start {
            self.bring_up(key);
            return;
        }
        self.step_group();
    }

    pub(crate) fn delay_over(&mut self, key: Key, token: u64) {
        if let Some(child) = self.children.get_mut(&key)
            && child.status == Status::Pausing
            && child.delay_token == token
        {
            child.status = Status::Down;
            self.bring_up(key);
        }
    }

    /// Stops a child and removes it.
    pub(crate) fn remove(&mut self, key: Key) {
        let Some(child) = self.children.get_mut(&key) else {
            return;
        };
        match child.status {
            Status::Up | Status::Starting => {
                child.status = Status::Stopping(Then::Remove);
                self.effects.push(Effect::Stop(key));
            }
            Status::Stopping(_) => child.status = Status::Stopping(Then::Remove),
            Status::Down | Status::Pausing | Status::Done | Status::Failed => {
                self.forget(key);
                self.step_group();
            }
        }
    }

    /// Restarts a child on request. Stops it first if it is running, and resets its backoff.
    pub(crate) fn restart_now(&mut self, key: Key) {
        let Some(child) = self.children.get_mut(&key) else {
            return;
        };
        child.restarts_in_row = 0;
        match child.status {
            Status::Up => {
                child.status = Status::Stopping(Then::Start);
                self.effects.push(Effect::Stop(key));
            }
            Status::Pausing | Status::Done | Status::Failed | Status::Down => {
                child.status = Status::Down;
                self.bring_up(key);
            }
            Status::Starting | Status::Stopping(_) => {}
        }
    }

    fn forget(&mut self, key: Key) {
        if let Some(child) = self.children.remove(&key) {
            self.names.remove(&child.name);
            self.effects.push(Effect::Forget(key));
        }
    }
}

// The state machine's record of one child.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Then {
    /// Stays stopped until the group is restarted.
    Wait,
    Remove,
    Start,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    Down,
    Starting,
    Up,
    Stopping(Then),
    /// Stopped until its backoff has elapsed.
    Pausing,
    /// Ended normally, not to be restarted.
    Done,
    /// Not restarted, after a fatal error.
    Failed,
}

/// The state machine's record of one child.
#[derive(Debug)]
pub(crate) struct ChildRecord {
    pub(crate) name: Arc<str>,
    pub(crate) restart: Restart,
    pub(crate) restarts: u64,
    pub(crate) last_exit: Option<Arc<str>>,
    backoff: Option<Backoff>,
    /// Whether it was added at run time. Such a child is removed when it is done, or if it has no backoff and its first
    /// start fails.
    dynamic: bool,
    status: Status,
    was_up: bool,
    up_since: Duration,
    restarts_in_row: u32,
    delay_token: u64,
}

impl ChildRecord {
    pub(crate) fn state(&self) -> ChildState {
        match self.status {
            Status::Down => ChildState::Down,
            Status::Starting => ChildState::Starting,
            Status::Up => ChildState::Running,
            Status::Stopping(_) => ChildState::Stopping,
            Status::Pausing => ChildState::BackingOff,
            Status::Done => ChildState::Done,
            Status::Failed => ChildState::Failed,
        }
    }

    pub(crate) fn has_backoff(&self) -> bool {
        self.backoff.is_some()
    }

    fn note_exit(&mut self, why: &str) {
        const MAX_CHARS: usize = 300;
        self.last_exit = Some(why.chars().take(MAX_CHARS).collect::<String>().into());
    }
}
