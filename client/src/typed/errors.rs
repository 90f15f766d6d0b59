//! The errors by which a handler controls its retries.
//!
//! `io::Error`, `anyhow::Error` and `#[error(transparent)]` hide the type of the error that they wrap, but forward its
//! source. The source of a [`Reject`] or [`RetryAfter`] is therefore a [`Marker`], which is found through all of them.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use super::HandlerError;

/// How many of an error's sources are read.
const MAX_SOURCES: usize = 64;

/// A handler's error that retrying cannot fix. The record goes to the dead letter topic immediately.
#[derive(Debug)]
pub struct Reject(Marker);

impl Reject {
    /// Wraps an error or a message: `return Err(Reject::because("the amount is negative"))`.
    pub fn because(reason: impl Into<HandlerError>) -> HandlerError {
        Box::new(Self::new(reason))
    }

    /// Like [`because`](Self::because), as the source of a handler's
    /// [own error type](super::TypedConsumer::start_with_error).
    pub fn new(reason: impl Into<HandlerError>) -> Self {
        Self(Marker { reason: reason.into(), hint: RetryHint::Never, is_undecodable: false })
    }

    pub(super) fn undecodable(reason: String) -> Self {
        let mut reject = Self::new(reason);
        reject.0.is_undecodable = true;
        reject
    }
}

/// A handler's error that is retried after a given delay instead of the backoff, as HTTP's `Retry-After` requires. It
/// uses up a retry like any other error.
#[derive(Debug)]
pub struct RetryAfter(Marker);

impl RetryAfter {
    /// The longest delay, which is one hour. A longer one is shortened to it.
    pub const MAX_DELAY: Duration = Duration::from_secs(3600);

    /// Wraps an error or a message: `return Err(RetryAfter::because(delay, "too many requests"))`.
    pub fn because(delay: Duration, reason: impl Into<HandlerError>) -> HandlerError {
        Box::new(Self::new(delay, reason))
    }

    /// Like [`because`](Self::because), as the source of a handler's own error type.
    pub fn new(delay: Duration, reason: impl Into<HandlerError>) -> Self {
        Self(Marker {
            reason: reason.into(),
            hint: RetryHint::After(delay.min(Self::MAX_DELAY)),
            is_undecodable: false,
        })
    }
}

/// What an error specifies about its retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryHint {
    /// The error is or wraps a [`Reject`].
    Never,
    /// The error is or wraps a [`RetryAfter`] with this delay.
    After(Duration),
}

impl RetryHint {
    /// Finds a [`Reject`], or else the outermost [`RetryAfter`], in an error and its first 64 sources. It also looks
    /// inside `io::Error`, `anyhow::Error` and `#[error(transparent)]`.
    pub fn of(error: &(dyn Error + 'static)) -> Option<Self> {
        Marker::find(error).map(|marker| marker.hint)
    }
}

/// The source of a [`Reject`] or a [`RetryAfter`].
#[derive(Debug)]
pub(super) struct Marker {
    reason: HandlerError,
    pub(super) hint: RetryHint,
    /// Whether the record could not be decoded, which is no decision of the handler.
    pub(super) is_undecodable: bool,
}

impl Marker {
    pub(super) fn find<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Self> {
        std::iter::once(error)
            .chain(sources(error))
            .filter_map(|source| source.downcast_ref::<Self>())
            .min_by_key(|marker| marker.hint != RetryHint::Never)
    }
}

pub(super) fn sources<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(error.source(), |source| Error::source(*source)).take(MAX_SOURCES)
}

impl fmt::Display for Reject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.reason.fmt(f)
    }
}

impl Error for Reject {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&self.0)
    }
}

impl fmt::Display for RetryAfter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.reason.fmt(f)
    }
}

impl Error for RetryAfter {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&self.0)
    }
}

impl fmt::Display for Marker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.hint {
            RetryHint::Never => f.write_str("not retriable"),
            RetryHint::After(delay) => write!(f, "retriable after {delay:?}"),
        }
    }
}

impl Error for Marker {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.reason.source()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_hint_is_found_through_any_two_wrappers() {
        let wrappers: [fn(HandlerError) -> HandlerError; 3] = [
            |error| error,
            |error| Box::new(std::io::Error::other(error)),
            |error| Box::new(Arc::<dyn Error + Send + Sync>::from(error)),
        ];
        let second = Duration::from_secs(1);
        for outer in wrappers {
            for inner in wrappers {
                let hint = |error| RetryHint::of(&*outer(inner(error)));
                assert_eq!(hint(Reject::because("no")), Some(RetryHint::Never));
                assert_eq!(hint("plain".into()), None);
                let busy = RetryAfter::because(second, "busy");
                assert_eq!(hint(busy), Some(RetryHint::After(second)));
                let both = RetryAfter::because(second, Reject::because("no"));
                assert_eq!(hint(both), Some(RetryHint::Never));
                let endless = RetryAfter::because(Duration::MAX, "busy");
                assert_eq!(hint(endless), Some(RetryHint::After(RetryAfter::MAX_DELAY)));
            }
        }
    }
}
