//! The state machine's record of one child.

use std::sync::Arc;
use std::time::Duration;

use crate::supervisor::tree::ChildState;
use crate::supervisor::{Backoff, Restart};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Then {
    /// Stays stopped until the group is restarted.
    Wait,
    Remove,
    Start,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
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
    pub(super) backoff: Option<Backoff>,
    /// Whether it was added at run time. Such a child is removed when it is done, or if it has no backoff and its first
    /// start fails.
    pub(super) dynamic: bool,
    pub(super) status: Status,
    pub(super) was_up: bool,
    pub(super) up_since: Duration,
    pub(super) restarts_in_row: u32,
    pub(super) delay_token: u64,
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

    pub(super) fn note_exit(&mut self, why: &str) {
        const MAX_CHARS: usize = 300;
        self.last_exit = Some(why.chars().take(MAX_CHARS).collect::<String>().into());
    }
}
