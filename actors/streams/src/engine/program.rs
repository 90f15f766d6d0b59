//! The operators of a sub-topology, wired together. All its tasks share them.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use super::source::SourceSpec;
use super::task::{Clock, Task};
use crate::{BoxError, Error, Failure, OnError, Record, Stage};

/// The index of an operator in the plan.
pub(crate) type NodeId = usize;

/// Why an operator stopped.
#[derive(Debug)]
pub(crate) enum FaultKind {
    /// The record failed. The error handler decides.
    Record(Stage, BoxError),
    /// The task must stop.
    Fatal(Error),
}

/// Boxed, so that a result fits into a register.
pub(crate) type Fault = Box<FaultKind>;
pub(crate) type Flow<T = ()> = Result<T, Fault>;

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Box::new(FaultKind::Fatal(error))
    }
}

/// The fault for an error of user code.
pub(crate) fn failed(error: impl Into<BoxError>) -> Fault {
    Box::new(FaultKind::Record(Stage::Process, error.into()))
}

/// The fault for a value that a format has not decoded. It is fatal if the format reports an outage.
#[cold]
pub(crate) fn not_decoded(error: BoxError) -> Fault {
    match error.downcast_ref::<Error>() {
        Some(outage @ Error::Unavailable(_)) => outage.clone().into(),
        _ => Box::new(FaultKind::Record(Stage::Decode, error)),
    }
}

/// Runs user code, and turns a panic into a fault.
#[inline]
pub(crate) fn catch<T>(run: impl FnOnce() -> Flow<T>) -> Flow<T> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| Err(panicked(&*panic)))
}

#[cold]
pub(crate) fn panicked(panic: &(dyn std::any::Any + Send)) -> Fault {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    Box::new(FaultKind::Record(Stage::Panic, text.unwrap_or("panic without a message").into()))
}

/// An operator's input.
pub(crate) type Push<K, V> = Arc<dyn Fn(Record<K, V>, &mut Task<'_>) -> Flow + Send + Sync>;

/// The operators that receive an operator's output.
pub(crate) struct Out<K, V>(pub(crate) Arc<[(NodeId, Push<K, V>)]>);

impl<K, V> Clone for Out<K, V> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<K: Clone, V: Clone> Out<K, V> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Passes a record through each receiver in turn. A receiver's failure goes to the error handler, so the
    /// error that comes back is always fatal.
    #[inline]
    pub(crate) fn send(&self, record: Record<K, V>, task: &mut Task<'_>) -> Flow {
        let Some((last, others)) = self.0.split_last() else {
            return Ok(());
        };
        for edge in others {
            Self::push(edge, record.clone(), task)?;
        }
        Self::push(last, record, task)
    }

    #[inline]
    fn push(
        (node, push): &(NodeId, Push<K, V>),
        record: Record<K, V>,
        task: &mut Task<'_>,
    ) -> Flow {
        catch(|| push(record, task)).or_else(|fault| task.handle(*node, fault))
    }
}

/// Something other than a record that an operator may react to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    /// The task starts.
    Start,
    /// Stream time has advanced, and the record that advanced it is about to be processed.
    Expire,
    /// A record was processed, or stream time advanced without one.
    StreamTime,
    /// The wall clock may have advanced.
    WallClock,
    /// Write the cache's changes and pass them on.
    Flush,
    /// Continue to release the results that did not fit into the last bundle.
    Release,
    /// Raise the operator's time to this.
    Advance(i64),
}

pub(crate) type Hook = Box<dyn Fn(Event, &mut Task<'_>) -> Flow + Send + Sync>;
pub(crate) type ErrorHandler = Arc<dyn Fn(&Failure) -> OnError + Send + Sync>;

/// A sub-topology, ready to run.
#[derive(Default)]
pub(crate) struct Program {
    pub(crate) sources: Vec<SourceSpec>,
    /// Upstream operators come first, so that one flush empties every cache.
    pub(crate) hooks: Vec<(NodeId, Hook)>,
    /// Whether any hook needs `Expire` and `StreamTime`, which come with every record.
    pub(crate) has_timers: bool,
    /// The names of the committed clocks.
    pub(crate) clocks: Vec<u32>,
    /// The clocks that decide whether a record is late.
    pub(crate) operator_clocks: Vec<Clock>,
    /// The name of each node of the plan.
    pub(crate) names: Arc<[String]>,
    pub(crate) handler: Option<ErrorHandler>,
}

impl Program {
    pub(crate) fn notify(&self, event: Event, task: &mut Task<'_>) -> Result<(), Error> {
        for (node, hook) in &self.hooks {
            if let Err(fault) = catch(|| hook(event, task)) {
                task.decide(*node, *fault)?;
            }
        }
        Ok(())
    }
}

impl std::fmt::Display for FaultKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Record(_, cause) => cause.fmt(f),
            Self::Fatal(error) => error.fmt(f),
        }
    }
}
