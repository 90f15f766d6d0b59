//! The definitions of windows.

use std::time::Duration;

use crate::time::millis;

/// The settings that all kinds of windows have, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Span {
    /// The size, the time difference or the gap.
    pub(crate) length: i64,
    pub(crate) grace: i64,
    /// How long a closed window stays in the store.
    pub(crate) retain: i64,
}

impl Span {
    fn new(length: Duration) -> Self {
        Self { length: millis(length), grace: 0, retain: millis(length) }
    }
}

/// Windows of one size that do not overlap: `[start, start + size)`, with starts at multiples of the size
/// since the Unix epoch. A window closes when time reaches its end plus the grace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tumbling {
    span: Span,
}

/// Windows of one size that overlap: `[start, start + size)`, with starts at multiples of the advance.
/// A window closes when time reaches its end plus the grace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hopping {
    pub(crate) span: Span,
    pub(crate) advance: i64,
}

/// One window for each set of a key's records that are at most a time difference apart. A record at `t` makes
/// the window `[t - difference, t]`, and `[t + 1, t + 1 + difference]` once that holds a record. A window closes
/// when time passes its end plus the grace.
///
/// A record updates about twice as many windows as its key has records within the difference.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sliding {
    pub(crate) span: Span,
}

/// Periods of a key's activity: records that are at most a gap apart share a session, which spans from its
/// first record to its last. A session closes when time passes its end plus the gap and the grace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sessions {
    pub(crate) span: Span,
}

impl Tumbling {
    /// Windows of this size, without grace.
    pub fn of(size: Duration) -> Self {
        Self { span: Span::new(size) }
    }
}

impl Hopping {
    /// Windows of `size` that start every `advance`, without grace. A record is in at most 10,000 of them.
    pub fn of(size: Duration, advance: Duration) -> Self {
        Self { span: Span::new(size), advance: millis(advance) }
    }
}

impl From<Tumbling> for Hopping {
    fn from(Tumbling { span }: Tumbling) -> Self {
        Self { span, advance: span.length }
    }
}

impl Sliding {
    /// Windows of records that are at most `difference` apart, without grace.
    pub fn of(difference: Duration) -> Self {
        Self { span: Span::new(difference) }
    }
}

impl Sessions {
    /// Sessions that end after `gap` without a record, without grace.
    pub fn with_gap(gap: Duration) -> Self {
        Self { span: Span::new(gap) }
    }
}

macro_rules! span_settings {
    ($($windows:ident),*) => {$(
        impl $windows {
            /// How long a window stays open for records that arrive out of order. Default: zero.
            #[must_use]
            pub fn grace(mut self, grace: Duration) -> Self {
                self.span.grace = millis(grace);
                self
            }

            /// How long a closed window can still be queried, in stream time (`Materialized.withRetention`).
            /// Default: the size, difference or gap.
            #[must_use]
            pub fn retain(mut self, retain: Duration) -> Self {
                self.span.retain = millis(retain);
                self
            }
        }
    )*};
}
span_settings!(Tumbling, Hopping, Sliding, Sessions);

/// The windows whose rows never merge.
#[derive(Debug, Clone, Copy)]
pub enum Fixed {
    Hopping(Hopping),
    Sliding(Sliding),
}

/// A kind of window: [`Tumbling`], [`Hopping`], [`Sliding`] or [`Sessions`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a kind of window",
    note = "use `Tumbling::of(size)`, `Hopping::of(size, advance)`, `Sliding::of(difference)` or \
            `Sessions::with_gap(gap)`"
)]
pub trait Windows: Copy {}

impl Windows for Tumbling {}
impl Windows for Hopping {}
impl Windows for Sliding {}
impl Windows for Sessions {}

/// A kind of window whose bounds never change: [`Tumbling`], [`Hopping`] or [`Sliding`].
pub trait FixedWindows: Windows {
    #[doc(hidden)]
    fn fixed(self) -> Fixed;
}

impl FixedWindows for Tumbling {
    fn fixed(self) -> Fixed {
        Fixed::Hopping(self.into())
    }
}

impl FixedWindows for Hopping {
    fn fixed(self) -> Fixed {
        Fixed::Hopping(self)
    }
}

impl FixedWindows for Sliding {
    fn fixed(self) -> Fixed {
        Fixed::Sliding(self)
    }
}

/// How far apart in time the records of a stream-stream join may be (Kafka Streams: `JoinWindows`).
///
/// Two records match if their keys are equal and `left - before <= right <= left + after`. The result has the later of
/// the two times. A record can be joined until its own stream's time has advanced by `before + after + grace`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JoinWindow {
    pub(crate) before: i64,
    pub(crate) after: i64,
    pub(crate) grace: i64,
}

impl JoinWindow {
    /// The right record may be up to `difference` before or after the left one. There is no grace.
    pub fn of(difference: Duration) -> Self {
        Self { before: millis(difference), after: millis(difference), grace: 0 }
    }

    /// How long before the left record the right one may be.
    #[must_use]
    pub fn before(mut self, before: Duration) -> Self {
        self.before = millis(before);
        self
    }

    /// How long after the left record the right one may be.
    #[must_use]
    pub fn after(mut self, after: Duration) -> Self {
        self.after = millis(after);
        self
    }

    /// How much longer a record waits for partners that arrive out of order. Default: zero.
    #[must_use]
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = millis(grace);
        self
    }
}
