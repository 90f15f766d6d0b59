//! Grouped streams that are split into windows, and the aggregation in tumbling and hopping windows.

use super::graph::PortId;
use super::grouped::{aggregating, counting, reducing};
use super::sessions::fold_sessions;
use super::sliding::fold_sliding;
use super::window_store::{WindowInput, WindowSpec, WindowStore, aggregate_windows};
use super::windows::Fixed;
use crate::engine::task::Task;
use crate::{
    Data, FixedWindows, Grouped, Hopping, Key, Sessions, Stored, Stream, WindowedTable, Windows,
};

/// The most hopping windows that one record can be in.
const MAX_OVERLAP: i64 = 10_000;

/// A grouped stream that is ready to be aggregated in windows of the kind `W`. The handle is `Copy`.
///
/// Each aggregation keeps its rows in the store that it names, and has its own time: the highest of the records
/// that it has seen. That time closes the windows of all keys in the partition.
///
/// After a repartition, the time follows a watermark, which is the time of the slowest input partition:
///
/// - Records are processed and updates passed on immediately. Only closing waits, by about half a second plus a commit
///   interval for each repartition. A record that is out of order still counts if it arrives before its window closes.
/// - A partition that is empty or caught up holds nothing back. Records that are written to it more than 250 ms after
///   newer records of another partition are out of order, and need a grace.
/// - An upstream task that has failed or is restoring keeps the windows open until it continues.
/// - The watermark has the times of the input records. If an operator before the repartition delays records or gives
///   them earlier times, the grace must cover that.
/// - `suppress`, `expire_after` and punctuations do not wait. Neither does a sub-topology with more than 58 stores and
///   inputs.
#[derive(Debug)]
#[must_use = "a windowed stream does nothing until it is aggregated"]
pub struct WindowedStream<'p, K, V, W> {
    stream: Stream<'p, K, V>,
    windows: W,
    late: PortId,
}

impl<K, V, W: Copy> Clone for WindowedStream<'_, K, V, W> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V, W: Copy> Copy for WindowedStream<'_, K, V, W> {}

impl<'p, K: Key, V: Stored> Grouped<'p, K, V> {
    /// Splits each group into windows.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let clicks = plan.stream(&Topic::<String, String>::new("clicks", Text));
    /// let minutes = clicks.group_by_key().windowed(Tumbling::of(MINUTE).grace(5 * SECOND));
    /// minutes.count("per-minute").when_closed().to(&Topic::new("clicks-per-minute", Json));
    /// minutes.late().to(&Topic::new("late-clicks", Text));
    /// # plan.build().unwrap();
    /// ```
    pub fn windowed<W: Windows>(self, windows: W) -> WindowedStream<'p, K, V, W> {
        WindowedStream { stream: self.stream, windows, late: self.stream.plan.graph().port(false) }
    }
}

impl<'p, K: Key, V: Stored, W: Windows> WindowedStream<'p, K, V, W> {
    /// The records that arrived after all their windows had closed. If this handle has several aggregations,
    /// each reports its own.
    pub fn late(self) -> Stream<'p, K, V> {
        Stream::new(self.stream.plan, self.late)
    }

    fn input(self, name: &str) -> WindowInput<'p, K, V> {
        (self.stream.keyed(name), Some(self.late))
    }
}

impl<'p, K: Key, V: Stored, W: FixedWindows> WindowedStream<'p, K, V, W> {
    /// Counts the records of each key and window.
    pub fn count(self, name: &str) -> WindowedTable<'p, K, i64> {
        self.fold(name, counting)
    }

    /// Combines the values of each key and window. The first value is the row, and the function adds each
    /// later one.
    pub fn reduce(
        self,
        name: &str,
        reduce: impl Fn(&mut V, &V) + Send + Sync + 'static,
    ) -> WindowedTable<'p, K, V> {
        self.fold(name, reducing(reduce))
    }

    /// Adds the values of each key and window to a row that starts as `initial()`.
    pub fn aggregate<A: Stored>(
        self,
        name: &str,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(&mut A, &V) + Send + Sync + 'static,
    ) -> WindowedTable<'p, K, A> {
        self.fold(name, aggregating(initial, add))
    }

    /// The most general aggregation: the function receives the key, the row if there is one, and the value, and
    /// returns the new row.
    pub fn fold<A: Stored>(
        self,
        name: &str,
        fold: impl Fn(&K, Option<A>, &V) -> A + Send + Sync + 'static,
    ) -> WindowedTable<'p, K, A> {
        match self.windows.fixed() {
            Fixed::Hopping(windows) => fold_hopping(self.input(name), name, windows, fold),
            Fixed::Sliding(windows) => {
                fold_sliding(self.input(name), name, windows, Box::new(fold))
            }
        }
    }
}

/// A record that extends or connects sessions deletes their rows and creates one for the new session. Each
/// aggregation also uses the store `NAME-index`.
impl<'p, K: Key, V: Stored> WindowedStream<'p, K, V, Sessions> {
    /// Counts the records of each session.
    pub fn count(self, name: &str) -> WindowedTable<'p, K, i64> {
        fold_sessions(self.input(name), name, self.windows, counting, |count, other| {
            *count += other
        })
    }

    /// Combines the values of each session. The function also merges the rows of two sessions.
    pub fn reduce(
        self,
        name: &str,
        reduce: impl Fn(&mut V, &V) + Send + Sync + 'static,
    ) -> WindowedTable<'p, K, V> {
        let reduce = std::sync::Arc::new(reduce);
        let merge = std::sync::Arc::clone(&reduce);
        let fold = reducing(move |row: &mut V, value: &V| reduce(row, value));
        fold_sessions(self.input(name), name, self.windows, fold, move |row, other| {
            merge(row, &other)
        })
    }

    /// Adds the values of each session to a row that starts as `initial()`. `merge` adds the row of a later
    /// session to an earlier one's, when a record connects them.
    pub fn aggregate<A: Stored>(
        self,
        name: &str,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(&mut A, &V) + Send + Sync + 'static,
        merge: impl Fn(&mut A, A) + Send + Sync + 'static,
    ) -> WindowedTable<'p, K, A> {
        fold_sessions(self.input(name), name, self.windows, aggregating(initial, add), merge)
    }
}

pub(crate) fn fold_hopping<'p, K: Key, V: Data, A: Stored>(
    input: WindowInput<'p, K, V>,
    name: &str,
    Hopping { span, advance }: Hopping,
    fold: impl Fn(&K, Option<A>, &V) -> A + Send + Sync + 'static,
) -> WindowedTable<'p, K, A> {
    let size = span.length;
    if advance < 1 || advance > size || size / advance > MAX_OVERLAP {
        input.0.plan.graph().mistake(format!(
            "the windows of {name} have a size of {size} ms and advance by {advance} ms; both must be at least 1 ms, \
             and the size must be 1 to {MAX_OVERLAP} times the advance"
        ));
    }
    let (kind, layout) = match advance == size {
        true => ("tumbling", format!("tumbling(size={size})")),
        false => ("hopping", format!("hopping(size={size},advance={advance})")),
    };
    let spec = WindowSpec {
        kind,
        layout,
        delay: span.grace,
        retain: span.retain,
        reach: size,
        helper: None,
    };
    aggregate_windows(input, name, spec, move |_| {
        move |windows: &WindowStore<K, A>,
              (key, value, time): (&K, &V, i64),
              now: i64,
              task: &mut Task<'_>| {
            let mut start = (time - size + advance).max(0) / advance * advance;
            let mut counted = false;
            while start <= time {
                if windows.is_open(start + size, now) {
                    let index = windows.load(key, (start, start + size), task)?;
                    windows
                        .changes
                        .rows
                        .fold(index, time, task, |row| Some(fold(key, row, value)))?;
                    counted = true;
                }
                start += advance;
            }
            Ok(counted)
        }
    })
}
