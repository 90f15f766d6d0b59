//! What a connector implements and what it receives.

mod context;
pub mod copies;
mod error;
mod log;
mod obstacle;
mod report;
mod signal;
mod sink;
mod source;

pub use context::TaskContext;
#[doc(hidden)]
pub use error::DatabaseCause;
pub use error::{ConnectError, Result};
pub(crate) use log::SinkRequest;
pub use log::{Bookmark, LogState, OffsetKeys};
pub(crate) use obstacle::TopicRules;
pub use obstacle::{Obstacle, Unwritable};
pub(crate) use report::Report;
pub(crate) use signal::CHANNEL;
pub use signal::Signal;
pub(crate) use sink::Rejections;
pub use sink::{Offsets, Sink, SinkMessage, SinkRecord};
pub(crate) use source::SourceItem;
pub use source::{Position, Source, SourceBatch, SourceMessage};

/// Where an actor sends the result of a [`SourceMessage`] or a [`SinkMessage`].
///
/// Dropping it without a reply fails the task, which then restarts.
#[derive(Debug)]
#[must_use = "the task waits for a reply"]
pub struct Reply<T>(tokio::sync::oneshot::Sender<Result<T>>);

impl<T> Reply<T> {
    /// Creates a reply port and the receiver of its result.
    pub fn channel() -> (Self, tokio::sync::oneshot::Receiver<Result<T>>) {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        (Self(sender), receiver)
    }

    /// Sends the result. It is discarded if the task has stopped waiting.
    pub fn send(self, result: Result<T>) {
        drop(self.0.send(result));
    }
}
