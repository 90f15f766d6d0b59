//! Streams that are grouped by key, and their aggregations without windows.

use super::build::push;
use super::table_store::TableStore;
use crate::{Data, DropReason, Key, Record, Stored, Stream, Table};

/// A stream that is ready to be aggregated by key (Kafka Streams: `KGroupedStream`). The handle is `Copy`.
///
/// Each aggregation keeps its rows in the store that it names. A row's time is the highest of its records'.
/// Records without a key are dropped.
#[must_use = "a grouped stream does nothing until it is aggregated"]
pub struct Grouped<'p, K, V> {
    pub(crate) stream: Stream<'p, K, V>,
}

super::handle!(Grouped<'p, K, V>);

impl<'p, K: Data, V: Data> Stream<'p, K, V> {
    /// Groups the records by their keys. If an operator before may have changed the keys, each aggregation
    /// repartitions the stream under the name of its store.
    pub fn group_by_key(self) -> Grouped<'p, K, V>
    where
        K: Key,
        V: Stored,
    {
        Grouped { stream: self }
    }

    /// Groups the records by a new key, through the topic `APPLICATION-NAME-repartition`.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let clicks = plan.stream(&Topic::<String, String>::new("clicks", Text));
    /// let views = clicks.group_by("by-page", |_user, page| page.clone()).count("views");
    /// # plan.build().unwrap();
    /// ```
    pub fn group_by<L: Key>(
        self,
        name: &str,
        select: impl Fn(Option<&K>, &V) -> L + Send + Sync + 'static,
    ) -> Grouped<'p, L, V>
    where
        V: Stored,
    {
        self.select_key(select).repartition(name).group_by_key()
    }
}

/// The fold of `count`.
pub(crate) fn counting<K, V>(_: &K, count: Option<i64>, _: &V) -> i64 {
    count.unwrap_or(0) + 1
}

/// The fold of `reduce`.
pub(crate) fn reducing<K, V: Clone>(
    reduce: impl Fn(&mut V, &V),
) -> impl Fn(&K, Option<V>, &V) -> V {
    move |_, row, value| match row {
        None => value.clone(),
        Some(mut row) => {
            reduce(&mut row, value);
            row
        }
    }
}

/// The fold of `aggregate`.
pub(crate) fn aggregating<K, V, A>(
    initial: impl Fn() -> A,
    add: impl Fn(&mut A, &V),
) -> impl Fn(&K, Option<A>, &V) -> A {
    move |_, row, value| {
        let mut row = row.unwrap_or_else(&initial);
        add(&mut row, value);
        row
    }
}

/// Aggregates a stream whose records are in the partitions of their keys.
pub(crate) fn fold_by_key<'p, K: Key, V: Data, A: Stored>(
    stream: Stream<'p, K, V>,
    name: &str,
    fold: impl Fn(&K, Option<A>, &V) -> Option<A> + Send + Sync + 'static,
) -> Table<'p, K, A> {
    let (table, store) = Table::with_store(stream.plan, name);
    let port = table.port;
    stream.plan.operator("aggregate", (stream.port, &[port]), &[store], move |out, wiring| {
        let table = TableStore::new((store, port), out, wiring);
        push(move |record: Record<K, V>, task| match &record.key {
            Some(key) => {
                table.fold(key, record.timestamp, task, |row| fold(key, row, &record.value))
            }
            None => task.drop_record(DropReason::NullKey),
        })
    });
    table
}

impl<'p, K: Key, V: Stored> Grouped<'p, K, V> {
    /// Counts the records of each key.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let clicks = plan.stream(&Topic::<String, String>::new("clicks", Text));
    /// clicks.group_by_key().count("counts").to(&Topic::new("clicks-per-user", Json));
    /// # plan.build().unwrap();
    /// ```
    pub fn count(self, name: &str) -> Table<'p, K, i64> {
        self.fold(name, |key, count, value| Some(counting(key, count, value)))
    }

    /// Combines the values of each key. The first value is the row, and the function adds each later one.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let payments = plan.stream(&Topic::<String, i64>::new("payments", Json));
    /// let totals = payments.group_by_key().reduce("totals", |total, cents| *total += cents);
    /// # plan.build().unwrap();
    /// ```
    pub fn reduce(
        self,
        name: &str,
        reduce: impl Fn(&mut V, &V) + Send + Sync + 'static,
    ) -> Table<'p, K, V> {
        let fold = reducing(reduce);
        self.fold(name, move |key, row, value| Some(fold(key, row, value)))
    }

    /// Adds the values of each key to a row that starts as `initial()`.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let clicks = plan.stream(&Topic::<String, String>::new("clicks", Text));
    /// let visited = clicks.group_by_key().aggregate("visited", Vec::new, |pages, page| pages.push(page.clone()));
    /// # plan.build().unwrap();
    /// ```
    pub fn aggregate<A: Stored>(
        self,
        name: &str,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(&mut A, &V) + Send + Sync + 'static,
    ) -> Table<'p, K, A> {
        let fold = aggregating(initial, add);
        self.fold(name, move |key, row, value| Some(fold(key, row, value)))
    }

    /// The most general aggregation: the function receives the key, the row if there is one, and the value. It
    /// returns the new row, or `None` to delete it.
    ///
    /// ```
    /// # use odeon_streams::*; let plan = Plan::new("app");
    /// # let payments = plan.stream(&Topic::<String, i64>::new("payments", Json));
    /// let unsettled = payments.group_by_key().fold("unsettled", |_account, balance, cents| {
    ///     Some(balance.unwrap_or(0) + cents).filter(|balance| *balance != 0)
    /// });
    /// # plan.build().unwrap();
    /// ```
    pub fn fold<A: Stored>(
        self,
        name: &str,
        fold: impl Fn(&K, Option<A>, &V) -> Option<A> + Send + Sync + 'static,
    ) -> Table<'p, K, A> {
        fold_by_key(self.stream.keyed(name), name, fold)
    }
}
