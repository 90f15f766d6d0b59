//! Several streams that are aggregated into one row for each key.

use std::fmt;
use std::sync::Arc;

use super::grouped::{aggregating, fold_by_key};
use super::sessions::fold_sessions;
use super::windowed::fold_hopping;
use crate::{Data, Grouped, Hopping, Key, Sessions, Stored, Stream, Table, WindowedTable};

/// A record of any of the streams, with the function that adds it to a row.
trait Contribution<A>: Send {
    fn add_to(&self, row: &mut A);
    fn duplicate(&self) -> Box<dyn Contribution<A>>;
}

impl<A, V: Data, F: Fn(&mut A, &V) + Send + Sync + 'static> Contribution<A> for (V, Arc<F>) {
    fn add_to(&self, row: &mut A) {
        (self.1)(row, &self.0);
    }

    fn duplicate(&self) -> Box<dyn Contribution<A>> {
        Box::new(self.clone())
    }
}

struct AnyValue<A>(Box<dyn Contribution<A>>);

impl<A> Clone for AnyValue<A> {
    fn clone(&self) -> Self {
        Self(self.0.duplicate())
    }
}

/// Adds a stream's operators, given the name for its repartition topic.
type Member<'p, K, A> = Box<dyn FnOnce(&str) -> Stream<'p, K, AnyValue<A>> + 'p>;

/// Streams that share one aggregate of type `A` (Kafka Streams: `CogroupedKStream`).
///
/// A stream that needs repartitioning uses the name `NAME-0`, `NAME-1` and so on, by its position.
#[must_use = "cogrouped streams do nothing until they are aggregated"]
pub struct Cogrouped<'p, K, A> {
    first: Member<'p, K, A>,
    others: Vec<Member<'p, K, A>>,
}

impl<K, A> fmt::Debug for Cogrouped<'_, K, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cogrouped").finish_non_exhaustive()
    }
}

impl<'p, K: Key, V: Stored> Grouped<'p, K, V> {
    /// Starts an aggregation of several streams. The function adds a value of this stream to the row.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let orders = plan.stream(&Topic::<String, i64>::new("orders", Json));
    /// # let payments = plan.stream(&Topic::<String, i64>::new("payments", Json));
    /// let owed = orders
    ///     .group_by_key()
    ///     .cogroup(|owed: &mut i64, price| *owed += price)
    ///     .cogroup(payments.group_by_key(), |owed, paid| *owed -= paid)
    ///     .aggregate("owed", || 0);
    /// # plan.build().unwrap();
    /// ```
    pub fn cogroup<A: Stored>(
        self,
        add: impl Fn(&mut A, &V) + Send + Sync + 'static,
    ) -> Cogrouped<'p, K, A> {
        let add = Arc::new(add);
        let first: Member<'p, K, A> = Box::new(move |name| {
            self.stream.keyed(name).stateless("cogroup", false, move |record, out, task| {
                out.send(record.map(|value| AnyValue(Box::new((value, Arc::clone(&add))))), task)
            })
        });
        Cogrouped { first, others: Vec::new() }
    }
}

impl<'p, K: Key, A: Stored> Cogrouped<'p, K, A> {
    /// Adds another stream, with its own function.
    pub fn cogroup<V: Stored>(
        mut self,
        stream: Grouped<'p, K, V>,
        add: impl Fn(&mut A, &V) + Send + Sync + 'static,
    ) -> Self {
        self.others.push(stream.cogroup(add).first);
        self
    }

    fn merged(self, name: &str) -> Stream<'p, K, AnyValue<A>> {
        let mut all = (self.first)(&format!("{name}-0"));
        for (index, member) in self.others.into_iter().enumerate() {
            all = all.merge(member(&format!("{name}-{}", index + 1)));
        }
        all.plan.meet(&[], &[all.port]);
        all
    }

    /// Aggregates the streams into the store `name`, with rows that start as `initial()`.
    pub fn aggregate(
        self,
        name: &str,
        initial: impl Fn() -> A + Send + Sync + 'static,
    ) -> Table<'p, K, A> {
        let fold = aggregating(initial, add);
        fold_by_key(self.merged(name), name, move |key, row, value| Some(fold(key, row, value)))
    }

    /// Like [`Cogrouped::aggregate`], in tumbling or hopping windows.
    pub fn aggregate_windows(
        self,
        name: &str,
        windows: impl Into<Hopping>,
        initial: impl Fn() -> A + Send + Sync + 'static,
    ) -> WindowedTable<'p, K, A> {
        fold_hopping((self.merged(name), None), name, windows.into(), aggregating(initial, add))
    }

    /// Like [`Cogrouped::aggregate`], in sessions. `merge` adds the row of a later session to an earlier one's.
    pub fn aggregate_sessions(
        self,
        name: &str,
        sessions: Sessions,
        initial: impl Fn() -> A + Send + Sync + 'static,
        merge: impl Fn(&mut A, A) + Send + Sync + 'static,
    ) -> WindowedTable<'p, K, A> {
        fold_sessions((self.merged(name), None), name, sessions, aggregating(initial, add), merge)
    }
}

fn add<A>(row: &mut A, value: &AnyValue<A>) {
    value.0.add_to(row);
}
